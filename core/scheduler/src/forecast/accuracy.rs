//! How good past estimates were: compares the first range that was stated for a task with its start.

use super::Estimate;
use muster_model::ids::{JobId, TaskNo};
use muster_model::time::Tick;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of stated ranges whose tasks have not started. Those of the oldest jobs are forgotten.
const STATED_MAX: usize = 10_000;
/// Number of starts that count.
const STARTS_MAX: usize = 200;

/// The stated ranges, and whether the newest starts were within theirs.
#[derive(Debug, Clone, Default)]
pub struct Accuracy {
    stated: BTreeMap<(JobId, TaskNo), (Tick, Tick)>,
    were_within: VecDeque<bool>,
}

impl Accuracy {
    /// A user was told this estimate. Only the first one counts, because later ones are easier.
    pub fn on_stated(&mut self, job: JobId, task: TaskNo, estimate: &Estimate) {
        self.stated.entry((job, task)).or_insert((estimate.earliest, estimate.latest));
        if self.stated.len() > STATED_MAX {
            self.stated.pop_first();
        }
    }

    /// An index of the task was placed.
    pub fn on_placed(&mut self, job: JobId, task: TaskNo, now: Tick) {
        let Some((earliest, latest)) = self.stated.remove(&(job, task)) else { return };
        if self.were_within.len() >= STARTS_MAX {
            self.were_within.pop_front();
        }
        self.were_within.push_back((earliest..=latest).contains(&now));
    }

    /// Number of the newest starts that were within their range, and number of all of them.
    #[must_use]
    pub fn within(&self) -> (u64, u64) {
        (self.were_within.iter().filter(|was| **was).count() as u64, self.were_within.len() as u64)
    }
}
