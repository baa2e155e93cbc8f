//! Where a program stands in its training, as its worker sees it, and whether that continues a checkpoint.
//!
//! A checkpoint keeps the bearing of its save. The step of the checkpoint cannot serve for this, because the
//! worker raises it above the last one if the names of the saves go back. What follows from a program that
//! does not continue is in [`super::setback`].

use super::setback::Symptom;
use crate::compat::version::Rules;
use crate::jobs::checkpoint::Checkpoint;
use muster_format::Stored;

/// Programs that write in turn to `ckpt-0`, `ckpt-1` and so on have no higher number.
pub const SLOT_MAX: u64 = 3;

/// The number in the name of a save, or the step of a commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct SaveNumber {
    pub number: u64,
    /// A hash of the rest of the name. The saves of another phase or fold have their own count.
    pub series: u32,
    /// Whether it is known to be a step. Otherwise it may be a slot, a score or a process ID.
    pub is_step: bool,
}

/// The steps of the first metric that an attempt has reported with two of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct MetricSteps {
    /// A hash of the name of the metric.
    pub metric: u32,
    /// Its second step. The first one proves nothing: many programs report step 0 in each run. A checkpoint has
    /// the lowest one of all attempts that led to it, and so the beginning of the training.
    pub second: u64,
    /// Its newest step when the worker first saw it. A program that repeats its history is past that by then.
    pub seen: u64,
    /// Its highest step. A commit comes later than its save, so this can be beyond the save.
    pub reached: u64,
}

/// What the worker of a rank knows about the position of its program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Bearing {
    /// The first and the newest save of the attempt. A checkpoint has the first one of the whole count.
    pub first: Option<SaveNumber>,
    pub newest: Option<SaveNumber>,
    pub steps: Option<MetricSteps>,
    /// It is certain that no process has opened a file of the resumed checkpoint. With `checkpoint.dir`: the
    /// program has replaced a restored save, and has read none.
    pub is_unopened: bool,
    /// The program commits by itself, and so states its steps.
    pub commits_itself: bool,
    /// It is certain that the program has read a restored save.
    pub is_opened: bool,
}

/// What a worker tells about an attempt that has resumed, apart from its saves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct ResumeNews {
    pub bearing: Bearing,
    /// The name of the best checkpoint, if the resumed one names it and the attempt lacks it.
    pub missing_best: Option<String>,
}

