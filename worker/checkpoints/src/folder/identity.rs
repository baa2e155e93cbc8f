//! Tells whether two ranks of a gang have made the same save. They cannot see each other's files.

use super::history::Layout;
use super::naming::is_first_part;
use super::round::Round;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// Maximum number of roles that identify a save.
const ROLES_MAX: usize = 32;

/// One save of one rank.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveId {
    /// The step in the names, and a number in them that may be one.
    pub told: Option<u64>,
    pub number: Option<u64>,
    /// How many saves of the attempt had each role of this one.
    pub counts: BTreeMap<String, u32>,
    /// No save can have been missed.
    pub is_counted: bool,
    /// When it ended, ms since 1970, and for how long the rank had saved nothing before it, ms.
    pub ended_ms: i64,
    pub idle_ms: u64,
    pub has_data: bool,
    /// A name calls a file the part of rank 0, so the other ranks save too.
    pub has_parts: bool,
}

impl SaveId {
    pub fn shares_role(&self, other: &Self) -> bool {
        self.counts.keys().any(|role| other.counts.contains_key(role))
    }

    /// Whether this save is before or after the `other` one of another rank.
    pub fn compare(&self, other: &Self, settle: Duration) -> Ordering {
        if let (Some(own), Some(other)) = (self.told, other.told) {
            return own.cmp(&other);
        }
        let is_counted = self.is_counted && other.is_counted;
        let common = self.counts.iter().filter_map(|(role, own)| Some((own, other.counts.get(role)?))).max();
        match common {
            Some(_) if self.number.is_some() && self.number == other.number => return Ordering::Equal,
            Some((own, other)) if is_counted => return own.cmp(other),
            _ => {}
        }
        // Ranks that train together save at the same time, and rarely compared with the error of a clock.
        let apart = self.ended_ms.abs_diff(other.ended_ms);
        let idle_ms = self.idle_ms.min(other.idle_ms);
        let has_same_count = is_counted && self.counts.values().max() == other.counts.values().max();
        if apart < idle_ms / 4
            || (has_same_count && u128::from(apart) <= settle.as_millis().max(idle_ms.into()))
        {
            return Ordering::Equal;
        }
        self.ended_ms.cmp(&other.ended_ms).then(Ordering::Greater)
    }
}

/// Counts the saves of an attempt.
#[derive(Debug)]
pub struct Counter {
    counts: HashMap<String, u32>,
    /// The looks have seen each save.
    pub is_exact: bool,
}

impl Counter {
    pub fn new(is_exact: bool) -> Self {
        Self { counts: HashMap::new(), is_exact }
    }

    /// The identity of a complete save. What only adds to the one `before`, such as the best model, has the
    /// identity of that one.
    pub fn identify(
        &mut self,
        round: &Round,
        layout: &Layout,
        number: Option<u64>,
        before: Option<SaveId>,
    ) -> SaveId {
        let told = round.told();
        if let Some(before) = before.as_ref().filter(|before| told.is_some() && told == before.told) {
            return before.clone();
        }
        let mut counts = BTreeMap::new();
        let main = layout
            .iter()
            .filter(|(name, role)| role.is_data == round.has_data && !super::naming::is_occasional(name));
        for (name, _) in main.take(ROLES_MAX) {
            let count = self.counts.entry(name.clone()).or_default();
            *count += 1;
            counts.insert(name.clone(), *count);
        }
        // A file that comes only once after several saves is the result of the run.
        let is_addition = |before: &SaveId| {
            let has_recurred = before.told.is_some() || before.counts.values().any(|count| *count > 1);
            let is_single = told.is_none() && counts.values().all(|count| *count == 1);
            is_single && (counts.is_empty() || (has_recurred && (before.has_data || !round.has_data)))
        };
        before.filter(is_addition).unwrap_or_else(|| SaveId {
            told,
            number,
            counts,
            is_counted: self.is_exact,
            ended_ms: round.ended_ms(),
            idle_ms: u64::try_from(round.idle.as_millis()).unwrap_or(u64::MAX),
            has_data: round.has_data,
            has_parts: round.files.keys().any(|path| is_first_part(path)),
        })
    }
}
