//! Measurements of the workers, mostly in atomic counters: locks would be too slow for thousands of
//! heartbeats per second.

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
        [&self.fenced, &self.killed, &self.again].into_iter().map(|count| count.load(Relaxed)).sum()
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