impl Bearing {
    /// The bearing of two ranks. Often only one of them loads the checkpoint or reports metrics.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            first: self.first.or(other.first),
            newest: self.newest.or(other.newest),
            steps: self.steps.or(other.steps),
            is_unopened: self.is_unopened && other.is_unopened,
            commits_itself: self.commits_itself || other.commits_itself,
            is_opened: self.is_opened || other.is_opened,
        }
    }

    /// Whether the metrics show work after the save with the bearing `resumed`. A program that only repeats its
    /// history reports no step beyond it, and all of them at once.
    #[must_use]
    pub fn has_advanced(&self, resumed: &Self) -> bool {
        let Some(new) = self.steps else { return false };
        let Some(old) = resumed.steps.filter(|old| old.metric == new.metric) else { return true };
        new.second > old.second || new.reached > old.reached || new.reached > new.seen
    }

    /// The bearing for a checkpoint that follows the one with the bearing `before`.
    #[must_use]
    pub fn after(mut self, before: Self, rules: Rules) -> Self {
        if let (Some(own), Some(old)) = (&mut self.first, before.first)
            && own.series == old.series
            && rules.setbacks_are_exact()
        {
            *own = old;
        }
        if let (Some(own), Some(old)) = (&mut self.steps, before.steps)
            && own.metric == old.metric
        {
            own.second = own.second.min(old.second);
        }
        self
    }

    /// Why the program does not continue the last of the `kept` checkpoints. `None` if it may do so.
    #[must_use]
    pub fn symptom(&self, kept: &[Checkpoint], has_saved: bool, rules: Rules) -> Option<Symptom> {
        let resumed = kept.last()?;
        // A checkpoint without bytes has nothing to read.
        let is_unopened = self.is_unopened && resumed.size() > 0;
        let unopened = if self.commits_itself { Symptom::OnlyStep } else { Symptom::Unopened };
        self.earlier_name(kept, rules)
            .map(|(from, to)| Symptom::StepsBack { from, to })
            .or_else(|| self.earlier_metric(&resumed.protection.mark.bearing, is_unopened))
            .or((is_unopened && has_saved).then_some(unopened))
    }

    /// From which number to which the names of the saves have gone back. A number that no word calls a step may
    /// name a sample, and those come in any order. So it counts only if it is saved for the second time.
    #[must_use]
    pub fn earlier_name(&self, kept: &[Checkpoint], rules: Rules) -> Option<(u64, u64)> {
        let resumed = kept.last()?;
        let new = self.first?;
        let old = resumed.protection.mark.bearing.newest.filter(|old| old.series == new.series)?;
        let numbers: Vec<u64> = kept
            .iter()
            .filter(|it| it.saver() == resumed.saver() && it.quality() == resumed.quality())
            .filter(|it| !it.protection.is_milestone && !it.protection.is_retired)
            .filter_map(|it| it.protection.mark.bearing.newest)
            .filter(|it| it.series == old.series)
            .map(|it| it.number)
            .collect();
        let has_grown = numbers.first() < numbers.last() && old.number > SLOT_MAX;
        let counts = numbers.is_sorted() && (old.is_step || has_grown);
        let saved = kept.iter().map(|it| it.protection.mark.bearing).flat_map(|it| [it.first, it.newest]);
        let mut earlier = saved.flatten().filter(|it| it.series == old.series && it.number < old.number);
        let repeats = earlier.any(|it| it == new || Some(it) == self.newest);
        let is_step_back = old.is_step || repeats || !rules.setbacks_are_exact();
        (counts && is_step_back && new.number < old.number).then_some((old.number, new.number))
    }

    /// The metrics of a program that resumes are often below those at its last commit. So they only count if
    /// they begin where the training began.
    fn earlier_metric(&self, resumed: &Self, is_unopened: bool) -> Option<Symptom> {
        let new = self.steps?;
        let old = resumed.steps.filter(|old| old.metric == new.metric)?;
        // A save from before the second step leads to the same steps as a new start.
        let is_early = resumed.newest.is_some_and(|save| save.is_step && save.number < old.second);
        let shown = if is_unopened { new.second } else { new.seen };
        (new.second <= old.second && shown < old.reached && !is_early)
            .then_some(Symptom::StepsBack { from: old.reached, to: new.second })
    }
}

