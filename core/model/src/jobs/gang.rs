//! Gangs: tasks that need several workers at once.

use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Maximum number of workers of a gang.
pub const RANKS_MAX: u32 = 4_096;
/// Maximum number of ranks of a gang that the leader serves at once, and not in rounds.
pub const SMALL_MAX: usize = 128;

/// Number and topology of a gang's workers. `min` = `max` unless the gang is elastic.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Gang {
    /// Minimum number of workers, at least 1.
    pub min: u32,
    /// Maximum number of workers.
    pub max: u32,
    /// Label that must have the same value on all workers of the gang.
    pub require: Option<String>,
    /// Labels that should have the same value on as many workers as possible, the narrowest
    /// topology first.
    pub prefer: Vec<String>,
    /// Number of further workers that are kept to replace one.
    #[serde(skip)]
    pub spares: u32,
    /// So many consecutive ranks share a [`crate::fabric::SegmentDomain`]. 0 without segments.
    #[serde(skip)]
    pub segment: u32,
    /// Whether a running gang takes further workers.
    #[serde(skip)]
    pub grow: bool,
    /// The only numbers of workers on which it runs. Empty if it runs on any.
    #[serde(skip)]
    pub sizes: Vec<u32>,
}

impl Gang {
    /// Whether the gang may run on this number of workers.
    #[must_use]
    pub fn takes(&self, ranks: usize) -> bool {
        u32::try_from(ranks).is_ok_and(|n| {
            (self.min..=self.max).contains(&n)
                && n.is_multiple_of(self.segment.max(1))
                && (self.sizes.is_empty() || self.sizes.contains(&n))
        })
    }

    /// The gang with a `min` and a `max` that it [takes](Self::takes). `None` if it takes no size.
    #[must_use]
    pub fn narrowed(self) -> Option<Self> {
        let mut sizes = (self.min..=self.max.min(RANKS_MAX)).filter(|size| self.takes(*size as usize));
        let min = sizes.next()?;
        let max = sizes.next_back().unwrap_or(min);
        Some(Self { min, max, ..self })
    }

    /// The size of the gang if it can have so many workers. `None` if they are too few.
    #[must_use]
    pub fn largest_size(&self, available: usize) -> Option<usize> {
        (self.min as usize..=available.min(self.max as usize)).rev().find(|ranks| self.takes(*ranks))
    }
}
