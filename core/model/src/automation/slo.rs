//! Service levels of jobs and queues: objectives, and the runs that have met or missed them.

use super::notify::Subscription;
use crate::ids::JobId;
use crate::time::{Stamp, Tick};
use crate::values::duration::Millis;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// Maximum number of jobs and queues with a service level.
pub const LEVELS_MAX: usize = 10_000;
/// The target 100 %. Targets are hundredths of a per cent.
pub const ALL_RUNS: u32 = 10_000;
/// Number of parts of a window. The runs of a part leave the window together.
const PARTS: u64 = 60;

/// Whose service level it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum SloId {
    /// The jobs with this name that have `slo:`.
    Job { namespace: String, name: String },
    /// The jobs of the queue and of those below it.
    Queue(String),
}

/// What is measured.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Measure {
    /// Longest time from the submission to the first placement, ms.
    QueueWait(u64),
    /// Longest time from the first placement to the end, ms.
    Duration(u64),
    SuccessRate,
    /// Greatest age of the newest version of a collection.
    Freshness {
        collection: String,
        within_ms: u64,
    },
}

impl Measure {
    /// The field in a job file.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// A measure, and the part of the runs in a window that have to meet it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Objective {
    pub measure: Measure,
    pub target: u32,
    pub window_ms: u64,
}

impl Objective {
    /// The objective for people.
    #[must_use]
    pub fn goal(&self) -> String {
        let percent = format!("{}.{:02}", self.target / 100, self.target % 100);
        let runs = match self.target {
            ALL_RUNS => "all runs".to_owned(),
            _ => format!("{}% of runs", percent.trim_end_matches('0').trim_end_matches('.')),
        };
        match &self.measure {
            Measure::QueueWait(ms) => format!("{runs} start within {}", Millis(*ms)),
            Measure::Duration(ms) => format!("{runs} take at most {}", Millis(*ms)),
            Measure::SuccessRate => format!("{runs} succeed"),
            Measure::Freshness { collection, within_ms } => {
                format!("{collection} is at most {} old", Millis(*within_ms))
            }
        }
    }
}

/// The runs of a part of the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Part {
    pub begin: Tick,
    pub runs: u64,
    pub missed: u64,
}

/// An objective and how it is met.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Tracked {
    pub objective: Objective,
    pub since: Tick,
    /// Oldest first.
    pub parts: Vec<Part>,
    pub breached: Option<Stamp>,
    pub breaches: u64,
}

impl Tracked {
    /// The runs in the window, and those of them that missed the objective.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        self.parts.iter().fold((0, 0), |(runs, missed), part| (runs + part.runs, missed + part.missed))
    }

    /// Whether a part has left the window.
    #[must_use]
    pub fn has_old_runs(&self, now: Tick) -> bool {
        self.parts.first().is_some_and(|part| now.since(part.begin) > self.objective.window_ms)
    }

    /// Removes old runs, and adds one if `is_met` tells its result. Returns whether the objective is breached
    /// now. Without allowed misses, the newest run decides.
    pub fn count(&mut self, now: Tick, is_met: Option<bool>) -> bool {
        let window_ms = self.objective.window_ms;
        self.parts.retain(|part| now.since(part.begin) <= window_ms);
        if let Some(is_met) = is_met {
            if self.parts.last().is_none_or(|part| now.since(part.begin) > window_ms / PARTS) {
                self.parts.push(Part { begin: now, runs: 0, missed: 0 });
            }
            if let Some(part) = self.parts.last_mut() {
                part.runs += 1;
                part.missed += u64::from(!is_met);
            }
        }
        let (runs, missed) = self.counts();
        match ALL_RUNS.saturating_sub(self.objective.target) {
            0 => missed > 0 && is_met.map_or(self.breached.is_some(), |is_met| !is_met),
            allowed => missed * u64::from(ALL_RUNS) > runs * u64::from(allowed),
        }
    }

    /// The runs for people, as in `2 of 40 runs in 7d missed it`.
    #[must_use]
    pub fn detail(&self) -> String {
        let ((runs, missed), window) = (self.counts(), Millis(self.objective.window_ms));
        format!("{missed} of {runs} run{} in {window} missed it", if runs == 1 { "" } else { "s" })
    }
}

/// The service level of a job or a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Level {
    /// The queue, or that of the newest run.
    pub queue: String,
    /// The newest run of a job with its user and its subscriptions. A breach may come after it is archived.
    pub run: Option<(JobId, String, Vec<Subscription>)>,
    pub objectives: Vec<Tracked>,
}

/// A result of an unfinished job that is not known yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Pending {
    pub of: SloId,
    pub measure: Measure,
    /// The last tick at which the job can meet the objective. `None` while its time does not run.
    pub until: Option<Tick>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracked(target: u32) -> Tracked {
        let objective = Objective { measure: Measure::SuccessRate, target, window_ms: 60_000 };
        Tracked { objective, since: Tick(0), parts: Vec::new(), breached: None, breaches: 0 }
    }

    #[test]
    fn slo_is_breached_beyond_the_allowed_misses_of_its_window() {
        let mut rate = tracked(7_500);
        let results = [true, true, true, false, false].map(|is_met| rate.count(Tick(0), Some(is_met)));
        assert_eq!(results, [false, false, false, false, true]);
        assert!(rate.count(Tick(60_000), None) && !rate.count(Tick(60_001), None));
        assert_eq!(rate.counts(), (0, 0));
    }

    #[test]
    fn slo_keeps_a_bounded_number_of_parts() {
        let mut rate = tracked(9_950);
        for tick in 0..10_000 {
            rate.count(Tick(tick * 20), Some(true));
        }
        assert!(rate.parts.len() <= 61);
        assert_eq!(rate.objective.goal(), "99.5% of runs succeed");
        assert_eq!(tracked(9_000).objective.goal(), "90% of runs succeed");
    }
}
