//! Tests of the barrier at the start of gangs and groups.

use super::groups_test::{elect, placed};
use crate::Input;
use crate::leader_test::Rig;
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::training::slow_start::{Readiness, StartVitals};
use muster_model::training::vitals::Vitals;
use muster_model::workers::instruction::{Instruction, LaunchOrder};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, worker_spec};

/// A second later, the worker reports that these attempts have been ready for `quiet_ms`.
fn report_ready(rig: &mut Rig, worker: u64, tokens: &[u64], quiet_ms: u64) {
    let start = StartVitals { quiet_ms, is_ready: true, ..StartVitals::default() };
    let of = |token: &u64| Vitals {
        token: Token(*token),
        start: Some(Box::new(start.clone())),
        ..Vitals::default()
    };
    rig.now += 1_000;
    rig.step(Input::Vitals { worker: WorkerId(worker), vitals: tokens.iter().map(of).collect() });
}

fn proceeding(rig: &Rig) -> usize {
    rig.told.iter().filter(|(_, it)| matches!(it, Instruction::Proceed { .. })).count()
}

fn orders(rig: &Rig) -> Vec<&LaunchOrder> {
    let started = rig.told.iter().filter_map(|(_, instruction)| match instruction {
        Instruction::Start(order) => Some(&order.launch),
        _ => None,
    });
    started.collect()
}

/// A gang with packages on two connected workers, and its token.
fn gang() -> (Rig, u64) {
    let mut rig = Rig::new();
    for name in ["w1", "w2"] {
        let spec = Box::new(worker_spec(name, 8, 0));
        rig.apply(Command::Register { spec, incarnation: Incarnation("a".to_owned()), held: Vec::new() });
    }
    let job = rig.test.submit(&TestJob::new().task(&[]).packages().workers(2, 2));
    let token = rig.test.gang(at(job, 0, 0), &[1, 2]).expect("placed");
    elect(&mut rig);
    for worker in [1, 2] {
        rig.open_of(worker, worker, "a");
        rig.beat(worker, &[]);
    }
    (rig, token)
}

#[test]
fn barrier_of_a_group_opens_when_all_are_ready() {
    let mut rig = placed();
    elect(&mut rig);
    rig.open_of(1, 1, "a");
    rig.beat(1, &[]);
    for (token, expected) in [(11, 0), (12, 0), (13, 3)] {
        report_ready(&mut rig, 1, &[token], 0);
        assert_eq!(proceeding(&rig), expected);
    }
    assert!(orders(&rig)[0].has_barrier);
}

#[test]
fn barrier_of_a_gang_records_the_late_rank_and_opens_with_it() {
    let (mut rig, token) = gang();
    assert_eq!(Vec::from_iter(orders(&rig).iter().map(|order| order.has_barrier)), [true, true]);
    report_ready(&mut rig, 1, &[token], 1_000);
    let known = rig.test.state.attempt(Token(token)).expect("live").verdicts.readiness.clone();
    assert_eq!(known, Some(Box::new(Readiness { ready_ranks: 1, late_ranks: vec![1] })));
    assert_eq!(proceeding(&rig), 0);
    report_ready(&mut rig, 2, &[token], 0);
    assert_eq!(proceeding(&rig), 2);
}

#[test]
fn barrier_without_an_index_frees_the_group_also_under_a_new_leader() {
    let stopped = Some(StopReason::Group);
    // When the index gets a new attempt, and how long the others have waited at the tick 400,000.
    for (case, placed_again, waited_ms, expected) in [
        ("may still get a worker", None, 200_000, None),
        ("has no worker", None, 350_000, stopped),
        ("was placed in time", Some(100_000), 350_000, None),
        ("is tried again and again", Some(390_000), 350_000, stopped),
    ] {
        let mut rig = placed();
        rig.test.end(13, at(1, 0, 2), Outcome::Exit(1));
        if let Some(tick) = placed_again {
            rig.test.tick = tick;
            rig.test.place(at(1, 0, 2), &[]).expect("placed");
        }
        rig.test.tick = 400_000;
        rig.test.apply(Command::Settle);
        elect(&mut rig);
        rig.open_of(1, 1, "a");
        report_ready(&mut rig, 1, &[11, 12], waited_ms);
        assert_eq!(rig.test.state.attempt(Token(11)).expect("live").stop, expected, "{case}");
        assert_eq!(proceeding(&rig), 0, "{case}");
    }
}
