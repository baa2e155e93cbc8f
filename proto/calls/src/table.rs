//! Finds the rule of a call or a verb.

use crate::rule::Rule;
use crate::{access, artifacts, automation, by_hand, cluster, jobs, queues, services, workers};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The rules of all calls.
pub fn rules() -> impl Iterator<Item = &'static Rule> {
    [
        by_hand::RULES,
        jobs::RULES,
        services::RULES,
        automation::RULES,
        artifacts::RULES,
        queues::RULES,
        workers::RULES,
        cluster::RULES,
        access::RULES,
    ]
    .into_iter()
    .flatten()
}

/// Package of the services for users. Their calls are named without it.
const API_PACKAGE: &str = "muster.api.v1.";

/// The rules by call, and the names of the calls.
static BY_CALL: LazyLock<HashMap<&'static str, &'static Rule>> =
    LazyLock::new(|| rules().flat_map(|rule| rule.calls.iter().map(move |call| (*call, rule))).collect());

/// The name of a call in the table and its rule. `path`: as gRPC sends it, or method and route of REST,
/// such as `GET /v1/jobs/{id}`. `None` if there is no such call.
#[must_use]
pub fn rule_of(path: &str) -> Option<(&'static str, &'static Rule)> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let path = path.strip_prefix(API_PACKAGE).unwrap_or(path);
    BY_CALL.get_key_value(path).map(|(name, rule)| (*name, *rule))
}

/// The rule for a verb of `muster`, such as `worker drain`.
#[must_use]
pub fn rule_of_verb(verb: &str) -> Option<&'static Rule> {
    rules().find(|rule| rule.verbs.contains(&verb))
}

/// All verbs with a rule.
pub fn verbs() -> impl Iterator<Item = &'static str> {
    rules().flat_map(|rule| rule.verbs.iter().copied())
}
