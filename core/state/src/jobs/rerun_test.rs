//! Tests of reruns: what depends on a repeated index runs again too.

use crate::test_state::{TestJob, TestState, at, stored, whole};
use muster_model::command::{Command, Report, ReportKind, Target};
use muster_model::ids::{JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::job::IndexState::{Cancelled, Failed, Live, Pending, Skipped, Succeeded};
use muster_model::jobs::job_spec::TriggerRule;
use muster_model::reply::{Rejection, Reply};

/// A sweep of two indices, a summary of it and a report of the summary. The second index of the sweep
/// fails, and the summary runs nevertheless.
fn sweep() -> (TestState, u64) {
    let mut test = TestState::with_worker(0);
    let spec = TestJob::new().task(&[]).array(2, None).task(&[0]).rule(TriggerRule::AllDone).task(&[1]);
    let job = test.submit(&spec);
    test.run(at(job, 0, 0), Outcome::Exit(0));
    test.run(at(job, 0, 1), Outcome::Exit(1));
    (test, job)
}

fn rerun(test: &mut TestState, target: Target) -> Reply {
    let request = test.request();
    test.apply(Command::Rerun { request, target }).reply
}

fn task(job: u64, no: u32) -> Target {
    Target { task: Some(TaskNo(no)), ..whole(job) }
}

#[test]
fn rerun_repeats_tasks_that_succeeded_with_old_inputs() {
    let (mut test, job) = sweep();
    test.run(at(job, 1, 0), Outcome::Exit(0));
    test.run(at(job, 2, 0), Outcome::Exit(0));

    assert_eq!(rerun(&mut test, whole(job)), Reply::Changed { indices: 3 });
    assert_eq!(test.index_state(at(job, 0, 0)), Succeeded, "nothing changes for it");
    assert_eq!(test.place(at(job, 1, 0), &[]), None, "its input is being made");
    test.run(at(job, 0, 1), Outcome::Exit(0));
    let token = test.place(at(job, 1, 0), &[]).expect("placed");
    assert_eq!(test.state.attempt(Token(token)).map(|a| a.number), Some(2));
    test.end(token, at(job, 1, 0), Outcome::Exit(0));
    test.run(at(job, 2, 0), Outcome::Exit(0));

    assert_eq!(test.job_state(job), "succeeded");
    assert!(matches!(rerun(&mut test, whole(job)), Reply::Rejected(Rejection::WrongState { .. })));
}

#[test]
fn rerun_of_one_index_leaves_the_job_failed_while_another_one_is() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(2, None));
    test.run(at(job, 0, 0), Outcome::Exit(3));
    test.run(at(job, 0, 1), Outcome::Exit(4));
    for (index, expected) in [(0, ("failed", Some(4))), (1, ("succeeded", Some(0)))] {
        rerun(&mut test, Target { index: Some(index), ..task(job, 0) });
        test.run(at(job, 0, index), Outcome::Exit(0));
        let code = test.state.job(JobId(job)).and_then(|job| job.exit_code());
        assert_eq!((test.job_state(job), code), expected, "index {index}");
    }
}

#[test]
fn rerun_of_a_part_repeats_what_depends_on_it() {
    let (mut test, job) = sweep();
    test.run(at(job, 1, 0), Outcome::Exit(1));
    assert_eq!(test.index_state(at(job, 2, 0)), Skipped);

    assert_eq!(rerun(&mut test, Target { index: Some(1), ..task(job, 0) }), Reply::Changed { indices: 3 });
    assert_eq!([1, 2].map(|no| test.index_state(at(job, no, 0))), [Pending, Pending]);
    assert_eq!(rerun(&mut test, task(job, 1)), Reply::Changed { indices: 0 }, "it waits already");
}

#[test]
fn rerun_stops_a_running_task_whose_inputs_change() {
    let (mut test, job) = sweep();
    let summary = at(job, 1, 0);
    let token = test.place(summary, &[]).expect("placed");
    assert!(test.save(1, token, 0, summary, stored(10, 1)));

    assert_eq!(rerun(&mut test, whole(job)), Reply::Changed { indices: 2 });
    assert_eq!(test.state.attempt(Token(token)).and_then(|a| a.stop), Some(StopReason::Rerun));
    test.run(at(job, 0, 1), Outcome::Exit(0));
    assert_eq!(test.index_state(summary), Live);
    // It finished before it was told to stop: its result has the old inputs.
    let cause = test.end(token, summary, Outcome::Exit(0));
    assert_eq!(cause, Some(Cause::Evicted(StopReason::Rerun)));
    assert_eq!((test.index_state(summary), test.kept(summary).len()), (Pending, 0));

    test.run(summary, Outcome::Exit(0));
    test.run(at(job, 2, 0), Outcome::Exit(0));
    assert_eq!(test.job_state(job), "succeeded");
}

