//! What a task learns only while its job runs: the last metrics of others, and inputs that may not exist.
//!
//! `apply` writes these values into the job's specification. So templates, cache keys, replicas and lineage
//! read them like everything that the submission has fixed.

use super::task_artifacts::PinnedInput;
use crate::ids::TaskNo;
use crate::jobs::job_spec::{JobSpec, TaskCommon, TaskSpec};
use crate::time::Tick;
use muster_format::Stored;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of metrics of a result or a version.
pub const LAST_METRICS_MAX: usize = 64;

/// In place of a value that is stale or ambiguous, [`LastMetrics`] has this and then the reason.
pub const UNUSABLE: &str = "unknown: ";

/// The last value of each metric as text, because stored values have no floats. `NaN` if it is not finite.
pub type LastMetrics = BTreeMap<String, String>;

/// Adds newer values. Older ones give way at the limit.
pub fn update(metrics: &mut LastMetrics, newer: LastMetrics) {
    for (name, value) in std::mem::replace(metrics, newer) {
        if metrics.len() < LAST_METRICS_MAX {
            metrics.entry(name).or_insert(value);
        }
    }
}

/// What a task reads late, and what it has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Late {
    /// The tasks and the inputs whose metrics it names.
    pub tasks: BTreeSet<TaskNo>,
    pub inputs: BTreeSet<String>,
    /// Whether its command, environment or container names any.
    pub is_in_command: bool,
    /// The template of the message of its approval.
    pub question: Option<String>,
    /// Its inputs with `optional` or `wait`.
    pub uncertain: BTreeMap<String, Uncertain>,
    pub stage: Stage,
    /// `None` until its parents have allowed it to run.
    pub known: Option<Known>,
}

/// What follows if the version of an input does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Uncertain {
    pub is_optional: bool,
    pub wait_ms: u64,
    /// The task has stopped waiting for this optional input, so all of its attempts run without.
    pub has_expired: bool,
}

/// Unasked → (waiting →) settled or missed. A rerun begins again.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum Stage {
    #[default]
    Unasked,
    /// For inputs, since this tick.
    Waiting(Tick),
    Settled,
    /// This input did not arrive in time.
    Missed(String),
    /// A replica keeps the values of the task that has deployed it.
    Inherited,
}

/// Metrics by the name of their task or input. `None` if the task has not succeeded, or the input is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Known {
    pub tasks: BTreeMap<String, Option<LastMetrics>>,
    pub inputs: BTreeMap<String, Option<LastMetrics>>,
}

impl TaskCommon {
    /// What the task itself has to learn before it opens.
    #[must_use]
    pub fn own_late(&self) -> Option<&Late> {
        self.late.as_deref().filter(|late| late.stage != Stage::Inherited)
    }

    /// The inputs that have no version.
    #[must_use]
    pub fn absent_inputs(&self) -> &[PinnedInput] {
        self.artifacts.as_ref().map_or(&[], |artifacts| &artifacts.absent)
    }

    /// Those of them for which the task waits.
    pub fn awaited_inputs(&self) -> impl Iterator<Item = (&PinnedInput, Uncertain)> {
        self.absent_inputs().iter().filter_map(|input| {
            let rule = *self.own_late()?.uncertain.get(&input.name)?;
            (rule.wait_ms > 0 && !rule.has_expired).then_some((input, rule))
        })
    }

    /// Keeps only what the command of a replica needs, so that equal deployments stay equal.
    pub fn inherit_late(&mut self) {
        let late = self.late.take().filter(|late| late.is_in_command);
        let inherited = |known| Late { known, stage: Stage::Inherited, ..Late::default() };
        self.late = late.map(|late| Box::new(inherited(late.known)));
    }
}

impl JobSpec {
    /// Whether the leader decides if the task opens.
    #[must_use]
    pub fn asks_leader(&self, task: &TaskSpec) -> bool {
        task.when().is_some() || self.common(task).own_late().is_some()
    }

    #[must_use]
    pub fn has_late(&self) -> bool {
        self.commons.iter().any(|common| common.own_late().is_some())
    }
}
