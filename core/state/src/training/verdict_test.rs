//! Tests of the stored verdicts: the culprit of a gang, and the cause of the stop or the false success of a group.

use crate::History;
use crate::test_state::{TestJob, TestState, at};
use muster_model::command::{Command, Placement, Report, ReportKind};
use muster_model::compat::version::{BASELINE, CURRENT, ClusterVersion};
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState::{self, Cancelled, Failed, Pending, Succeeded};
use muster_model::jobs::placement::Seat;
use muster_model::training::first_failure::FailureKind::{
    self, Error, ErrorThenStopped, Exited, Killed, Left, LostPeer, UncaughtThenStopped,
};
use muster_model::training::first_failure::RankFailure;
use muster_model::training::verdict::{Culprit, GroupBlame, GroupCause};

const STOPPED: Outcome = Outcome::Signal(15);

fn server() -> IndexRef {
    at(1, 0, 0)
}

fn trainer() -> IndexRef {
    at(1, 1, 0)
}

/// A server with these attempts, and a trainer with one, with which the group ends.
fn pair(attempts: u32) -> TestJob {
    TestJob::new().task(&[]).retry(attempts, 0).task(&[]).group(&[0, 1], Some(1), &[])
}

fn placed(job: &TestJob) -> TestState {
    placed_in(CURRENT, job)
}

fn placed_in(version: ClusterVersion, job: &TestJob) -> TestState {
    let mut test = TestState::new();
    test.apply(Command::Bootstrap { version });
    test.register("w1", 0, "a", &[]);
    test.submit(job);
    let placements = [server(), trainer()].map(|at| Placement::single(at, Seat::whole(WorkerId(1), &[])));
    test.apply(Command::ApplyPlan { placements: placements.to_vec() });
    test
}

fn running(job: &TestJob) -> TestState {
    started(placed(job))
}

fn started(mut test: TestState) -> TestState {
    for at in [server(), trainer()] {
        let token = token_of(&test, at);
        test.start(1, token.0, at);
    }
    test.tick += 100_000;
    test
}

fn token_of(test: &TestState, at: IndexRef) -> Token {
    test.state.attempt_of(at).expect("live").token
}

/// Reports an end, with the kind and the age of what the worker has seen.
fn end(test: &mut TestState, at: IndexRef, outcome: Outcome, kind: FailureKind, age_ms: u64) -> History {
    let remnants = vec![Remnant::Failure(RankFailure::new(0, kind, age_ms))];
    let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 100_000, remnants };
    let report = Report { token: token_of(test, at), rank: 0, at, kind };
    test.report(1, report).changes.history.pop().expect("ended")
}

fn states(test: &TestState) -> [IndexState; 2] {
    [server(), trainer()].map(|at| test.index_state(at))
}

fn charged(test: &TestState) -> [u32; 2] {
    let job = test.state.job(JobId(1)).expect("there");
    [server(), trainer()].map(|at| job.task(at.task).indices.memory(0).map_or(0, |it| it.charged))
}

fn warnings(test: &TestState) -> Vec<CauseKind> {
    test.state.job(JobId(1)).expect("there").flaws.iter().map(|it| it.flaw.kind()).collect()
}

#[test]
fn group_charges_the_stopped_task_whose_error_came_first() {
    let mut test = running(&pair(3));
    let victim = end(&mut test, trainer(), Outcome::Exit(1), LostPeer, 0);
    let culprit = end(&mut test, server(), STOPPED, ErrorThenStopped, 300);
    assert_eq!(culprit.cause, Cause::Exit(1));
    assert_eq!((states(&test), charged(&test)), ([Pending; 2], [1, 0]));
    let verdict = GroupBlame { cause: GroupCause::Attempt(culprit.token), excused: vec![victim.token] };
    assert_eq!(culprit.verdicts.of_group(), [verdict]);
}

#[test]
fn group_does_not_charge_a_handled_error() {
    let mut test = running(&pair(3));
    end(&mut test, trainer(), Outcome::Exit(1), LostPeer, 0);
    let stopped = end(&mut test, server(), STOPPED, ErrorThenStopped, 50_000);
    assert_eq!(stopped.cause, Cause::Evicted(StopReason::Group));
    assert!(stopped.verdicts.end.is_some());
    assert_eq!((states(&test), charged(&test)), ([Cancelled, Failed], [0, 1]));
}

