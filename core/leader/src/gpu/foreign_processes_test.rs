//! Tests of foreign processes on GPUs, from the measurement to the placement.

use crate::{GpuUse, Input, Leader, Output, SessionId};
use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::jobs::placement::Share;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, TestState};

fn measured(leader: &mut Leader, computing: &[&str]) {
    let computing = computing.iter().map(|uuid| (*uuid).to_owned()).collect();
    leader.step(20, Input::Measured { worker: WorkerId(1), gpus: GpuUse { computing, ..GpuUse::default() } });
}

/// A leader with a session of the only worker, which has three GPUs.
fn leading(test: &TestState) -> Leader {
    let (session, worker) = (SessionId(1), WorkerId(1));
    let mut leader = Leader::new();
    leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });
    let incarnation = Incarnation("a".to_owned());
    leader.step(0, Input::SessionOpened { session, worker, incarnation, held: Vec::new() });
    leader.step(1, Input::Heartbeat { session, seq: 1, held: Vec::new() });
    leader.step(1, Input::Tick);
    leader.step(1, Input::Confirmed { batch: 1, ok: true });
    leader
}

/// Submits a task that requests this many GPUs, and returns the planned devices.
fn planned(test: &mut TestState, leader: &mut Leader, gpus: u32) -> Vec<u16> {
    let request = test.request();
    let spec = TestJob::new().task(&[]).gpus(gpus).bytes();
    let applied = test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    leader.step(30, Input::Delta(Box::new(test.state.delta(&applied.changes))));
    let mut proposed = leader.step(30, Input::Tick).into_iter().filter_map(|output| match output {
        Output::Propose { id, commands } => Some((id, commands)),
        _ => None,
    });
    let (id, commands) = proposed.next_back().expect("a plan");
    let Some(Command::ApplyPlan { placements }) = commands.first() else { panic!("{commands:?}") };
    let devices: Vec<Share> = placements.last().expect("a placement").seats[0].devices.clone();
    let applied = test.apply(commands[0].clone());
    leader.step(30, Input::Delta(Box::new(test.state.delta(&applied.changes))));
    leader.step(30, Input::Proposed { id, replies: Some(vec![applied.reply]) });
    devices.iter().map(|share| share.device).collect()
}

#[test]
fn gpu_with_foreign_processes_is_placed_last() {
    let mut test = TestState::with_worker(3);
    let mut leader = leading(&test);
    // A single measurement can still show a process of an ended task.
    measured(&mut leader, &["w1-0"]);
    measured(&mut leader, &[]);
    measured(&mut leader, &["w1-0", "w1-1"]);
    measured(&mut leader, &["w1-0"]);
    assert_eq!(planned(&mut test, &mut leader, 1), [1]);
    assert_eq!(planned(&mut test, &mut leader, 1), [2]);
    // Processes of Muster's own tasks are not foreign. The last GPU is still granted, because no
    // fitting request is rejected.
    measured(&mut leader, &["w1-0", "w1-1", "w1-2"]);
    measured(&mut leader, &["w1-0", "w1-1", "w1-2"]);
    assert_eq!(planned(&mut test, &mut leader, 1), [0]);
}
