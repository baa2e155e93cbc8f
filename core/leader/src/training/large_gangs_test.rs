//! Tests of the rounds of large gangs.

use crate::leader_test::Rig;
use crate::training::large_gangs::{ROUND_MS, UNCONFIRMED_MS};
use crate::{Input, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::Token;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::{Part, SaveAnswer, Saved};
use muster_model::jobs::gang::SMALL_MAX;
use muster_model::training::protection::Mark;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, worker_spec};
use std::ops::{Range, RangeInclusive};

const RANKS: u32 = 129;

/// Sends a report for each of the ranks, and returns the instructions until the end of the next round.
fn round(rig: &mut Rig, token: Token, ranks: Range<u32>, kind: &ReportKind) -> Vec<Instruction> {
    rig.told.clear();
    for rank in ranks {
        let reports = vec![Report { token, rank, at: at(1, 0, 0), kind: kind.clone() }];
        rig.step(Input::Reports { session: SessionId(u64::from(rank) + 1), reports });
    }
    rig.now += ROUND_MS;
    rig.settle();
    std::mem::take(&mut rig.told).into_iter().map(|(_, instruction)| instruction).collect()
}

fn saved(step: u64) -> ReportKind {
    let part = Part { size: 1, files: 1, ..Part::default() };
    ReportKind::Saved(Saved {
        step,
        part,
        single: false,
        took_ms: 1,
        mark: Mark::default(),
        grade: Default::default(),
        scores: None,
        results: Default::default(),
    })
}

/// A gang after its first round. Each session has the number of its worker.
fn placed(ranks: u32) -> (Rig, Token) {
    let mut rig = Rig::new();
    for worker in 2..=ranks {
        let spec = Box::new(worker_spec(&format!("w{worker}"), 8, 0));
        let incarnation = Incarnation("a".to_owned());
        rig.test.apply_unchecked(&Command::Register { spec, incarnation, held: Vec::new() });
    }
    let job = rig.test.submit(&TestJob::new().task(&[]).workers(ranks, ranks));
    rig.leader.step(0, Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    for worker in 1..=u64::from(ranks) {
        rig.open_of(worker, worker, "a");
    }
    beat(&mut rig, 1..=u64::from(ranks), &[]);
    let token = rig.test.state.attempt_of(at(job, 0, 0)).expect("placed").token;
    (rig, token)
}

fn beat(rig: &mut Rig, sessions: RangeInclusive<u64>, held: &[Token]) {
    for session in sessions.map(SessionId) {
        rig.leader.step(rig.now, Input::Heartbeat { session, seq: rig.now, held: held.to_vec() });
    }
    rig.settle();
}

/// The sessions that have got a start instruction since the last call, after three more rounds.
fn started(rig: &mut Rig) -> Vec<u64> {
    for _ in 0..3 {
        rig.now += ROUND_MS;
        rig.settle();
    }
    rig.told.drain(..).filter(|(_, it)| matches!(it, Instruction::Start(_))).map(|(to, _)| to).collect()
}

#[test]
fn further_ranks_start_when_earlier_ones_are_confirmed() {
    // The packed hosts of this gang count as 666, so the window has room for 1,802 start instructions.
    let (mut rig, token) = placed(2_000);
    assert_eq!(started(&mut rig), Vec::from_iter(1..=1_802));
    beat(&mut rig, 1..=50, &[token]);
    assert_eq!(started(&mut rig), Vec::from_iter(1_803..=1_852));
    rig.now += UNCONFIRMED_MS;
    assert_eq!(started(&mut rig), Vec::from_iter(1_853..=2_000), "silent workers block no rank");
}

#[test]
fn hosts_of_a_large_gang_are_packed() {
    let (mut rig, _) = placed(RANKS);
    rig.now += ROUND_MS;
    rig.settle();
    let (_, mut start) =
        rig.told.drain(..).find(|(_, it)| matches!(it, Instruction::Start(_))).expect("a start");
    let gang = |instruction: &Instruction| match instruction {
        Instruction::Start(order) => order.launch.gang.clone().expect("a gang"),
        other => panic!("{other:?}"),
    };
    assert!(gang(&start).hosts.is_empty());
    start.unpack_hosts().expect("unpacked");
    assert_eq!(gang(&start).hosts.len(), SMALL_MAX + 1);
}

#[test]
fn start_is_only_repeated_if_it_may_be_lost() {
    let (mut rig, _) = placed(RANKS);
    started(&mut rig);
    rig.open_of(2, 500, "a");
    rig.beat(1, &[]);
    rig.beat(500, &[]);
    assert_eq!(started(&mut rig), [500]);
    rig.now += UNCONFIRMED_MS;
    rig.beat(1, &[]);
    assert_eq!(started(&mut rig), [1]);
}

#[test]
fn large_gang_starts_saves_and_stops_in_rounds() {
    let (mut rig, token) = placed(RANKS);
    assert_eq!(started(&mut rig).len(), SMALL_MAX + 1);
    round(&mut rig, token, 0..RANKS, &ReportKind::Running);

    let told = round(&mut rig, token, 0..RANKS, &saved(1));
    let commits = told.iter().filter_map(|it| match it {
        Instruction::Checkpoint { verdict: SaveAnswer::Committed { kept }, .. } => {
            Some((kept[0].parts.len(), kept[0].size()))
        }
        _ => None,
    });
    let mut expected = vec![(1, u64::from(RANKS)); SMALL_MAX + 1];
    expected[0].0 = SMALL_MAX + 1;
    assert_eq!(commits.collect::<Vec<_>>(), expected, "only rank 0 gets all parts");

    round(&mut rig, token, 0..3, &saved(2));
    let failed = ReportKind::Ended {
        outcome: Outcome::Exit(1),
        artifacts: Vec::new(),
        ran_ms: 1,
        remnants: Vec::new(),
    };
    let told = round(&mut rig, token, 3..5, &failed);
    let refusals = told
        .iter()
        .filter(|it| matches!(it, Instruction::Checkpoint { verdict: SaveAnswer::Refused(_), .. }));
    assert_eq!(refusals.count(), 3, "one for each rank that waits");
    assert_eq!(told.iter().filter(|it| matches!(it, Instruction::Stop { .. })).count(), SMALL_MAX - 1);
}
