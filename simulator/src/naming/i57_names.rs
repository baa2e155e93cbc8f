//! I57: what a user may still name is in the store. That is each checkpoint with a pin, a reader or a stored job,
//! the last and the best one of a training, and all that the state lists. This file keeps its own record from what
//! users and workers have done.
//!
//! A restore ends what was promised after its backup, except for the checkpoints that the old cluster had kept
//! beyond `keep`: those stay until an unpin. A resume that finds a checkpoint damaged ends only its being the last
//! or the best one.

use super::Run;
use crate::store::There;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::checkpoint::Checkpoint;
use std::collections::BTreeSet;

/// A checkpoint, with the index that has made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Save {
    pub at: IndexRef,
    pub token: Token,
    pub step: u64,
}

impl Save {
    pub fn of(at: IndexRef, listed: &Checkpoint) -> Self {
        Self { at: listed.stored_at(at), token: listed.token, step: listed.step }
    }
}

/// Why a user may name a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Pin,
    /// The backup has the pin.
    PinInBackup,
    /// The old cluster has kept it for a reason from after the backup.
    KeptByOldCluster,
    Reader(JobId),
    StoredJob(&'static str),
    Last,
    /// With its loss.
    Best(u64),
}

impl Reason {
    pub fn ends_with_unpin(self) -> bool {
        matches!(self, Self::Pin | Self::PinInBackup | Self::KeptByOldCluster)
    }

    pub fn is_of_training(self) -> bool {
        matches!(self, Self::Last | Self::Best(_))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Promises {
    pub all: BTreeSet<(Save, Reason)>,
    /// The indices that have lost their best checkpoint. The second best may be gone already.
    pub without_best: BTreeSet<IndexRef>,
}

impl Promises {
    pub fn on_saved(&mut self, save: Save, loss: Option<u64>) {
        self.all.retain(|(old, reason)| (old.at, *reason) != (save.at, Reason::Last));
        self.all.insert((save, Reason::Last));
        let Some(loss) = loss else { return };
        let is_best = |(old, reason): &(Save, Reason)| old.at == save.at && matches!(reason, Reason::Best(_));
        let is_better = self.all.iter().filter(|it| is_best(it)).all(|(_, old)| Reason::Best(loss) <= *old);
        if is_better && !self.without_best.contains(&save.at) {
            self.all.retain(|it| !is_best(it));
            self.all.insert((save, Reason::Best(loss)));
        }
    }

    /// Ends the promises that `ends` selects.
    pub fn end(&mut self, ends: impl Fn(Save, Reason) -> bool) {
        for (save, reason) in self.all.extract_if(.., |(save, reason)| ends(*save, *reason)) {
            if matches!(reason, Reason::Best(_)) {
                self.without_best.insert(save.at);
            }
        }
    }
}

impl Run {
    pub(super) fn is_in_store(&self, save: Save) -> bool {
        self.store.get(&save.at).is_some_and(|shelf| shelf.there((save.token, save.step, 0)) == There::Whole)
    }

    pub(super) fn violation(&self) -> Option<String> {
        let state = &self.cluster.state;
        for (save, reason) in &self.promises.all {
            let is_removed = state.job(save.at.job).is_none();
            let list = self.removed.get(&save.at).map_or(state.checkpoints(save.at), Vec::as_slice);
            let fault = if !self.is_in_store(*save) {
                "is deleted from the store"
            } else if !list.iter().any(|it| Save::of(save.at, it) == *save) {
                "is not listed"
            } else if is_removed && (reason.ends_with_unpin() || matches!(reason, Reason::StoredJob(_))) {
                "has left the state with its job"
            } else {
                continue;
            };
            return Some(format!("I57: {save:?} {fault}, in spite of {reason:?}"));
        }
        let listed = state.jobs().flat_map(|job| state.checkpoints_of(job.id, None));
        let gone = listed.map(|(at, it)| Save::of(at, it)).find(|save| !self.is_in_store(*save))?;
        Some(format!("I57: {gone:?} is listed, but deleted from the store"))
    }
}
