//! Tests of attempts that store their results after their processes have ended.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::{Command, Report, ReportKind, Target};
use muster_model::ids::{IndexRef, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{AttemptState, Cause, Outcome, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::reply::Reply;
use muster_model::workers::worker::WorkerState;

fn stores(test: &mut TestState, worker: u64, token: u64, rank: u32, at: IndexRef) {
    test.report(worker, Report { token: Token(token), rank, at, kind: ReportKind::Storing });
}

/// A worker with one GPU whose only attempt, on all 8 CPUs, stores its results.
fn storing() -> (TestState, IndexRef, u64) {
    let mut test = TestState::with_worker(1);
    let job = test.submit(&TestJob::new().task(&[]).cpus(8_000).gpus(1).timeout(1_000));
    let index = at(job, 0, 0);
    let token = test.place(index, &[0]).expect("placed");
    stores(&mut test, 1, token, 0, index);
    (test, index, token)
}

fn state(test: &TestState, token: u64) -> Option<AttemptState> {
    test.state.attempt(Token(token)).map(|attempt| attempt.state)
}

#[test]
fn storing_attempt_frees_its_gpu_and_succeeds_later() {
    let (mut test, index, token) = storing();
    assert_eq!(state(&test, token), Some(AttemptState::Storing));
    assert_eq!(test.state.used(WorkerId(1)).cpu_milli, 0);
    let next = test.submit(&TestJob::new().task(&[]).cpus(8_000).gpus(1));
    let other = test.place(at(next, 0, 0), &[0]).expect("the GPU is free");
    assert_eq!(test.end(token, index, Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.index_state(index), IndexState::Succeeded);
    assert_eq!(test.state.used(WorkerId(1)).cpu_milli, 8_000, "what the other attempt uses stays in use");
    assert_eq!(test.end(other, at(next, 0, 0), Outcome::Exit(0)), Some(Cause::Exit(0)));
}

#[test]
fn storing_attempt_only_stops_for_the_deadline_of_a_drain() {
    let (mut test, index, token) = storing();
    let stop =
        |test: &mut TestState, reason| test.apply(Command::Stop { tokens: vec![Token(token)], reason }).reply;
    for reason in [StopReason::Timeout, StopReason::Notice, StopReason::Budget, StopReason::Idle] {
        assert_eq!(stop(&mut test, reason), Reply::Changed { indices: 0 }, "{reason:?}");
    }
    let request = test.request();
    let (worker, deadline_ms) = (WorkerId(1), Some(60_000));
    test.apply(Command::Drain { request, worker, deadline_ms, reason: String::new() });
    // A stop that was proposed while the program still ran comes its grace period before the
    // deadline.
    for (tick, indices) in [(47_000, 0), (59_000, 1)] {
        test.tick = tick;
        assert_eq!(stop(&mut test, StopReason::Drain), Reply::Changed { indices }, "after {tick} ms");
    }
    assert_eq!((state(&test, token), test.index_state(index)), (None, IndexState::Pending));
}

fn cancel(test: &mut TestState, job: u64) -> Reply {
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) }).reply
}

fn rerun(test: &mut TestState, job: u64) -> Reply {
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(job) }).reply
}

#[test]
fn cancel_keeps_the_results_of_a_finished_task() {
    let (mut test, index, token) = storing();
    let job = index.job.0;
    assert_eq!(cancel(&mut test, job), Reply::Changed { indices: 0 });
    assert_eq!(state(&test, token), Some(AttemptState::Storing));
    let refused = match rerun(&mut test, job) {
        Reply::Rejected(refused) => refused,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused.to_string(), format!("job {job} is storing its results; nothing to rerun"));
    assert_eq!(test.end(token, index, Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.job_state(job), "succeeded");
}

#[test]
fn cancel_prevents_the_next_attempt_of_a_failed_task() {
    for (outcome, is_lost) in [(Outcome::Exit(1), false), (Outcome::Exit(0), true)] {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).retry(3, 0));
        let index = at(job, 0, 0);
        let token = test.place(index, &[]).expect("placed");
        stores(&mut test, 1, token, 0, index);
        cancel(&mut test, job);
        if is_lost {
            test.lose_for_good(1, "a");
        } else {
            assert_eq!(test.end(token, index, outcome), Some(Cause::Cancelled));
        }
        assert_eq!((test.index_state(index), test.job_state(job)), (IndexState::Cancelled, "cancelled"));
    }
}

