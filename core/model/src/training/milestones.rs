//! The older checkpoints that stay besides the newest `keep`, so that a user can go back behind a spike of the
//! loss that was noticed late. No attempt resumes from a milestone by itself.

use super::best::{best_position, better_start, contenders};
use super::lineage::Quality;
use crate::jobs::checkpoint::Checkpoint;
use crate::sort::Order;
use std::cmp::Reverse;

/// Maximum number of milestones of an index.
pub const MILESTONES_MAX: usize = 3;
/// How long they stay after the end of their job, ms.
pub const AFTER_END_MS: u64 = 7 * 24 * 3_600_000;

/// Whether a checkpoint that the rotation removes is worth going back to.
#[must_use]
pub fn may_become_milestone(checkpoint: &Checkpoint) -> bool {
    checkpoint.quality() == Quality::Complete
        && checkpoint.is_stored()
        && checkpoint.origin.is_none()
        && checkpoint.size() > 0
        && !checkpoint.protection.is_set_aside
        && !checkpoint.protection.mark.is_spoiled
}

/// The positions of the milestones that are not among the [`MILESTONES_MAX`] most useful ones. One that is named, or
/// may be the best checkpoint, does not count.
#[must_use]
pub fn surplus(kept: &[Checkpoint]) -> Vec<usize> {
    let in_line = || kept.iter().filter(|it| !it.protection.is_set_aside).map(|it| it.worked_ms);
    let Some(newest_ms) = in_line().max() else { return Vec::new() };
    let contenders = contenders(kept);
    let mut places = spare(kept);
    places.retain(|place| !contenders.contains(place));
    // The youngest first. The later one in the list is the younger one of two with the same time.
    places.reverse();
    places.order_by_key(|place| Reverse(kept[*place].worked_ms));
    // A pinned or protected checkpoint stays in line, and can be older than the milestones.
    let youngest_ms = places.first().map(|place| kept[*place].worked_ms);
    let edge_ms = in_line().filter(|ms| Some(*ms) >= youngest_ms).min().unwrap_or(newest_ms);
    let mut surplus = Vec::new();
    while places.len() > MILESTONES_MAX {
        let times = places.iter().map(|place| kept[*place].worked_ms);
        let points = [edge_ms].into_iter().chain(times).chain([0]);
        let ages: Vec<u64> = points.map(|ms| newest_ms.saturating_sub(ms) + 1).collect();
        surplus.push(places.remove(least_missed(&ages)));
    }
    surplus
}

/// The positions of the checkpoints that only their age keeps. They go a week after the end of their job, and
/// when the store is full.
#[must_use]
pub fn spare(kept: &[Checkpoint]) -> Vec<usize> {
    let best = [best_position(kept), better_start(kept)];
    let is_spare = |place: &usize| {
        kept[*place].protection.is_milestone && !kept[*place].is_named() && !best.contains(&Some(*place))
    };
    (0..kept.len()).filter(is_spare).collect()
}

/// The milestone whose removal costs least. A user needs it if the mistake lies between it and its younger
/// neighbour, which is less likely the further back that is, and would then repeat the work since the older one.
/// `ages` begins with the oldest checkpoint in line, and ends with the start of the run.
fn least_missed(ages: &[u64]) -> usize {
    let cost = |place: &usize| {
        let [younger, own, older] = [0, 1, 2].map(|offset| u128::from(ages[place + offset]));
        own.saturating_sub(younger) * older.saturating_sub(own) / own
    };
    (0..ages.len() - 2).min_by_key(cost).expect("there are more than three")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::search::curve::Real;
    use crate::training::best::{Score, Validation};

    /// The ages of the milestones after this number of saves, in saves, with three in line.
    fn ages_after(saves: u64) -> Vec<u64> {
        let mut kept: Vec<Checkpoint> = Vec::new();
        for step in 1..=saves {
            kept.push(Checkpoint { step, worked_ms: step * 60_000, ..Checkpoint::default() });
            if let Some(rotated) = kept.iter_mut().find(|it| it.step + 3 == step) {
                rotated.protection.set_aside();
                rotated.protection.is_milestone = true;
            }
            if let [place] = surplus(&kept)[..] {
                kept.remove(place);
            }
        }
        spare(&kept).into_iter().rev().map(|place| saves - kept[place].step).collect()
    }

    #[test]
    fn milestones_reach_further_back_as_a_run_goes_on() {
        assert_eq!(ages_after(5), [3, 4]);
        for saves in (15..400).chain([5_000]) {
            let ages = ages_after(saves);
            assert_eq!(ages.len(), MILESTONES_MAX, "{saves}");
            assert!(ages[2] * 5 >= saves * 2, "one is far back: {saves} {ages:?}");
            assert!(ages[1] * 5 >= saves, "one is between: {saves} {ages:?}");
            assert!(ages[0] * 5 <= saves * 2, "one is near: {saves} {ages:?}");
        }
    }

    #[test]
    fn milestones_that_are_named_or_the_best_are_neither_spare_nor_surplus() {
        let save = |step| Checkpoint { step, worked_ms: step * 60_000, ..Checkpoint::default() };
        let mut kept: Vec<Checkpoint> = (1..=7).map(save).collect();
        for older in &mut kept[..6] {
            older.protection.set_aside();
            older.protection.is_milestone = true;
        }
        assert_eq!((spare(&kept).len(), surplus(&kept).len()), (6, 3));
        kept[0].protection.is_pinned = true;
        // The second one is beaten only by a value that is not final.
        for (place, value) in [(1, 0.5), (2, 0.1)] {
            let score = Score { value: Real::of(value), is_final: false };
            kept[place].validation = Some(Box::new(Validation { score, ..Validation::default() }));
        }
        assert_eq!((spare(&kept), surplus(&kept)), (vec![1, 3, 4, 5], vec![]));
    }
}
