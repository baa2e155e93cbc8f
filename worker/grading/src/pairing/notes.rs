//! What the ranks tell each other about their saves. A reader ignores unknown fields.

use super::identity::SaveId;
use serde::{Deserialize, Serialize};

/// The place of a checkpoint. A revision replaces the checkpoint of its step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    pub step: u64,
    pub revision: u32,
}

/// The newest snapshot of rank 0, in a gang with `checkpoint.dir`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proposal {
    /// `None` if rank 0 has ended.
    pub step: Option<u64>,
    pub revision: u32,
    pub id: SaveId,
    /// It is no new save, so the other ranks store their folders as they are.
    pub is_addition: bool,
    pub is_amendment: bool,
    pub is_doubtful: bool,
    /// Rank 0 makes saves. After a resume, `id` does not show that until the first new one.
    pub makes_saves: bool,
    /// When rank 0 had overwritten this save, ms since 1970.
    pub replaced_ms: Option<i64>,
}

impl Proposal {
    #[must_use]
    pub fn address(&self) -> Option<Address> {
        Some(Address { step: self.step?, revision: self.revision })
    }
}

/// A last save that waits for the parts of other ranks. Of two, the greater one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnpairedSave {
    /// The newest checkpoint at that time. A later one may have the save.
    pub after: Option<Address>,
    pub step: u64,
    #[serde(rename = "is_told")]
    pub is_step_in_name: bool,
}

/// Whether a rank above 0 makes saves. Its note is `true` if it does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub enum Participation {
    Saves,
    Silent,
}

impl From<bool> for Participation {
    fn from(is_silent: bool) -> Self {
        if is_silent { Self::Silent } else { Self::Saves }
    }
}

impl From<Participation> for bool {
    fn from(participation: Participation) -> Self {
        participation == Participation::Silent
    }
}
