//! API document that explains why a job waits.

use super::past::PastDoc;
use super::states::{JobStateWord, ShownJobState, TaskStateWord};
use crate::artifacts::cache::ReuseDoc;
use muster_model::jobs::cause_kind::CauseKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of explained tasks of a job. The first ones are explained.
pub const EXPLAINED_MAX: usize = 50;

/// Output of `muster explain ID`. The fields at the top describe the first waiting task; `tasks`
/// has all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExplainDoc {
    /// The requested ID: `42`, `42.train` or `42.train[7]`.
    pub id: String,
    /// Only in the explanation of a past time. A task is then `waiting`, `running`, `ended`, `skipped` or
    /// `unknown`, and has no position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub past: Option<PastDoc>,
    /// State of the job.
    // The schema lists no words, because the state at a past time can be `unknown`.
    #[schemars(with = "String")]
    pub state: JobStateWord,
    /// The state of the job that the CLI and the dashboard show. Absent for a past time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown_state: Option<ShownJobState>,
    /// State of the requested task or index. Absent for a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_state: Option<String>,
    /// Attempts of the requested object that run now, at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<RunningDoc>,
    pub blockers: Vec<BlockerDoc>,
    /// Position among the ready tasks, from 1. `null` if the task is not ready.
    #[serde(default)]
    pub position: Option<u64>,
    /// When the task is expected to start. RFC 3339, UTC. `null` without an estimate.
    #[schemars(extend("format" = "date-time"))]
    pub estimated_start: Option<String>,
    /// The range in which the task probably starts. RFC 3339, UTC. Absent without an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub earliest_start: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub latest_start: Option<String>,
    /// Why there is no estimate, or why its range begins early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate_note: Option<String>,
    /// Absent if no task has started for which this member gave an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub past_estimates: Option<PastEstimatesDoc>,
    /// The tasks that have to end before the requested one, at most 50, the most distant first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chain: Vec<ChainDoc>,
    /// The smallest change by a user or an operator that would start the task now.
    pub smallest_change: Option<String>,
    #[serde(default)]
    pub tasks: Vec<TaskExplainDoc>,
    /// How the failed tasks ended, at most 20 of them, with one entry for each cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<EndDoc>,
    /// Tasks that failed or were cancelled without an attempt, at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends_without_attempt: Vec<TaskEndDoc>,
    /// Number of failed tasks and indices that neither list has. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more_failed: Option<u64>,
    /// Why tasks have reused results, or why not. At most 100 reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reuse: Vec<ReuseDoc>,
}

/// How good the estimates of the answering member were.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PastEstimatesDoc {
    /// Number of the newest starts of tasks that had an estimate, at most 200.
    pub starts: u64,
    /// Number of those within the first range that was stated.
    pub within_range: u64,
}

/// A task that has to end before another one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChainDoc {
    pub task: String,
    #[schemars(with = "String")]
    pub state: TaskStateWord,
    /// The tasks that it still needs.
    pub needs: Vec<String>,
    /// RFC 3339, UTC. `null` if it has started or has no estimate.
    #[schemars(extend("format" = "date-time"))]
    pub estimated_start: Option<String>,
}

/// An attempt that runs now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RunningDoc {
    /// ID of the attempt, such as `42.train[7]#2`.
    pub attempt: String,
    /// `starting`, `running`, `stopping` or `storing`; `unreachable` if its worker cannot report on it.
    pub state: String,
    /// Name of the worker. For a gang, the worker of rank 0.
    pub worker: String,
    /// The workers of a gang, by rank.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<String>,
    /// When the attempt started, or was placed if it has not. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub since: String,
}

/// The last attempt of a task that failed, or of the first failed index with this cause.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct EndDoc {
    /// ID of the attempt, such as `42.train[7]#2`.
    pub attempt: String,
    /// Why the attempt ended, such as `exit(7)`.
    pub cause: String,
    /// The kind of the cause, such as `exit`, `oom` or `program`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub cause_kind: Option<CauseKind>,
    /// The program or the output that the cause is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause_subject: Option<String>,
    /// The next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The cause as a sentence, such as `exited with code 7`.
    pub text: String,
    /// Step of the newest checkpoint, from which `muster rerun` continues. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_step: Option<u64>,
    /// Failed indices of an array with this cause, at most 1,000. Absent without an array.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indices: Vec<u32>,
}

/// A task that ended without an attempt, such as a deployment that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TaskEndDoc {
    pub task: String,
    pub reason: String,
    /// `condition`, `not_deployed`, `rejected` or `cancelled`.
    #[schemars(with = "Option<String>")]
    pub cause_kind: Option<CauseKind>,
}

/// A waiting task, or a task with notes about its checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TaskExplainDoc {
    pub task: String,
    /// `waiting`, `ready` or `held`.
    #[schemars(with = "String")]
    pub state: TaskStateWord,
    pub blockers: Vec<BlockerDoc>,
    #[serde(default)]
    pub position: Option<u64>,
    /// Whether its queue has time slices. `position` is that by age, so it is then not the order of starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_time_slices: bool,
    /// Number of workers that could take an index now, and number of all workers.
    #[serde(default)]
    pub fitting_workers: u64,
    #[serde(default)]
    pub workers: u64,
    pub smallest_change: Option<String>,
    /// The part of the cluster that the task's queue uses now, for the resource with the largest part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_share_percent: Option<u64>,
    /// When the task, or its next index, is expected to start. RFC 3339, UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub estimated_start: Option<String>,
    /// The range in which the task probably starts. RFC 3339, UTC. Absent without an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub earliest_start: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub latest_start: Option<String>,
    /// Why there is no estimate, or why its range begins early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate_note: Option<String>,
    /// Findings about the task's checkpoints, also while it runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Whether it has attempts, and all of them are being prepared or wait for their peers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
}

/// A reason why a task waits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BlockerDoc {
    pub reason: String,
    /// Number of workers, parents or indices with this reason; 0 if it concerns the whole task.
    pub count: u64,
    /// IDs of jobs that hold the missing resources.
    pub holders: Vec<u64>,
}
