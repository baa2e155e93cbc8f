//! A machine: the real agent, and processes that count their work in milliseconds and save it.

use muster_agent::Agent;
use muster_model::ids::{IndexRef, Token};
use muster_model::workers::worker::{Device, INSTANCE_LABEL, Incarnation, WorkerSpec};
use std::collections::BTreeMap;

/// Pool of all machines.
pub const POOL: &str = "gpu";
pub const GPUS: u64 = 8;

/// A process.
#[derive(Debug, Clone)]
pub struct Process {
    pub at: IndexRef,
    /// Thousandths of GPUs that it uses.
    pub milli: u64,
    /// Work until `since`, including that of earlier attempts, ms. It is the step of the
    /// checkpoints.
    pub step: u64,
    /// Time since which the process works. `None` while it saves.
    pub since: Option<u64>,
    /// Newest committed step.
    pub committed: u64,
    /// Whether the process was asked to stop.
    pub stops: bool,
}

impl Process {
    /// Total work until now.
    #[must_use]
    pub fn work(&self, now: u64) -> u64 {
        self.step + self.since.map_or(0, |since| now - since)
    }
}

/// One machine.
#[derive(Debug)]
pub struct Machine {
    pub agent: Agent,
    pub spec: WorkerSpec,
    pub incarnation: Incarnation,
    /// Its current session.
    pub session: Option<u64>,
    pub processes: BTreeMap<Token, Process>,
    /// Time of the next call of its agent.
    pub wakes_at: u64,
    /// Whether its worker has registered.
    pub joined: bool,
}

impl Machine {
    /// A machine with this number that has just booted.
    #[must_use]
    pub fn new(number: u64) -> Self {
        let mut spec = template();
        spec.name = format!("w{number}");
        spec.labels.insert(INSTANCE_LABEL.to_owned(), name(number));
        for (n, device) in spec.devices.iter_mut().enumerate() {
            device.uuid = format!("GPU-{number}-{n}");
        }
        Self {
            agent: Agent::new(Vec::new(), Token(0), 0),
            incarnation: Incarnation(format!("boot-{number}")),
            spec,
            session: None,
            processes: BTreeMap::new(),
            wakes_at: 0,
            joined: false,
        }
    }
}

/// ID of the machine at the provider.
#[must_use]
pub fn name(number: u64) -> String {
    format!("i-{number}")
}

/// Resources of a machine in the pool.
#[must_use]
pub fn template() -> WorkerSpec {
    let device = |n: u64| Device {
        uuid: format!("GPU-{n}"),
        model: "H100-80GB".to_owned(),
        memory: 80 << 30,
        compute_capability: 90,
        simulated: true,
        ..Device::default()
    };
    WorkerSpec {
        name: "template".to_owned(),
        pool: POOL.to_owned(),
        cpu_milli: GPUS * 16_000,
        memory: 1 << 40,
        disk: 1 << 42,
        devices: (0..GPUS).map(device).collect(),
        isolation: "none".to_owned(),
        ..WorkerSpec::default()
    }
}