#[test]
fn cancel_stops_the_other_tasks_of_a_job_with_a_finished_one() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[]).task(&[0]));
    let [finished, running] = [0, 1].map(|task| test.place(at(job, task, 0), &[]).expect("placed"));
    stores(&mut test, 1, finished, 0, at(job, 0, 0));
    assert_eq!(cancel(&mut test, job), Reply::Changed { indices: 2 });
    assert_eq!(test.end(running, at(job, 1, 0), Outcome::Signal(15)), Some(Cause::Cancelled));
    assert_eq!(test.end(finished, at(job, 0, 0), Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.job_state(job), "cancelled");
    // Only what did not succeed runs again.
    assert_eq!(rerun(&mut test, job), Reply::Changed { indices: 2 });
    assert_eq!(test.index_state(at(job, 0, 0)), IndexState::Succeeded);
}

#[test]
fn cancel_waits_for_an_interrupted_attempt_also_if_it_is_repeated() {
    for reason in [StopReason::Notice, StopReason::Timeout, StopReason::Cancel] {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]));
        let index = at(job, 0, 0);
        let token = test.place(index, &[]).expect("placed");
        test.apply(Command::Stop { tokens: vec![Token(token)], reason });
        stores(&mut test, 1, token, 0, index);
        for _ in 0..3 {
            cancel(&mut test, job);
            assert_eq!(state(&test, token), Some(AttemptState::Storing), "{reason:?}");
        }
        // The program has no settings for checkpoints, and this is its first commit.
        assert!(test.save(1, token, 0, index, crate::test_state::stored(10, 1)));
        assert_eq!(test.end(token, index, Outcome::Exit(0)), Some(Cause::Cancelled));
    }
}

fn discard(test: &mut TestState, target: Target) -> Reply {
    let request = test.request();
    test.apply(Command::CancelAndDiscard { request, target }).reply
}

#[test]
fn discard_ends_a_storing_attempt_and_its_drain_also_after_a_cancel() {
    for is_cancelled in [false, true] {
        let (mut test, index, token) = storing();
        let job = index.job.0;
        let request = test.request();
        test.apply(Command::Drain { request, worker: WorkerId(1), deadline_ms: None, reason: String::new() });
        if is_cancelled {
            cancel(&mut test, job);
        }
        assert_eq!(discard(&mut test, whole(job)), Reply::Changed { indices: 1 });
        assert_eq!((state(&test, token), test.job_state(job)), (None, "cancelled"));
        assert_eq!(test.state.worker(WorkerId(1)).map(|worker| worker.state), Some(WorkerState::Drained));
    }
}

#[test]
fn discard_keeps_checkpoints_and_holds_the_gpu_until_the_program_has_ended() {
    let mut test = TestState::with_worker(1);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).saves_on_signal());
    let index = at(job, 0, 0);
    let token = test.place(index, &[0]).expect("placed");
    assert!(test.save(1, token, 0, index, crate::test_state::stored(10, 1)));
    cancel(&mut test, job);
    for indices in [1, 0] {
        assert_eq!(discard(&mut test, whole(job)), Reply::Changed { indices });
    }
    assert_eq!(state(&test, token), Some(AttemptState::Stopping));
    stores(&mut test, 1, token, 0, index);
    assert_eq!((state(&test, token), test.job_state(job)), (None, "cancelled"));
    assert_eq!(test.state.checkpoints(index).len(), 1);
}

