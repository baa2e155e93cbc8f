//! The one decision that pairs the saves of a gang: what a rank stores under a step. The log commits a step when all
//! ranks have stored it, and the checkpoint is doubtful if one part is.

use super::facts::{HeldSave, RankFacts};
use super::notes::{Proposal, UnpairedSave};
use super::{ending, named_steps, proposals};

/// Where a step for the gang comes from.
#[derive(Debug, Clone, Copy)]
pub enum Request<'a> {
    /// With `dir`, rank 0 proposes it. This rank has known that for `waited_ms`.
    Proposed { proposal: &'a Proposal, waited_ms: u64 },
    /// With `watch`, the names of the rank's own save have it. `number_before`: the number in those of the last one.
    Named { save: &'a HeldSave, number_before: Option<u64> },
    /// The other ranks do not store the proposal of this rank 0.
    Unanswered { proposal: &'a Proposal, others: OtherRanks },
    /// This rank has ended, and a rank has announced a last save that the others may lack.
    Announced { save: UnpairedSave, is_whole_folder: bool },
}

/// What the ranks above 0 have said about themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherRanks {
    /// None of them makes saves.
    Silent,
    Saving,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Store(Part),
    /// The rank may still make the save, and decides again later.
    Wait,
    Decline(Refusal),
}

/// What a rank adds to a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub content: Content,
    pub bond: Bond,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// The snapshot at this position of [`RankFacts::held`].
    Held(usize),
    /// The snapshot of the request, under this step.
    Requested(u64),
    /// The folder as it is now, with its own grade.
    Folder,
    /// The same, unless the rank is in the middle of a save. It then declines.
    FolderAtRest,
}

/// How a part goes with those of the other ranks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bond {
    Paired,
    /// It makes the checkpoint doubtful.
    Unpaired(Mismatch),
    /// It is the whole checkpoint, because no other rank saves.
    Alone,
}

/// Why a part may be of another save than those of the other ranks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// One of the two saves was overwritten before the other one was complete.
    NeverMet,
    /// The counts and the times speak for different saves.
    Ambiguous,
    /// The rank has not made the save in time.
    Overdue,
    /// A rank has ended without the save.
    Ended,
}

/// Why a rank stores no part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// It or another rank has not made the same save.
    OtherSave,
    /// It has failed, and does not wait for the others.
    Failed,
    /// The gang has gone beyond the step.
    StepPassed,
    /// One save does not show that the number in its name is a step.
    FirstNumber,
    /// Its names have no step.
    NoStep,
}

/// What a rank does about a request.
#[must_use]
pub fn pair(rank: &RankFacts, request: Request<'_>) -> Decision {
    match request {
        Request::Proposed { proposal, waited_ms } => proposals::answer(rank, proposal, waited_ms),
        Request::Named { save, number_before } => named_steps::answer(rank, save, number_before),
        Request::Unanswered { proposal, others } => ending::without_others(rank, proposal, others),
        Request::Announced { save, is_whole_folder } => ending::last_part(rank, save, is_whole_folder),
    }
}

impl Decision {
    pub(super) fn paired(content: Content) -> Self {
        Self::Store(Part { content, bond: Bond::Paired })
    }

    pub(super) fn unpaired(content: Content, mismatch: Mismatch) -> Self {
        Self::Store(Part { content, bond: Bond::Unpaired(mismatch) })
    }
}

impl Part {
    /// Whether a complete save that only the snapshot for this part has found makes the decision void. That save may
    /// belong to the next one of rank 0.
    #[must_use]
    pub fn is_outdated_by_new_save(self, proposal: &Proposal) -> bool {
        let is_folder = matches!(self.content, Content::Folder | Content::FolderAtRest);
        is_folder && self.bond == Bond::Paired && (proposal.makes_saves || !proposal.is_addition)
    }
}
