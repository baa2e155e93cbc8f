//! API document that says what would happen to a job if it were submitted.

use super::explain::{PastEstimatesDoc, TaskExplainDoc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster plan FILE`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PlanDoc {
    pub name: String,
    pub queue: String,
    /// Whether a task of the job would start at once, without a preemption.
    pub starts_now: bool,
    /// When the first task would start. RFC 3339, UTC. `null` without an estimate.
    #[schemars(extend("format" = "date-time"))]
    pub estimated_start: Option<String>,
    /// IDs of the jobs whose tasks it would preempt.
    pub preempts: Vec<u64>,
    /// Number of further ones in namespaces that the caller may not see.
    pub preempts_hidden: u64,
    /// Cost in USD if each index runs once for its `timeout`, or for its expected run time. `null` if a task
    /// has neither.
    pub cost_usd: Option<f64>,
    /// The first 50 tasks.
    pub tasks: Vec<PlannedTaskDoc>,
    /// Number of further tasks.
    pub tasks_omitted: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub past_estimates: Option<PastEstimatesDoc>,
    /// Requests that this cluster cannot satisfy now.
    pub warnings: Vec<String>,
}

/// A task of a job that is not submitted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PlannedTaskDoc {
    /// What `muster explain` would show after the submission.
    pub explanation: TaskExplainDoc,
    /// Whether its first index would start at once.
    pub starts_now: bool,
    /// Number of its indices, which is 1 without an array, and number of those that would start at once.
    pub indices: u64,
    pub indices_starting_now: u64,
    /// Names of the workers on which its first index would start. For a later start, this is one of several
    /// possibilities.
    pub workers: Vec<String>,
    /// Whether it deploys a service. The replicas are not part of the plan.
    #[serde(default)]
    pub deploys: bool,
}
