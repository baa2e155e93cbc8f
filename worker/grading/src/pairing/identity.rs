//! Tells whether two ranks of a gang have made the same save. They cannot see each other's files.

use crate::SaveFacts;
use muster_model::training::bearing::SLOT_MAX;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Maximum number of roles that identify a save.
const ROLES_MAX: usize = 32;
/// The clocks of two workers may differ by this much, ms.
pub(super) const SKEW_MS: i64 = 250;

/// Two saves coincide if the rest before the later one is this many times the pause between them. A rank of a regular
/// gang lags by at most half of a rest, and its own rest includes that lag. With the lower factor, they are only near.
const COINCIDING_RESTS: u64 = 3;
const NEAR_RESTS: u64 = 2;

/// One save of one rank.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveId {
    /// The step in the names, and a number in them that may be one.
    #[serde(rename = "told")]
    pub step_in_name: Option<u64>,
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
    /// When it began, ms since 1970. `None` if that is not certain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<i64>,
}

/// The place of a save relative to that of another rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaveOrder {
    Earlier,
    Same,
    Later,
}

impl From<Ordering> for SaveOrder {
    fn from(ordering: Ordering) -> Self {
        match ordering {
            Ordering::Less => Self::Earlier,
            Ordering::Equal => Self::Same,
            Ordering::Greater => Self::Later,
        }
    }
}

impl SaveId {
    /// `counts`: those of its roles, if they are exact.
    #[must_use]
    pub fn of(save: &SaveFacts, counts: Option<BTreeMap<String, u32>>) -> Self {
        let count = |role: &String| counts.as_ref().and_then(|all| all.get(role).copied()).unwrap_or(1);
        Self {
            step_in_name: save.step_in_name,
            number: save.number,
            counts: save.roles.iter().take(ROLES_MAX).map(|role| (role.clone(), count(role))).collect(),
            is_counted: counts.is_some(),
            ended_ms: save.ended_ms,
            idle_ms: save.idle_ms.unsigned_abs(),
            has_data: save.has_data,
            has_parts: save.has_parts,
            serial: save.serial,
            began_ms: save.began_ms,
        }
    }

    /// Whether it identifies a save. The progress in busy files has none.
    pub(super) fn is_save(&self) -> bool {
        !self.counts.is_empty() || self.step_in_name.is_some() || self.began_ms.is_some()
    }

    pub(super) fn shares_role(&self, other: &Self) -> bool {
        self.counts.keys().any(|role| other.counts.contains_key(role))
    }

    /// Whether it has data with the names or the step of the `other` save of another rank.
    pub(super) fn is_part_like(&self, other: &Self) -> bool {
        self.has_data && (self.shares_role(other) || by_step(self, other) == Some(SaveOrder::Same))
    }

    /// Whether the save of another rank, which was overwritten at `replaced_ms`, has never existed together with
    /// this one. Equal counts then prove nothing, unlike a step in the names.
    pub(super) fn has_missed(&self, replaced_ms: Option<i64>) -> bool {
        self.step_in_name.is_none()
            && replaced_ms.is_some_and(|at_ms| at_ms.saturating_add(SKEW_MS) < self.ended_ms)
    }

    /// Whether it has ended at about the time of a save of another rank, of which nothing else is known.
    pub(super) fn ends_with(&self, other_ms: i64) -> bool {
        self.ended_ms.abs_diff(other_ms).saturating_mul(COINCIDING_RESTS) < self.idle_ms
    }

    /// Whether both are first saves of about the same time, which neither steps nor counts tell apart. At the start
    /// of a program, [`order`] has no evidence: no rest precedes a save, and a file that comes with its directory is
    /// not counted.
    pub(super) fn is_first_like(&self, other: &Self, settle_ms: u64) -> bool {
        let are_first = self.serial == 1 && other.serial == 1;
        let are_alike = self.shares_role(other) && (self.has_data || !other.has_data);
        let has_evidence = by_step(self, other).is_some() || by_count(self, other).is_some();
        are_first && are_alike && apart_ms(self, other) < settle_ms && !has_evidence
    }
}

/// Why two saves are the same, the strongest reason last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    Number,
    CommonRest,
    Count,
    /// This outranks the counts, because one rank may have written a file once more than the others.
    Coincidence,
    Step,
}