#[test]
fn rerun_resumes_from_a_checkpoint_only_with_the_same_inputs() {
    let (mut test, job) = sweep();
    let summary = at(job, 1, 0);
    let fail = |test: &mut TestState| {
        let token = test.place(summary, &[]).expect("placed");
        assert!(test.save(1, token, 0, summary, stored(10, 1)));
        test.end(token, summary, Outcome::Exit(1));
        assert_eq!(test.index_state(summary), Failed);
    };
    fail(&mut test);
    rerun(&mut test, task(job, 1));
    assert_eq!(test.kept(summary), [10]);
    test.run(summary, Outcome::Exit(1));
    rerun(&mut test, whole(job));
    assert_eq!(test.kept(summary), [0_u64; 0]);
    test.run(at(job, 0, 1), Outcome::Exit(0));
    fail(&mut test);
}

#[test]
fn rerun_of_a_cancelled_task_waits_until_its_processes_have_ended() {
    for (outcome, expected) in [
        (Outcome::Signal(15), Pending),
        (Outcome::Evicted, Pending),
        // It finished before it was told to stop.
        (Outcome::Exit(0), Succeeded),
    ] {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).task(&[0]));
        let index = at(job, 0, 0);
        let token = test.place(index, &[]).expect("placed");
        assert!(test.save(1, token, 0, index, stored(10, 1)));
        let request = test.request();
        test.apply(Command::Cancel { request, target: whole(job) });
        assert_eq!(rerun(&mut test, whole(job)), Reply::Changed { indices: 2 });
        assert_eq!(test.index_state(index), Live, "its processes still stop");
        test.end(token, index, outcome);
        assert_eq!(test.index_state(index), expected);
        if expected == Pending {
            assert_eq!(test.kept(index), [10], "it resumes from its checkpoint");
            test.run(index, Outcome::Exit(0));
        }
        test.run(at(job, 1, 0), Outcome::Exit(0));
        assert_eq!(test.job_state(job), "succeeded");
    }
}

/// The summary has old inputs, and is either stopping or storing its results when the job is cancelled.
#[test]
fn rerun_of_a_cancelled_job_includes_each_task_with_old_inputs_once() {
    for (stores, expected) in [(false, Live), (true, Pending)] {
        let (mut test, job) = sweep();
        let summary = at(job, 1, 0);
        let token = test.place(summary, &[]).expect("placed");
        if stores {
            let report = Report { token: Token(token), rank: 0, at: summary, kind: ReportKind::Storing };
            test.report(1, report);
        }
        let request = test.request();
        test.apply(Command::Cancel { request, target: whole(job) });
        assert_eq!(rerun(&mut test, whole(job)), Reply::Changed { indices: 3 }, "it stores: {stores}");
        assert_eq!(test.index_state(summary), expected, "it stores: {stores}");
    }
}

#[test]
fn rerun_of_a_part_includes_a_cancelled_task_that_still_stops() {
    let (mut test, job) = sweep();
    let summary = at(job, 1, 0);
    let token = test.place(summary, &[]).expect("placed");
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
    assert_eq!(rerun(&mut test, task(job, 0)), Reply::Changed { indices: 3 });
    assert_eq!(test.end(token, summary, Outcome::Signal(15)), Some(Cause::Evicted(StopReason::Rerun)));
    assert_eq!(test.index_state(summary), Pending);
}

#[test]
fn rerun_after_a_cancel_accepts_no_result_with_old_inputs() {
    let (mut test, job) = sweep();
    let summary = at(job, 1, 0);
    let token = test.place(summary, &[]).expect("placed");
    assert!(test.save(1, token, 0, summary, stored(10, 1)));
    rerun(&mut test, whole(job));
    test.run(at(job, 0, 1), Outcome::Exit(0));

    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
    assert_eq!(rerun(&mut test, whole(job)), Reply::Changed { indices: 2 });
    let cause = test.end(token, summary, Outcome::Exit(0));
    assert_eq!(cause, Some(Cause::Evicted(StopReason::Rerun)));
    assert_eq!((test.index_state(summary), test.kept(summary).len()), (Pending, 0));
}

#[test]
fn cancel_replaces_the_stop_of_a_rerun() {
    let (mut test, job) = sweep();
    let token = test.place(at(job, 1, 0), &[]).expect("placed");
    rerun(&mut test, whole(job));
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
    assert_eq!(test.end(token, at(job, 1, 0), Outcome::Exit(0)), Some(Cause::Cancelled));
    assert_eq!(test.index_state(at(job, 1, 0)), Cancelled);
    assert_eq!(test.state.job(JobId(job)).map(|job| job.open), Some(0));
}
