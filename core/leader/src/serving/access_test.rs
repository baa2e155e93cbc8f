//! The default access of services: closed ports, the keys of jobs, and what 0.6.0 has left open.

use super::{open_services, routes};
use muster_job_file::{Format, load};
use muster_model::command::Command;
use muster_model::compat::new_settings::has_new_setting;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::services::service::{ServiceChange, ServiceId, Step};
use muster_state::test_state::TestState;

fn id() -> ServiceId {
    ServiceId { namespace: "default".to_owned(), name: "digits".to_owned() }
}

fn submit(test: &mut TestState, fields: &str, change: impl Fn(&mut JobSpec)) {
    let text = format!("tasks: {{s: {{run: x, service: {{{fields}}}}}}}");
    let mut spec = load(text.as_bytes(), Format::Yaml, "digits.yaml", &[] as &[&str]).expect("valid").1.spec;
    change(&mut spec);
    let request = test.request();
    test.apply(Command::Submit {
        request,
        spec: SpecBytes::encode(&spec),
        parts: 0,
        forecast_micro_usd: None,
    });
}

fn promote(test: &mut TestState) {
    let based_on = test.state.service(&id()).expect("a service").generation;
    let change = Box::new(ServiceChange::Steps { based_on, steps: vec![Step::Promote] });
    test.apply(Command::ChangeService { request: None, id: id(), change });
}

#[test]
fn replica_that_needs_a_key_has_a_closed_port_and_avoids_old_workers() {
    for (fields, expected) in [("", true), ("auth: none", false)] {
        let mut test = TestState::with_worker(0);
        submit(&mut test, fields, |_| {});
        let job = test.state.revision_job(&id(), 1).expect("a revision");
        assert_eq!(job.replica.as_ref().map(|of| of.listening.is_closed), Some(expected), "{fields}");
        assert_eq!(has_new_setting(&job.commons[0]), expected, "{fields}");
    }
}

#[test]
fn job_key_opens_only_its_service_and_ends_with_the_job() {
    let mut test = TestState::with_worker(0);
    let scopes = |test: &TestState| -> Vec<Vec<String>> {
        routes::job_keys(&test.state, &|job| job.to_string())
            .into_iter()
            .map(|key| key.limits.scope)
            .collect()
    };
    submit(&mut test, "", |_| {});
    assert_eq!(scopes(&test), [["digits"]]);
    promote(&mut test);
    assert!(scopes(&test).is_empty());
}

#[test]
fn service_of_the_last_release_is_named_until_its_owner_decides() {
    for decision in ["", "auth: none"] {
        let mut test = TestState::with_worker(0);
        submit(&mut test, "auth: none", |spec| {
            spec.commons[0].deploy.as_mut().expect("a service").service.is_stated_open = false;
        });
        promote(&mut test);
        let faults = open_services::faults(&test.state, &|_| true);
        assert_eq!(faults[0].text, "service digits answers every client of a gateway");
        assert!(open_services::faults(&test.state, &|_| false).is_empty());

        submit(&mut test, decision, |_| {});
        promote(&mut test);

        assert!(open_services::faults(&test.state, &|_| true).is_empty(), "{decision}");
    }
}
