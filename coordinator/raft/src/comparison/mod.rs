//! Members compare their states. After each entry that asks for it, a member notes a [`Fingerprint`] of its
//! rows, and asks the others for theirs. Each member then decides only about itself.
//!
//! - `decision`: the rules, without I/O
//! - `marks`: what the state stores about its origin and its verdict
//! - `node::compare` asks the others, and `node::replace` takes the state of one of them

pub(crate) mod decision;
pub(crate) mod marks;

use std::collections::VecDeque;

/// Number of fingerprints that a member keeps for others that lag behind.
const KEPT: usize = 64;

/// What the comparisons have shown about the state of this member.
///
/// ```text
/// Migrated ──► Agrees ◄──► NoMajority
///               ▲  │          │
///      replaced │  ▼          │
///              Differs ◄──────┘
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verdict {
    /// No difference is known.
    #[default]
    Agrees,
    /// The state was migrated from an earlier release, and no majority has had it since.
    Migrated,
    /// A majority has another state.
    Differs,
    /// States differ, and no majority has the same one.
    NoMajority,
}

impl Verdict {
    /// Whether the state may be replaced. No answer and no decision rests on it meanwhile.
    #[must_use]
    pub fn is_in_doubt(self) -> bool {
        matches!(self, Self::Migrated | Self::Differs)
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Agrees => "agrees",
            Self::Migrated => "migrated",
            Self::Differs => "differs",
            Self::NoMajority => "no_majority",
        }
    }
}

/// The migration from which a state descends. The digest leaves the history out, so states of different
/// migrations count as different.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migration {
    /// The last entry that the earlier release had applied.
    pub index: u64,
    pub member: u64,
}

/// The state after an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fingerprint {
    pub index: u64,
    pub digest: String,
    pub migration: Option<Migration>,
}

/// The verdict, and the newest fingerprints since the rows were read or replaced.
#[derive(Debug, Clone, Default)]
pub struct Comparisons {
    pub verdict: Verdict,
    fingerprints: VecDeque<Fingerprint>,
}

impl Comparisons {
    pub(crate) fn new(verdict: Verdict) -> Self {
        Self { verdict, fingerprints: VecDeque::new() }
    }

    pub(crate) fn add(&mut self, fingerprint: Fingerprint) {
        if self.fingerprints.len() == KEPT {
            self.fingerprints.pop_front();
        }
        self.fingerprints.push_back(fingerprint);
    }

    pub(crate) fn at(&self, index: u64) -> Option<&Fingerprint> {
        self.fingerprints.iter().find(|fingerprint| fingerprint.index == index)
    }

    /// `None` until the members compare these rows for the first time.
    #[must_use]
    pub fn newest(&self) -> Option<&Fingerprint> {
        self.fingerprints.back()
    }
}
