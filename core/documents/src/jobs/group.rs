//! A group of tasks in the document of its job.

use super::alike::task_names;
use super::effective::EffectiveTimeDoc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Tasks that start and end together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupDoc {
    pub name: String,
    pub tasks: Vec<String>,
    /// The task whose end stops the others. `null` if the group ends when all have ended.
    pub ends_with: Option<String>,
    /// The tasks whose indices restart alone.
    pub replace: Vec<String>,
    /// The mean over the indices that train, weighted by their GPUs, and the sum of their costs. Its timeline
    /// has each kind of time once. `null` before the first start.
    pub effective_time: Option<EffectiveTimeDoc>,
}

impl GroupDoc {
    /// As in `lighthouse, replica; ends with replica; replaces replica`.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut parts = vec![task_names(&self.tasks)];
        parts.extend(self.ends_with.as_ref().map(|task| format!("ends with {task}")));
        parts.extend((!self.replace.is_empty()).then(|| format!("replaces {}", task_names(&self.replace))));
        parts.join("; ")
    }
}
