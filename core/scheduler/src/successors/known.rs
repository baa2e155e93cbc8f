//! What the view knows about the next workers of indices.

use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::time::Tick;
use muster_state::LiveDelta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// `Live` → `Waiting` → `Placed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SuccessorPhase {
    /// The old attempt has not ended.
    Live,
    /// `unlisted`: since when the queue lacks the index. It has ended, or its placement is on its way into the log.
    Waiting { since: Tick, unlisted: Option<Tick> },
    /// The next attempt starts.
    Placed(Token),
}

/// The expected next attempt of an index.
#[derive(Debug, Clone)]
pub(super) struct Successor {
    /// The last known state of the old attempt.
    pub last: Arc<LiveDelta>,
    pub phase: SuccessorPhase,
    /// By rank. Empty if only spares prepare.
    pub workers: Vec<WorkerId>,
    /// The workers that have something to prepare, each with its rank. A spare has none.
    pub preparing: BTreeMap<WorkerId, Option<u32>>,
}

/// What one worker prepares for.
#[derive(Debug, Clone, Copy)]
pub struct Preparation<'a> {
    /// The attempt before the expected one. It may have ended.
    pub last: &'a LiveDelta,
    /// `None` for a spare.
    pub rank: Option<u32>,
    pub ranks: u32,
}

/// The workers that prepare for a rank of an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparingWorkers {
    pub at: IndexRef,
    pub workers: Vec<WorkerId>,
}

/// The part of the view.
#[derive(Debug, Clone, Default)]
pub struct Successors {
    pub(super) of: BTreeMap<IndexRef, Successor>,
    by_worker: BTreeMap<WorkerId, BTreeMap<IndexRef, Option<u32>>>,
    /// Workers that took no work or were silent at some time since the last review. Only their attempts can be about
    /// to leave, so a review need not read the others.
    pub(crate) watched: BTreeSet<WorkerId>,
    /// Workers whose preparations have changed.
    changed: BTreeSet<WorkerId>,
    /// Workers that have had a preparation from this leader.
    pub(super) asked: BTreeSet<WorkerId>,
    pub(super) next_review: Tick,
}

impl Successors {
    /// The expected workers of an index that is not placed yet, by rank.
    pub(crate) fn workers_of(&self, at: IndexRef) -> &[WorkerId] {
        let open = self.of.get(&at).filter(|it| !matches!(it.phase, SuccessorPhase::Placed(_)));
        open.map(|it| it.workers.as_slice()).unwrap_or_default()
    }

    /// What the worker should prepare now.
    pub fn on_worker(&self, worker: WorkerId) -> impl Iterator<Item = Preparation<'_>> {
        self.by_worker.get(&worker).into_iter().flatten().filter_map(move |(at, rank)| {
            let it = self.of.get(at)?;
            let ranks = if it.workers.is_empty() { it.last.attempt.seats.len() } else { it.workers.len() };
            Some(Preparation { last: &it.last, rank: *rank, ranks: ranks as u32 })
        })
    }

    /// The indices of a job that are not placed yet, and for which other workers than idle spares prepare.
    pub fn of_job(&self, job: JobId) -> impl Iterator<Item = PreparingWorkers> {
        let all = IndexRef::new(job, TaskNo(0), 0)..=IndexRef::new(job, TaskNo(u32::MAX), u32::MAX);
        self.of.range(all).filter_map(move |(at, it)| {
            let mut workers = self.workers_of(*at).to_vec();
            workers.retain(|id| it.preparing.contains_key(id));
            (!workers.is_empty()).then_some(PreparingWorkers { at: *at, workers })
        })
    }

    /// The workers whose preparations have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<WorkerId> {
        self.asked.extend(&self.changed);
        std::mem::take(&mut self.changed)
    }

    /// The worker has a new session. It may have missed the end of its preparations, which heartbeats do not repeat.
    pub fn on_new_session(&mut self, worker: WorkerId) {
        if self.asked.contains(&worker) {
            self.changed.insert(worker);
        }
    }

    /// A live attempt is new, or has changed.
    pub(crate) fn on_attempt(&mut self, live: &Arc<LiveDelta>) {
        let Some(known) = self.of.get_mut(&live.attempt.at) else { return };
        if known.last.attempt.token != live.attempt.token {
            known.phase = SuccessorPhase::Placed(live.attempt.token);
            return;
        }
        if known.last.attempt.progress.last_save() != live.attempt.progress.last_save() {
            self.changed.extend(known.preparing.keys());
        }
        known.last = Arc::clone(live);
    }

    /// Stores the result of a review.
    pub(super) fn replace(&mut self, all: BTreeMap<IndexRef, Successor>) {
        let old = std::mem::take(&mut self.by_worker);
        for (at, successor) in &all {
            for (worker, rank) in &successor.preparing {
                self.by_worker.entry(*worker).or_default().insert(*at, *rank);
            }
        }
        let new = &self.by_worker;
        self.changed.extend(old.keys().chain(new.keys()).filter(|id| old.get(*id) != new.get(*id)));
        self.of = all;
    }
}
