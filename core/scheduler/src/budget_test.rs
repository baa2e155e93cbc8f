//! Tests of budgets in the state: admission, alerts and stopped jobs.

use crate::Reasons;
use muster_model::cluster_event::ClusterEvent;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::cost::budget::{Budget, BudgetRow, OnExceed, Scope};
use muster_model::cost::month::Month;
use muster_model::event::Event;
use muster_model::ids::{JobId, Token};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job::IndexState;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Tick};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, TestState, at, worker_spec};
use muster_state::{Applied, Entry};

/// A worker with two devices. Each device costs a millionth of a USD per millisecond.
fn cluster() -> TestState {
    let mut test = TestState::new();
    let mut spec = worker_spec("w1", 8, 2);
    spec.labels.insert("usd_per_hour".to_owned(), "7.2".to_owned());
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    test
}

fn submit(test: &mut TestState, job: &TestJob, forecast_micro_usd: Option<u64>) -> Reply {
    let request = test.request();
    test.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd }).reply
}

fn set(test: &mut TestState, scope: &Scope, micro_usd: u64, on_exceed: OnExceed) {
    let (request, scope) = (test.request(), scope.clone());
    let budget = Some(Budget::new(micro_usd, on_exceed));
    assert_eq!(test.apply(Command::SetBudget { request, scope, budget }).reply, Reply::Done);
}

/// The alerts, in per cent, of a settlement at this time.
fn settle(test: &mut TestState, tick: u64) -> Vec<u8> {
    test.tick = tick;
    let told = |event: Event| match event {
        Event::BudgetPassed { percent, .. } => Some(percent),
        _ => None,
    };
    test.apply(Command::Settle).events.into_iter().filter_map(told).collect()
}

/// Runs the first index of a job on a device.
fn run(test: &mut TestState, job: u64, device: u16) -> u64 {
    let token = test.place(at(job, 0, 0), &[device]).expect("placed");
    let report = Report { token: Token(token), rank: 0, at: at(job, 0, 0), kind: ReportKind::Running };
    test.report(1, report);
    token
}

fn row<'a>(test: &'a TestState, scope: &Scope) -> &'a BudgetRow {
    test.state.ledger().budgets().get(scope).expect("a budget")
}

fn gpu() -> TestJob {
    TestJob::new().task(&[]).gpus(1)
}

#[test]
fn budget_rejects_job_with_higher_forecast() {
    let mut test = cluster();
    let refused = submit(&mut test, &gpu().budget(100, OnExceed::Hold), Some(101));
    let scope = "the job".to_owned();
    let why = Rejection::BudgetExceeded { scope, micro_usd: 100, spent: 0, reserved: 0, forecast: 101 };
    assert_eq!(refused, Reply::Rejected(why.clone()));
    assert_eq!(why.code(), "BUDGET_EXCEEDED");
    for (job, forecast) in [
        (gpu().budget(100, OnExceed::Hold), Some(100)),
        (gpu().budget(100, OnExceed::Warn), Some(101)),
        (gpu().budget(100, OnExceed::Cancel), None),
    ] {
        assert!(matches!(submit(&mut test, &job, forecast), Reply::Submitted { .. }), "{forecast:?}");
    }
}

#[test]
fn budget_reserves_forecast_of_admitted_jobs() {
    let mut test = cluster();
    let scope = Scope::Queue("a".to_owned());
    set(&mut test, &scope, 1_000, OnExceed::Hold);
    assert!(matches!(submit(&mut test, &gpu().queue("a"), Some(600)), Reply::Submitted { .. }));
    let refused = submit(&mut test, &gpu().queue("a"), Some(401));
    assert!(
        matches!(refused, Reply::Rejected(Rejection::BudgetExceeded { reserved: 600, .. })),
        "{refused:?}"
    );
    assert!(matches!(submit(&mut test, &gpu().queue("b"), Some(401)), Reply::Submitted { .. }));
    // The task runs for 200 ms. That amount is spent and no longer reserved.
    let token = run(&mut test, 1, 0);
    settle(&mut test, 200);
    assert_eq!((row(&test, &scope).spent, row(&test, &scope).reserved), (200, 400));
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    settle(&mut test, 300);
    assert_eq!((row(&test, &scope).spent, row(&test, &scope).reserved), (200, 0));
    assert!(matches!(submit(&mut test, &gpu().queue("a"), Some(800)), Reply::Submitted { .. }));
}

#[test]
fn request_id_ignores_the_forecast() {
    let mut test = cluster();
    let request = test.request();
    let mut ask = |forecast_micro_usd| {
        let (request, spec) = (request.clone(), gpu().bytes());
        test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd }).reply
    };
    let first = ask(Some(1));
    assert!(matches!(first, Reply::Submitted { .. }));
    assert_eq!((ask(Some(2)), ask(None)), (first.clone(), first));
}

