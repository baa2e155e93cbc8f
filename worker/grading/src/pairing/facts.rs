//! What one rank knows about itself when it decides, and what it tells rank 0 of that.

use super::identity::{SaveId, SaveOrder, by_count};
use super::notes::{Address, Participation, Proposal};
use super::step::{Bond, Content, Mismatch, Part};
use crate::{End, Manner, PATIENCE};

/// Minimum time for which a rank that saves may lag, ms.
const LAG_MIN_MS: u64 = 10_000;
/// A first save for which no proposal has come after this many times `settle` is one that rank 0 does not make.
const UNASKED_SETTLES: u64 = 2;

/// All that one rank knows about its own saves.
#[derive(Debug, Clone, Default)]
pub struct RankFacts {
    pub settle_ms: u64,
    pub rules: LogRules,
    pub phase: Phase,
    /// Its program has failed by itself. The other ranks may wait for it in a collective.
    pub has_failed: bool,
    pub folder: FolderState,
    /// The snapshots that wait for a commit, the oldest first.
    pub held: Vec<HeldSave>,
    /// The newest complete save of this attempt.
    pub newest_save: Option<SaveId>,
    /// The program has written more for that save since its snapshot.
    pub is_save_continued: bool,
    /// The program saves data again and again, also in earlier attempts.
    pub has_recurring_data: bool,
    /// Busy files have work that no snapshot has.
    pub has_new_work: bool,
    pub steps: StepFacts,
    pub history: RankHistory,
}

/// What the log can do with the parts of a rank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogRules {
    /// A part needs its attempt until it is committed: it is local, or the program commits by itself.
    NeedsAttempt,
    /// The log keeps the part of an ended rank.
    #[default]
    KeepsParts,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Running,
    /// A stop waits for a save.
    Stopping,
    Ended(End),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FolderState {
    #[default]
    AtRest,
    /// A save has begun that no complete snapshot has.
    InSave,
}

/// A snapshot of a save.
#[derive(Debug, Clone, Default)]
pub struct HeldSave {
    pub id: SaveId,
    pub is_doubtful: bool,
    /// The time since the snapshot.
    pub age_ms: u64,
    /// When a later save had overwritten this one, ms since 1970.
    pub replaced_ms: Option<i64>,
}

/// The steps that exist already.
#[derive(Debug, Clone, Copy, Default)]
pub struct StepFacts {
    pub resumed: Option<u64>,
    /// The newest step of the index, and the highest of all kept checkpoints, also of skipped ones.
    pub committed: Option<u64>,
    pub highest_kept: Option<u64>,
    /// The newest checkpoint that has a part of this rank, and the newest complete one of this attempt.
    pub newest: Option<Address>,
    pub complete: Option<u64>,
    /// The highest address for which this rank has stored or declined a part.
    pub tried: Option<Address>,
}

impl StepFacts {
    /// The highest step that this rank cannot use any more.
    pub(super) fn used(&self) -> Option<u64> {
        self.committed.max(self.tried.map(|address| address.step))
    }
}

/// How a rank has answered so far.
#[derive(Debug, Clone, Default)]
pub struct RankHistory {
    pub(super) last_pair: Option<SavePair>,
    /// Why its last part was not paired.
    pub(super) last_mismatch: Option<Mismatch>,
    /// The last save of rank 0 in which it has taken no part.
    pub(super) skipped: Option<SaveId>,
    /// Its last pair had different counts: a rank has written a file once more, so the counts pair wrong saves.
    pub(super) have_counts_slipped: bool,
    /// What rank 0 has been told.
    pub reported: Option<Participation>,
    /// It has stored or got back work of which rank 0 has no copy.
    pub has_stored_work: bool,
}

/// A save of this rank, and the save of rank 0 that went with it.
#[derive(Debug, Clone)]
pub(super) struct SavePair {
    pub own: SaveId,
    pub proposed: SaveId,
}

impl RankHistory {
    /// Records that the rank stores a part for a proposal. `own`: the save in its snapshot.
    pub fn on_part(&mut self, part: Part, own: &SaveId, proposal: &Proposal) {
        self.last_mismatch = if let Bond::Unpaired(mismatch) = part.bond { Some(mismatch) } else { None };
        if part.bond == Bond::Paired
            && !proposal.is_addition
            && let Some(order) = by_count(own, &proposal.id)
        {
            self.have_counts_slipped = order != SaveOrder::Same;
        }
        match (part.content, part.bond) {
            (Content::Held(_), _) => {
                self.last_pair = Some(SavePair { own: own.clone(), proposed: proposal.id.clone() });
            }
            (_, Bond::Paired) if self.last_pair.is_none() && proposal.id.is_save() => {
                self.skipped = Some(proposal.id.clone());
            }
            _ => {}
        }
    }
}

impl RankFacts {
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended(_))
    }

    /// Whether the rank lags more than the ranks of one save do.
    pub(super) fn is_overdue(&self, waited_ms: u64) -> bool {
        waited_ms >= self.settle_ms.saturating_mul(PATIENCE.unsigned_abs()).max(LAG_MIN_MS)
    }

    /// Whether this rank makes saves. `None` while it may be about to make its first one.
    #[must_use]
    pub fn participation(&self) -> Option<Participation> {
        if self.has_own_work() {
            Some(Participation::Saves)
        } else if self.has_had_occasion() {
            Some(Participation::Silent)
        } else {
            None
        }
    }

    fn has_own_work(&self) -> bool {
        let has_saved = self.history.last_pair.is_some() || self.history.has_stored_work;
        let is_writing = self.folder == FolderState::InSave || self.has_new_work;
        has_saved || is_writing || self.has_recurring_data || self.held.iter().any(|save| save.id.has_data)
    }

    /// Whether a rank that saves would have done so by now.
    fn has_had_occasion(&self) -> bool {
        let has_finished = matches!(self.phase, Phase::Ended(End { manner: Manner::Finished, .. }));
        let has_seen_save = self.history.skipped.is_some() || self.steps.resumed.is_some();
        has_finished || has_seen_save || self.history.reported.is_some()
    }

    /// Whether this rank has work for which no proposal comes, so that it must ask rank 0 for one.
    #[must_use]
    pub fn has_unasked_work(&self) -> bool {
        let unasked_ms = self.settle_ms.saturating_mul(UNASKED_SETTLES);
        let has_unasked_save = self.held.iter().any(|save| save.id.has_data && save.age_ms >= unasked_ms);
        self.has_new_work || (has_unasked_save && self.history.last_pair.is_none())
    }

    /// Whether this rank saves after all, although it has answered as one that makes no saves.
    #[must_use]
    pub fn has_late_part(&self) -> bool {
        let skipped = self.history.skipped.as_ref();
        skipped.is_some_and(|skipped| self.held.iter().any(|save| save.id.is_part_like(skipped)))
    }
}
