//! Tests of gangs that grow and shrink. Most plans have a new view, as after a change of leader.

use crate::workers::silence::Silence;
use crate::{Plan, Policy, View, explain, plan};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};
use muster_model::time::Tick;
use muster_model::training::moves::{MoveFailure, MoveStep};
use muster_model::workers::fleet::{Fleet, PoolSavings};
use muster_state::test_state::{TestJob, TestState, at, stored};

fn whole_worker() -> TestJob {
    TestJob::new().task(&[]).cpus(8_000).priority(50)
}

fn growing() -> TestJob {
    whole_worker().workers(2, 4).grows_to(&[])
}

fn set_queue(test: &mut TestState, queue: &str, settings: Vec<QueueSetting>) {
    let request = test.request();
    let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings });
    test.apply(Command::ChangeQueue { request, change });
}

/// Job 1 has run for a minute on the workers `own`, and has saved.
fn cluster(workers: u32, job: &TestJob, own: &[u64]) -> TestState {
    let mut test = TestState::new();
    for number in 1..=workers {
        test.register(&format!("w{number}"), 0, "a", &[]);
    }
    set_queue(&mut test, ALL_QUEUES, vec![QueueSetting::Preemption(Some(true))]);
    let index = at(test.submit(job), 0, 0);
    test.gang(index, own).expect("placed");
    start(&mut test);
    test.tick += 60_000;
    save(&mut test, 1);
    test
}

fn start(test: &mut TestState) {
    let attempt = test.state.attempt_of(at(1, 0, 0)).expect("live").clone();
    for (rank, seat) in (0..).zip(&attempt.seats) {
        let report = Report { token: attempt.token, rank, at: attempt.at, kind: ReportKind::Running };
        test.report(seat.worker.0, report);
    }
}

fn save(test: &mut TestState, step: u64) {
    let attempt = test.state.attempt_of(at(1, 0, 0)).expect("live").clone();
    for (rank, seat) in (0..).zip(&attempt.seats) {
        test.save(seat.worker.0, attempt.token.0, rank, attempt.at, stored(step, 1));
    }
}

/// The ranks of job 1 obey their stop.
fn stop(test: &mut TestState) {
    let attempt = test.state.attempt_of(at(1, 0, 0)).expect("live").clone();
    assert!(attempt.stop.is_some());
    for (rank, seat) in (0..).zip(&attempt.seats) {
        test.end_rank(seat.worker.0, attempt.token.0, rank, attempt.at, Outcome::Signal(15));
    }
}

fn view_of(test: &TestState) -> View {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    view.wake(Tick(test.tick));
    view
}

fn cycle(test: &mut TestState) -> Plan {
    let plan = plan(&mut view_of(test), Tick(test.tick), &Policy::default());
    test.apply(Command::ApplyPlan { placements: plan.placements.clone() });
    for preemption in plan.preemptions.clone() {
        test.apply(Command::Preempt { at: preemption.at, tokens: preemption.tokens });
    }
    for step in plan.moves.clone() {
        test.apply(Command::Move(Box::new(step)));
    }
    plan
}

/// The workers to which the gang grows.
fn target(plan: &Plan) -> Vec<u64> {
    let Some(MoveStep::Begin { moves, .. }) = plan.moves.first() else { return Vec::new() };
    moves[0].target.iter().map(|seat| seat.worker.0).collect()
}

/// The placed jobs with their numbers of workers.
fn sizes(plan: &Plan) -> Vec<(u64, usize)> {
    plan.placements.iter().map(|it| (it.at.job.0, it.seats.len())).collect()
}

fn assert_stays(test: &mut TestState, why: &str) {
    assert!(cycle(test).moves.is_empty());
    let job = test.state.job(JobId(1)).expect("job");
    let notes = explain(&test.state, job, TaskNo(0), None, Tick(test.tick)).notes.join("\n");
    assert!(notes.contains(why), "{notes}");
}

#[test]
fn growth_keeps_the_ranks_and_restarts_after_the_next_save() {
    let mut test = cluster(6, &growing(), &[6, 5]);
    assert_eq!(target(&cycle(&mut test)), [6, 5, 1, 2]);
    assert_stays(&mut test, "grows from 2 to 4 workers");
    save(&mut test, 2);
    stop(&mut test);
    assert_eq!(sizes(&cycle(&mut test)), [(1, 4)]);
}

/// The ranks of job 1 exit with an error.
fn crash(test: &mut TestState) {
    let attempt = test.state.attempt_of(at(1, 0, 0)).expect("live").clone();
    for (rank, seat) in (0..).zip(&attempt.seats) {
        test.end_rank(seat.worker.0, attempt.token.0, rank, attempt.at, Outcome::Exit(1));
    }
}

