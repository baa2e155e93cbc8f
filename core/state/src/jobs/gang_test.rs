//! Tests of gangs and device shares in the state: what is granted, and how the ends of ranks
//! determine the end of an attempt.

use crate::test_state::{TestJob, TestState, at};
use muster_model::command::{Command, Placement, Report, ReportKind, Target};
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::{AttemptState, Cause, Outcome, RankState, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState::{Cancelled, Failed, Live, Pending, Succeeded};
use muster_model::jobs::placement::{Seat, Share};
use muster_model::time::Tick;
use muster_model::training::evidence::{Evidence, Suspect};
use muster_model::training::first_failure::{FailureKind, RankFailure, left_early};
use muster_model::training::stall::Finding;
use muster_model::workers::resources::GpuAmount;
use muster_model::workers::worker::WorkerState;

/// Three workers with 8 CPUs each, and a job whose only task is a gang of `min` to `max` workers.
fn gang_of(min: u32, max: u32) -> (TestState, IndexRef) {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.register("w3", 0, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]).workers(min, max).retry(2, 0));
    (test, at(job, 0, 0))
}

fn runs(test: &mut TestState, worker: u64, token: u64, rank: u32, at: IndexRef) {
    test.report(worker, Report { token: Token(token), rank, at, kind: ReportKind::Running });
}

#[test]
fn gang_is_granted_completely_or_not_at_all() {
    let (mut test, index) = gang_of(2, 2);
    let other = test.submit(&TestJob::new().task(&[]).cpus(8_000));
    test.place_on(3, at(other, 0, 0), &[]).expect("placed");
    for (why, workers) in [
        ("one is full", &[1, 3][..]),
        ("twice the same", &[1, 1]),
        ("too few", &[1]),
        ("too many", &[1, 2, 3]),
        ("no workers", &[]),
    ] {
        assert_eq!(test.gang(index, workers), None, "{why}");
        assert_eq!(
            test.state.used(WorkerId(1)),
            muster_model::workers::used_resources::Used::default(),
            "{why}"
        );
    }
    let seats = [1, 2].map(|w| Seat::whole(WorkerId(w), &[])).to_vec();
    assert_eq!(test.grant(Placement { at: index, seats, port: 80 }), None, "no port of gangs");
    let token = test.gang(index, &[2, 1]).expect("placed");
    let attempt = test.state.attempt(Token(token)).expect("lives");
    assert_eq!(
        attempt.seats.iter().map(|s| s.worker.0).collect::<Vec<_>>(),
        [2, 1],
        "ranks keep their order"
    );
    assert_eq!((attempt.first_worker(), attempt.seat_on(WorkerId(1)).map(|s| s.0)), (WorkerId(2), Some(1)));
    assert_eq!([1, 2].map(|w| test.state.used(WorkerId(w)).cpu_milli), [1_000, 1_000]);
}

#[test]
fn gang_ports_are_unique_on_a_worker() {
    let (mut test, first) = gang_of(2, 2);
    let second = at(test.submit(&TestJob::new().task(&[]).workers(2, 2)), 0, 0);
    let token = test.gang(first, &[1, 2]).expect("placed");
    assert_eq!(test.gang(second, &[1, 3]), None);
    assert!(test.gang(second, &[2, 1]).is_some(), "another worker's port is another port");
    assert_eq!(test.state.attempt(Token(token)).map(|a| a.port), Some(20_000));
}

#[test]
fn gang_runs_and_succeeds_with_all_its_ranks() {
    let (mut test, index) = gang_of(1, 3);
    let token = test.gang(index, &[1, 2]).expect("placed");
    runs(&mut test, 1, token, 0, index);
    let state = |test: &TestState| test.state.attempt(Token(token)).map(|a| (a.state, a.started.is_some()));
    assert_eq!(state(&test), Some((AttemptState::Starting, false)));
    runs(&mut test, 2, token, 1, index);
    assert_eq!(state(&test), Some((AttemptState::Running, true)));
    assert_eq!(test.end_rank(1, token, 1, index, Outcome::Exit(0)), None, "another worker's rank");
    assert_eq!(test.end_rank(1, token, 0, index, Outcome::Exit(0)), None);
    assert_eq!(test.end_rank(1, token, 0, index, Outcome::Exit(0)), None, "once is enough");
    assert_eq!(test.index_state(index), Live);
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.index_state(index), Succeeded);
    assert!([1, 2].iter().all(|w| test.state.tokens_of(WorkerId(*w)).is_empty()));
}

