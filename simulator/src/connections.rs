//! The sessions and partitions of the network. `network` delivers their messages.

use crate::options::Options;
use crate::rng::Rng;
use muster_model::command::Command;
use muster_model::ids::Token;
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use std::collections::{BTreeMap, BTreeSet};

/// What a worker sends when it registers.
#[derive(Debug, Clone)]
pub struct Registration {
    pub spec: WorkerSpec,
    pub incarnation: Incarnation,
    pub held: Vec<Token>,
    /// Incarnations that ended with earlier boots.
    pub ended: Vec<Incarnation>,
}

impl Registration {
    pub(crate) fn command(&self) -> Command {
        let Self { spec, incarnation, held, ended } = self.clone();
        let spec = Box::new(spec);
        if ended.is_empty() {
            return Command::Register { spec, incarnation, held };
        }
        Command::RegisterAfterReboot { spec, incarnation, held, ended }
    }
}

/// One stream of a worker through one member to the leader.
#[derive(Debug, Clone)]
pub struct Session {
    pub worker: usize,
    pub agent: u32,
    pub via: usize,
    pub leader: Option<usize>,
    pub(crate) register: Registration,
    /// A message was lost or one end is dead: nothing more is sent.
    pub(crate) broken: bool,
    /// Messages in transit are lost too.
    pub(crate) cut: bool,
    pub(crate) closed_at_worker: bool,
    pub(crate) closed_at_leader: bool,
    pub(crate) last_up: u64,
    pub(crate) last_down: u64,
    pub renewed: u64,
    /// The last report was lost between two connections. The next one is not.
    pub(crate) missed: bool,
    /// The last notice was lost in the same way.
    pub(crate) missed_notice: bool,
}

/// Network partitions and sessions.
pub struct Network {
    pub rng: Rng,
    pub sessions: BTreeMap<u64, Session>,
    pub(crate) opened: u64,
    pub cuts: BTreeSet<(usize, usize)>,
    pub worker_cuts: BTreeSet<(usize, usize)>,
    delay_ms: u64,
    slow_permille: u64,
    pub loss_permille: u64,
    pub duplicate_permille: u64,
    pub late_permille: u64,
}

impl Network {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            rng: Rng::new(options.seed, "network"),
            sessions: BTreeMap::new(),
            opened: 0,
            cuts: BTreeSet::new(),
            worker_cuts: BTreeSet::new(),
            delay_ms: options.delay_ms,
            slow_permille: options.slow_permille,
            loss_permille: options.loss_permille,
            duplicate_permille: options.duplicate_permille,
            late_permille: options.late_permille,
        }
    }

    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        a != b && self.cuts.contains(&(a.min(b), a.max(b)))
    }

    pub(crate) fn is_worker_cut(&self, worker: usize, member: usize) -> bool {
        self.worker_cuts.contains(&(worker, member))
    }

    pub(crate) fn delay(&mut self) -> u64 {
        let delay = self.rng.range(1, self.delay_ms);
        if self.rng.chance(self.slow_permille) { delay * self.rng.range(2, 50) } else { delay }
    }
}
