//! The results that travel with a save: what a rank has written for its outputs, outside of the save itself. Only
//! later attempts of the same index get them. Since cluster version 7.
//!
//! ```text
//! capture ──► `Saved` (pending) ──► commit ──► upload ──► `ResultsReport` ──► the checkpoint has them
//!     └─ none, or unchanged ──► `Saved` (with all there is to know)
//! ```
//!
//! The objects are below [`results_prefix`], apart from those of the saves, because they have another life: they are
//! uploaded after their commit, and several checkpoints can share them.

use crate::ids::{IndexRef, Token};
use crate::jobs::checkpoint::{SaveId, Sha256, prefix};
use muster_format::{Decode, Encode, Read, Reader, Stored, Writer};

/// Identifies one capture of the results of a rank. Later ones are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct ResultsId {
    pub token: Token,
    pub serial: u64,
}

/// The results of one rank in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct StoredResults {
    pub id: ResultsId,
    /// Digest of the manifest.
    pub manifest: Sha256,
    pub size: u64,
    pub files: u32,
}

/// What is known about the results that one rank had at a save.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RankResults {
    /// It had none.
    #[default]
    Empty,
    /// They are not stored. The store may have the list of this capture, or of an earlier one.
    Pending(ResultsId),
    Stored(StoredResults),
}

/// The stored form of [`RankResults`]. A derived enum is always written, but the saves of 0.6.0 have no results.
#[derive(Stored)]
enum WrittenResults {
    Empty,
    Pending(ResultsId),
    Stored(StoredResults),
}

impl Encode for RankResults {
    fn put(&self, to: &mut Writer) {
        let written = match *self {
            Self::Empty => WrittenResults::Empty,
            Self::Pending(id) => WrittenResults::Pending(id),
            Self::Stored(stored) => WrittenResults::Stored(stored),
        };
        written.put(to);
    }

    fn is_unset(&self) -> bool {
        *self == Self::Empty
    }
}

impl Decode for RankResults {
    fn take(from: &mut Reader<'_>) -> Read<Self> {
        Ok(match WrittenResults::take(from)? {
            WrittenResults::Empty => Self::Empty,
            WrittenResults::Pending(id) => Self::Pending(id),
            WrittenResults::Stored(stored) => Self::Stored(stored),
        })
    }

    fn unset() -> Option<Self> {
        Some(Self::Empty)
    }
}

/// The saves of an attempt that are no later than a capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum Coverage {
    UpTo(SaveId),
    /// The rank has ended, so its results stay as they are for the saves that other ranks still commit.
    All,
}

/// A rank reports the results for saves that it has reported as pending, or in which it has no part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct ResultsReport {
    pub coverage: Coverage,
    /// `None` if the rank has none.
    pub stored: Option<StoredResults>,
}

/// The log has taken a [`ResultsReport`], or has no use for it.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct ResultsAnswer {
    pub coverage: Coverage,
    /// The captures of this rank that the log names. Others from before the reported one may be removed. `None` if
    /// the report was refused, so that nothing may be removed.
    pub kept: Option<Vec<ResultsId>>,
}

/// The results of one rank of an earlier attempt, for the rank that resumes from its save.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct RankResultsOrder {
    pub rank: u32,
    /// `None` if nothing is known of that rank.
    pub results: Option<RankResults>,
}

/// Prefix of the results of all ranks of an index in the object store.
#[must_use]
pub fn results_prefix(at: IndexRef) -> String {
    format!("{}/results", prefix(at))
}

impl ResultsId {
    /// Prefix of the objects that this capture of a rank has uploaded.
    #[must_use]
    pub fn prefix(self, at: IndexRef, rank: u32) -> String {
        format!("{}/{rank}/{}/{}", results_prefix(at), self.token, self.serial)
    }
}