/// A short hash for [`SaveNumber::series`] and [`MetricSteps::metric`].
#[must_use]
pub fn name_hash(name: &str) -> u32 {
    blake3::hash(name.as_bytes()).as_bytes().first_chunk().copied().map_or(0, u32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compat::version::{BASELINE, CURRENT};
    use crate::ids::Token;
    use crate::jobs::checkpoint::Part;
    use crate::training::protection::{Mark, Protection};

    fn checkpoint(bearing: Bearing) -> Checkpoint {
        Checkpoint {
            step: 1,
            token: Token(1),
            attempt: 1,
            parts: vec![Part { size: 1, files: 1, ..Part::default() }],
            protection: Protection { mark: Mark { bearing, ..Mark::default() }, ..Protection::default() },
            ..Checkpoint::default()
        }
    }

    fn named(number: u64, is_step: bool) -> Bearing {
        let save = Some(SaveNumber { number, series: 7, is_step });
        Bearing { first: save, newest: save, ..Bearing::default() }
    }

    fn reported(second: u64, seen: u64, reached: u64) -> Bearing {
        Bearing { steps: Some(MetricSteps { metric: 7, second, seen, reached }), ..Bearing::default() }
    }

    #[test]
    fn names_go_back_only_if_they_count_steps() {
        for (case, old, is_step, new, goes_back) in [
            ("starts over", &[9_000][..], true, 10, true),
            ("continues", &[9_000], true, 9_010, false),
            ("saves the same step again", &[9_000], true, 9_000, false),
            ("a plain number that is saved again", &[70, 80, 90], false, 70, true),
            ("results in no order", &[11, 14, 16], false, 2, false),
            ("a result between earlier ones", &[11, 14, 16], false, 12, false),
            ("a plain number alone", &[90], false, 10, false),
            ("slots", &[0, 1, 2], false, 0, false),
            ("a loss", &[90, 80, 70], false, 60, false),
            ("steps of each epoch", &[90, 10, 50], true, 10, false),
        ] {
            let kept: Vec<_> = old.iter().map(|number| checkpoint(named(*number, is_step))).collect();
            assert_eq!(
                named(new, is_step).symptom(&kept, true, CURRENT.rules()).is_some(),
                goes_back,
                "{case}"
            );
        }
        let other =
            Bearing { first: Some(SaveNumber { number: 1, series: 8, is_step: true }), ..named(1, true) };
        assert_eq!(
            other.symptom(&[checkpoint(named(9_000, true))], true, CURRENT.rules()),
            None,
            "another phase"
        );
    }

    #[test]
    fn plain_number_is_known_again_after_its_checkpoint_is_gone() {
        let rules = CURRENT.rules();
        let kept = [100, 120].map(|number| checkpoint(named(number, false).after(named(20, false), rules)));
        assert_eq!(named(20, false).earlier_name(&kept, rules), Some((120, 20)));
        assert_eq!(named(40, false).earlier_name(&kept, rules), None);
        let later = Bearing { first: named(40, false).first, ..named(100, false) };
        assert_eq!(later.earlier_name(&kept, rules), Some((120, 40)));
        assert_eq!(named(40, false).earlier_name(&kept, BASELINE.rules()), Some((120, 40)));
    }

    #[test]
    fn metrics_go_back_only_if_they_begin_as_the_training_did() {
        let old = reported(2, 5, 150);
        for (case, new, goes_back) in [
            ("starts over", reported(2, 9, 400), true),
            ("the commit came 50 steps after the save", reported(102, 105, 110), false),
            ("repeats its history", reported(2, 151, 160), false),
            ("is fast, and has opened nothing", Bearing { is_unopened: true, ..reported(2, 400, 400) }, true),
        ] {
            assert_eq!(
                new.symptom(&[checkpoint(old)], false, CURRENT.rules()).is_some(),
                goes_back,
                "{case}"
            );
        }
        let later = checkpoint(reported(102, 105, 300).after(old, CURRENT.rules()));
        assert_eq!(
            reported(102, 105, 110).symptom(&[later], false, CURRENT.rules()),
            None,
            "the beginning is inherited"
        );
        let at_start = checkpoint(Bearing { steps: old.steps, ..named(0, true) });
        assert_eq!(reported(2, 9, 9).symptom(&[at_start], false, CURRENT.rules()), None);
    }

    #[test]
    fn unopened_checkpoint_counts_with_a_save_and_if_no_rank_has_read_it() {
        let unopened = Bearing { is_unopened: true, ..Bearing::default() };
        let mut kept = [checkpoint(Bearing::default())];
        assert_eq!(unopened.symptom(&kept, true, CURRENT.rules()), Some(Symptom::Unopened));
        assert_eq!(unopened.symptom(&kept, false, CURRENT.rules()), None);
        assert_eq!(unopened.with(Bearing::default()).symptom(&kept, true, CURRENT.rules()), None);
        assert_eq!(
            Bearing { commits_itself: true, ..unopened }.symptom(&kept, true, CURRENT.rules()),
            Some(Symptom::OnlyStep)
        );
        kept[0].parts[0].size = 0;
        assert_eq!(unopened.symptom(&kept, true, CURRENT.rules()), None);
    }
}
