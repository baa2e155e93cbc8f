//! API documents for the outputs of tasks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Stored outputs of a job, by task, index and name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OutputsDoc {
    pub outputs: Vec<OutputDoc>,
}

/// An output of a task or an index that succeeded, or a rejected one after a failure.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OutputDoc {
    /// Task, index and name, as in `train.model` or `train[7].model`.
    pub id: String,
    pub task: String,
    /// Index of the array. `null` for a task without an array.
    pub index: Option<u32>,
    /// Name in the job file. The results that it does not declare are `output`.
    pub name: String,
    /// Total size of the files in bytes.
    pub size: u64,
    /// Identifies the content. Outputs with equal hashes have equal files.
    pub hash: String,
    /// Path of the download, for example `/v1/jobs/42/outputs/train/model`. The same token is valid
    /// for it.
    pub url: String,
    /// The attempt has failed. The output is kept only for inspection.
    #[serde(default)]
    pub rejected: bool,
    /// What its task has written and it lacks. Absent if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}
