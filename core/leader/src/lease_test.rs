//! Tests of leases that are longer than that of their worker.

use crate::leader_test::Rig;
use crate::{Input, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::lease::{LEADER_LEASE_MS, LEASE_MS, leader_lease_ms};
use muster_model::workers::worker::{Incarnation, WorkerState};
use muster_state::Delta;
use muster_state::test_state::{TestJob, at, worker_spec};
use std::collections::BTreeMap;

const LEASE: u64 = 60_000;

fn report(rig: &mut Rig, token: u64, kind: ReportKind) {
    let report = Report { token: Token(token), rank: 0, at: index(), kind };
    rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
}

fn index() -> IndexRef {
    at(1, 0, 0)
}

/// An attempt that runs on worker 1, which was last heard at 0 ms.
fn running(job: &TestJob) -> (Rig, u64) {
    let mut rig = Rig::new();
    rig.open_of(1, 1, "a");
    rig.beat(1, &[]);
    let request = rig.test.request();
    rig.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
    let token = rig.test.state.attempt_of(index()).expect("placed").token.0;
    report(&mut rig, token, ReportKind::Running);
    (rig, token)
}

fn worker_state(rig: &Rig) -> Option<WorkerState> {
    rig.test.state.worker(WorkerId(1)).map(|worker| worker.state)
}

#[test]
fn lease_of_an_attempt_counts_from_the_last_heartbeat_of_its_worker() {
    let (mut rig, token) = running(&TestJob::new().task(&[]).lease(LEASE));
    let over = leader_lease_ms(LEASE);
    while rig.now < over {
        rig.settle();
        assert_eq!(rig.test.state.attempt_of(index()).map(|a| a.token.0), Some(token), "at {}", rig.now);
        let is_lost = worker_state(&rig) == Some(WorkerState::Lost);
        assert_eq!(is_lost, rig.now > LEADER_LEASE_MS, "at {}", rig.now);
        rig.now += 100;
    }
    rig.now = over + 1;
    rig.settle();
    assert_eq!(rig.test.index_state(index()), IndexState::Pending);
}

/// The members were away, and not the worker.
#[test]
fn lease_starts_again_after_the_leader_was_suspended() {
    let (mut rig, _) = running(&TestJob::new().task(&[]).lease(LEASE));
    let away_ms = 50_000;
    rig.now = away_ms;
    rig.step(Input::Resumed { away_ms });
    rig.settle();
    assert_eq!(worker_state(&rig), Some(WorkerState::Ready));
    rig.now += LEADER_LEASE_MS + 1;
    rig.settle();
    assert_eq!(worker_state(&rig), Some(WorkerState::Lost));
}

/// A leader without a majority keeps its role until another member is elected.
#[test]
fn lease_of_a_worker_does_not_end_while_the_leader_has_no_majority() {
    let (mut rig, mut token) = running(&TestJob::new().task(&[]).lease(LEASE_MS));
    for outage in 1..=4 {
        // 1. The worker still sends heartbeats, but no majority confirms them.
        rig.step(Input::MajorityLost);
        for _ in 0..140 {
            rig.now += 100;
            rig.settle();
            assert_eq!(worker_state(&rig), Some(WorkerState::Ready), "outage {outage}, at {}", rig.now);
        }
        rig.step(Input::MajorityReturned { away_ms: 14_000 });
        assert_eq!(worker_state(&rig), Some(WorkerState::Ready), "outage {outage}");
        // 2. The worker has stopped the attempt at the end of its lease. The index runs again each time.
        let (outcome, ran_ms) = (Outcome::Fenced, 9_000);
        report(
            &mut rig,
            token,
            ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms, remnants: Vec::new() },
        );
        rig.beat(1, &[]);
        token = rig.test.state.attempt_of(index()).expect("placed again").token.0;
        report(&mut rig, token, ReportKind::Running);
    }
    assert!(rig.test.state.breakers().is_empty(), "{:?}", rig.test.state.breakers());
    // 3. A silent worker is lost as usual.
    rig.now += LEADER_LEASE_MS + 1;
    rig.settle();
    assert_eq!(worker_state(&rig), Some(WorkerState::Lost));
}

#[test]
fn lease_is_renewed_when_the_worker_returns() {
    let (mut rig, token) = running(&TestJob::new().task(&[]).lease(LEASE));
    for now in [LEADER_LEASE_MS + 1, LEASE - 5_000] {
        rig.now = now;
        rig.settle();
    }
    assert_eq!(worker_state(&rig), Some(WorkerState::Lost));
    rig.told.clear();
    let (spec, incarnation) = (Box::new(worker_spec("w1", 8, 0)), Incarnation("a".to_owned()));
    rig.apply(Command::Register { spec, incarnation, held: vec![Token(token)] });
    rig.open_of(1, 2, "a");
    for _ in 0..60 {
        rig.beat(2, &[token]);
        rig.now += 2_000;
    }
    assert_eq!(rig.test.state.attempt_of(index()).map(|attempt| attempt.token.0), Some(token));
    let only_renewals = rig.told.iter().all(|(_, told)| matches!(told, Instruction::Renewed { .. }));
    assert!(only_renewals, "{:?}", rig.told);
}

