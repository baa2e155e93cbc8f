//! Tells whether two ranks of a gang have made the same save. They cannot see each other's files.

use muster_grading::SaveFacts;
use muster_model::training::bearing::SLOT_MAX;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Maximum number of roles that identify a save.
const ROLES_MAX: usize = 32;
/// The clocks of two workers may differ by this much, ms.
const SKEW_MS: i64 = 250;

/// One save of one rank. Workers of 0.4.0 exchange the same fields, except `serial`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SaveId {
    /// The step in the names, and a number in them that may be one.
    pub told: Option<u64>,
    pub number: Option<u64>,
    /// How often the rank has written a file of each role of this save.
    pub counts: BTreeMap<String, u32>,
    /// No version can have been missed.
    pub is_counted: bool,
    /// When it ended, ms since 1970, and for how long the rank had certainly saved nothing before it, ms.
    pub ended_ms: i64,
    pub idle_ms: u64,
    pub has_data: bool,
    /// A name calls a file the part of rank 0, so the other ranks save too.
    pub has_parts: bool,
    /// 1 for the first save that the rank's agent has seen. 0 if that is unknown.
    #[serde(default)]
    pub serial: u64,
}

impl SaveId {
    /// `counts`: those of its roles, if they are exact.
    pub fn of(save: &SaveFacts, counts: Option<BTreeMap<String, u32>>) -> Self {
        let count = |role: &String| counts.as_ref().and_then(|all| all.get(role).copied()).unwrap_or(1);
        Self {
            told: save.told,
            number: save.number,
            counts: save.roles.iter().take(ROLES_MAX).map(|role| (role.clone(), count(role))).collect(),
            is_counted: counts.is_some(),
            ended_ms: save.ended_ms,
            idle_ms: save.idle_ms.unsigned_abs(),
            has_data: save.has_data,
            has_parts: save.has_parts,
            serial: save.serial,
        }
    }

    /// Whether it identifies a save. The progress in busy files has none.
    pub fn is_save(&self) -> bool {
        !self.counts.is_empty() || self.told.is_some()
    }

    pub fn shares_role(&self, other: &Self) -> bool {
        self.counts.keys().any(|role| other.counts.contains_key(role))
    }

    /// Whether it has data with the names or the step of the `other` save of another rank.
    pub fn is_part_like(&self, other: &Self) -> bool {
        self.has_data && (self.shares_role(other) || (self.told.is_some() && self.told == other.told))
    }

    /// Whether the save of another rank, which was overwritten at `replaced_ms`, has never existed together with
    /// this one. Equal counts then prove nothing, unlike a step in the names.
    pub fn has_missed(&self, replaced_ms: Option<i64>) -> bool {
        self.told.is_none() && replaced_ms.is_some_and(|at_ms| at_ms.saturating_add(SKEW_MS) < self.ended_ms)
    }

    /// Whether both are first saves of about the same time, which neither steps nor counts tell apart. At the start
    /// of a program, [`Self::compare`] has no evidence: no rest precedes a save, and a file that comes with its
    /// directory is not counted.
    pub fn is_first_like(&self, other: &Self, settle_ms: u64) -> bool {
        let are_first = self.serial == 1 && other.serial == 1;
        let have_steps = self.told.is_some() && other.told.is_some();
        let are_counted = self.is_counted && other.is_counted;
        let are_alike = self.shares_role(other) && (self.has_data || !other.has_data);
        let are_close = self.ended_ms.abs_diff(other.ended_ms) < settle_ms;
        are_first && are_alike && are_close && !have_steps && !are_counted
    }

