//! Tests of groups: their start, replacements, restarts, who is charged, and their end.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::{Command, Placement, Report, ReportKind, Target};
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::job::IndexState::{self, Cancelled, Failed, Live, Pending, Skipped, Succeeded};
use muster_model::jobs::placement::Seat;
use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Tick;
use muster_model::training::pace::Pace;
use muster_model::workers::breaker::{BreakerKey, Gate};
use muster_model::workers::worker::Incarnation;
use std::collections::BTreeSet;

const STOPPED: Outcome = Outcome::Signal(15);

/// A coordinator, and two replicas with which the group ends.
fn training(attempts: u32) -> TestJob {
    let job = TestJob::new().task(&[]).cpus(1_000).retry(attempts, 0);
    job.task(&[]).cpus(1_000).retry(attempts, 0).array(2, None).group(&[0, 1], Some(1), &[1])
}

fn indices() -> [IndexRef; 3] {
    [at(1, 0, 0), at(1, 1, 0), at(1, 1, 1)]
}

fn submitted(job: &TestJob) -> TestState {
    let mut test = TestState::with_worker(0);
    test.submit(job);
    test
}

/// Applies one plan and starts its attempts. Returns their number.
fn start(test: &mut TestState, all: &[IndexRef]) -> usize {
    let placements = all.iter().map(|at| Placement::single(*at, Seat::whole(WorkerId(1), &[]))).collect();
    let Reply::Placed { accepted, .. } = test.apply(Command::ApplyPlan { placements }).reply else {
        panic!("not a plan's reply")
    };
    accepted.iter().zip(all).for_each(|(token, at)| test.start(1, token.0, *at));
    accepted.len()
}

fn running(job: &TestJob) -> TestState {
    let mut test = submitted(job);
    assert_eq!(start(&mut test, &indices()), 3);
    test
}

fn end(test: &mut TestState, at: IndexRef, outcome: Outcome) -> Option<Cause> {
    let token = test.state.attempt_of(at).expect("live").token;
    test.end(token.0, at, outcome)
}

fn cancel(test: &mut TestState, at: IndexRef) {
    let request = test.request();
    let target = Target { job: at.job, task: Some(at.task), index: Some(at.index) };
    test.apply(Command::Cancel { request, target });
}

fn states(test: &TestState) -> [IndexState; 3] {
    indices().map(|at| test.index_state(at))
}

fn stops(test: &TestState) -> Vec<Option<StopReason>> {
    test.state.live().map(|attempt| attempt.stop).collect()
}

fn charged(test: &TestState) -> [u32; 3] {
    let job = test.state.job(JobId(1)).expect("there");
    indices().map(|at| job.task(at.task).indices.memory(at.index).map_or(0, |it| it.charged))
}

fn ports(test: &TestState) -> [u16; 3] {
    indices().map(|at| test.state.peer_memory(at).expect("started").endpoints[0].port)
}

#[test]
fn group_starts_with_one_entry_or_not_at_all() {
    let [hub, first, second] = indices();
    let mut test = submitted(&training(1));
    assert_eq!(start(&mut test, &[hub, first]), 0, "a leader that dies here leaves no part behind");
    assert_eq!(start(&mut test, &[second]), 0);
    assert_eq!(start(&mut test, &[hub, first, first]), 0);
    assert_eq!(start(&mut test, &indices()), 3);
    assert_eq!(start(&mut test, &indices()), 0, "the next leader repeats the plan");
    assert_eq!(BTreeSet::from(ports(&test)).len(), 3);
}

#[test]
fn group_is_refused_if_its_indices_only_fit_one_by_one() {
    let job = TestJob::new().task(&[]).cpus(3_000).task(&[]).cpus(3_000).array(2, None);
    assert_eq!(start(&mut submitted(&job.group(&[0, 1], None, &[])), &indices()), 0);
}

