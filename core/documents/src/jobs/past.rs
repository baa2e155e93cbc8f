//! API document with the facts that only the explanation of a past time has.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Part of the output of `muster explain ID --at TIME`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PastDoc {
    /// The time that the whole document describes. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// Attempts that held resources which a waiting task needed, at most 50.
    pub holders: Vec<PastHolderDoc>,
    /// Number of further such attempts, including those of namespaces that the caller may not see.
    pub holders_omitted: u64,
    /// What the members do not know about that time.
    pub unknown: Vec<String>,
}

/// An attempt that held resources at a past time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PastHolderDoc {
    /// ID of the attempt, such as `42.train[7]#2`.
    pub attempt: String,
    pub user: String,
    pub queue: String,
    /// Name of the worker. A gang has one entry for each worker.
    pub worker: String,
    /// Number of GPUs of this worker that the attempt used, in whole or in part.
    pub gpus: u64,
    /// When the attempt was placed. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub since: String,
    /// When the attempt ended. RFC 3339, UTC. `null` if it has not ended.
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
}
