//! What stays in a namespace when a queue leaves it.

use crate::State;
use crate::cost::report::Query;
use crate::rows::Changes;
use crate::test_state::{TestJob, TestState, at, whole, worker_spec};
use muster_model::access::grants::AccessChange;
use muster_model::access::secret::{SecretId, SecretUse};
use muster_model::command::Command;
use muster_model::compat::version::{BASELINE, CURRENT, ClusterVersion};
use muster_model::cost::budget::{Budget, OnExceed, Scope};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Tick};
use muster_model::workers::worker::Incarnation;

/// Job 1 of queue `lab` has failed after it has cost 800 millionths of a USD, and job 2 waits.
fn lab(version: ClusterVersion) -> TestState {
    let mut test = TestState::new();
    test.apply(Command::Bootstrap { version });
    let mut spec = worker_spec("w1", 8, 1);
    spec.labels.insert("usd_per_hour".to_owned(), "28.8".to_owned());
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    for _ in 0..2 {
        test.submit(&TestJob::new().queue("lab").task(&[]).gpus(1));
    }
    fail_after(&mut test, 1, 100);
    test
}

fn fail_after(test: &mut TestState, job: u64, ms: u64) {
    let token = test.place(at(job, 0, 0), &[0]).expect("placed");
    test.tick += ms;
    test.end(token, at(job, 0, 0), Outcome::Exit(1));
    assert_eq!(test.job_state(job), "failed");
}

fn move_to(test: &mut TestState, namespace: &str) {
    let change = AccessChange::SetNamespace { queue: "lab".to_owned(), namespace: namespace.to_owned() };
    let request = test.request();
    test.apply(Command::ChangeAccess { request, change: Box::new(change) });
}

fn namespaces(state: &State) -> [&str; 2] {
    [1, 2].map(|id| state.namespace_of_id(JobId(id)).expect("a job"))
}

fn rerun(test: &mut TestState) -> Reply {
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(1) }).reply
}

#[test]
fn ended_job_stays_in_its_namespace_through_each_move_and_a_restore() {
    let mut test = lab(CURRENT);
    move_to(&mut test, "vision");
    assert_eq!(namespaces(&test.state), ["default", "vision"]);
    fail_after(&mut test, 2, 50);
    move_to(&mut test, "speech");
    let rows = test.state.keys().into_iter().filter_map(|key| Some((key.clone(), test.state.row(&key)?)));
    let restored = State::restore(rows).expect("a state");
    assert_eq!(namespaces(&restored), ["default", "vision"]);
    assert_eq!(restored.ledger(), test.state.ledger());
    let records = restored.record_facts(&[JobId(1), JobId(2)], Stamp::default());
    assert_eq!(records.values().map(|it| it.namespace.as_str()).collect::<Vec<_>>(), ["default", "vision"]);
}

#[test]
fn archived_job_stays_in_its_namespace() {
    let mut test = lab(CURRENT);
    fail_after(&mut test, 2, 50);
    test.state.archive_now(JobId(1), &mut Changes::default());
    test.state.leave_past_behind("lab", "vision");
    test.state.move_queue("lab".to_owned(), "vision".to_owned());
    test.state.archive_now(JobId(2), &mut Changes::default());
    assert_eq!(namespaces(&test.state), ["default"; 2]);
}

#[test]
fn rerun_is_refused_until_the_queue_returns() {
    let mut test = lab(CURRENT);
    move_to(&mut test, "vision");
    assert!(matches!(rerun(&mut test), Reply::Rejected(Rejection::Unchangeable { .. })));
    move_to(&mut test, "default");
    assert_eq!(rerun(&mut test), Reply::Changed { indices: 1 });
}

#[test]
fn cost_stays_with_its_namespace_and_counts_for_its_queue() {
    let mut test = lab(CURRENT);
    move_to(&mut test, "vision");
    fail_after(&mut test, 2, 50);
    for (scope, spent) in [("namespace:default", 800), ("namespace:vision", 400), ("queue:lab", 1_200)] {
        let scope = Scope::parse(scope).expect("a scope");
        let request = test.request();
        let budget = Some(Budget::new(9_000, OnExceed::Hold));
        test.apply(Command::SetBudget { request, scope: scope.clone(), budget });
        assert_eq!(test.state.ledger().budgets()[&scope].spent, spent, "{scope}");
    }
    for by in ["job", "user", "queue", "namespace"] {
        let query = Query::parse(by, None, None, None).expect("a query");
        let now = Stamp { tick: Tick(test.tick), ..Stamp::default() };
        let report = test.state.cost(&query, now, &|namespace| namespace == "vision");
        assert_eq!((report.rows.len(), report.total.gpu_seconds.total), (1, 0.05), "{by}");
    }
}

#[test]
fn event_of_a_removed_job_stays_in_its_namespace() {
    let mut test = lab(CURRENT);
    let request = test.request();
    let event = test.apply(Command::Cancel { request, target: whole(2) }).changes.job_events.remove(0);
    test.retire(Tick(test.tick + 1));
    move_to(&mut test, "vision");
    assert_eq!(test.state.namespace_of_id(JobId(2)), None);
    assert_eq!(test.state.namespace_of_event(&event), Some("default"));
}

#[test]
fn ended_job_moves_with_its_queue_in_the_last_release() {
    let mut test = lab(BASELINE);
    move_to(&mut test, "vision");
    assert_eq!(namespaces(&test.state), ["vision"; 2]);
    assert!(test.state.ledger().accounts().all(|account| account.kept_by.is_none()));
}

/// Submits job 3, with a secret of the namespace `default`.
fn submit_with_secret(test: &mut TestState) {
    test.submit(&TestJob::new().queue("lab").task(&[]).with_common(|task| {
        task.process.secrets.insert("KEY".to_owned(), SecretUse::File);
        task.process.secrets_namespace = Some("default".to_owned());
    }));
}

fn gets_secret(state: &State) -> bool {
    let id = SecretId { namespace: "default".to_owned(), name: "KEY".to_owned() };
    state.refusal_of_secret(state.job(JobId(3)).expect("a job"), &id).is_none()
}

#[test]
fn queue_stays_until_its_jobs_with_secrets_have_ended() {
    let mut test = lab(CURRENT);
    submit_with_secret(&mut test);
    move_to(&mut test, "vision");
    assert_eq!(namespaces(&test.state), ["default"; 2]);
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(3) });
    move_to(&mut test, "vision");
    assert_eq!(namespaces(&test.state), ["default", "vision"]);
}

#[test]
fn job_that_a_move_has_overtaken_gets_no_secret_until_its_queue_returns() {
    let mut test = lab(CURRENT);
    move_to(&mut test, "vision");
    submit_with_secret(&mut test);
    assert!(!gets_secret(&test.state));
    move_to(&mut test, "default");
    assert!(gets_secret(&test.state));
}

#[test]
fn job_moves_without_its_secrets_in_the_last_release() {
    let mut test = lab(BASELINE);
    submit_with_secret(&mut test);
    move_to(&mut test, "vision");
    assert_eq!(test.state.namespace_of_id(JobId(3)), Some("vision"));
    assert!(!gets_secret(&test.state));
}
