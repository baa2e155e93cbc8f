//! Each call has one rule, and each rule belongs to a call that exists.

use muster_http::rest;
use muster_security::access::rule::{Effect, Needs, verbs};
use muster_security::access::table::RULES;
use muster_security::access::{rule_of, rule_of_verb};
use std::collections::BTreeSet;

/// All calls: those of gRPC from the descriptors of its services, those of REST from the document.
pub fn calls() -> BTreeSet<String> {
    let mut calls: BTreeSet<String> = muster_proto::CALLS.iter().map(|call| (*call).to_owned()).collect();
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
    assert!(missing.is_empty(), "add them to coordinator/security/src/access/table.rs: {missing:?}");
}

#[test]
fn access_table_has_each_call_and_verb_once() {
    let known: BTreeSet<&'static str> = calls().iter().filter_map(|call| Some(rule_of(call)?.0)).collect();
    let mut seen = BTreeSet::new();
    for call in RULES.iter().flat_map(|rule| rule.calls) {
        assert!(seen.insert(*call), "{call} has two rules");
        assert!(known.contains(call), "{call} does not exist");
    }
    let mut seen = BTreeSet::new();
    assert!(verbs().all(|verb| seen.insert(verb) && rule_of_verb(verb).is_some()));
}

#[test]
fn access_table_opens_only_probes_and_signed_calls() {
    let open = RULES.iter().filter(|rule| rule.needs == Needs::Nothing).flat_map(|rule| rule.calls);
    assert_eq!(
        open.copied().collect::<Vec<_>>(),
        ["GET /v1/approvals/{link}", "POST /v1/approvals/{link}", "GET /healthz", "GET /readyz"]
    );
    let is_read = |call: &&&str| call.starts_with("GET ");
    let gets = RULES.iter().filter(|rule| rule.effect != Effect::Read).flat_map(|rule| rule.calls);
    assert_eq!(gets.filter(is_read).count(), 0);
}
