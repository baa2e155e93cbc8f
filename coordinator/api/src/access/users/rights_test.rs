//! No sequence of calls that its role allows gives a user more rights.

use super::check_governs;
use muster_model::access::grants::{AccessChange, FIRST_USER, Grant, Role};
use muster_model::command::{Command, Request};
use muster_model::time::{Stamp, Wall};
use muster_security::access::call::{Call, Identity, within};
use muster_security::access::rule_of;
use muster_state::{Entry, State};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

const SEEDS: u64 = 200;
const CALLS: u64 = 40;

/// A user who tries everything, and the tokens that the user has created.
struct Eva {
    state: State,
    index: u64,
    tokens: Vec<String>,
}

impl Eva {
    fn apply(&mut self, user: &str, change: AccessChange) {
        self.index += 1;
        let request = Request { id: self.index.to_string(), user: user.to_owned() };
        let command = Command::ChangeAccess { request, change: Box::new(change) };
        self.state.apply(Entry { index: self.index, stamp: Stamp::default(), command: &command });
    }

    /// What the user can do now, with the own roles or with one of these tokens.
    fn grants(&self) -> Vec<Grant> {
        let access = self.state.access();
        let of_tokens = self.tokens.iter().flat_map(|id| access.grants_of_token(id, Wall(0)));
        access.grants_of("eva").into_iter().chain(of_tokens).collect()
    }

    /// Whether a call for an object in this namespace is allowed.
    async fn may_govern(&self, namespace: Option<&str>) -> bool {
        let (name, rule) = rule_of("Access/GrantRole").expect("a call");
        let caller =
            Identity { user: "eva".to_owned(), grants: self.grants(), is_shared: false, token: None };
        let ask = async { check_governs("eva", namespace).is_ok() };
        rule.allows(&self.grants(), None)
            && within(Arc::new(Call::new(name, rule, caller, String::new())), ask).await
    }
}

#[tokio::test]
async fn role_is_never_raised_by_allowed_calls() {
    let in_vision = |role| Grant { role, namespace: Some("vision".to_owned()) };
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let first = if seed % 2 == 0 { Role::Admin } else { Role::Operator };
        let mut eva = Eva { state: State::new(), index: 0, tokens: Vec::new() };
        eva.apply(FIRST_USER, AccessChange::GrantRole { user: "eva".to_owned(), grant: in_vision(first) });
        let mut allowed = 0;
        for call in 0..CALLS {
            let namespace = [None, Some("vision"), Some("speech")].choose(&mut random).copied().flatten();
            if !eva.may_govern(namespace).await {
                continue;
            }
            allowed += 1;
            let role = *Role::ALL.choose(&mut random).expect("a role");
            let grant = Grant { role, namespace: namespace.map(str::to_owned) };
            let user = (*["eva", "ann", FIRST_USER].choose(&mut random).expect("a user")).to_owned();
            let id = format!("t{call}");
            let change = match random.random_range(0..3) {
                0 => {
                    eva.tokens.push(id.clone());
                    AccessChange::AddToken { id, user, grant, hash: [7; 32], ttl_ms: None }
                }
                1 => AccessChange::GrantRole { user, grant },
                _ => AccessChange::RevokeRole { user, grant },
            };
            eva.apply("eva", change);
            let raised = eva
                .grants()
                .into_iter()
                .find(|grant| !in_vision(first).covers(grant.role, grant.namespace.as_deref()));
            assert_eq!(raised, None, "seed {seed}, call {call}");
        }
        assert_eq!(allowed > 0, first == Role::Admin, "seed {seed}");
    }
}