#[test]
fn group_charges_a_doubtful_error_only_if_that_fails_no_job() {
    const RESTART: [IndexState; 2] = [Pending; 2];
    // The attempts, the error of the server and its age, the crash of the trainer, and who is charged.
    for (why, attempts, error, age_ms, crash, expected, charges) in [
        ("uncaught, at once", [2, 1], UncaughtThenStopped, 10, Error, RESTART, [1, 0]),
        ("uncaught, silent victim", [2, 1], UncaughtThenStopped, 1_000, Exited, RESTART, [1, 0]),
        ("uncaught, slow exit", [2, 1], UncaughtThenStopped, 4_000, Error, RESTART, [1, 0]),
        ("uncaught, both can retry", [2, 3], UncaughtThenStopped, 4_000, Error, RESTART, [1, 0]),
        ("uncaught, no retry", [1, 3], UncaughtThenStopped, 4_000, Error, [Failed, Cancelled], [1, 0]),
        ("uncaught, order unknown", [1, 3], UncaughtThenStopped, 10, Error, RESTART, [0, 1]),
        ("old traceback", [1, 3], UncaughtThenStopped, 40_000, Error, RESTART, [0, 1]),
        ("old traceback, its retry", [2, 1], UncaughtThenStopped, 40_000, Error, RESTART, [1, 0]),
        ("logged just before", [1, 3], ErrorThenStopped, 300, LostPeer, RESTART, [0, 1]),
        ("logged", [1, 3], ErrorThenStopped, 3_000, LostPeer, RESTART, [0, 1]),
        ("logged, both can retry", [2, 3], ErrorThenStopped, 7_000, LostPeer, RESTART, [0, 1]),
        ("logged, its retry", [2, 1], ErrorThenStopped, 4_000, Error, RESTART, [1, 0]),
        ("logged, no retry", [1, 1], ErrorThenStopped, 4_000, Error, [Cancelled, Failed], [0, 1]),
        ("an error kills no peer", [2, 1], ErrorThenStopped, 300, Killed, [Cancelled, Failed], [0, 1]),
    ] {
        let job = TestJob::new().task(&[]).retry(attempts[0], 0).task(&[]).retry(attempts[1], 0);
        let mut test = running(&job.group(&[0, 1], Some(1), &[]));
        end(&mut test, trainer(), Outcome::Exit(1), crash, 0);
        end(&mut test, server(), STOPPED, error, age_ms);
        assert_eq!((states(&test), charged(&test)), (expected, charges), "{why}");
    }
}

#[test]
fn group_crash_of_a_server_excuses_its_replaced_client() {
    // The crash of the client, the time until the server exits, and the age of its error then.
    for (crash, later_ms, age_ms, expected) in
        [(LostPeer, 4_000, 0, 0), (Error, 4_000, 4_100, 0), (Error, 4_000, 0, 1), (LostPeer, 60_000, 0, 1)]
    {
        for is_replaced in [false, true] {
            let job = TestJob::new().task(&[]).retry(3, 0).task(&[]).retry(3, 0);
            let mut test = running(&job.group(&[0, 1], Some(1), &[1]));
            let victim = end(&mut test, trainer(), Outcome::Exit(1), crash, 0);
            test.tick += later_ms;
            if is_replaced {
                test.place(trainer(), &[]).expect("placed");
            }
            let mut last = end(&mut test, server(), Outcome::Exit(1), Error, age_ms);
            if is_replaced {
                last = end(&mut test, trainer(), STOPPED, LostPeer, 0);
            }
            assert_eq!(charged(&test), [1, expected], "{crash:?}, {later_ms}, {is_replaced}");
            assert_eq!(last.verdicts.of_group()[0].excused.contains(&victim.token), expected == 0);
        }
    }
}

#[test]
fn group_success_after_a_lost_worker_is_that_loss_or_a_warning() {
    // The loss is noticed this long after the exit.
    for (version, late_ms, expected, is_warned) in [
        (CURRENT, 0, [Pending; 2], false),
        (BASELINE, 0, [Succeeded; 2], true),
        (CURRENT, 9_000, [Succeeded; 2], true),
        (CURRENT, 30_000, [Succeeded; 2], false),
    ] {
        let mut test = started(placed_in(version, &pair(1)));
        let token = token_of(&test, server());
        test.end(token.0, server(), Outcome::Fenced);
        end(&mut test, trainer(), Outcome::Exit(0), Left, late_ms);
        assert_eq!(states(&test), expected, "{late_ms}");
        assert_eq!(warnings(&test) == [CauseKind::PeerCrashed], is_warned, "{late_ms}");
    }
}

