//! A member, its term as the leader, and the log that all members share.

use crate::event::Event;
use crate::options::Options;
use crate::rng::Rng;
use muster_leader::Leader;
use muster_model::command::{Batch, Command};
use muster_model::compat::version::CURRENT;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Tick};
use muster_state::{Phase, Row, State};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Time within which decisions are committed after they have waited in the queue, ms.
const QUEUE_SETTLES_MS: u64 = 2_000;

/// The caller that waits for a proposal.
#[derive(Debug, Clone)]
pub enum Origin {
    Leader(u64),
    Client {
        op: usize,
        via: usize,
    },
    /// One command for each call, in this order. Others may follow.
    Clients {
        ops: Vec<usize>,
        via: usize,
    },
    Session(u64),
    NoCaller,
}

/// A proposal that is not committed yet.
#[derive(Debug, Clone)]
pub struct Proposal {
    pub batch: Arc<Batch>,
    pub origin: Origin,
    /// The earliest time of its commit.
    pub ready: u64,
    /// Another member may have received it.
    pub sent: bool,
}

/// A term that a member leads, or believes that it leads.
pub struct Term {
    pub term: u64,
    pub queue: VecDeque<Proposal>,
    /// The state's tick at the start of the term, and the time of the start.
    pub(crate) clock: (Tick, u64),
    /// The leader was told that it leads.
    pub is_ready: bool,
    pub sessions: BTreeSet<u64>,
    pub(crate) burst: bool,
}

/// One member of the cluster.
pub struct Member {
    pub up: bool,
    pub paused: bool,
    pub stalled: Vec<Event>,
    pub state: State,
    pub applied: u64,
    pub(crate) disk: BTreeMap<Key, Row>,
    pub(crate) disk_applied: u64,
    pub(crate) dirty: BTreeSet<Key>,
    pub leader: Leader,
    pub led: Option<Term>,
    /// Number of processes that this member has had.
    pub(crate) life: u32,
    /// Time until which new proposals of this member's leader wait in the queue.
    pub(crate) queue_free: u64,
    pub(crate) boot: u64,
}

/// The true state of the cluster, independent of what the members know.
pub struct Cluster {
    pub rng: Rng,
    pub log: Vec<Arc<Batch>>,
    pub term: u64,
    pub leader: Option<usize>,
    /// Entries that a killed leader had begun to send.
    pub(crate) remains: VecDeque<Proposal>,
    pub(crate) election_due: bool,
    pub digests: BTreeMap<u64, [u8; 32]>,
}

impl Cluster {
    pub(crate) fn new(options: &Options) -> Self {
        // An empty state has the current version, so the other clusters begin with a command that changes nothing.
        let first =
            if options.bootstrap { Command::Bootstrap { version: CURRENT } } else { Command::CompareStates };
        Self {
            rng: Rng::new(options.seed, "log"),
            log: vec![Arc::new(Batch { stamp: Stamp::default(), commands: vec![first] })],
            term: 0,
            leader: None,
            remains: VecDeque::new(),
            election_due: true,
            digests: BTreeMap::new(),
        }
    }
}

impl Member {
    pub(crate) fn new(seed: u64, number: usize) -> Self {
        Self {
            up: true,
            paused: false,
            stalled: Vec::new(),
            state: State::new(),
            applied: 0,
            disk: BTreeMap::new(),
            disk_applied: 0,
            dirty: BTreeSet::new(),
            leader: Leader::new(),
            led: None,
            life: 0,
            queue_free: 0,
            boot: Rng::new(seed, "boot").below(1 << 30) + number as u64 * 77_777_777,
        }
    }

    /// Whether decisions of this member's leader wait, or waited a moment ago.
    pub(crate) fn has_queue(&self, now: u64) -> bool {
        now < self.queue_free + QUEUE_SETTLES_MS
    }

    /// A row that would differ after a flush and a restart, because no entry reported its change.
    /// `None` if all rows are equal.
    pub(crate) fn unsaid(&self) -> Option<Key> {
        let mut rows = self.disk.clone();
        for key in &self.dirty {
            match self.state.row(key) {
                Some(row) => rows.insert(key.clone(), row),
                None => rows.remove(key),
            };
        }
        let again = State::restore(rows.into_iter()).unwrap_or_default();
        let mut keys = self.state.keys();
        keys.extend(again.keys());
        keys.into_iter().find(|k| again.row(k) != self.state.row(k))
    }

    /// A task of these changed jobs whose phase differs from its written one, although no entry
    /// reported that. Unlike [`Self::unsaid`], this is fast enough for each entry: a task can be in a
    /// phase for only a few of them.
    pub(crate) fn unsaid_phase(&self, changed: &[Key]) -> Option<Key> {
        let job_of = |key: &Key| match key {
            Key::Job(job) | Key::Task(job, _) | Key::Block(job, ..) => Some(*job),
            _ => None,
        };
        let jobs: BTreeSet<JobId> = changed.iter().filter_map(job_of).collect();
        let tasks = jobs.into_iter().filter_map(|id| self.state.job(id)).flat_map(|job| {
            (0..)
                .map(TaskNo)
                .zip(job.tasks())
                .map(move |(no, run)| (job, no, Key::Task(job.id, no), run.phase))
        });
        let mut unsaid = tasks.filter(|(job, no, key, phase)| {
            let written = match self.disk.get(key) {
                _ if self.dirty.contains(key) => return false,
                Some(Row::Task(row)) => row.phase,
                // Without a row, the task has the phase in which it was submitted.
                _ => first_phase(&job.spec, *no),
            };
            written != *phase
        });
        unsaid.next().map(|(_, _, key, _)| key)
    }

    pub(crate) fn flush(&mut self, but: impl Fn(&Key) -> bool) {
        for key in std::mem::take(&mut self.dirty).into_iter().filter(|k| !but(k)) {
            match self.state.row(&key) {
                Some(row) => self.disk.insert(key, super::sent(&row)),
                None => self.disk.remove(&key),
            };
        }
        self.disk_applied = self.applied;
    }
}

/// The phase in which a task is submitted.
fn first_phase(spec: &JobSpec, no: TaskNo) -> Phase {
    match spec.task(no) {
        Some(task) if !task.needs.is_empty() => Phase::Waiting,
        Some(task) if task.when().is_some() => Phase::Asking,
        Some(task) if spec.common(task).reuse.looks_up() => Phase::Looking(0),
        Some(task) if spec.common(task).deploy.is_some() => Phase::Deploying,
        _ => Phase::Open,
    }
}
