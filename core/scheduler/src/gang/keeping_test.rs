//! Tests of the next attempt of a gang. Each plan has a new view, as after a change of leader.

use crate::{Policy, View, advice, plan};
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::time::Tick;
use muster_state::test_state::{TestJob, TestState, at};

fn whole_worker() -> TestJob {
    TestJob::new().task(&[]).cpus(8_000).priority(50)
}

/// Job 1 is a gang on the workers 1 and 2, with a backoff of 1 s.
fn cluster(workers: u32, spares: u32) -> TestState {
    let mut test = TestState::new();
    for number in 1..=workers {
        test.register(&format!("w{number}"), 0, "a", &[]);
    }
    let (request, settings) = (test.request(), vec![QueueSetting::Preemption(Some(true))]);
    let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
    test.apply(Command::ChangeQueue { request, change });
    test.submit(&whole_worker().workers(2, 2).spares(spares).retry(9, 1_000));
    assert_eq!(cycle(&mut test), [(1, vec![1, 2])]);
    test
}

fn view_of(test: &TestState) -> View {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    view.wake(Tick(test.tick));
    view
}

/// Applies a plan and the choice of spares. Returns the placed jobs with their workers.
fn cycle(test: &mut TestState) -> Vec<(u64, Vec<u64>)> {
    let plan = plan(&mut view_of(test), Tick(test.tick), &Policy::default());
    test.apply(Command::ApplyPlan { placements: plan.placements.clone() });
    for preemption in plan.preemptions {
        test.apply(Command::Preempt { at: preemption.at, tokens: preemption.tokens });
    }
    for command in view_of(test).due_spares(Tick(test.tick)) {
        test.apply(command);
    }
    plan.placements
        .iter()
        .map(|it| (it.at.job.0, it.seats.iter().map(|seat| seat.worker.0).collect()))
        .collect()
}

/// Rank 0 of the job fails, and the others are stopped.
fn fail(test: &mut TestState, job: u64) {
    let attempt = test.state.attempt_of(at(job, 0, 0)).expect("live").clone();
    let Token(token) = attempt.token;
    for (rank, seat) in (0..).zip(&attempt.seats) {
        let outcome = if rank == 0 { Outcome::Exit(1) } else { Outcome::Signal(15) };
        test.end_rank(seat.worker.0, token, rank, attempt.at, outcome);
    }
}

fn notes(test: &TestState) -> String {
    advice(&test.state, test.state.job(JobId(1)).expect("job"), TaskNo(0), Tick(test.tick)).join("\n")
}

#[test]
fn gang_leaves_out_its_culprit_and_waits_for_workers_that_reconnect() {
    let mut test = cluster(4, 0);
    fail(&mut test, 1);
    test.tick += 2_000;
    let mut view = view_of(&test);
    view.set_connected(WorkerId(2), false);
    assert!(plan(&mut view, Tick(test.tick), &Policy::default()).placements.is_empty());
    assert_eq!(cycle(&mut test), [(1, vec![3, 2])]);
}

#[test]
fn gang_keeps_its_workers_during_the_backoff_and_reuses_the_only_culprit() {
    let mut test = cluster(2, 1);
    test.submit(&whole_worker());
    for _ in 0..2 {
        fail(&mut test, 1);
        assert!(cycle(&mut test).is_empty());
        test.tick += 3_000;
        assert_eq!(cycle(&mut test), [(1, vec![1, 2])]);
    }
    assert!(notes(&test).starts_with("every failure (2 of 2) was on the same worker, w1"));
    assert!(notes(&test).contains("0 of 1 spares"));
}

#[test]
fn spare_is_lent_and_taken_back() {
    for priority in [10, 50] {
        let mut test = cluster(3, 1);
        let borrower = test.submit(&whole_worker().priority(priority));
        assert_eq!(cycle(&mut test), [(borrower, vec![3])]);
        assert_eq!(notes(&test), "1 of 1 spares: w3 (lent)");
        fail(&mut test, 1);
        test.tick += 2_000;
        assert!(cycle(&mut test).is_empty());
        assert!(test.state.attempt_of(at(borrower, 0, 0)).expect("live").stop.is_some());
        fail(&mut test, borrower);
        assert_eq!(cycle(&mut test)[0], (1, vec![3, 2]));
    }
}

#[test]
fn idle_spare_is_charged_to_its_gang() {
    let mut test = cluster(3, 1);
    let payer = |test: &TestState| Some(test.state.ledger().meter(WorkerId(3))?.spare?.job);
    assert_eq!(payer(&test), Some(JobId(1)));
    fail(&mut test, 1);
    assert_eq!(payer(&test), None);
}