/// `None` if the saves differ, or nothing shows that they are the same.
pub(super) fn evidence(own: &SaveId, other: &SaveId, settle_ms: u64) -> Option<Evidence> {
    if let Some(order) = by_step(own, other) {
        (order == SaveOrder::Same).then_some(Evidence::Step)
    } else if do_coincide(own, other, settle_ms) {
        Some(Evidence::Coincidence)
    } else if let Some(order) = by_count(own, other) {
        (order == SaveOrder::Same).then_some(Evidence::Count)
    } else if have_common_rest(own, other, settle_ms) {
        Some(Evidence::CommonRest)
    } else {
        have_same_number(own, other).then_some(Evidence::Number)
    }
}

/// The place of the `own` save relative to the `other` one.
pub(super) fn order(own: &SaveId, other: &SaveId, settle_ms: u64) -> SaveOrder {
    if evidence(own, other, settle_ms).is_some() {
        return SaveOrder::Same;
    }
    let by_time = if own.ended_ms < other.ended_ms { SaveOrder::Earlier } else { SaveOrder::Later };
    by_step(own, other).or_else(|| by_count(own, other)).unwrap_or(by_time)
}

/// How the saves of two ranks lie to each other in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Distance {
    /// The time from the end of the one that began first to the beginning of the other. 0 if they overlap.
    pub pause_ms: u64,
    /// For how long the rank of the later one had rested, without the time that the earlier one took meanwhile.
    rest_ms: u64,
}

impl Distance {
    pub fn of(own: &SaveId, other: &SaveId) -> Self {
        let (own_ms, other_ms) = own.began_ms.zip(other.began_ms).unwrap_or((own.ended_ms, other.ended_ms));
        let (earlier, later) = if own_ms <= other_ms { (own, other) } else { (other, own) };
        let lag_ms = own_ms.abs_diff(other_ms);
        let pause_ms = (own_ms.max(other_ms) - earlier.ended_ms).max(0).unsigned_abs();
        Self { pause_ms, rest_ms: later.idle_ms.saturating_sub(lag_ms.saturating_sub(pause_ms)) }
    }

    /// Whether the rank of the later save has made no other one that is nearer to the earlier one.
    pub fn is_near(self) -> bool {
        self.pause_ms.saturating_mul(NEAR_RESTS) < self.rest_ms
    }
}

fn apart_ms(own: &SaveId, other: &SaveId) -> u64 {
    own.ended_ms.abs_diff(other.ended_ms)
}

/// For how long neither rank had saved before its save.
fn rest_ms(own: &SaveId, other: &SaveId) -> u64 {
    own.idle_ms.min(other.idle_ms)
}

fn by_step(own: &SaveId, other: &SaveId) -> Option<SaveOrder> {
    Some(own.step_in_name?.cmp(&other.step_in_name?).into())
}

/// The ranks of a program wait for each other between two saves, so saves that are much nearer to each other than to
/// the ones before are parts of one. A pause above `settle` is unusual, and needs a still longer rest.
fn do_coincide(own: &SaveId, other: &SaveId, settle_ms: u64) -> bool {
    let Distance { pause_ms, rest_ms } = Distance::of(own, other);
    let rests = if pause_ms < settle_ms { COINCIDING_RESTS } else { COINCIDING_RESTS + 1 };
    pause_ms.saturating_mul(rests) < rest_ms || do_end_together(own, other)
}

/// One rank may have taken several quick saves for a long one.
fn do_end_together(own: &SaveId, other: &SaveId) -> bool {
    apart_ms(own, other).saturating_mul(COINCIDING_RESTS + 1) < rest_ms(own, other)
}

/// Both ranks have counted each version of their files, and the counts of all common roles agree about the order.
pub(super) fn by_count(own: &SaveId, other: &SaveId) -> Option<SaveOrder> {
    if !own.is_counted || !other.is_counted {
        return None;
    }
    let mut orders = own.counts.iter().filter_map(|(role, count)| Some(count.cmp(other.counts.get(role)?)));
    let first = orders.next()?;
    orders.all(|order| order == first).then(|| first.into())
}

