//! The learning curve of a trial in bounded space, and the rule that stops a trial early.
//! `muster-bench search` measures the rule.

use super::table::Search;
use muster_format::Stored;

const POINTS_MAX: usize = 48;
/// A trial with fewer reports is never pruned.
const REPORTS_MIN: usize = 5;

/// The bits of a floating-point number, which can be stored and compared for equality.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Stored)]
pub struct Real(u64);

impl Real {
    #[must_use]
    pub fn of(value: f64) -> Self {
        Self(value.to_bits())
    }

    #[must_use]
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Stored)]
pub struct Curve {
    /// Rising steps, each with the lowest [`Search::loss`] until then.
    points: Vec<(Real, Real)>,
    /// The last value of the metric, which may be NaN.
    last: Option<Real>,
    /// The reports have no `step`, so they are counted.
    is_counted: bool,
}

impl Curve {
    /// Adds a report. `value` is `None` if it is not finite.
    pub fn add(&mut self, search: &Search, step: Option<f64>, value: Option<f64>) {
        self.is_counted |= step.is_none();
        self.last = Some(Real::of(value.unwrap_or(f64::NAN)));
        let step = step.unwrap_or_else(|| self.step().unwrap_or(0.0) + 1.0);
        self.push(step, value.map_or(f64::INFINITY, |value| search.loss(value)));
    }

    /// The last value is not known, so the trial cannot win.
    pub fn forget_value(&mut self) {
        self.last = Some(Real::of(f64::NAN));
    }

    /// The name of the metric is ambiguous, so no point counts, also none of an earlier attempt.
    pub fn withdraw(&mut self) {
        self.forget_value();
        self.points.clear();
        self.is_counted = true;
    }

    /// Whether this curve of one attempt is the result of [`Curve::withdraw`].
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.is_counted && self.points.is_empty()
    }

    /// A step that is repeated replaces all from there on.
    fn push(&mut self, step: f64, loss: f64) {
        self.points.retain(|point| point.0.get() < step);
        let lowest = self.at(step);
        self.points.push((Real::of(step), Real::of(if loss < lowest { loss } else { lowest })));
        if self.points.len() > POINTS_MAX {
            // The remaining points are evenly spaced on a logarithmic scale.
            let since = |i: usize| self.points[i].0.get() - self.points[0].0.get();
            let closeness = |i: usize| (since(i - 1) / since(i + 1)).abs();
            let densest = (1..POINTS_MAX).max_by(|a, b| closeness(*a).total_cmp(&closeness(*b)));
            self.points.remove(densest.unwrap_or(1));
        }
    }

    /// This curve followed by that of an attempt that has resumed from a checkpoint.
    #[must_use]
    pub fn continued(mut self, later: &Self) -> Self {
        self.last = later.last.or(self.last);
        if later.is_counted {
            // The count has started again, so the trial cannot be compared any more.
            self.points.clear();
        } else {
            later.points.iter().for_each(|(step, loss)| self.push(step.get(), loss.get()));
        }
        self
    }

    #[must_use]
    pub fn is_reported(&self) -> bool {
        self.last.is_some()
    }

    /// The last value, if it is finite.
    #[must_use]
    pub fn value(&self) -> Option<f64> {
        self.last.map(Real::get).filter(|value| value.is_finite())
    }

    #[must_use]
    pub fn step(&self) -> Option<f64> {
        self.points.last().map(|point| point.0.get())
    }

    /// The lowest loss until this step. Between two points it is too high, which only delays a stop.
    #[must_use]
    pub fn at(&self, step: f64) -> f64 {
        let before = &self.points[..self.points.partition_point(|point| point.0.get() <= step)];
        before.last().map_or(f64::INFINITY, |point| point.1.get())
    }

    /// Whether a rival was further ahead at the same step than this trial has improved in the second half of
    /// its steps. The scale of the metric does not matter, and no curve loses against itself.
    ///
    /// The last value wins a search, so a rival that has become worse since its best one counts with its last.
    pub fn loses<'a>(&self, search: &Search, mut rivals: impl Iterator<Item = &'a Self>) -> bool {
        let Some(step) = self.step().filter(|_| self.points.len() >= REPORTS_MIN) else { return false };
        let (now, half) = (self.at(step), self.at(step / 2.0));
        let hope = if now.is_finite() { now - (half - now) } else { now };
        rivals
            .any(|rival| rival.value().is_some_and(|last| search.loss(last) < hope) && rival.at(step) < hope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn curve(steps: std::ops::RangeInclusive<u32>, floor: f64) -> Curve {
        let mut curve = Curve::default();
        for step in steps.map(f64::from) {
            curve.add(&Search::default(), Some(step), Some(floor + 1.0 / step).filter(|it| it.is_finite()));
        }
        curve
    }

    #[test]
    fn search_compares_trials_at_equal_steps() {
        let far = curve(1..=5_000, 0.0);
        let loses = |trial: Curve| trial.loses(&Search::default(), [&far].into_iter());
        assert_eq!(far.points.len(), POINTS_MAX);
        assert!(!loses(curve(1..=6, 0.0)) && !loses(curve(1..=4, 9.0)));
        assert!(loses(curve(1..=5, 1.0)) && loses(curve(1..=5, f64::NAN)));
        assert!(!loses(curve(20..=30, 1.0)));
        assert!(loses(curve(1..=22, 1.0).continued(&curve(20..=30, 1.0))));
    }

    #[test]
    fn search_ignores_a_rival_that_has_overfitted() {
        let overfitted = curve(1..=3, 0.0).continued(&curve(4..=9, 5.0));
        assert!(!curve(1..=9, 1.0).loses(&Search::default(), [&overfitted].into_iter()));
    }

    #[test]
    fn search_ignores_a_rival_that_has_diverged() {
        let diverged = curve(1..=9, 0.0).continued(&curve(10..=10, f64::NAN));
        assert!(!curve(1..=9, 1.0).loses(&Search::default(), [&diverged].into_iter()));
    }
}
