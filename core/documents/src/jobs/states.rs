//! States in API documents. Their schemas list all of them, so that generated clients have a type
//! for them.

use muster_model::jobs::job::JobState;
use schemars::JsonSchema;
use serde::Deserialize;

/// The states of a task or an index. Clients rely on this list, so it cannot grow.
pub const TASK_STATES: [&str; 10] = [
    "waiting",
    "ready",
    "held",
    "starting",
    "running",
    "stopping",
    "succeeded",
    "failed",
    "skipped",
    "cancelled",
];

/// State of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "JobState")]
pub enum JobStateWord {
    Pending,
    Running,
    Held,
    Succeeded,
    Failed,
    Cancelled,
}

impl JobStateWord {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => JobState::Pending,
            Self::Running => JobState::Running,
            Self::Held => JobState::Held,
            Self::Succeeded => JobState::Succeeded,
            Self::Failed => JobState::Failed,
            Self::Cancelled => JobState::Cancelled,
        }
        .as_str()
    }
}