/// Both follow a long rest, and were in their folders until they had rested.
fn have_common_rest(own: &SaveId, other: &SaveId, settle_ms: u64) -> bool {
    let distance = Distance::of(own, other);
    distance.is_near() && distance.pause_ms < settle_ms && rest_ms(own, other) >= settle_ms
}

/// Files of one role have the same number, which is too high for a slot that the program uses again.
fn have_same_number(own: &SaveId, other: &SaveId) -> bool {
    let is_same_number = own.number == other.number && own.number > Some(SLOT_MAX);
    is_same_number && own.shares_role(other) && apart_ms(own, other) < rest_ms(own, other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use SaveOrder::{Earlier, Later, Same};

    fn save(step_in_name: Option<u64>, count: Option<u32>, ended_ms: i64, idle_ms: u64) -> SaveId {
        SaveId {
            step_in_name,
            counts: BTreeMap::from([("shard_#.bin".to_owned(), count.unwrap_or(1))]),
            is_counted: count.is_some(),
            ended_ms,
            idle_ms,
            ..SaveId::default()
        }
    }

    #[test]
    fn saves_of_two_ranks_are_paired_by_step_time_count_or_number() {
        let numbered =
            |number, ended_ms| SaveId { number: Some(number), ..save(None, None, ended_ms, 9_000) };
        for (own, first, expected) in [
            (save(Some(5), None, 0, 0), save(Some(5), None, 60_000, 0), Same),
            (save(Some(4), None, 0, 9_000), save(Some(5), None, 0, 9_000), Earlier),
            // Rank 0 has made one more save at its start.
            (save(None, Some(3), 500, 9_000), save(None, Some(4), 0, 9_000), Same),
            // Saves that follow each other quickly overlap in time with the next one too.
            (save(None, Some(3), 500, 400), save(None, Some(3), 0, 400), Same),
            (save(None, Some(3), 500, 400), save(None, Some(4), 900, 400), Earlier),
            (save(None, None, 900, 2_000), save(None, None, 0, 2_000), Same),
            (save(None, None, 500, 400), save(None, None, 0, 400), Later),
            (numbered(500, 5_000), numbered(500, 0), Same),
            (numbered(1, 5_000), numbered(1, 0), Later),
        ] {
            assert_eq!(order(&own, &first, 1_000), expected, "{own:?} {first:?}");
        }
    }

    #[test]
    fn slow_save_of_a_rank_is_paired_by_its_beginning() {
        let lasting = |began_ms, ended_ms, idle_ms| SaveId {
            began_ms: Some(began_ms),
            ..save(None, None, ended_ms, idle_ms)
        };
        let slow = lasting(100, 60_000, 10_000);
        assert_eq!(evidence(&slow, &lasting(0, 50, 70_000), 1_000), Some(Evidence::Coincidence));
        assert_eq!(order(&slow, &lasting(70_000, 70_050, 70_000), 1_000), Earlier);
    }

    #[test]
    fn counts_that_contradict_each_other_are_no_evidence() {
        let mut own = save(None, Some(3), 0, 0);
        let mut other = own.clone();
        own.counts.insert("state.json".to_owned(), 2);
        other.counts.insert("state.json".to_owned(), 3);
        assert_eq!(by_count(&own, &other), None);
    }

    #[test]
    fn first_saves_are_alike_only_without_other_evidence() {
        let first = SaveId { serial: 1, ..save(None, None, 0, 0) };
        let counted = SaveId { is_counted: true, ..first.clone() };
        let named = SaveId { step_in_name: Some(5), ..first.clone() };
        assert!(first.is_first_like(&counted, 1_000));
        assert!(!counted.is_first_like(&counted, 1_000));
        assert!(!named.is_first_like(&named, 1_000));
        assert!(!first.is_first_like(&SaveId { serial: 2, ..first.clone() }, 1_000));
        assert!(!first.is_first_like(&SaveId { ended_ms: 1_000, ..first.clone() }, 1_000));
    }

    #[test]
    fn late_part_is_recognized_by_its_names_or_its_step() {
        let save = |role: &str, step_in_name: Option<u64>| SaveId {
            step_in_name,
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
        assert!(!SaveId { step_in_name: Some(5), ..save }.has_missed(Some(4_000)));
    }
}
