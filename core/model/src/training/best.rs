//! The best checkpoint of an index: the one with the best value of its validation metric. Out of scope: which
//! metric that is, and which value belongs to a save. The worker decides both, because it sees their order.

use super::lineage::Quality;
use crate::jobs::checkpoint::Checkpoint;
use crate::search::curve::Real;
use muster_format::Stored;
use std::cmp::Reverse;

/// The validation metric of a task, as one rank reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Goal {
    pub metric: String,
    pub is_max: bool,
    pub rank: u32,
}

/// The value of the validation metric for a save.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Score {
    /// It may be NaN.
    pub value: Real,
    /// Otherwise the value is from before the save, and the program may still report that of the save itself.
    pub is_final: bool,
}

/// What a checkpoint keeps of its validation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Validation {
    pub goal: Goal,
    pub score: Score,
}

/// A rank's report about the last saves of its attempt. A value often follows its save, so workers repeat it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct SaveScores {
    pub goal: Goal,
    /// By the step of the checkpoint.
    pub scores: Vec<(u64, Score)>,
    /// The rank knows no save, so the steps are those of its metrics.
    pub has_metric_steps: bool,
}

impl Validation {
    /// Whether it takes the place of what is `known` about its checkpoint. The lowest rank counts.
    #[must_use]
    pub fn replaces(&self, known: Option<&Self>) -> bool {
        known.is_none_or(|known| {
            let is_update = known.goal.rank == self.goal.rank && !known.score.is_final && known != self;
            is_update || self.goal.rank < known.goal.rank
        })
    }

    /// The value, with the sign that makes the lowest one the best.
    #[must_use]
    pub fn loss(&self) -> f64 {
        if self.goal.is_max { -self.score.value.get() } else { self.score.value.get() }
    }
}

/// The validation of a checkpoint that can be the best one. The start of a job cannot, because the job may validate
/// on other data.
fn competing(checkpoint: &Checkpoint) -> Option<&Validation> {
    reliable(checkpoint).filter(|_| checkpoint.origin.is_none())
}

/// The validation of a checkpoint, if a user can rely on both.
#[must_use]
pub fn reliable(checkpoint: &Checkpoint) -> Option<&Validation> {
    let validation = checkpoint.validation.as_deref()?;
    let mark = &checkpoint.protection.mark;
    // A value from before the save says nothing about weights that have diverged since.
    let is_outdated = !validation.score.is_final && !mark.turned.is_empty();
    let is_usable = checkpoint.quality() == Quality::Complete
        && checkpoint.is_stored()
        && !checkpoint.protection.is_retired
        && !mark.is_spoiled;
    (is_usable && !is_outdated && validation.loss().is_finite()).then_some(validation)
}

/// The position of the best one by this metric. Of equal ones it is the newest, which takes no extra space. That
/// need not be the last in the list, where milestones precede pinned checkpoints.
fn best_by(kept: &[Checkpoint], metric: &str) -> Option<usize> {
    let all = kept.iter().enumerate().filter_map(|(place, it)| Some((place, competing(it)?)));
    let of_metric = all.filter(|(_, validation)| validation.goal.metric == metric);
    let age = |place: usize| Reverse((kept[place].token, kept[place].step, place));
    let best = of_metric
        .min_by(|(one, a), (other, b)| a.loss().total_cmp(&b.loss()).then(age(*one).cmp(&age(*other))));
    best.map(|(place, _)| place)
}

/// The position of [`best`].
#[must_use]
pub fn best_position(kept: &[Checkpoint]) -> Option<usize> {
    let newest = kept.iter().rev().find_map(competing)?;
    best_by(kept, &newest.goal.metric)
}

/// The best of the kept checkpoints of an index, by the metric of the newest one that has a value.
#[must_use]
pub fn best(kept: &[Checkpoint]) -> Option<&Checkpoint> {
    best_position(kept).map(|place| &kept[place])
}

/// The position of the checkpoint from which the job has started, if that has a better value of the same metric than
/// [`best`]. It stays as the best one does, so that users see it.
#[must_use]
pub fn better_start(kept: &[Checkpoint]) -> Option<usize> {
    let place = kept.iter().position(|it| it.origin.is_some())?;
    let start = reliable(&kept[place])?;
    let own = competing(best(kept)?)?;
    let is_comparable = start.goal.metric == own.goal.metric && start.goal.is_max == own.goal.is_max;
    (is_comparable && start.loss() < own.loss()).then_some(place)
}