#[test]
fn gang_cause_is_that_of_the_first_failed_rank() {
    let (mut test, index) = gang_of(3, 3);
    let token = test.gang(index, &[1, 2, 3]).expect("placed");
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Exit(7)), None);
    let attempt = test.state.attempt(Token(token)).expect("lives");
    assert_eq!((attempt.state, attempt.stop), (AttemptState::Stopping, None));
    assert_eq!(attempt.ranks, [RankState::Starting, RankState::Failed, RankState::Starting]);
    assert_eq!(test.gang(index, &[1, 2, 3]), None, "nothing of it is granted again while a rank may live");
    assert_eq!(test.end_rank(1, token, 0, index, Outcome::Signal(15)), None);
    assert_eq!(test.end_rank(3, token, 2, index, Outcome::Exit(0)), Some(Cause::Exit(7)));
    assert_eq!(test.index_state(index), Pending);
    let again = test.gang(index, &[1, 2, 3]).expect("its second attempt");
    for (worker, rank) in [(1, 0), (2, 1), (3, 2)] {
        test.end_rank(worker, again, rank, index, Outcome::Oom);
    }
    assert_eq!(test.index_state(index), Failed);
}

#[test]
fn gang_records_the_rank_that_failed_first() {
    // Rank 0 is on worker 1, rank 1 on worker 2, and rank 2 on worker 3.
    let recorded = |ends: [(u32, Outcome); 3], stop: bool| {
        let (mut test, index) = gang_of(3, 3);
        let token = test.gang(index, &[1, 2, 3]).expect("placed");
        if stop {
            test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Notice });
        }
        let mut history = Vec::new();
        for (rank, outcome) in ends {
            let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
            let report = Report { token: Token(token), rank, at: index, kind };
            history = test.report(u64::from(rank) + 1, report).changes.history;
        }
        let [ended] = &history[..] else { panic!("{history:?}") };
        (ended.cause.clone(), ended.failed_rank)
    };
    let ends = || [(2, Outcome::Exit(7)), (0, Outcome::Signal(15)), (1, Outcome::Signal(15))];
    assert_eq!(recorded(ends(), false), (Cause::Exit(7), Some(2)));
    assert_eq!(recorded(ends(), true), (Cause::Evicted(StopReason::Notice), None));
    let succeeds = [0, 1, 2].map(|rank| (rank, Outcome::Exit(0)));
    assert_eq!(recorded(succeeds, false), (Cause::Exit(0), None));
}

#[test]
fn launch_error_of_several_ranks_has_no_culprit() {
    let refused =
        || Outcome::Launch(muster_model::jobs::cause_kind::Unstarted::of_message("no such program"));
    for (other, expected) in [(refused(), None), (Outcome::Signal(15), Some(0))] {
        let (mut test, index) = gang_of(2, 2);
        let token = test.gang(index, &[1, 2]).expect("placed");
        if expected.is_some() {
            runs(&mut test, 2, token, 1, index);
        }
        test.end_rank(1, token, 0, index, refused());
        let kind =
            ReportKind::Ended { outcome: other, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
        let history =
            test.report(2, Report { token: Token(token), rank: 1, at: index, kind }).changes.history;
        assert_eq!(history[0].failed_rank, expected);
    }
}

#[test]
fn gang_with_lost_worker_ends_after_its_other_ranks() {
    let (mut test, index) = gang_of(2, 2);
    let token = test.gang(index, &[1, 2]).expect("placed");
    test.lose_for_good(1, "a");
    assert_eq!(test.index_state(index), Live);
    assert_eq!(test.gang(index, &[2, 3]), None);
    let attempt = test.state.attempt(Token(token)).expect("lives");
    assert_eq!((attempt.state, &attempt.failed), (AttemptState::Stopping, &Some(Cause::Lost)));
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Signal(15)), Some(Cause::Lost));
    assert_eq!(test.index_state(index), Pending);
    assert!(test.gang(index, &[2, 3]).is_some());
}

/// The other rank reports how long it ran, which does not tell that the cluster had no leader.
#[test]
fn gang_that_loses_a_worker_counts_the_loss() {
    let (mut test, index) = gang_of(2, 2);
    let token = test.gang(index, &[1, 2]).expect("placed");
    test.lose_for_good(1, "a");
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Signal(15)), Some(Cause::Lost));
}

#[test]
fn gang_is_not_charged_for_errors_after_a_lost_worker() {
    let (mut test, index) = gang_of(2, 2);
    let token = test.gang(index, &[1, 2]).expect("placed");
    runs(&mut test, 1, token, 0, index);
    runs(&mut test, 2, token, 1, index);
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Exit(1)), None);
    test.lose_for_good(1, "a");
    assert_eq!(test.state.attempt(Token(token)), None);
    let memory = |test: &TestState| {
        test.state.job(JobId(index.job.0)).and_then(|j| j.task(index.task).indices.memory(0).cloned())
    };
    let charged = memory(&test).expect("it has failed");
    assert_eq!((charged.charged, charged.lost, charged.cause), (0, 1, Some(Cause::Lost)));
}

