//! Each call has one rule, and each rule belongs to a call that exists.

use muster_calls::{Effect, Needs, rules, verbs};
use muster_http::rest;
use muster_security::access::{rule_of, rule_of_verb};
use std::collections::BTreeSet;

/// All calls: those of gRPC from the descriptors of its services, those of REST from the document.
pub fn calls() -> BTreeSet<String> {
    let mut calls: BTreeSet<String> = muster_proto::CALLS.iter().map(|call| (*call).to_owned()).collect();
    let of_table = rules().flat_map(|rule| rule.calls).filter(|call| call.starts_with("Calls/"));
    calls.extend(of_table.map(|call| format!("muster.api.v1.{call}")));
    let document = rest::document();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        let methods = methods.as_object().expect("methods").keys();
        calls.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    calls
}

#[test]
fn access_table_has_a_rule_for_each_call() {
    let missing: Vec<String> = calls().into_iter().filter(|call| rule_of(call).is_none()).collect();
    assert!(missing.is_empty(), "add them to proto/calls: {missing:?}");
}

#[test]
fn access_table_has_each_call_and_verb_once() {
    let known: BTreeSet<&'static str> = calls().iter().filter_map(|call| Some(rule_of(call)?.0)).collect();
    let mut seen = BTreeSet::new();
    for call in rules().flat_map(|rule| rule.calls) {
        assert!(seen.insert(*call), "{call} has two rules");
        assert!(known.contains(call), "{call} does not exist");
    }
    let mut seen = BTreeSet::new();
    assert!(verbs().all(|verb| seen.insert(verb) && rule_of_verb(verb).is_some()));
}

#[test]
fn access_table_opens_only_probes_and_signed_calls() {
    let open = rules().filter(|rule| rule.needs == Needs::Nothing).flat_map(|rule| rule.calls);
    assert_eq!(
        open.copied().collect::<Vec<_>>(),
        ["GET /v1/approvals/{link}", "POST /v1/approvals/{link}", "GET /healthz", "GET /readyz"]
    );
    let is_read = |call: &&&str| call.starts_with("GET ");
    let gets = rules().filter(|rule| rule.effect != Effect::Read).flat_map(|rule| rule.calls);
    assert_eq!(gets.filter(is_read).count(), 0);
}

#[test]
fn each_call_of_a_user_has_a_route() {
    let of_users = rules().filter(|rule| rule.needs == Needs::Login || !rule.roles().is_empty());
    let without = of_users.filter(|rule| rule.calls.iter().all(|call| !call.contains(' ')));
    // A tunnel needs both directions at once, and a gateway is a daemon. The routes of the others have their own
    // rules: `POST /v1/jobs/cancel`, `GET /v1/jobs/{id}?wait`, `GET /v1/events` and `POST /v1/tokens`.
    assert_eq!(
        without.map(|rule| rule.calls[0]).collect::<Vec<_>>(),
        ["Api/Change", "Tasks/Enter", "Api/Watch", "Gateways/Table", "Api/ListEvents", "Api/CreateToken"]
    );
}