    /// Whether this save is before or after the `other` one of another rank.
    pub fn compare(&self, other: &Self, settle_ms: u64) -> Ordering {
        if let (Some(own), Some(other)) = (self.told, other.told) {
            return own.cmp(&other);
        }
        // Neither rank can have made another save so close to these, also with the error of a clock.
        let apart_ms = self.ended_ms.abs_diff(other.ended_ms);
        let idle_ms = self.idle_ms.min(other.idle_ms);
        if apart_ms < idle_ms / 4 {
            return Ordering::Equal;
        }
        let common = self.counts.iter().filter_map(|(role, own)| Some((own, other.counts.get(role)?))).max();
        match common {
            Some((own, other_count)) if self.is_counted && other.is_counted => own.cmp(other_count),
            // Both were in their folders until they had rested.
            _ if apart_ms < settle_ms.min(idle_ms / 2) && idle_ms >= settle_ms => Ordering::Equal,
            Some(_) if self.number == other.number && self.number > Some(SLOT_MAX) && apart_ms < idle_ms => {
                Ordering::Equal
            }
            _ => self.ended_ms.cmp(&other.ended_ms).then(Ordering::Greater),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_of_two_ranks_are_paired_by_step_time_or_count() {
        let save = |told: Option<u64>, count: Option<u32>, ended_ms: i64, idle_ms: u64| SaveId {
            told,
            counts: BTreeMap::from([("shard_#.bin".to_owned(), count.unwrap_or(1))]),
            is_counted: count.is_some(),
            ended_ms,
            idle_ms,
            ..SaveId::default()
        };
        for (own, first, expected) in [
            (save(Some(5), None, 0, 0), save(Some(5), None, 60_000, 0), Ordering::Equal),
            (save(Some(4), None, 0, 9_000), save(Some(5), None, 0, 9_000), Ordering::Less),
            // Rank 0 has made one more save at its start.
            (save(None, Some(3), 500, 9_000), save(None, Some(4), 0, 9_000), Ordering::Equal),
            // Saves that follow each other quickly overlap in time with the next one too.
            (save(None, Some(3), 500, 400), save(None, Some(3), 0, 400), Ordering::Equal),
            (save(None, Some(3), 500, 400), save(None, Some(4), 900, 400), Ordering::Less),
            (save(None, None, 500, 400), save(None, None, 0, 400), Ordering::Greater),
        ] {
            assert_eq!(own.compare(&first, 1_000), expected, "{own:?} {first:?}");
        }
    }

    #[test]
    fn first_saves_are_alike_only_without_other_evidence() {
        let counts = BTreeMap::from([("last.pt".to_owned(), 1)]);
        let first = SaveId { serial: 1, counts, ..SaveId::default() };
        let counted = SaveId { is_counted: true, ..first.clone() };
        let told = SaveId { told: Some(5), ..first.clone() };
        assert!(first.is_first_like(&counted, 1_000));
        assert!(!counted.is_first_like(&counted, 1_000));
        assert!(!told.is_first_like(&told, 1_000));
        assert!(!first.is_first_like(&SaveId { serial: 2, ..first.clone() }, 1_000));
        assert!(!first.is_first_like(&SaveId { ended_ms: 1_000, ..first.clone() }, 1_000));
    }

    #[test]
    fn late_part_is_recognized_by_its_names_or_its_step() {
        let save = |role: &str, told: Option<u64>| SaveId {
            told,
            counts: BTreeMap::from([(role.to_owned(), 1)]),
            has_data: true,
            ..SaveId::default()
        };
        assert!(save("model_#.pt", None).is_part_like(&save("model_#.pt", None)));
        assert!(save("step-#/a.pt", Some(5)).is_part_like(&save("step-#/b.pt", Some(5))));
        assert!(!save("cache.npy", None).is_part_like(&save("model.pt", None)));
    }

    #[test]
    fn save_without_a_step_misses_one_that_was_overwritten_before_it() {
        let save = SaveId { ended_ms: 5_000, ..SaveId::default() };
        let missed = [None, Some(6_000), Some(4_900), Some(4_000)].map(|at_ms| save.has_missed(at_ms));
        assert_eq!(missed, [false, false, false, true]);
        assert!(!SaveId { told: Some(5), ..save }.has_missed(Some(4_000)));
    }
}
