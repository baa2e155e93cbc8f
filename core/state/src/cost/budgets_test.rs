//! What budgets and reports include, and when a budget is checked.

use super::report::Query;
use crate::test_state::{TestJob, TestState, at, worker_spec};
use muster_documents::CostDoc;
use muster_model::command::Command;
use muster_model::compat::version::{BASELINE, CURRENT, ClusterVersion};
use muster_model::cost::budget::{Budget, OnExceed, Scope};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::queues::queue::{QueueChange, QueueSetting};
use muster_model::time::{Stamp, Tick};
use muster_model::workers::worker::Incarnation;

fn cluster() -> TestState {
    cluster_of(CURRENT)
}

/// A worker with 8 CPUs and a GPU, which costs 8 millionths of a USD per millisecond.
fn cluster_of(version: ClusterVersion) -> TestState {
    let mut test = TestState::new();
    test.apply(Command::Bootstrap { version });
    let mut spec = worker_spec("w1", 8, 1);
    spec.labels.insert("usd_per_hour".to_owned(), "28.8 USD".to_owned());
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    test
}

/// Sets a budget, and returns what it has spent.
fn set(test: &mut TestState, scope: &Scope, budget: Budget) -> u64 {
    let request = test.request();
    test.apply(Command::SetBudget { request, scope: scope.clone(), budget: Some(budget) });
    test.state.ledger().budgets()[scope].spent
}

fn report(test: &TestState, by: &str) -> CostDoc {
    let query = Query::parse(by, None, None, None).expect("a query");
    test.state.cost(&query, Stamp { tick: Tick(test.tick), ..Stamp::default() }, &|_| true)
}

#[test]
fn budget_counts_and_holds_the_queues_below_once_the_version_has_risen() {
    let mut test = cluster_of(BASELINE);
    for (queue, setting) in [("top", QueueSetting::Weight(2)), ("low", QueueSetting::Parent("top".into()))] {
        let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings: vec![setting] });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
    }
    test.submit(&TestJob::new().queue("low").task(&[]).gpus(1));
    test.place(at(1, 0, 0), &[0]).expect("placed");
    test.tick = 100;
    let (scope, budget) = (Scope::Queue("top".to_owned()), Budget::new(500, OnExceed::Hold));
    assert_eq!((set(&mut test, &scope, budget), test.job_state(1)), (0, "running"));
    test.apply(Command::SetVersion { version: CURRENT });
    test.apply(Command::Settle);
    assert_eq!(test.state.ledger().budgets()[&scope].spent, 800);
    assert!(test.state.job(JobId(1)).is_some_and(|job| job.held));
}

#[test]
fn cpu_task_on_a_gpu_worker_is_reported_and_charged_once_the_version_has_risen() {
    let mut test = cluster_of(BASELINE);
    test.submit(&TestJob::new().task(&[]).cpus(7_000));
    let token = test.place(at(1, 0, 0), &[]).expect("placed");
    test.tick = 1_000;
    let running = report(&test, "job").total;
    assert_eq!((running.cpu_seconds, running.cpu_share_usd, running.usd.total), (7.0, 0.007, 0.0));
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    test.tick = 2_000;
    assert_eq!(report(&test, "job").total, running);
    let (scope, budget) = (Scope::Queue("default".to_owned()), Budget::new(9_000, OnExceed::Hold));
    assert_eq!(set(&mut test, &scope, budget), 0);
    test.apply(Command::SetVersion { version: CURRENT });
    assert_eq!(set(&mut test, &scope, budget), 7_000);
}

#[test]
fn cluster_is_free_of_charge_while_none_of_its_workers_has_a_price() {
    let mut unpriced = TestState::new();
    assert!(!unpriced.state.is_free_of_charge(), "its first worker may have a price");
    let mut mixed = cluster();
    for (test, is_free) in [(&mut unpriced, true), (&mut mixed, false)] {
        test.register("bare", 1, "a", &[]);
        assert_eq!(test.state.is_free_of_charge(), is_free);
        assert_eq!(test.state.unpriced_workers().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["bare"]);
    }
}

#[test]
fn unpriced_time_of_workers_and_boots_is_marked() {
    let mut test = cluster();
    test.register("cpus", 0, "a", &[]);
    test.register("gpus", 3, "a", &[]);
    test.tick = 1_000;
    test.apply(Command::ChargeBoot { pool: "p".to_owned(), ms: 500 });
    let total = report(&test, "pool").total;
    assert_eq!((total.usd.total, total.unpriced_seconds, total.boot_seconds), (0.008, 2.5, 0.5));
}

#[test]
fn budget_check_is_due_at_each_threshold() {
    let mut test = cluster();
    test.submit(&TestJob::new().task(&[]).gpus(1).budget(80_000, OnExceed::Hold));
    assert_eq!(test.state.budgets_due(), None);
    test.place(at(1, 0, 0), &[0]).expect("placed");
    // The worker could also run a task without GPUs, so each check comes after half of the rest.
    assert_eq!(test.state.budgets_due(), Some(Tick(2_501)));
    while let Some(due) = test.state.budgets_due() {
        assert!(due.0 > test.tick);
        test.tick = due.0;
        test.apply(Command::Settle);
    }
    let alerts = &test.state.ledger().budgets()[&Scope::Job(JobId(1))].alerts;
    for ((_, stamp), reached) in alerts.iter().zip([5_000, 8_000, 10_000]) {
        assert!((reached..=reached + 1).contains(&stamp.tick.0), "{alerts:?}");
    }
    assert_eq!(alerts.len(), 3);
}
