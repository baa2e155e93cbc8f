//! What a gang keeps from one attempt to the next: its workers, its spares, and the workers on which it
//! has failed. Out of scope: the choice among them, which is the scheduler's.

use super::stall::StallAction;
use crate::ids::WorkerId;
use crate::jobs::attempt::Attempt;
use crate::jobs::job_spec::TaskCommon;
use crate::jobs::retry::Backoff;
use crate::time::Tick;
use muster_format::Stored;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of spares of a gang.
pub const SPARES_MAX: u32 = 64;
/// Maximum number of workers that a gang remembers as culprits.
const CULPRITS_MAX: usize = 16;
/// Maximum number of tried workers that a gang remembers besides its own.
const TRIED_MAX: usize = 64;
/// How long a gang keeps its workers after its backoff, ms. This covers a change of leader.
pub const KEEP_MS: u64 = 10_000;
/// The longest backoff during which workers stay idle for a gang without spares, ms.
const IDLE_MAX_MS: u64 = 20_000;
/// The longest grace period of a task that borrows a spare, ms.
pub const LENT_GRACE_MS: u64 = 30_000;

/// The workers of one index of a gang.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Seating {
    /// The workers of the last ended attempt, by rank.
    pub workers: Vec<WorkerId>,
    /// Until when other tasks leave them to the next attempt.
    pub kept_until: Tick,
    /// The workers of the culprits, the newest last.
    pub culprits: Vec<WorkerId>,
    /// Number of failures, and of the last consecutive ones with the newest culprit.
    pub failures: u32,
    pub repeats: u32,
    pub spares: Vec<WorkerId>,
    /// Number of consecutive failures without a culprit and without a checkpoint between them.
    pub unexplained: u32,
    /// The workers of such repeated failures. The gang leaves the last ones first.
    pub tried: Vec<WorkerId>,
    /// When each spare became one. Empty before cluster version 4.
    pub spares_since: Vec<(WorkerId, Tick)>,
    /// Until when a preempted gang with `grow` has the first claim on the workers that are left.
    pub shrinks_until: Tick,
    /// Its workers before a growth, by rank, until a larger attempt has saved or failed.
    pub grown_from: Vec<WorkerId>,
    /// The size to which it has returned after a failed growth. It grows no more.
    pub size_max: Option<u32>,
}

impl Seating {
    /// Since when the worker is a spare.
    #[must_use]
    pub fn spare_since(&self, worker: WorkerId) -> Option<Tick> {
        let found = self.spares_since.iter().find(|(id, _)| *id == worker && self.spares.contains(id));
        found.map(|(_, since)| *since)
    }

    /// Whether the attempt was placed on a worker that was a spare already. Those that were there before have
    /// borrowed nothing.
    #[must_use]
    pub fn has_lent_to(&self, attempt: &Attempt) -> bool {
        let mut kept = attempt.seats.iter().filter_map(|seat| self.spare_since(seat.worker));
        kept.any(|since| since <= attempt.placed.tick)
    }

    /// An attempt has failed. `culprit` is `None` if the evidence does not decide.
    pub fn on_failure(&mut self, culprit: Option<WorkerId>) {
        self.failures = self.failures.saturating_add(1);
        let before = if self.suspect() == culprit { self.repeats } else { 0 };
        self.repeats = before.saturating_add(culprit.is_some().into());
        self.culprits.retain(|worker| Some(*worker) != culprit);
        self.culprits.extend(culprit);
        if self.culprits.len() > CULPRITS_MAX {
            self.culprits.remove(0);
        }
    }

    /// The worker that caused the last failure.
    #[must_use]
    pub fn suspect(&self) -> Option<WorkerId> {
        self.culprits.last().copied().filter(|_| self.repeats > 0)
    }

    /// 0 for a worker without a failure. The newest culprit has the highest number.
    #[must_use]
    pub fn blame(&self, worker: WorkerId) -> usize {
        self.culprits.iter().position(|culprit| *culprit == worker).map_or(0, |place| place + 1)
    }

    /// The attempt on `workers` has ended. If a failure without a culprit repeats, any of them may be bad.
    /// Those that have served longest leave first, so that one free worker replaces each in turn.
    pub fn rotate(&mut self, is_unexplained: bool, has_saved: bool) {
        let before = if is_unexplained && !has_saved { self.unexplained } else { 0 };
        self.unexplained = before.saturating_add(is_unexplained.into());
        if self.unexplained < 2 {
            self.tried.clear();
            return;
        }
        let (doubt, mut own) = (self.doubt(), self.workers.clone());
        own.sort_by_key(|worker| doubt(*worker));
        let serving: BTreeSet<WorkerId> = own.iter().copied().collect();
        self.tried.retain(|worker| !serving.contains(worker));
        self.tried.drain(..self.tried.len().saturating_sub(TRIED_MAX));
        self.tried.extend(own);
    }

    /// Gives 0 for a worker that was not tried, and the highest number for the one that leaves first.
    pub fn doubt(&self) -> impl Fn(WorkerId) -> usize + use<> {
        let places: BTreeMap<WorkerId, usize> = self.tried.iter().copied().zip(1..).collect();
        move |worker| places.get(&worker).copied().unwrap_or(0)
    }
}

impl TaskCommon {
    /// The number of spares that the task asks for.
    #[must_use]
    pub fn spares(&self) -> usize {
        self.gang.as_ref().map_or(0, |gang| gang.spares as usize)
    }

    /// Whether the task is a gang that changes its size while it runs.
    #[must_use]
    pub fn grows(&self) -> bool {
        self.gang.as_ref().is_some_and(|gang| gang.grow)
    }

    /// Whether the task has a setting for quick restarts, which shortens the default delays.
    #[must_use]
    pub fn restarts_quickly(&self) -> bool {
        self.spares() > 0
            || self.retry.resets_on_progress
            || self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.is_local)
            || self.process.stall.as_ref().is_some_and(|stall| stall.action == StallAction::Restart)
    }

    /// Whether the next attempt follows the `charged`-th failure at once. Failures that repeat without
    /// progress still wait.
    #[must_use]
    pub fn skips_backoff(&self, charged: u32, has_progress: bool) -> bool {
        (charged <= 1 || has_progress) && self.restarts_quickly() && self.retry.backoff == Backoff::default()
    }

    /// How long a gang keeps its workers after a failure with this backoff, ms.
    #[must_use]
    pub fn keep_ms(&self, backoff_ms: u64) -> Option<u64> {
        if self.spares() == 0 {
            return (backoff_ms <= IDLE_MAX_MS).then(|| backoff_ms + KEEP_MS);
        }
        (backoff_ms <= Backoff::default().max_ms).then(|| backoff_ms + LENT_GRACE_MS + KEEP_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspect_is_the_culprit_of_the_last_failure() {
        let mut seating = Seating::default();
        for (culprit, repeats) in [(Some(1), 1), (Some(1), 2), (None, 0), (Some(2), 1), (Some(1), 1)] {
            seating.on_failure(culprit.map(WorkerId));
            assert_eq!((seating.suspect(), seating.repeats), (culprit.map(WorkerId), repeats));
        }
        assert_eq!([1, 2, 3].map(|id| seating.blame(WorkerId(id))), [2, 1, 0]);
    }
}
