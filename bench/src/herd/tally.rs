//! Measurements of the workers, mostly in atomic counters: locks would be too slow for thousands of
//! heartbeats per second.

use super::MEMBERS;
use super::tasks::Cue;
use muster_model::ids::{IndexRef, JobId};
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// The start of a task that occupies its slot.
#[derive(Debug, Clone, Copy)]
pub struct Launch {
    pub worker: usize,
    pub at: IndexRef,
    /// Number of the attempt, from 1.
    pub number: u32,
}

/// Counters over all workers.
#[derive(Debug)]
pub struct Tally {
    began: Instant,
    /// Acknowledged heartbeats.
    pub renewals: AtomicU64,
    /// Sessions opened.
    pub opened: AtomicU64,
    /// Sessions that a worker closed because no heartbeat was acknowledged.
    pub unheard: AtomicU64,
    /// Tasks that ended with their lease, which the shim would have killed.
    pub fenced: AtomicU64,
    /// Tasks that the leader killed.
    pub killed: AtomicU64,
    /// Second and later attempts.
    pub again: AtomicU64,
    /// Tasks that occupy a slot.
    pub holds: AtomicU64,
    /// Sessions that ended with their connection, although their member was not killed.
    pub broken: AtomicU64,
    /// When each member was killed last, as in [`Tally::micros`].
    pub killed_at: [AtomicU64; MEMBERS],
    /// Ranks that have learned of a commit.
    pub committed: AtomicU64,
    /// Ranks that have started from a checkpoint.
    pub resumed: AtomicU64,
    /// When rank 0 has followed [`Cue::Fail`].
    pub failed_at: AtomicU64,
    /// The size of the largest start instruction of a rank: without a checkpoint, and with one.
    pub start_bytes: AtomicU64,
    pub resume_bytes: AtomicU64,
    cue: Mutex<Cue>,
    launches: Mutex<Vec<(Launch, Instant)>>,
}

impl Tally {
    #[must_use]
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            renewals: AtomicU64::new(0),
            opened: AtomicU64::new(0),
            unheard: AtomicU64::new(0),
            fenced: AtomicU64::new(0),
            killed: AtomicU64::new(0),
            again: AtomicU64::new(0),
            holds: AtomicU64::new(0),
            broken: AtomicU64::new(0),
            killed_at: Default::default(),
            committed: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
            failed_at: AtomicU64::new(0),
            start_bytes: AtomicU64::new(0),
            resume_bytes: AtomicU64::new(0),
            cue: Mutex::new(Cue::Run),
            launches: Mutex::new(Vec::new()),
        }
    }

    /// Time since the start of the benchmark, microseconds. Never 0.
    #[must_use]
    pub fn micros(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX).max(1)
    }

    /// The same for another time.
    #[must_use]
    pub fn micros_at(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.began).as_micros()).unwrap_or(u64::MAX)
    }

    #[must_use]
    pub fn cue(&self) -> Cue {
        *self.cue.lock()
    }

    /// Workers see it in their next turn, at the latest with their next heartbeat.
    pub fn set_cue(&self, cue: Cue) {
        *self.cue.lock() = cue;
    }

    /// Records the number of tasks that occupy a slot of this worker.
    pub fn set_holds(&self, worker: &Worker, holds: u64) {
        let before = worker.holds.swap(holds, Relaxed);
        if before != holds {
            // The sum wraps too, so this also subtracts.
            self.holds.fetch_add(holds.wrapping_sub(before), Relaxed);
        }
    }

    /// Number of attempts that ended with their lease, or that the leader killed.
    #[must_use]
    pub fn tasks_lost(&self) -> u64 {
        self.fenced.load(Relaxed) + self.killed.load(Relaxed)
    }

    pub fn launched(&self, launch: Launch) {
        if launch.number > 1 {
            self.again.fetch_add(1, Relaxed);
        }
        self.launches.lock().push((launch, Instant::now()));
    }

    /// Starts of tasks of one job, in order.
    #[must_use]
    pub fn launches(&self, job: JobId) -> Vec<(Launch, Instant)> {
        self.launches.lock().iter().filter(|(launch, _)| launch.at.job == job).copied().collect()
    }

    /// Number of effects that no failover may have: attempts that ended with their lease, were
    /// killed by the leader or were repeated.
    #[must_use]
    pub fn harm(&self) -> u64 {
        self.tasks_lost() + self.again.load(Relaxed)
    }
}

/// State of one worker. Times are microseconds since the start of the benchmark; 0 means never.
#[derive(Debug, Default)]
pub struct Worker {
    pub number: usize,
    /// Index of the member that has its session.
    pub member: AtomicU64,
    pub opened_at: AtomicU64,
    pub renewed_at: AtomicU64,
    /// Newest term of a leader that renewed its lease, and the time of the first renewal in that
    /// term.
    pub term: AtomicU64,
    pub term_at: AtomicU64,
    /// Tasks that occupy a slot.
    pub holds: AtomicU64,
}

impl Worker {
    pub fn opened(&self, member: usize, now: u64) {
        self.member.store(member as u64, Relaxed);
        self.opened_at.store(now, Relaxed);
    }

    pub fn renewed(&self, term: u64, now: u64) {
        if self.term.swap(term, Relaxed) != term {
            self.term_at.store(now, Relaxed);
        }
        self.renewed_at.store(now, Relaxed);
    }

    /// Whether its lease was renewed through a session that was opened after `since`.
    #[must_use]
    pub fn is_back(&self, since: u64) -> bool {
        let opened = self.opened_at.load(Relaxed);
        opened > since && self.renewed_at.load(Relaxed) > opened
    }
}
