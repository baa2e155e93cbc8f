//! API documents for the indices of one task.

use super::states::TaskStateWord;
use crate::AttemptDoc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Indices of one task, in the order of the array.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct IndicesDoc {
    pub indices: Vec<IndexAttemptsDoc>,
}

/// One index with all its attempts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct IndexAttemptsDoc {
    /// Index of the array. `null` for a task without an array.
    pub index: Option<u32>,
    /// The values of the index in the matrix. Empty without a matrix.
    #[serde(default)]
    pub matrix: BTreeMap<String, String>,
    /// State of the index.
    #[schemars(with = "String", extend("enum" = TaskStateWord::WORDS))]
    pub state: TaskStateWord,
    /// All attempts, oldest first.
    pub attempts: Vec<AttemptDoc>,
    /// The task whose failure, rejection or cancel has skipped this one, directly or through others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_upstream: Option<String>,
    /// Whether a search has stopped it early. Its state is then `skipped`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pruned: bool,
}