#[test]
fn gang_cancel_and_drain_apply_to_all_ranks() {
    let (mut test, index) = gang_of(2, 2);
    let token = test.gang(index, &[1, 2]).expect("placed");
    let request = test.request();
    test.apply(Command::Drain { request, worker: WorkerId(1), deadline_ms: None, reason: "x".to_owned() });
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    test.end_rank(1, token, 0, index, Outcome::Exit(3));
    assert_eq!(test.state.worker(WorkerId(1)).map(|w| w.state), Some(WorkerState::Draining));
    let cause = test.end_rank(2, token, 1, index, Outcome::Signal(15));
    assert_eq!(cause, Some(Cause::Evicted(StopReason::Drain)));
    assert_eq!(test.state.worker(WorkerId(1)).map(|w| w.state), Some(WorkerState::Drained));

    let token = test.gang(index, &[2, 3]).expect("placed");
    let request = test.request();
    test.apply(Command::Cancel { request, target: Target { job: index.job, task: None, index: None } });
    test.end_rank(2, token, 0, index, Outcome::Exit(0));
    assert_eq!(test.end_rank(3, token, 1, index, Outcome::Exit(0)), Some(Cause::Cancelled));
    assert_eq!(test.index_state(index), Cancelled);
}

#[test]
fn device_shares_are_granted_up_to_a_whole_device() {
    let mut test = TestState::with_worker(1);
    let half = TestJob::new().task(&[]).amount(GpuAmount::Fraction(400)).array(4, None);
    let job = test.submit(&half);
    let share = |milli, memory| Share { device: 0, milli, memory };
    let mut grant = |index, share| {
        let seat = Seat { worker: WorkerId(1), devices: vec![share] };
        test.grant(Placement::single(at(job, 0, index), seat))
    };
    assert_eq!(grant(0, share(300, 0)), None, "not what it asked for");
    assert_eq!(grant(0, share(400, 81 << 30)), None, "more memory than there is");
    let token = grant(0, share(400, 0)).expect("placed");
    assert!(grant(1, share(400, 32 << 30)).is_some());
    assert_eq!(grant(2, share(400, 1)), None, "1200 thousandths");
    let used = test.state.used(WorkerId(1)).device(0);
    assert_eq!((used.milli, used.memory), (800, 64 << 30), "its part of the memory is given in bytes");
    assert_eq!(test.end(token, at(job, 0, 0), Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.state.used(WorkerId(1)).device(0).milli, 400);
}

#[test]
fn requeued_gang_leaves_the_worker_of_its_verdict() {
    let suspect = Suspect::new(1, Evidence::Suspended);
    let stalled = Finding::Stalled { since: Tick(0), suspects: vec![suspect.clone()], stops: false };
    for (finding, saves_stacks, left) in [
        (stalled, true, Some(WorkerId(2))),
        (Finding::Straggler(Some(suspect)), false, Some(WorkerId(2))),
        (Finding::Straggler(None), false, None),
    ] {
        let (mut test, index) = gang_of(2, 2);
        let token = test.gang(index, &[1, 2]).expect("placed");
        runs(&mut test, 1, token, 0, index);
        runs(&mut test, 2, token, 1, index);
        test.apply(Command::JudgeAttempt { token: Token(token), finding });
        test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Hold });
        assert_eq!(test.state.attempt(Token(token)).expect("live").saves_stacks(), saves_stacks);
        test.end_rank(1, token, 0, index, Outcome::Signal(15));
        test.end_rank(2, token, 1, index, Outcome::Signal(15));
        assert_eq!(test.state.seating(index).expect("recorded").suspect(), left);
    }
}

#[test]
fn gang_records_the_rank_that_left_with_code_0() {
    for (kind, expected) in [(FailureKind::LostPeer, Some(1)), (FailureKind::Error, None)] {
        let (mut test, index) = gang_of(2, 2);
        let token = test.gang(index, &[1, 2]).expect("placed");
        test.end_rank(2, token, 1, index, Outcome::Exit(0));
        let remnants = vec![Remnant::Failure(RankFailure::new(0, kind, 0))];
        let kind =
            ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants };
        let history =
            test.report(1, Report { token: Token(token), rank: 0, at: index, kind }).changes.history;
        assert_eq!(left_early(&history[0].remnants), expected);
    }
}