#[test]
fn group_restart_after_crashes_alone_uses_one_retry() {
    let kinds = [Error, LostPeer, Exited, Killed];
    for (first, second) in kinds.into_iter().flat_map(|first| kinds.map(|second| (first, second))) {
        let mut test = running(&pair(3));
        end(&mut test, server(), Outcome::Exit(1), first, 0);
        end(&mut test, trainer(), Outcome::Exit(1), second, 500);
        assert_eq!(charged(&test).iter().sum::<u32>(), 1, "{first:?}, {second:?}");
    }
}

#[test]
fn group_success_after_a_crash_is_that_crash_or_a_warning() {
    for (attempts, version, error, age_ms, expected, is_warned) in [
        (3, CURRENT, UncaughtThenStopped, 1_500, [Pending; 2], false),
        (3, CURRENT, UncaughtThenStopped, 4_500, [Pending; 2], false),
        (1, CURRENT, UncaughtThenStopped, 1_500, [Failed, Cancelled], false),
        (3, BASELINE, UncaughtThenStopped, 1_500, [Succeeded; 2], true),
        // The error may have been handled.
        (3, CURRENT, UncaughtThenStopped, 50_000, [Succeeded; 2], true),
        (3, CURRENT, ErrorThenStopped, 1_500, [Succeeded; 2], true),
        // It was handled, and it came after the exit.
        (3, CURRENT, ErrorThenStopped, 4_500, [Succeeded; 2], false),
        (3, CURRENT, UncaughtThenStopped, 200, [Succeeded; 2], false),
        // The order of the kill and the exit is not known.
        (3, CURRENT, Killed, 450, [Succeeded; 2], true),
    ] {
        let mut test = started(placed_in(version, &pair(attempts)));
        end(&mut test, trainer(), Outcome::Exit(0), Left, 500);
        end(&mut test, server(), STOPPED, error, age_ms);
        assert_eq!(states(&test), expected, "{error:?}, {age_ms}");
        assert_eq!(warnings(&test) == [CauseKind::PeerCrashed], is_warned, "{error:?}, {age_ms}");
    }
}

#[test]
fn group_success_is_compared_by_its_exit_and_not_by_its_report() {
    for (exit_age_ms, expected) in [(0, [Pending; 2]), (30_000, [Succeeded; 2])] {
        let mut test = running(&pair(3));
        end(&mut test, server(), Outcome::Exit(1), Error, 1_000);
        end(&mut test, trainer(), Outcome::Exit(0), Left, exit_age_ms);
        assert_eq!(states(&test), expected);
    }
}

#[test]
fn group_outage_frees_all_only_before_the_start() {
    let job = TestJob::new().task(&[]).task(&[]).group(&[0, 1], Some(1), &[0]);
    let why = CauseKind::Input.because("503").during_outage("hub:80", None).reported();
    for (has_started, expected) in [(false, Some(StopReason::Group)), (true, None)] {
        let mut test = placed(&job);
        let token = token_of(&test, trainer());
        if has_started {
            test.start(1, token.0, trainer());
        }
        let failed = token_of(&test, server());
        test.end(failed.0, server(), Outcome::Launch(why.clone()));
        assert_eq!(test.state.attempt(token).expect("live").stop, expected);
        test.end(token.0, trainer(), Outcome::Evicted);
        assert_eq!((states(&test), charged(&test)), ([Pending; 2], [0; 2]));
    }
}

#[test]
fn gang_verdict_names_the_rank_on_the_drained_worker() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let index = at(test.submit(&TestJob::new().task(&[]).workers(2, 2)), 0, 0);
    let token = test.gang(index, &[1, 2]).expect("placed");
    let request = test.request();
    test.apply(Command::Drain { request, worker: WorkerId(2), deadline_ms: None, reason: "x".to_owned() });
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    test.end_rank(1, token, 0, index, STOPPED);
    let kind = ReportKind::Ended { outcome: STOPPED, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
    let history = test.report(2, Report { token: Token(token), rank: 1, at: index, kind }).changes.history;
    assert_eq!(history[0].culprit(), Some(Culprit::of_rank(1)));
}
