//! Keeps the last save of a rank that the other ranks lack. The rank announces a step for it, and each rank stores
//! what it has under that step when it ends. The checkpoint is doubtful.

use super::facts::{LogRules, Phase, RankFacts};
use super::notes::{Address, Participation, Proposal, UnpairedSave};
use super::step::{Bond, Content, Decision, Mismatch, OtherRanks, Part, Refusal};
use crate::{End, Manner};

/// How long a rank that has ended in order with a save waits for rank 0 to propose it, and how long any other does, ms.
const LINGER_MS: u64 = 60_000;
const LINGER_BRIEFLY_MS: u64 = 5_000;

/// Whether rank 0 stores a snapshot without the other ranks.
pub(super) fn without_others(rank: &RankFacts, proposal: &Proposal, others: OtherRanks) -> Decision {
    let Some(step) = proposal.step else { return Decision::Decline(Refusal::OtherSave) };
    let content = Content::Requested(step);
    if others == OtherRanks::Silent && !proposal.id.has_parts {
        Decision::Store(Part { content, bond: Bond::Alone })
    } else if rank.has_ended() && gets_no_parts(rank, proposal, others) {
        Decision::unpaired(content, Mismatch::Ended)
    } else {
        Decision::Decline(Refusal::OtherSave)
    }
}

/// A rank that has died before its first write may have had a part, and a failed rank 0 cannot wait for parts. The
/// log accepts none after a commit without them, so no other snapshot may be waiting.
fn gets_no_parts(rank: &RankFacts, proposal: &Proposal, others: OtherRanks) -> bool {
    let is_last_save = !proposal.is_addition && rank.held.is_empty();
    others == OtherRanks::Unknown || (is_last_save && rank.has_failed)
}

/// What an ended rank adds to an announced save.
pub(super) fn last_part(rank: &RankFacts, save: UnpairedSave, is_whole_folder: bool) -> Decision {
    let steps = &rank.steps;
    // With `watch`, a part has only one save. Ranks that resumed from these would find no common one.
    let is_usable = is_whole_folder || steps.complete.or(steps.resumed).is_some();
    if rank.rules != LogRules::KeepsParts || !is_usable {
        Decision::Decline(Refusal::OtherSave)
    } else if save.after != steps.newest || Some(Address { step: save.step, revision: 0 }) <= steps.tried {
        Decision::Decline(Refusal::StepPassed)
    } else {
        Decision::unpaired(Content::Folder, Mismatch::Ended)
    }
}

impl RankFacts {
    /// Whether the newest held save is one for which no proposal has asked.
    #[must_use]
    pub fn has_unoffered_save(&self) -> bool {
        !self.held.is_empty() && self.history.reported != Some(Participation::Silent)
    }

    /// Names a step for that save of an ended rank. Rank 0 may still propose it, but may also end at any moment.
    #[must_use]
    pub fn announcement(&self) -> Option<UnpairedSave> {
        if !self.has_unoffered_save() || self.rules != LogRules::KeepsParts {
            return None;
        }
        let used = self.steps.used();
        let named = self.held.last()?.id.step_in_name.filter(|step| Some(*step) > used);
        let next = used.max(self.steps.highest_kept).map_or(0, |step| step.saturating_add(1));
        let step = named.unwrap_or(next);
        Some(UnpairedSave { after: self.steps.newest, step, is_step_in_name: named.is_some() })
    }

    /// How long this rank waits for a proposal after its end, ms. `None` while it runs.
    #[must_use]
    pub fn linger_ms(&self) -> Option<u64> {
        let Phase::Ended(end) = self.phase else { return None };
        let has_work = !self.held.is_empty() || self.has_new_work;
        // The others hear of a failure only after this wait.
        let is_needless = self.has_failed || self.history.reported == Some(Participation::Silent);
        Some(if self.has_saved_for(end) {
            LINGER_MS
        } else if is_needless && !has_work {
            0
        } else {
            LINGER_BRIEFLY_MS
        })
    }

    /// Whether the program has ended in order with a save, which the other ranks then make too.
    fn has_saved_for(&self, end: End) -> bool {
        let newest = self.held.last();
        matches!(end.manner, Manner::Finished | Manner::Stopped)
            && newest.is_some_and(|save| end.signalled_ms.is_none_or(|at_ms| save.id.ended_ms >= at_ms))
    }
}
