//! Tests of groups in the leader: the table of peers, and stalls.

use crate::Input;
use crate::leader_test::Rig;
use muster_model::command::{Command, Placement, Report, ReportKind};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::placement::Seat;
use muster_model::training::first_failure::{FailureKind, RankFailure};
use muster_model::training::group::PeerState;
use muster_model::training::stall::StallAction;
use muster_model::training::vitals::{Rhythm, Vitals};
use muster_model::workers::instruction::Instruction;
use muster_state::test_state::{TestJob, at};

const STALLED: Option<StopReason> = Some(StopReason::Stalled);

/// Three replicas with the tokens 11 to 13.
pub(super) fn placed() -> Rig {
    placed_with(&[0])
}

fn placed_with(replaced: &[u32]) -> Rig {
    let mut rig = Rig::new();
    let job = TestJob::new().task(&[]).packages().array(3, None).retry(9, 0).stall(StallAction::Restart);
    rig.test.submit(&job.group(&[0], None, replaced));
    let placements = (0..3).map(|i| Placement::single(at(1, 0, i), Seat::whole(WorkerId(1), &[]))).collect();
    // The first token is the index of its log entry.
    rig.test.index = 10;
    rig.test.apply(Command::ApplyPlan { placements });
    rig
}

fn running() -> Rig {
    let mut rig = placed();
    (0..3).for_each(|i| rig.test.start(1, u64::from(i) + 11, at(1, 0, i)));
    rig.test.tick += 100_000;
    rig
}

pub(super) fn elect(rig: &mut Rig) {
    rig.step(Input::Elected { term: 2, state: Box::new(rig.test.state.full_delta()) });
}

fn vitals(token: u64, step: u64, age_ms: u64) -> Vitals {
    let steps = Some(Rhythm { count: step, age_ms, longest_ms: 1_000 });
    Vitals { token: Token(token), ran_ms: 100_000, step: Some(step), steps, ..Vitals::default() }
}

/// The stops of these attempts after a new leader has heard them for three times their limit.
fn stops(rig: &mut Rig, all: &[Vitals]) -> Vec<Option<StopReason>> {
    elect(rig);
    for _ in 0..9 {
        rig.now += 1_000;
        rig.step(Input::Vitals { worker: WorkerId(1), vitals: all.to_vec() });
    }
    all.iter().map(|it| rig.test.state.attempt(it.token).expect("live").stop).collect()
}

#[test]
fn group_that_hangs_loses_one_replica_and_then_restarts_as_a_whole() {
    let mut rig = running();
    let all = [vitals(11, 50, 60_000), vitals(12, 49, 60_000), vitals(13, 50, 60_000)];
    assert_eq!(stops(&mut rig, &all), [None, STALLED, None]);
    rig.test.end(12, at(1, 0, 1), Outcome::Signal(15));
    let token = rig.test.place(at(1, 0, 1), &[]).expect("placed");
    rig.test.start(1, token, at(1, 0, 1));
    rig.test.tick += 10_000;
    let with_new = |ran_ms| {
        [all[0].clone(), Vitals { token: Token(token), ran_ms, ..Vitals::default() }, all[2].clone()]
    };
    assert_eq!(stops(&mut rig, &with_new(5_000)), [None; 3]);
    assert_eq!(
        stops(&mut rig, &with_new(10_000)),
        [STALLED, Some(StopReason::Group), Some(StopReason::Group)]
    );
}

#[test]
fn group_without_a_replica_stops_only_one_that_is_left_behind_or_suspended() {
    let suspended = Vitals { suspended_ms: Some(60_000), ..vitals(12, 50, 60_000) };
    for (second, expected) in [
        (vitals(12, 50, 60_000), [None, None]),
        (vitals(12, 99, 0), [STALLED, None]),
        (suspended, [None, STALLED]),
    ] {
        let mut rig = running();
        rig.test.end(13, at(1, 0, 2), Outcome::Exit(1));
        assert_eq!(stops(&mut rig, &[vitals(11, 50, 60_000), second]), expected);
        assert!(rig.test.state.attempt(Token(11)).expect("live").verdicts.stall.is_some());
    }
}

#[test]
fn group_peers_are_sent_to_a_new_session_after_a_change_and_again() {
    let mut rig = running();
    let told = |rig: &mut Rig| -> Vec<PeerState> {
        let of_first = |(_, instruction)| match instruction {
            Instruction::Peers { token: Token(11), table } => Some(table.tasks[0].peers[2].state),
            _ => None,
        };
        rig.told.drain(..).filter_map(of_first).collect()
    };
    elect(&mut rig);
    for (session, pause_ms, count) in [(1, 1, 1), (1, 1, 0), (2, 1, 1), (2, 6_000, 1)] {
        rig.now += pause_ms;
        rig.open_of(1, session, "a");
        rig.beat(session, &[11, 12, 13]);
        assert_eq!(told(&mut rig), vec![PeerState::Running; count]);
    }
    rig.apply(Command::Stop { tokens: vec![Token(13)], reason: StopReason::Hold });
    assert_eq!(told(&mut rig), [PeerState::Restarting]);
}

#[test]
fn group_stop_waits_for_the_error_behind_a_lost_connection() {
    for (kind, expected) in [(FailureKind::LostPeer, [false, true]), (FailureKind::Error, [true, true])] {
        let mut rig = placed_with(&[]);
        (0..3).for_each(|i| rig.test.start(1, u64::from(i) + 11, at(1, 0, i)));
        let remnants = vec![Remnant::Failure(RankFailure::new(0, kind, 0))];
        let kind =
            ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants };
        rig.test.report(1, Report { token: Token(13), rank: 0, at: at(1, 0, 2), kind });
        elect(&mut rig);
        rig.open_of(1, 1, "a");
        let stopped = [1, 6_000].map(|pause_ms| {
            rig.now += pause_ms;
            rig.beat(1, &[11, 12]);
            rig.told.drain(..).any(|(_, it)| matches!(it, Instruction::Stop { .. }))
        });
        assert_eq!(stopped, expected);
    }
}
