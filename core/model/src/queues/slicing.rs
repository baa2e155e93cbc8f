//! When the time slice of an attempt can end. An attempt only stops for a slice if it keeps its progress.

use crate::jobs::attempt::Attempt;
use crate::jobs::checkpoint::Checkpoint;
use crate::jobs::job_spec::{StopSpec, TaskCommon};
use crate::queues::queue_order::QueueOrder;
use crate::time::Tick;

/// How long after a commit an attempt is still at its checkpoint, ms.
const FRESH_MS: u64 = 2_000;

/// The settings of a queue with time slices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slicing {
    pub order: QueueOrder,
    pub slice_ms: u64,
}

impl Slicing {
    /// Whether the attempt has had its slice, and can stop now without losing its progress. `kept` are the
    /// checkpoints of its index.
    #[must_use]
    pub fn may_end(&self, attempt: &Attempt, common: &TaskCommon, kept: &[Checkpoint], now: Tick) -> bool {
        !attempt.verdicts.loses_work_at_a_stop() && self.is_at_save(attempt, common, kept, now)
    }

    /// Whether the attempt has had its slice, and has just committed a checkpoint, or saves when it gets its
    /// signal and has a checkpoint that shows it.
    #[must_use]
    pub fn is_at_save(&self, attempt: &Attempt, common: &TaskCommon, kept: &[Checkpoint], now: Tick) -> bool {
        let runs = attempt.stop.is_none() && attempt.failed.is_none() && !attempt.is_storing();
        let has_run = attempt.started.is_some_and(|started| started.tick.plus(self.slice_ms) <= now);
        // The checkpoint of one index does not save the rest of its group.
        let Some(newest) = crate::training::lineage::newest_complete(kept)
            .filter(|_| runs && has_run && common.group.is_none())
        else {
            return false;
        };
        let is_fresh = newest.saver() == attempt.token && now.since(newest.committed.tick) <= FRESH_MS;
        let is_asked = common.checkpoint.as_ref().is_some_and(|spec| spec.every_ms.is_some())
            && common.stop.signal != StopSpec::default().signal;
        is_fresh || (is_asked && attempt.progress.step().is_some())
    }
}
