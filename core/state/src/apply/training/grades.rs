//! What the grade of a report changes apart from a commit: amendments, and the facts about an attempt's saves.

use crate::State;
use crate::apply::Apply;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::{Checkpoint, Part, Progress};
use muster_model::training::bearing::Bearing;
use muster_model::training::grade::SaveFacts;
use muster_model::training::lineage::Quality;

impl State {
    /// The progress with which the next attempt of an index begins.
    pub(crate) fn first_progress(&self, at: IndexRef) -> Progress {
        match self.next_resume(at) {
            Some(logs) if logs.quality() == Quality::OnlyLogs => {
                Progress { restored_logs: Some(logs.step), ..Progress::default() }
            }
            next => Progress { resumed: next.map(|it| it.step), ..Progress::default() },
        }
    }

    /// The checkpoint that the attempt got, while it is kept.
    pub(crate) fn restored_checkpoint(&self, attempt: &Attempt) -> Option<&Checkpoint> {
        attempt.progress.restored_in(self.checkpoints(attempt.at))
    }
}

impl Apply<'_> {
    /// Gives the checkpoint that `stored_by` has stored for `step` the parts that the attempt of `token` reports.
    /// Its times, its mark and its protections stay those of the save.
    pub(crate) fn amend(&mut self, token: Token, stored_by: Token, step: u64, amendment: Amendment) {
        let Some(at) = self.state.live.get(&token).map(|attempt| attempt.at) else { return };
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return };
        let Some(old) = kept.iter_mut().rfind(|it| (it.token, it.step) == (stored_by, step)) else { return };
        old.saved_by = Some(old.saver()).filter(|saver| *saver != token);
        old.token = token;
        old.parts = amendment.parts;
        old.protection.is_pinned = amendment.is_pinned;
        let was_exact = old.is_exact();
        old.grade.doubtful_files = amendment.doubtful_files;
        if old.is_exact() && !was_exact {
            self.rotate(at);
        }
    }

    /// Records the grade of the checkpoint from which a new attempt resumes.
    pub(crate) fn note_restored(&mut self, token: Token) {
        let attempt = self.state.live.get(&token).filter(|it| it.progress.resumed.is_some());
        let Some(restored) = attempt.and_then(|it| self.state.restored_checkpoint(it)) else { return };
        let grade = restored.grade.clone();
        let preferred = attempt.and_then(|it| self.state.preferred_resume(it.at)).map(|it| it.step);
        let step_without_results = preferred.filter(|step| *step != restored.step);
        self.change_save_facts(token, |facts| {
            facts.step_without_results = step_without_results;
            facts.restored_doubt = grade.doubt;
            facts.restored_source = grade.step_source;
        });
    }

    /// Records what the bearing of a rank proves about the restored save.
    pub(crate) fn note_use_of_restored(&mut self, token: Token, bearing: &Bearing) {
        let Some(attempt) = self.state.live.get(&token).filter(|it| it.progress.restored().is_some()) else {
            return;
        };
        let restored = self.state.restored_checkpoint(attempt);
        let has_advanced = restored.is_some_and(|it| bearing.has_advanced(&it.protection.mark.bearing));
        self.change_save_facts(token, |facts| {
            facts.is_opened |= bearing.is_opened;
            facts.has_advanced |= has_advanced;
        });
    }

    pub(crate) fn change_save_facts(&mut self, token: Token, change: impl FnOnce(&mut SaveFacts)) {
        if let Some(attempt) = self.state.live.get_mut(&token) {
            let mut facts = attempt.verdicts.saves.take().unwrap_or_default();
            change(&mut facts);
            attempt.verdicts.saves = Some(facts).filter(|facts| **facts != SaveFacts::default());
        }
    }
}

/// What an amendment changes.
pub(crate) struct Amendment {
    pub parts: Vec<Part>,
    pub doubtful_files: Vec<String>,
    pub is_pinned: bool,
}