#[test]
fn discard_of_one_task_leaves_the_results_of_the_others() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[]));
    let [first, second] = [0, 1].map(|task| test.place(at(job, task, 0), &[]).expect("placed"));
    stores(&mut test, 1, first, 0, at(job, 0, 0));
    stores(&mut test, 1, second, 0, at(job, 1, 0));
    discard(&mut test, Target { task: Some(TaskNo(0)), ..whole(job) });
    assert_eq!(test.index_state(at(job, 0, 0)), IndexState::Cancelled);
    assert_eq!(test.end(second, at(job, 1, 0), Outcome::Exit(0)), Some(Cause::Exit(0)));
}

#[test]
fn storing_attempt_keeps_its_worker_busy_and_ends_as_lost_with_it() {
    let (mut test, index, token) = storing();
    let request = test.request();
    test.apply(Command::Drain { request, worker: WorkerId(1), deadline_ms: None, reason: String::new() });
    assert_eq!(test.state.worker(WorkerId(1)).map(|worker| worker.state), Some(WorkerState::Draining));
    test.lose_for_good(1, "a");
    assert_eq!(test.index_state(index), IndexState::Pending);
    assert_eq!(test.end(token, index, Outcome::Exit(0)), None, "a late result has an outdated token");
}

#[test]
fn storing_gang_frees_its_workers_after_its_last_rank() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]).workers(2, 2));
    let index = at(job, 0, 0);
    let token = test.gang(index, &[1, 2]).expect("placed");
    for (worker, rank) in [(1, 0), (2, 1)] {
        test.report(worker, Report { token: Token(token), rank, at: index, kind: ReportKind::Running });
    }
    stores(&mut test, 1, token, 0, index);
    assert_eq!(state(&test, token), Some(AttemptState::Running), "another rank still runs");
    stores(&mut test, 2, token, 1, index);
    assert_eq!(state(&test, token), Some(AttemptState::Storing));
    assert_eq!([1, 2].map(|worker| test.state.used(WorkerId(worker)).cpu_milli), [0, 0]);
    assert_eq!(test.end_rank(1, token, 0, index, Outcome::Exit(0)), None);
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Exit(0)), Some(Cause::Exit(0)));
}

#[test]
fn storing_attempt_that_was_stopped_keeps_its_cause() {
    let mut test = TestState::with_worker(1);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).retry(2, 0));
    let index = at(job, 0, 0);
    let token = test.place(index, &[0]).expect("placed");
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Timeout });
    stores(&mut test, 1, token, 0, index);
    assert_eq!(state(&test, token), Some(AttemptState::Storing));
    assert_eq!(test.state.used(WorkerId(1)).cpu_milli, 0);
    assert_eq!(test.end(token, index, Outcome::Evicted), Some(Cause::Timeout));
}

#[test]
fn cancel_waits_for_the_last_checkpoint() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).saves_on_signal());
    let index = at(job, 0, 0);
    let token = test.place(index, &[]).expect("placed");
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
    stores(&mut test, 1, token, 0, index);
    assert!(test.save(1, token, 0, index, crate::test_state::stored(10, 1)));
    assert_eq!(test.end(token, index, Outcome::Exit(0)), Some(Cause::Cancelled));
}

#[test]
fn cancel_and_rerun_keep_the_cause_of_an_eviction() {
    for is_storing in [false, true] {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).saves_on_signal());
        let index = at(job, 0, 0);
        let token = test.place(index, &[]).expect("placed");
        test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Notice });
        if is_storing {
            stores(&mut test, 1, token, 0, index);
        }
        cancel(&mut test, job);
        rerun(&mut test, job);
        assert_eq!(test.end(token, index, Outcome::Signal(15)), Some(Cause::Evicted(StopReason::Notice)));
        assert_eq!(test.index_state(index), IndexState::Pending);
    }
}
