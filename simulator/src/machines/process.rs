//! The process of a task, and how it will end.

use crate::machines::habits::SavingProgram;
use crate::options::Options;
use crate::rng::{Rng, mix};
use crate::users::servers::Server;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::placement::Share;

/// A live process.
#[derive(Debug, Clone)]
pub struct Process {
    pub at: IndexRef,
    /// The rank within the attempt.
    pub rank: u32,
    pub devices: Vec<Share>,
    /// The lease deadline by the machine's clock, ms.
    pub deadline: u64,
    /// The length of its lease, ms.
    pub lease_ms: u64,
    pub started: u64,
    pub(crate) obeys: bool,
    pub(crate) fenced: bool,
    pub(crate) stopping: bool,
    pub(crate) outcome: Outcome,
    /// Time that its children survive after they are killed, ms.
    pub(crate) lingers_ms: u64,
    /// Outcome and run time of the main process, while other processes of the cgroup still live.
    pub(crate) ended: Option<(Outcome, u64)>,
    /// Set if it saves checkpoints.
    pub program: Option<SavingProgram>,
    /// What it does as a replica of a service.
    pub server: Option<Server>,
}

impl Process {
    /// Whether the main process has ended. Other processes of the cgroup may still live.
    pub(crate) fn is_over(&self) -> bool {
        self.ended.is_some()
    }
}

/// The behaviour of an attempt without external influence, fixed by the seed and the attempt's
/// place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fate {
    pub prepare_ms: u64,
    pub run_ms: u64,
    pub outcome: Outcome,
    /// Whether the process ends at SIGTERM.
    pub obeys: bool,
    /// Time that its children survive after the cgroup is killed, ms.
    pub lingers_ms: u64,
}

impl Fate {
    /// The fate of a rank of the `number`-th attempt of an index.
    pub(crate) fn of(options: &Options, at: IndexRef, number: u32, rank: u32) -> Self {
        let place = mix(at.job.0)
            ^ mix(u64::from(at.task.0) << 32 | u64::from(at.index)).rotate_left(9)
            ^ u64::from(number)
            ^ u64::from(rank) << 40;
        let mut rng = Rng::new(options.seed ^ mix(place), "fate");
        let fails = rng.chance(options.failure_permille);
        let outcome = match (fails, rng.below(10)) {
            (false, _) => Outcome::Exit(0),
            (true, 0) => Outcome::Oom,
            (true, 1) => Outcome::Signal(11),
            (true, 2) => Outcome::ContractOutput(BadOutput::of_message("out")),
            (true, 3) => Outcome::Launch(CauseKind::Launch.because("no such program")),
            (true, n) => Outcome::Exit(n as i32 - 3),
        };
        let long = rng.chance(options.long_permille);
        Self {
            prepare_ms: if rng.chance(30) { rng.range(1_000, 20_000) } else { rng.range(1, 50) },
            run_ms: if long { rng.range(5_000, 60_000) } else { rng.range(5, 4_000) },
            outcome,
            obeys: rng.chance(800),
            lingers_ms: if rng.chance(300) { rng.range(1, 100) } else { 0 },
        }
    }
}
