//! `after:` of a job: the other jobs and the times that it waits for.

use muster_format::Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::JobId;

/// Maximum number of conditions of a job.
pub const CONDITIONS_MAX: usize = 1_000;

/// What a job waits for in another one. `failed` includes a cancel. With `same_index`, both are arrays: the other
/// job has to end, and only the indices run that succeeded there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Stored)]
#[serde(rename_all = "snake_case")]
// Generated clients in Go have one namespace for the constants of all enums.
#[schemars(extend("x-enum-varnames" = [
    "AFTER_STARTED", "AFTER_SUCCEEDED", "AFTER_FAILED", "AFTER_FINISHED", "AFTER_SAME_INDEX"
]))]
pub enum AfterWhen {
    Started,
    #[default]
    Succeeded,
    Failed,
    Finished,
    SameIndex,
}

/// One condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Stored)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// `index` is one of the array of the job's first task, as the user writes it.
    Job { job: JobId, index: Option<u32>, when: AfterWhen, delay_ms: u64 },
    /// All earlier jobs of the same user with the same name have ended.
    Singleton,
    /// Milliseconds since 1970.
    Time(i64),
    /// Milliseconds after the submission.
    Delay(u64),
}
