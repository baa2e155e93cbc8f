//! API documents for the flaws of results, and for files that are not stored.

use muster_model::jobs::cause_kind::CauseKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why a result may not be what the job has asked for. A strict task fails instead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlawDoc {
    pub task: String,
    /// Index of the array. `null` without an array, and for a flaw of the whole task.
    pub index: Option<u32>,
    /// `output_incomplete`, `output_dropped`, `output_unpublished`, `input_missing`, `guard_blind`,
    /// `background` or
    /// `alias_replaced`.
    /// These fail no strict task: `output_undeclared`, `output_abandoned`, `checkpoint_misplaced`,
    /// `metrics_unread`, `peer_crashed`,
    /// `checkpoint_missing`, `not_finite`, `guard_unreported`, `started_over`, `best_missing`, `evictions`.
    #[schemars(with = "String")]
    pub kind: CauseKind,
    /// The output, the input or the programs.
    pub subject: String,
    /// The flaw as a sentence, which begins with the task.
    pub text: String,
}

/// Files of an attempt that are not stored, and stay on a worker for a while.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptFilesDoc {
    pub worker: String,
    /// The directory on the worker.
    pub path: String,
    /// The first names, as a text.
    pub files: String,
    /// Disk space in bytes.
    pub size: u64,
    /// When they are deleted, unless the worker needs the space or is terminated earlier. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub until: String,
}
