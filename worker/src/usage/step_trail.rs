//! Follows the steps of one metric of an attempt, which show whether the program has started over. Metrics
//! count in different units, so it is the first one that has two steps. No I/O.

use muster_model::training::bearing::{MetricSteps, name_hash};
use std::collections::BTreeMap;

/// Maximum number of metrics that wait for their second step.
const WAITING_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct StepTrail {
    /// The first step of each metric, until one is followed.
    first: BTreeMap<String, u64>,
    followed: Option<(String, MetricSteps)>,
    is_seen: bool,
    /// Its steps have returned to their beginning, so they count within an epoch or a phase.
    is_cyclic: bool,
}

impl StepTrail {
    pub fn add(&mut self, name: &str, step: f64) {
        let step = step as u64;
        if let Some((followed, steps)) = &mut self.followed {
            if followed == name {
                // Processes that share the file can be a step apart.
                self.is_cyclic |= step <= steps.second && steps.reached > steps.second.saturating_add(2);
                steps.reached = steps.reached.max(step);
            }
        } else if self.first.get(name).is_some_and(|first| *first < step) {
            let steps = MetricSteps { metric: name_hash(name), second: step, seen: step, reached: step };
            self.followed = Some((name.to_owned(), steps));
        } else if self.first.len() < WAITING_MAX {
            self.first.insert(name.to_owned(), step);
        }
    }

    /// The steps after a read of the file.
    pub fn steps(&mut self) -> Option<MetricSteps> {
        let (_, steps) = self.followed.as_mut()?;
        if !std::mem::replace(&mut self.is_seen, true) {
            steps.seen = steps.reached;
        }
        // Steps that repeat themselves show that the program works, but not how far it has come.
        Some(if self.is_cyclic { MetricSteps { metric: 0, reached: 0, ..*steps } } else { *steps })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_trail_follows_the_first_metric_with_two_steps() {
        let mut trail = StepTrail::default();
        trail.add("hp_metric", 0.0);
        trail.add("loss", 101.0);
        assert_eq!(trail.steps(), None);
        for (name, step) in [("loss", 102.0), ("epoch", 1.0), ("epoch", 2.0), ("loss", 103.0)] {
            trail.add(name, step);
        }
        let seen = MetricSteps { metric: name_hash("loss"), second: 102, seen: 103, reached: 103 };
        assert_eq!(trail.steps(), Some(seen));
        trail.add("loss", 200.0);
        assert_eq!(trail.steps(), Some(MetricSteps { reached: 200, ..seen }));
        trail.add("loss", 101.0);
        assert_eq!(trail.steps().map(|steps| steps.reached), Some(0), "it counts within an epoch");
    }
}