#[test]
fn group_replaces_all_replicas_and_keeps_their_ports() {
    let [_, first, second] = indices();
    let mut test = running(&training(2));
    let before = ports(&test);
    end(&mut test, first, Outcome::Exit(1));
    end(&mut test, second, Outcome::Fenced);
    assert_eq!(stops(&test), [None]);
    test.tick += 1_000;
    assert_eq!(start(&mut test, &[second]) + start(&mut test, &[first]), 2);
    assert_eq!((charged(&test), ports(&test)), ([0, 1, 0], before));
}

#[test]
fn group_restart_waits_for_all_and_charges_only_its_cause() {
    let [hub, first, second] = indices();
    let mut test = running(&training(2));
    end(&mut test, first, Outcome::Exit(0));
    end(&mut test, hub, Outcome::Exit(1));
    test.tick += 1_000;
    assert_eq!(start(&mut test, &[hub]), 0);
    assert_eq!(end(&mut test, second, Outcome::Exit(1)), Some(Cause::Evicted(StopReason::Group)));
    assert_eq!((states(&test), charged(&test)), ([Pending; 3], [1, 0, 0]));
    assert_eq!(start(&mut test, &indices()), 3);
}

#[test]
fn group_restart_is_completed_when_its_cause_exits_with_zero() {
    let [hub, first, second] = indices();
    let mut test = running(&training(1));
    let tokens = [hub, second].map(|at| test.state.attempt_of(at).expect("live").token).to_vec();
    test.apply(Command::Stop { tokens, reason: StopReason::Drain });
    end(&mut test, hub, Outcome::Exit(0));
    end(&mut test, first, STOPPED);
    assert_eq!(start(&mut test, &[first]), 0, "it would run without its coordinator");
    end(&mut test, second, STOPPED);
    assert_eq!(states(&test), [Pending; 3]);
}

#[test]
fn group_gives_back_the_crashes_that_a_lost_peer_has_caused() {
    let mut test = running(&training(1));
    let outcomes = [Outcome::Fenced, Outcome::Exit(1), Outcome::Exit(1)];
    let reports = test.state.live().zip(outcomes).map(|(attempt, outcome)| {
        let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
        Report { token: attempt.token, rank: 0, at: attempt.at, kind }
    });
    let reports = reports.collect();
    test.apply(Command::Reports { worker: WorkerId(1), incarnation: Incarnation("a".to_owned()), reports });
    assert_eq!((states(&test), charged(&test)), ([Pending; 3], [0; 3]));
    assert_eq!(test.state.job(JobId(1)).expect("there").first_failure, None);
}

#[test]
fn group_gives_back_a_crash_during_the_silence_of_a_needed_worker() {
    for (before_ms, expected) in [(3_000, 0), (30_000, 1)] {
        let hub = TestJob::new().task(&[]).lease(10_000);
        let job = hub.task(&[]).lease(10_000).retry(2, 0).array(2, None);
        let mut test = running(&job.group(&[0, 1], Some(1), &[1]));
        test.tick += 60_000;
        end(&mut test, indices()[1], Outcome::Exit(1));
        test.tick += before_ms;
        test.lose("a");
        assert_eq!((states(&test), charged(&test)), ([Pending; 3], [0, expected, 0]));
    }
}

#[test]
fn group_gives_back_a_crash_whose_replacement_was_placed() {
    for (before_ms, expected) in [(3_000, 0), (30_000, 1)] {
        let hub = TestJob::new().task(&[]).lease(10_000);
        let job = hub.task(&[]).lease(10_000).retry(2, 0).array(2, None);
        let mut test = running(&job.group(&[0, 1], Some(1), &[1]));
        test.tick += 60_000;
        end(&mut test, indices()[1], Outcome::Exit(1));
        test.tick += 1_000;
        assert_eq!(start(&mut test, &[indices()[1]]), 1);
        test.tick += before_ms;
        let incarnation = Incarnation("a".to_owned());
        let applied = test.apply(Command::LoseWorker { worker: WorkerId(1), incarnation });
        assert_eq!((states(&test), charged(&test)), ([Pending; 3], [0, expected, 0]));
        assert_eq!(applied.changes.excused.len(), 1 - expected as usize);
    }
}

