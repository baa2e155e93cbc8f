//! API documents for committed checkpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster checkpoint list ID`: by task and index, oldest first for each index.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointsDoc {
    pub checkpoints: Vec<CheckpointDoc>,
    /// Number of further checkpoints that are not listed.
    #[serde(default)]
    pub omitted: u64,
}

/// A committed checkpoint.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointDoc {
    pub job: u64,
    pub task: String,
    /// Index of the array. `null` for a task without an array.
    pub index: Option<u32>,
    /// The task's own progress counter.
    pub step: u64,
    /// Number and fencing token of the attempt that made the checkpoint.
    pub attempt: u32,
    pub token: u64,
    /// Total size of the files in bytes.
    pub size: u64,
    pub files: u64,
    /// Number of ranks that stored a part.
    pub ranks: u64,
    /// RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub committed: String,
    /// Duration of the upload in seconds, for the slowest rank.
    pub took_seconds: f64,
    /// How long the program worked on between the save and its commit. The checkpoint lacks that work.
    #[serde(default)]
    pub lag_seconds: f64,
    /// Number of the last attempt that resumed from the checkpoint.
    pub resumed_by: Option<u32>,
    /// Numbers of all attempts that resumed from the checkpoint.
    #[serde(default)]
    pub resumed_by_all: Vec<u32>,
    /// The upload of a local checkpoint has not ended, so it is lost with both holders of a part.
    #[serde(default)]
    pub local_only: bool,
    /// Number of workers that have the part with the fewest local copies. Lost workers do not count.
    #[serde(default)]
    pub copies: u64,
    /// The workers that have a local copy of any part.
    #[serde(default)]
    pub holders: Vec<String>,
}

impl CheckpointDoc {
    /// Where the checkpoint is, for a table.
    #[must_use]
    pub fn place(&self) -> &'static str {
        match (self.local_only, self.copies) {
            (false, 0) => "store",
            (false, _) => "store and local",
            (true, 0) => "lost",
            (true, 1) => "1 local copy",
            (true, _) => "2 local copies",
        }
    }
}