/// Another member becomes the leader. It has known for `known_ms` that worker 1 does not renew the lease. The
/// tick of the log stands still, because there were no other entries.
fn elect(rig: &mut Rig, term: u64, known_ms: u64) {
    let unrenewed = BTreeMap::from([(WorkerId(1), known_ms)]);
    let state = Box::new(Delta { unrenewed, ..rig.test.state.full_delta() });
    rig.step(Input::Elected { term, state });
}

#[test]
fn lease_of_a_replaced_incarnation_does_not_start_again_with_each_leader() {
    let (mut rig, token) = running(&TestJob::new().task(&[]).lease(LEASE));
    let (spec, incarnation) = (Box::new(worker_spec("w1", 8, 0)), Incarnation("b".to_owned()));
    rig.apply(Command::Register { spec, incarnation, held: Vec::new() });
    let recorded = rig.proposed.iter().filter(|command| matches!(command, Command::StopRenewals { .. }));
    assert_eq!(recorded.count(), 1, "{:?}", rig.proposed);
    let current = |rig: &Rig| rig.test.state.attempt_of(index()).map(|attempt| attempt.token.0);
    let over = leader_lease_ms(LEASE);
    while rig.now <= over {
        if [20_000, 40_000].contains(&rig.now) {
            let (term, known_ms) = (rig.now, rig.now);
            elect(&mut rig, term, known_ms);
        }
        let session = 2 + rig.now;
        rig.open_of(1, session, "b");
        rig.beat(session, &[]);
        assert_eq!(current(&rig), Some(token), "at {}", rig.now);
        rig.now += 2_000;
    }
    rig.open_of(1, 1, "b");
    rig.beat(1, &[]);
    assert!(current(&rig).is_some_and(|again| again > token), "the worker has not started it again");
}

#[test]
fn lease_on_a_lost_worker_does_not_start_again_with_the_next_leader() {
    let (mut rig, token) = running(&TestJob::new().task(&[]).lease(LEASE));
    let lost_at = LEADER_LEASE_MS + 1;
    rig.now = lost_at;
    rig.settle();
    rig.now = 40_000;
    elect(&mut rig, 2, 40_000 - lost_at);
    rig.now = lost_at + leader_lease_ms(LEASE);
    rig.settle();
    assert_eq!(rig.test.state.attempt_of(index()).map(|attempt| attempt.token.0), Some(token));
    rig.now += 1;
    rig.settle();
    assert_eq!(rig.test.index_state(index()), IndexState::Pending);
}

/// Without a leader, the worker enforces the timeout, or the lease ends after it.
#[test]
fn timeout_without_a_leader_is_the_cause_of_the_end() {
    for (ran_ms, state) in [(5_000, IndexState::Failed), (4_999, IndexState::Pending)] {
        let (mut rig, token) = running(&TestJob::new().task(&[]).lease(LEASE).timeout(5_000));
        report(
            &mut rig,
            token,
            ReportKind::Ended {
                outcome: Outcome::Fenced,
                artifacts: Vec::new(),
                ran_ms,
                remnants: Vec::new(),
            },
        );
        let is_again = rig.test.state.attempt_of(index()).is_some();
        assert_eq!(is_again, state == IndexState::Pending, "after {ran_ms} ms");
        if !is_again {
            assert_eq!(rig.test.index_state(index()), state);
        }
    }
}

/// The worker never got the order to start, because its session broke.
#[test]
fn missing_attempt_that_was_cancelled_ends_before_its_long_lease() {
    let mut rig = Rig::new();
    rig.open_of(1, 1, "a");
    rig.beat(1, &[]);
    let (request, job) = (rig.test.request(), TestJob::new().task(&[]).lease(24 * 3_600_000));
    rig.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
    let token = rig.test.state.attempt_of(index()).expect("placed").token;
    rig.apply(Command::Stop { tokens: vec![token], reason: StopReason::Cancel });
    // The proof begins again with each session, because an order may be on its way in it.
    for (session, beats) in [(1, 5), (2, 6)] {
        rig.open_of(1, session, "a");
        for _ in 0..beats {
            assert_eq!(rig.test.state.attempt_of(index()).map(|attempt| attempt.token), Some(token));
            rig.now += 2_000;
            rig.beat(session, &[]);
        }
    }
    rig.now += 100;
    rig.settle();
    assert_eq!(rig.test.index_state(index()), IndexState::Cancelled);
}

/// A member that was replaced as the leader does not know the newest attempts.
#[test]
fn former_leader_does_not_make_a_worker_forget_its_results() {
    let mut rig = Rig::new();
    rig.open_of(1, 1, "a");
    let ended = ReportKind::Ended {
        outcome: Outcome::Exit(0),
        artifacts: Vec::new(),
        ran_ms: 5,
        remnants: Vec::new(),
    };
    for kind in [ReportKind::Running, ended] {
        report(&mut rig, 99, kind);
    }
    assert!(rig.told.is_empty(), "{:?}", rig.told);
    // A majority confirms that it leads.
    rig.beat(1, &[99]);
    assert!(rig.told.contains(&(1, Instruction::Kill { token: Token(99) })), "{:?}", rig.told);
}
