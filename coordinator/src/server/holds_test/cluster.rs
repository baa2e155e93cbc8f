//! A member whose workers and attempts exist only in its state. The test makes the decisions of the leader.

use super::requests::HttpRequest;
use crate::{CoordinatorConfig, Running, start};
use muster_model::command::{Command, Placement, Report, ReportKind};
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::placement::{GANG_PORTS, Seat};
use muster_model::reply::Reply;
use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
use muster_node::leader::thread::ToLeader;
use std::path::Path;

pub const GPUS: u16 = 8;

/// A member with this number of workers.
pub async fn member(dir: &Path, workers: u32) -> Running {
    let config = CoordinatorConfig {
        data_dir: dir.join("c1"),
        listen: "127.0.0.1:0".parse().expect("an address"),
        bootstrap: true,
        ..CoordinatorConfig::default()
    };
    let member = start(config).await.expect("a member");
    let mut leadership = member.forward.leadership();
    let term = leadership.wait_for(|known| known.is_ready).await.expect("a leader").term;
    // The leader still answers, but learns no changes. It would lose all workers, which send no heartbeats.
    member.node.machine().write().stop_leading();
    let state = member.forward.read(|state| Box::new(state.full_delta()));
    member.leader.send(ToLeader::Elected { term, state });
    apply(&member, (1..=workers).map(registration).collect()).await;
    member
}

fn registration(number: u32) -> Command {
    let device = |gpu: u16| Device {
        uuid: format!("w{number}-{gpu}"),
        model: "H100-80GB".to_owned(),
        memory: 80 << 30,
        simulated: true,
        ..Device::default()
    };
    let spec = WorkerSpec {
        name: format!("w{number}"),
        pool: "default".to_owned(),
        cpu_milli: 256_000,
        memory: 1 << 40,
        disk: 1 << 40,
        devices: (0..GPUS).map(device).collect(),
        version: env!("CARGO_PKG_VERSION").into(),
        ..WorkerSpec::default()
    };
    Command::Register { spec: Box::new(spec), incarnation: Incarnation::default(), held: Vec::new() }
}

pub async fn apply(member: &Running, commands: Vec<Command>) {
    for entry in commands.chunks(512) {
        for reply in member.forward.propose_here(entry.to_vec()).await.expect("applied") {
            assert!(!matches!(reply, Reply::Rejected(_) | Reply::Placed { refused: 1.., .. }), "{reply:?}");
        }
    }
}

/// The body of the answer to a call that has to succeed.
pub async fn ask(member: &Running, line: &str, body: &str) -> String {
    let (status, answer) = HttpRequest::rest(line, body).send(member).await;
    assert!(status < 300, "{line}: {answer}");
    answer
}

/// Starts the first indices of job 1 until all GPUs are in use. Its ranks have equal numbers of them.
pub async fn fill(member: &Running, workers: u32) {
    let spec = member.forward.read(|state| state.job(JobId(1)).expect("a job").spec.clone());
    let common = spec.common(&spec.tasks[0]);
    let gpus: Vec<u16> = (0..GPUS).collect();
    let mut seats = Vec::new();
    for worker in 1..=u64::from(workers) {
        let shares = gpus.chunks(common.resources.gpu_count() as usize);
        seats.extend(shares.map(|share| Seat::whole(WorkerId(worker), share)));
    }
    let tasks = (0..).map(TaskNo).zip(&spec.tasks);
    let indices = tasks.flat_map(|(no, task)| (0..task.count()).map(move |i| IndexRef::new(JobId(1), no, i)));
    let port = if common.gang.is_some() { GANG_PORTS.start } else { 0 };
    let placements: Vec<Placement> = indices
        .zip(seats.chunks(common.ranks() as usize))
        .map(|(at, seats)| Placement { at, seats: seats.to_vec(), port })
        .collect();
    apply(member, vec![Command::ApplyPlan { placements }]).await;
    report(member, &ReportKind::Running).await;
}

/// Makes this report for each live rank.
pub async fn report(member: &Running, kind: &ReportKind) {
    let mut commands = Vec::new();
    member.forward.read(|state| {
        for attempt in state.live() {
            commands.extend((0..).zip(&attempt.seats).map(|(rank, seat)| Command::Reports {
                worker: seat.worker,
                incarnation: Incarnation::default(),
                reports: vec![Report { token: attempt.token, rank, at: attempt.at, kind: kind.clone() }],
            }));
        }
    });
    apply(member, commands).await;
}
