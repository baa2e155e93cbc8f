//! Gathers what a rank knows for the pure decision that pairs its saves with those of the other ranks.

use super::Status;
use super::capture::Snapshot;
use super::numbering::Address;
use crate::saver::Saver;
use muster_grading::pairing::{FolderState, HeldSave, LogRules, Phase, RankFacts, RankHistory, StepFacts};
use muster_model::training::grade::{Doubt, DoubtKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The facts of one instant, with the snapshots of [`RankFacts::held`].
pub(super) struct RankView {
    pub facts: RankFacts,
    pub snapshots: Vec<Arc<Snapshot>>,
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The doubt about a part that may not go with those of the other ranks.
pub(super) fn doubt_of_ranks(snapshot: &Snapshot) -> Doubt {
    Doubt { kind: DoubtKind::Ranks, file: snapshot.save.name.clone() }
}

impl Status {
    pub(super) fn held_save(&self, snapshot: &Snapshot) -> HeldSave {
        HeldSave {
            id: snapshot.id.clone(),
            is_doubtful: snapshot.doubt.is_some(),
            age_ms: millis(snapshot.made.elapsed()),
            replaced_ms: self.replaced_ms(snapshot),
        }
    }

    fn phase(&self) -> Phase {
        match (self.ended, self.stop) {
            (Some(end), _) => Phase::Ended(end),
            (None, Some(stop)) if stop.until_ms().is_some() => Phase::Stopping,
            (None, _) => Phase::Running,
        }
    }
}

impl Saver {
    pub(super) fn log_rules(&self) -> LogRules {
        if self.whose.spec.is_local || self.has_asked.load(Relaxed) {
            LogRules::NeedsAttempt
        } else {
            LogRules::KeepsParts
        }
    }

    /// `tried`: see [`StepFacts::tried`]. Waits for a commit in progress.
    pub(super) async fn rank_view(&self, tried: Option<Address>) -> RankView {
        let committed = self.newest().await;
        let rules = self.log_rules();
        let status = self.folder.status.lock();
        let view = &status.view;
        let facts = RankFacts {
            settle_ms: self.whose.spec.settle_ms,
            rules,
            phase: status.phase(),
            has_failed: self.has_failed.load(Relaxed),
            folder: if view.has_round { FolderState::InSave } else { FolderState::AtRest },
            held: status.queue.iter().map(|snapshot| status.held_save(snapshot)).collect(),
            newest_save: view.save.as_ref().map(|(_, id)| id.clone()),
            is_save_continued: view.is_save_continued,
            has_recurring_data: view.has_recurring_data,
            has_new_work: view.has_new_work,
            steps: StepFacts {
                resumed: self.whose.resumed,
                committed,
                highest_kept: self.whose.highest_kept,
                newest: status.newest.map(|newest| newest.address),
                complete: status.complete_step,
                tried,
            },
            history: RankHistory::default(),
        };
        RankView { facts, snapshots: status.queue.iter().cloned().collect() }
    }
}