/// A replica crashes. Then the worker is silent for the leader's lease, and returns with its attempts.
fn crash_before_silence(attempts: u32, before_ms: u64) -> TestState {
    let hub = TestJob::new().task(&[]).lease(60_000);
    let job = hub.task(&[]).lease(60_000).retry(attempts, 0).array(2, None);
    let mut test = running(&job.group(&[0, 1], Some(1), &[1]));
    test.tick += 60_000;
    end(&mut test, indices()[1], Outcome::Exit(1));
    test.tick += before_ms;
    test.lose("a");
    let held: Vec<u64> = test.state.live().map(|attempt| attempt.token.0).collect();
    test.register("w1", 0, "a", &held);
    test
}

#[test]
fn group_gives_back_a_crash_when_the_silent_worker_returns() {
    for (before_ms, expected) in [(3_000, 0), (30_000, 1)] {
        let test = crash_before_silence(2, before_ms);
        assert_eq!((states(&test), charged(&test)), ([Live, Pending, Live], [0, expected, 0]));
        assert_eq!(stops(&test), [None, None]);
    }
}

#[test]
fn group_reason_of_a_refund_ends_with_a_start_or_a_charged_failure() {
    let [_, first, second] = indices();
    let has_reason =
        |test: &TestState| test.state.job(JobId(1)).expect("there").task(TaskNo(1)).reason.is_some();
    let mut test = crash_before_silence(2, 3_000);
    assert!(has_reason(&test));
    assert_eq!(start(&mut test, &[first]), 1);
    assert!(!has_reason(&test));

    let mut test = crash_before_silence(2, 3_000);
    end(&mut test, second, Outcome::Exit(1));
    assert!(!has_reason(&test));
}

#[test]
fn group_restarts_if_a_silence_has_cost_the_last_attempt() {
    let [hub, _, second] = indices();
    let mut test = crash_before_silence(1, 3_000);
    end(&mut test, hub, Outcome::Exit(0));
    end(&mut test, second, Outcome::Exit(0));
    assert_eq!((states(&test), charged(&test)), ([Pending; 3], [0; 3]));
}

#[test]
fn group_gives_back_a_crash_when_a_restarted_worker_reports_the_cause() {
    let [hub, first, second] = indices();
    let mut test = running(&training(1));
    test.tick += 60_000;
    end(&mut test, first, Outcome::Exit(1));
    end(&mut test, second, STOPPED);
    test.tick += 4_000;
    assert_eq!(end(&mut test, hub, Outcome::ShimEnded), Some(Cause::ShimEnded));
    assert_eq!((states(&test), charged(&test)), ([Pending; 3], [0; 3]));
}

#[test]
fn group_is_not_starved_while_its_head_reports_steps() {
    let [head, first, second] = indices();
    let job = TestJob::new().task(&[]).task(&[]).retry(2, 0).array(2, None);
    let mut test = running(&job.group(&[0, 1], Some(0), &[1]));
    end(&mut test, first, Outcome::Exit(1));
    end(&mut test, second, Outcome::Exit(1));
    let token = test.state.attempt_of(head).expect("live").token;
    let attempt = test.state.live.get_mut(&token).expect("live");
    attempt.verdicts.pace = Some(Box::new(Pace { ran_ms: 400_000, step_us: 1_000_000, ..Pace::default() }));
    let started = attempt.started.expect("started").tick;
    let job = test.state.job(JobId(1)).expect("there");
    assert_eq!(test.state.starved_since(job, &job.spec.groups[0]), Some(started.plus(502_000)));
}

#[test]
fn group_end_is_no_failure_and_comes_before_dependents() {
    let [hub, first, second] = indices();
    let mut test = running(&training(1).task(&[1]));
    end(&mut test, first, Outcome::Exit(0));
    end(&mut test, second, Outcome::Exit(0));
    assert_eq!(test.place(at(1, 2, 0), &[]), None);
    assert_eq!(end(&mut test, hub, STOPPED), Some(Cause::GroupEnded));
    test.run(at(1, 2, 0), Outcome::Exit(0));
    assert_eq!((states(&test), test.job_state(1)), ([Succeeded; 3], "succeeded"));
}