/// The positions of the checkpoints that are the best one, or can still turn out to be: the best by the metric of
/// an earlier attempt, and the one that the newest value has beaten, if that is not final. Also a [`better_start`].
#[must_use]
pub fn contenders(kept: &[Checkpoint]) -> Vec<usize> {
    let mut metrics: Vec<&str> =
        kept.iter().filter_map(competing).map(|it| it.goal.metric.as_str()).collect();
    metrics.dedup();
    let mut places: Vec<usize> = metrics.into_iter().filter_map(|metric| best_by(kept, metric)).collect();
    let newest = kept.iter().enumerate().rev().find_map(|(place, it)| Some((place, competing(it)?)));
    if let Some((place, open)) = newest.filter(|(_, it)| !it.score.is_final) {
        places.extend(best_by(&kept[..place], &open.goal.metric));
    }
    places.extend(better_start(kept));
    places
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::checkpoint::Part;
    use crate::training::grade::{Doubt, DoubtKind};
    use crate::training::protection::Metrics;

    fn validation(metric: &str, value: f64) -> Validation {
        let goal = Goal { metric: metric.to_owned(), is_max: metric == "val_acc", rank: 1 };
        Validation { goal, score: Score { value: Real::of(value), is_final: true } }
    }

    fn scored(metric: &str, value: f64) -> Checkpoint {
        let validation = Some(Box::new(validation(metric, value)));
        Checkpoint { validation, parts: vec![Part::default()], ..Checkpoint::default() }
    }

    fn reopen(checkpoint: &mut Checkpoint) {
        checkpoint.validation.as_mut().expect("scored").score.is_final = false;
    }

    #[test]
    fn best_checkpoint_of_equal_ones_is_the_newest_wherever_it_is_listed() {
        let kept = [16, 1].map(|step| Checkpoint { step, ..scored("val_loss", 0.5) });
        assert_eq!(best_position(&kept), Some(0));
    }

    #[test]
    fn best_checkpoint_has_the_best_finite_value_and_is_the_last_of_equal_ones() {
        for (metric, values, expected) in [
            ("val_loss", &[0.5, -0.2, 0.3][..], Some(1)),
            ("val_acc", &[0.5, 0.9, 0.3], Some(1)),
            ("val_acc", &[0.9, 0.9, 0.3], Some(1)),
            ("val_acc", &[0.5, f64::NAN, f64::INFINITY], Some(0)),
            ("val_loss", &[f64::NAN], None),
        ] {
            let kept: Vec<_> = values.iter().map(|value| scored(metric, *value)).collect();
            assert_eq!(best(&kept), expected.map(|place| &kept[place]), "{metric} {values:?}");
            assert_eq!(best_position(&kept), expected);
        }
        assert_eq!(best(&[Checkpoint::default()]), None);
    }

    #[test]
    fn best_checkpoint_is_one_that_a_user_can_rely_on() {
        let best_after = |change: fn(&mut Checkpoint)| {
            let mut kept = [scored("val_loss", 0.5), scored("val_loss", 0.1)];
            change(&mut kept[1]);
            best_position(&kept)
        };
        assert_eq!(best_after(|it| it.parts[0].copies.is_pending = true), Some(0));
        assert_eq!(best_after(|it| it.protection.is_retired = true), Some(0));
        assert_eq!(best_after(|it| it.protection.mark.is_spoiled = true), Some(0));
        assert_eq!(
            best_after(|it| it.grade.doubt = Some(Doubt { kind: DoubtKind::NoSave, file: String::new() })),
            Some(0)
        );
        assert_eq!(best_after(reopen), Some(1));
        assert_eq!(best_after(|it| it.protection.mark.turned = Metrics::of("loss")), Some(1));
        let diverged = |it: &mut Checkpoint| {
            reopen(it);
            it.protection.mark.turned = Metrics::of("loss");
        };
        assert_eq!(best_after(diverged), Some(0));
    }

    #[test]
    fn best_checkpoint_has_contenders_of_another_metric_and_behind_an_open_value() {
        let mut kept = [("val_acc", 0.9), ("val_acc", 0.8), ("val_loss", 0.4), ("val_loss", 0.3)]
            .map(|(metric, value)| scored(metric, value));
        assert_eq!((best_position(&kept), contenders(&kept)), (Some(3), vec![0, 3]));
        reopen(&mut kept[3]);
        assert_eq!(contenders(&kept), [0, 3, 2]);
    }

    #[test]
    fn best_checkpoint_is_never_the_start_which_stays_while_it_is_better() {
        for (metric, value, expected) in
            [("val_loss", 1.5, Some(0)), ("val_loss", 0.5, None), ("dev_loss", 1.5, None)]
        {
            let start = Checkpoint { origin: Some(crate::ids::JobId(1)), ..scored("val_loss", 0.5) };
            let kept = [start, scored(metric, value)];
            assert_eq!((best_position(&kept), better_start(&kept)), (Some(1), expected));
            assert_eq!(contenders(&kept).contains(&0), expected.is_some());
            assert_eq!(best_position(&kept[..1]), None);
        }
    }

    #[test]
    fn validation_is_replaced_while_it_is_open_and_by_a_lower_rank() {
        let of = |rank, value, is_final| {
            let mut one = validation("val_loss", value);
            (one.goal.rank, one.score.is_final) = (rank, is_final);
            one
        };
        let new = of(1, 0.2, false);
        assert!(new.replaces(None));
        for (known, expected) in [
            (of(1, 0.5, false), true),
            (of(1, 0.2, false), false),
            (of(1, 0.5, true), false),
            (of(0, 0.5, false), false),
            (of(2, 0.5, true), true),
        ] {
            assert_eq!(new.replaces(Some(&known)), expected, "{known:?}");
        }
    }
}