#[test]
fn budget_alerts_once_and_holds_job_with_grace_period() {
    let mut test = cluster();
    submit(&mut test, &gpu().budget(1_000, OnExceed::Hold), None);
    let token = run(&mut test, 1, 0);
    assert!(settle(&mut test, 499).is_empty());
    assert_eq!(settle(&mut test, 500), [50]);
    assert_eq!(settle(&mut test, 900), [80]);
    assert!(test.state.attempt(Token(token)).is_some_and(|attempt| attempt.stop.is_none()));
    assert_eq!(settle(&mut test, 1_100), [100]);
    assert_eq!(
        test.end(token, at(1, 0, 0), Outcome::Signal(15)).map(|c| c.to_string()).as_deref(),
        Some("evicted(budget)")
    );
    assert_eq!((test.job_state(1), test.index_state(at(1, 0, 0))), ("held", IndexState::Pending));
    assert!(test.place(at(1, 0, 0), &[0]).is_none());
    // After a release, the job is not held again for the same budget.
    let request = test.request();
    test.apply(Command::Release { request, target: muster_state::test_state::whole(1) });
    let token = run(&mut test, 1, 0);
    assert!(settle(&mut test, 2_000).is_empty());
    assert!(test.state.attempt(Token(token)).is_some_and(|attempt| attempt.stop.is_none()));
    // A new budget starts without alerts.
    set(&mut test, &Scope::Job(JobId(1)), 5_000, OnExceed::Cancel);
    assert_eq!(row(&test, &Scope::Job(JobId(1))).alerts.len(), 0);
    assert_eq!(settle(&mut test, 9_000), [50, 80, 100]);
    test.end(token, at(1, 0, 0), Outcome::Signal(15));
    assert_eq!(test.job_state(1), "cancelled");
    test.retire(Tick(10_000));
    assert!(test.state.ledger().budgets().is_empty());
}

#[test]
fn budget_of_queue_holds_all_its_jobs_and_no_others() {
    let mut test = cluster();
    set(&mut test, &Scope::Queue("a".to_owned()), 500, OnExceed::Hold);
    submit(&mut test, &gpu().queue("a"), None);
    submit(&mut test, &gpu().queue("b"), None);
    submit(&mut test, &gpu().queue("a"), None);
    let (first, second) = (run(&mut test, 1, 0), run(&mut test, 2, 1));
    assert_eq!(settle(&mut test, 600), [50, 80, 100]);
    let stopped = |token| test.state.attempt(Token(token)).is_some_and(|attempt| attempt.stop.is_some());
    assert_eq!((stopped(first), stopped(second)), (true, false));
    assert_eq!(test.job_state(3), "held");
    let refused = submit(&mut test, &gpu().queue("a"), None);
    assert!(matches!(refused, Reply::Rejected(Rejection::BudgetExceeded { .. })), "{refused:?}");
    let request = test.request();
    test.apply(Command::SetBudget { request, scope: Scope::Queue("a".to_owned()), budget: None });
    assert!(matches!(submit(&mut test, &gpu().queue("a"), None), Reply::Submitted { .. }));
}

#[test]
fn budget_that_holds_jobs_is_an_event_and_their_reason() {
    let mut test = cluster();
    set(&mut test, &Scope::Queue("a".to_owned()), 500, OnExceed::Hold);
    submit(&mut test, &gpu().queue("a"), None);
    submit(&mut test, &gpu().queue("a"), None);
    run(&mut test, 1, 0);
    test.tick = 1_000;
    let settled = test.apply(Command::Settle);
    let events: Vec<String> = settled.changes.cluster_events.iter().map(ClusterEvent::text).collect();
    let [event] = events.as_slice() else { panic!("one event: {events:?}") };
    assert!(event.starts_with("the budget of queue:a is spent: 0.00"), "{event}");
    assert!(event.ends_with(" of 0.0005 USD; its jobs are held"), "{event}");
    let waiting = test.state.job(JobId(2)).expect("there");
    let reason = Reasons::new(&test.state, Tick(test.tick)).of_job(waiting);
    assert_eq!(reason.as_deref(), Some("held: the budget of queue:a is spent"));
}

#[test]
fn budget_with_warn_stops_nothing() {
    let mut test = cluster();
    submit(&mut test, &gpu().budget(100, OnExceed::Warn), Some(5_000));
    let token = run(&mut test, 1, 0);
    assert_eq!(settle(&mut test, 600), [50, 80, 100]);
    assert!(test.state.attempt(Token(token)).is_some_and(|attempt| attempt.stop.is_none()));
    assert_eq!(test.job_state(1), "running");
}

#[test]
fn budget_of_queue_starts_again_each_month() {
    let mut test = cluster();
    let at_wall = |test: &mut TestState, month: Month, ms: u64, command: &Command| -> Applied {
        test.index += 1;
        test.tick += ms;
        let mut wall = month.start();
        wall.0 += i64::try_from(ms).expect("small");
        let stamp = Stamp { wall, tick: Tick(test.tick) };
        let applied = test.state.apply(Entry { index: test.index, stamp, command });
        assert_eq!(test.state.check(), Ok(()));
        applied
    };
    let scope = Scope::Queue("default".to_owned());
    let budget = Some(Budget::new(1_000, OnExceed::Hold));
    let request = test.request();
    let november = Month(202_611);
    at_wall(&mut test, november, 0, &Command::SetBudget { request, scope: scope.clone(), budget });
    submit(&mut test, &gpu(), None);
    run(&mut test, 1, 0);
    at_wall(&mut test, november, 900, &Command::Settle);
    assert_eq!((row(&test, &scope).spent, row(&test, &scope).alerts.len()), (900, 2));
    // 300 ms later, 200 of them in December.
    test.tick += 100;
    let december = Month(202_612);
    at_wall(&mut test, december, 200, &Command::Settle);
    let row = row(&test, &scope);
    assert_eq!((row.month, row.spent, row.alerts.len(), row.acted), (Some(december), 200, 0, false));
}
