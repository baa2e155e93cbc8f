//! What the replay of faults assumes, and the policies that it compares.

use clap::value_parser;
use muster_model::training::stall::{StallAction, StallSpec};
use muster_model::workers::lease::{LEADER_LEASE_MS, leader_lease_ms};
use std::ops::RangeInclusive;

pub const GPUS: usize = 8;
pub const SPARES: u32 = 8;
/// From a noticed fault until all ranks have ended, ms.
pub const STOP_MS: u64 = 5_000;
/// The longest wait of the leader for the stacks of a stalled gang, ms.
pub const STACKS_MS: u64 = 5_000;
pub const SECONDS: RangeInclusive<u64> = 1..=86_400;

/// Each one has the features of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Policy {
    Requeue,
    Culprit,
    Stall,
    Spares,
    Local,
    Suspects,
}

pub const POLICIES: [(Policy, &str); 6] = [
    (Policy::Requeue, "plain requeue"),
    (Policy::Culprit, "+ avoid the culprit"),
    (Policy::Stall, "+ restart on a stall"),
    (Policy::Spares, "+ spares"),
    (Policy::Local, "+ local checkpoints"),
    (Policy::Suspects, "+ suspects last"),
];

/// Times in seconds.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Times {
    /// Seconds after which a collective that hangs ends the program.
    #[arg(long, value_name = "S", default_value_t = 600, value_parser = value_parser!(u64).range(SECONDS))]
    pub timeout: u64,
    /// Seconds of `stall.after`.
    #[arg(long, value_name = "S", default_value_t = 120, value_parser = value_parser!(u64).range(SECONDS))]
    pub stall_after: u64,
    /// Seconds that a plain requeue waits.
    #[arg(long, value_name = "S", default_value_t = 120, value_parser = value_parser!(u64).range(SECONDS))]
    pub requeue: u64,
    /// Seconds between the health checks that drain faulty servers.
    #[arg(long, value_name = "S", default_value_t = 300, value_parser = value_parser!(u64).range(SECONDS))]
    pub health: u64,
    /// Seconds in which a new server gets the image and the files.
    #[arg(long, value_name = "S", default_value_t = 120, value_parser = value_parser!(u64).range(SECONDS))]
    pub prepare: u64,
    /// Seconds in which the program starts.
    #[arg(long, value_name = "S", default_value_t = 120, value_parser = value_parser!(u64).range(SECONDS))]
    pub start: u64,
    /// Seconds to save a checkpoint in the store, or to load it.
    #[arg(long, value_name = "S", default_value_t = 40, value_parser = value_parser!(u64).range(SECONDS))]
    pub save: u64,
    /// The same for a local checkpoint.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = value_parser!(u64).range(SECONDS))]
    pub local_save: u64,
    /// Seconds of the `lease`, for which Muster waits after each fault. 0 if faulty servers still answer.
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = value_parser!(u64).range(0..=86_400))]
    pub lease: u64,
}

impl Times {
    /// From the loss of a server until the leader ends its rank, ms.
    pub fn lease_ms(self) -> u64 {
        if self.lease == 0 { 0 } else { leader_lease_ms(self.lease * 1_000) }
    }

    /// What is left of the preparation of a lost server's replacement when the lease ends, ms.
    pub fn prepare_after_lease_ms(self) -> u64 {
        (self.prepare * 1_000).saturating_sub(self.lease_ms().saturating_sub(LEADER_LEASE_MS))
    }

    pub fn sentences(self) -> Vec<String> {
        let Self { timeout, stall_after, requeue, health, prepare, start, save, local_save, lease } = self;
        vec![
            format!("one training has 90 % of the servers, each with {GPUS} GPUs; the others are free"),
            "each fault of one of its servers interrupts it; either all faults exit, or all hang".to_owned(),
            format!("a hang ends after {timeout} s (PyTorch's default for NCCL is 600 s)"),
            format!("`stall.after` is {stall_after} s; the faulty rank is a step behind, or exits first"),
            format!(
                "a plain requeue waits {requeue} s (Slurm's default is 120 s), Muster 1 s; retries have no limit"
            ),
            format!(
                "with each policy, a health check every {health} s drains faulty servers until their repair"
            ),
            format!(
                "each fault costs Muster the lease of a lost server, {lease} s, in which the next server prepares; \
                 a plain requeue has no such wait"
            ),
            format!("the ranks stop in {} s, and the program starts in {start} s", STOP_MS / 1_000),
            format!(
                "a new or repaired server gets image and files in {prepare} s; {SPARES} spares do that ahead"
            ),
            format!(
                "a save or load holds the training up for {save} s with the store, {local_save} s locally"
            ),
            "two faults in one attempt lose the local checkpoint; each policy saves at its best interval"
                .to_owned(),
            "times without a source are estimates, not measurements; `--help` has their options".to_owned(),
        ]
    }
}

/// One run.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    pub times: Times,
    pub policy: Policy,
    /// Whether faults make the training hang, and not exit.
    pub hangs: bool,
    /// The servers of the cluster, and of the training.
    pub servers: usize,
    pub gang: usize,
    /// The servers of the training that the core sees.
    pub ranks: u32,
}

impl Setup {
    pub fn stall(&self) -> Option<StallSpec> {
        let Times { stall_after, start, save, local_save, .. } = self.times;
        (self.policy >= Policy::Stall).then(|| StallSpec {
            after_ms: stall_after * 1_000,
            start_ms: (start + save.max(local_save) + stall_after) * 1_000,
            action: StallAction::Restart,
            on: Vec::new(),
            has_stated_attempts: true,
            has_stated_start: false,
            is_early: false,
        })
    }

    pub fn save_ms(&self) -> u64 {
        1_000 * if self.policy >= Policy::Local { self.times.local_save } else { self.times.save }
    }
}
