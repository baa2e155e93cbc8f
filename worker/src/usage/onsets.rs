//! When each metric of an attempt stopped being finite, and what that means for a save. No I/O.

use muster_documents::metric_order::main_losses;
use muster_model::training::guard::{Course, Divergence};
use muster_model::training::protection::{Mark, Metrics};
use std::collections::BTreeMap;

/// Maximum number of metrics that are followed, besides that of the guard.
const FOLLOWED_MAX: usize = 1_024;

/// The beginning of a series of values that are not finite.
#[derive(Debug, Clone)]
struct Onset {
    step: Option<u64>,
    /// The step of the first such series of the metric.
    first_step: Option<u64>,
    follows_finite: bool,
    /// The first save after it, and the first save whose step has reached it. They differ if saves are
    /// committed late, or count in another unit.
    next_save: Option<u64>,
    reaching_save: Option<u64>,
}

#[derive(Debug, Clone, Default)]
struct Followed {
    is_finite: bool,
    onset: Option<Onset>,
}

/// The metrics of one rank.
#[derive(Debug, Clone, Default)]
pub struct Onsets {
    /// The metric of the guard.
    guarded: Option<String>,
    all: BTreeMap<String, Followed>,
}

impl Onsets {
    pub fn new(guarded: Option<String>) -> Self {
        Self { guarded, all: BTreeMap::new() }
    }

    pub fn add(&mut self, name: &str, step: Option<f64>, is_finite: bool) {
        let is_guarded = self.guarded.as_deref() == Some(name);
        if !self.all.contains_key(name) && (is_guarded || self.all.len() < FOLLOWED_MAX) {
            self.all.insert(name.to_owned(), Followed::default());
        }
        // The metric of a guard does not recover.
        let Some(metric) = self.all.get_mut(name).filter(|it| !is_guarded || it.onset.is_none()) else {
            return;
        };
        if !is_finite && (metric.is_finite || metric.onset.is_none()) {
            let step = step.filter(|step| *step >= 0.0).map(|step| step.ceil() as u64);
            metric.onset = Some(Onset {
                step,
                first_step: metric.onset.as_ref().map_or(step, |earlier| earlier.first_step),
                follows_finite: metric.is_finite,
                next_save: None,
                reaching_save: None,
            });
        }
        metric.is_finite = is_finite;
    }

    /// Continues a metric under another name. A guard that has tripped stays so.
    pub fn rename(&mut self, old: &str, new: &str) {
        let has_tripped =
            self.guarded.as_deref() == Some(old) && self.all.get(old).is_some_and(|it| it.onset.is_some());
        if !has_tripped && let Some(metric) = self.all.remove(old) {
            self.all.entry(new.to_owned()).or_insert(metric);
        }
    }

    pub fn guarded(&self) -> Option<&str> {
        self.guarded.as_deref()
    }

    /// The mark of the save of this step.
    pub fn mark(&mut self, save: u64) -> Mark {
        let mut all = Mark { has_metrics: !self.all.is_empty(), ..Mark::default() };
        for (name, metric) in &mut self.all {
            let Some(onset) = &mut metric.onset else { continue };
            // An earlier save that is committed late. A much smaller step may count epochs instead.
            if onset.next_save.is_none() && onset.step.is_some_and(|step| (step / 2..step).contains(&save)) {
                continue;
            }
            let is_next = *onset.next_save.get_or_insert(save) == save;
            let reaches = onset.step <= Some(save) && *onset.reaching_save.get_or_insert(save) == save;
            let is_spoiled = self.guarded.as_ref() == Some(name);
            let turns = (onset.follows_finite || is_spoiled) && (is_next || reaches);
            let own = |applies: bool| if applies { Metrics::of(name) } else { Metrics::default() };
            all = all.with(Mark {
                not_finite: own(!metric.is_finite),
                turned: own(turns),
                step: onset.step.filter(|_| turns),
                is_spoiled,
                has_metrics: true,
                ..Mark::default()
            });
        }
        all
    }

    /// The metric that users need to know of first.
    pub fn gravest(&self, rank: u32) -> Option<Divergence> {
        self.all.keys().filter_map(|name| self.divergence(name, rank)).max_by_key(Divergence::gravity)
    }

    /// The loss, if its last value is not finite and the task has no guard.
    pub fn diverged_loss(&self, rank: u32) -> Option<Divergence> {
        let losses = main_losses(self.all.keys().map(String::as_str));
        let mut all = losses.into_iter().filter_map(|name| self.divergence(name, rank));
        all.find(|found| found.course != Course::Recovered && self.guarded.is_none())
    }

    fn divergence(&self, name: &str, rank: u32) -> Option<Divergence> {
        let metric = self.all.get(name)?;
        let onset = metric.onset.as_ref()?;
        let (course, step) = match (metric.is_finite, onset.follows_finite) {
            _ if self.guarded.as_deref() == Some(name) => (Course::Guarded, onset.step),
            (true, _) => (Course::Recovered, onset.first_step),
            (false, true) => (Course::Lasting, onset.step),
            (false, false) => (Course::NeverFinite, onset.step),
        };
        Some(Divergence { metric: name.to_owned(), step, rank, course })
    }

    /// The metric of the guard, if it has no value yet.
    pub fn unreported(&self) -> Option<String> {
        self.guarded.clone().filter(|name| !self.all.contains_key(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diverged(guarded: Option<&str>) -> Onsets {
        let mut onsets = Onsets::new(guarded.map(str::to_owned));
        for step in 1..=12_u32 {
            for (name, is_finite) in [("bleu", false), ("norm", step != 2), ("loss", step < 10)] {
                onsets.add(name, Some(step.into()), is_finite);
            }
        }
        onsets
    }

    #[test]
    fn nan_marks_the_first_save_that_has_reached_its_step() {
        let mut onsets = diverged(None);
        let steps = [2, 9, 10, 10, 11].map(|save| onsets.mark(save).step);
        assert_eq!(steps, [Some(2), None, Some(10), Some(10), None]);
        let mut onsets = diverged(Some("loss"));
        assert_eq!([9, 10, 11].map(|save| onsets.mark(save).is_spoiled), [false, true, true]);
    }

    #[test]
    fn nan_that_lasts_or_is_guarded_is_named_first() {
        let named = |guarded| diverged(guarded).gravest(0).map(|it| (it.step, it.course));
        assert_eq!(named(None), Some((Some(10), Course::Lasting)));
        assert_eq!(named(Some("norm")), Some((Some(2), Course::Guarded)));
        assert_eq!(diverged(Some("los")).unreported().as_deref(), Some("los"));
    }
}