#[test]
fn growth_that_fails_before_a_save_is_undone_without_a_retry() {
    for has_saved in [false, true] {
        let mut test = cluster(4, &growing(), &[3, 4]);
        cycle(&mut test);
        save(&mut test, 2);
        stop(&mut test);
        assert_eq!(sizes(&cycle(&mut test)), [(1, 4)]);
        start(&mut test);
        if has_saved {
            save(&mut test, 3);
        } else {
            crash(&mut test);
            assert_eq!(sizes(&cycle(&mut test)), [(1, 2)]);
            let attempt = test.state.attempt_of(at(1, 0, 0)).expect("live");
            assert_eq!((attempt.first_worker(), attempt.progress.resumed), (WorkerId(3), Some(2)));
            assert_stays(&mut test, "failed after an earlier growth");
        }
        crash(&mut test);
        test.tick += 600_000;
        assert!(cycle(&mut test).placements.is_empty(), "this failure counts");
    }
}

#[test]
fn growth_ends_when_a_new_worker_is_late() {
    let mut test = cluster(4, &growing(), &[1, 2]);
    cycle(&mut test);
    let mut view = view_of(&test);
    view.set_silence(WorkerId(4), Silence::Late);
    assert_eq!(view.next_look(), Some(view.tick));
    let steps = plan(&mut view, Tick(test.tick), &Policy::default()).moves;
    assert!(matches!(steps[..], [MoveStep::GiveUp { why: MoveFailure::TargetLost, .. }]), "{steps:?}");
}

#[test]
fn growth_is_opt_in() {
    let mut test = cluster(4, &whole_worker().workers(2, 4), &[1, 2]);
    assert!(!view_of(&test).has_ready());
    assert!(cycle(&mut test).moves.is_empty());
}

#[test]
fn growth_below_the_largest_size_waits_for_further_workers() {
    let test = cluster(3, &growing(), &[1, 2]);
    let mut view = view_of(&test);
    assert!(view.has_ready());
    assert!(plan(&mut view, Tick(test.tick), &Policy::default()).moves.is_empty());
    let due = view.next_look().expect("a later check");
    assert_eq!(target(&plan(&mut view, due, &Policy::default())), [1, 2, 3]);
}

#[test]
fn growth_obeys_sizes_time_limits_and_quotas() {
    assert_stays(&mut cluster(3, &growing().grows_to(&[2, 4]), &[1, 2]), "has too few suitable workers");
    assert_stays(&mut cluster(4, &growing().timeout(61_000), &[1, 2]), "time limit");
    let mut test = cluster(4, &growing(), &[1, 2]);
    set_queue(&mut test, "default", vec![QueueSetting::UserLimit(Counted::Cpus, Some(16_000))]);
    assert_stays(&mut test, "in queue default)");
}

#[test]
fn growth_leaves_workers_to_a_waiting_gang() {
    let mut test = cluster(4, &growing(), &[1, 2]);
    test.submit(&whole_worker().workers(4, 4).priority(10));
    assert_stays(&mut test, "a waiting task needs");
}

#[test]
fn growth_leaves_the_headroom_of_a_pool() {
    let test = cluster(4, &growing(), &[1, 2]);
    let headroom = PoolSavings { headroom_milli: 1_000, ..PoolSavings::default() };
    let savings = test.state.workers().map(|worker| (worker.spec.pool.clone(), headroom)).collect();
    let mut view = view_of(&test);
    view.learn_headroom(&Fleet { savings, ..Fleet::default() });
    assert!(plan(&mut view, Tick(test.tick), &Policy::default()).moves.is_empty());
}

#[test]
fn growth_yields_to_a_task_that_arrives_before_the_save() {
    let mut test = cluster(4, &growing(), &[1, 2]);
    assert_eq!(target(&cycle(&mut test)).len(), 4);
    let late = test.submit(&whole_worker().priority(10));
    cycle(&mut test);
    cycle(&mut test);
    save(&mut test, 2);
    assert!(test.state.attempt_of(at(late, 0, 0)).is_some());
    assert_eq!(test.state.attempt_of(at(1, 0, 0)).expect("live").stop, None);
}

#[test]
fn preempted_gang_continues_with_the_rest_before_another_queue() {
    let mut test = cluster(4, &growing(), &[1, 2, 3, 4]);
    test.submit(&whole_worker().queue("other").array(3, None));
    let urgent = test.submit(&whole_worker().priority(90));
    cycle(&mut test);
    stop(&mut test);
    assert_eq!(sizes(&cycle(&mut test)), [(urgent, 1), (1, 3)]);
}

#[test]
fn preempted_gang_keeps_no_workers_that_are_too_few() {
    let mut test = cluster(2, &growing(), &[1, 2]);
    let other = test.submit(&whole_worker().queue("other"));
    let urgent = test.submit(&whole_worker().priority(90));
    cycle(&mut test);
    stop(&mut test);
    assert_eq!(sizes(&cycle(&mut test)), [(urgent, 1), (other, 1)]);
}

#[test]
fn quota_for_the_least_size_does_not_protect_what_a_gang_has_borrowed() {
    let mut test = cluster(4, &growing(), &[1, 2, 3, 4]);
    set_queue(&mut test, "default", vec![QueueSetting::Nominal(Counted::Cpus, Some(16_000))]);
    test.submit(&whole_worker().queue("other").priority(90));
    assert_eq!(cycle(&mut test).preemptions.len(), 1);
}