#[test]
fn group_fails_with_an_index_and_is_rerun_as_a_whole() {
    let [hub, first, second] = indices();
    let mut test = running(&training(1));
    end(&mut test, first, Outcome::Exit(0));
    end(&mut test, second, Outcome::Exit(1));
    end(&mut test, hub, STOPPED);
    assert_eq!((states(&test), test.job_state(1)), ([Cancelled, Succeeded, Failed], "failed"));
    let request = test.request();
    test.apply(Command::Rerun { request, target: Target { task: Some(TaskNo(1)), ..whole(1) } });
    assert_eq!(start(&mut test, &indices()), 3);
}

#[test]
fn group_that_has_succeeded_is_not_rerun_for_a_later_failure() {
    let [hub, first, second] = indices();
    let job = TestJob::new().task(&[]).outputs(&["log"]).task(&[]).array(2, None).task(&[1]);
    let mut test = running(&job.group(&[0, 1], Some(1), &[1]));
    end(&mut test, first, Outcome::Exit(0));
    end(&mut test, second, Outcome::Exit(0));
    end(&mut test, hub, STOPPED);
    test.run(at(1, 2, 0), Outcome::Exit(1));
    let request = test.request();
    assert_eq!(test.apply(Command::Rerun { request, target: whole(1) }).reply, Reply::Changed { indices: 1 });
    assert_eq!(states(&test), [Skipped, Succeeded, Succeeded]);
}

#[test]
fn group_shrinks_by_a_cancelled_replica_and_ends_with_another_cancel() {
    let [hub, first, second] = indices();
    let mut test = running(&training(1));
    cancel(&mut test, first);
    end(&mut test, first, STOPPED);
    assert_eq!((states(&test), stops(&test)), ([Live, Cancelled, Live], vec![None, None]));
    cancel(&mut test, hub);
    end(&mut test, second, STOPPED);
    end(&mut test, hub, STOPPED);
    assert_eq!((states(&test), test.job_state(1)), ([Cancelled; 3], "cancelled"));
}

#[test]
fn group_is_skipped_with_one_of_its_tasks() {
    let mut test = submitted(&TestJob::new().task(&[]).task(&[0]).task(&[]).group(&[1, 2], None, &[]));
    test.run(at(1, 0, 0), Outcome::Exit(1));
    assert_eq!((test.index_state(at(1, 2, 0)), test.job_state(1)), (Skipped, "failed"));
}

#[test]
fn group_probe_of_a_breaker_does_not_block_the_replacement() {
    let key = BreakerKey::Worker(WorkerId(1));
    let mut test = submitted(&training(1));
    test.state.breakers.entry(key).or_default().open_until = Some(Tick(0));
    start(&mut test, &indices());
    assert!(matches!(test.state.breakers()[&key].gate(Tick(0)), Gate::Probing(_)));
    end(&mut test, at(1, 1, 0), Outcome::Evicted);
    assert_eq!(start(&mut test, &[at(1, 1, 0)]), 1);
}

#[test]
fn group_above_a_limit_or_with_a_shared_task_is_refused() {
    let mut test = submitted(&training(1));
    let request = test.request();
    let settings = vec![QueueSetting::UserLimit(Counted::Cpus, Some(2_000))];
    let change = Box::new(QueueChange::Set { queue: "small".to_owned(), settings });
    test.apply(Command::ChangeQueue { request, change });
    let mut submit = |job: TestJob| {
        let request = test.request();
        test.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None }).reply
    };
    let Reply::Rejected(Rejection::Queue(fault)) = submit(training(1).queue("small")) else {
        panic!("accepted")
    };
    assert!(fault.to_string().contains("asks for 3 CPUs with its group \"g0\""), "{fault}");
    assert!(matches!(submit(training(1).group(&[1], None, &[])), Reply::Rejected(_)));
}
