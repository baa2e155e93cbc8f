//! What a `when:` condition can know about the tasks of its job.

use crate::ids::JobId;
use crate::jobs::job_spec::JsonText;
use std::collections::BTreeMap;

/// A task in `when:`, available as `tasks.NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskFacts {
    /// Name of its state, such as `succeeded`.
    pub state: String,
    /// Number of indices that succeeded.
    pub succeeded_count: u64,
    /// Number of indices that failed.
    pub failed_count: u64,
    /// Number of indices that were skipped.
    pub skipped_count: u64,
    /// Number of indices that were cancelled.
    pub cancelled_count: u64,
    /// Number of all indices.
    pub total: u64,
}

/// Data that `when:` can use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WhenFacts {
    /// `job.id`.
    pub job: JobId,
    /// `job.name`.
    pub name: String,
    /// `params.NAME`.
    pub params: BTreeMap<String, JsonText>,
    /// `tasks.NAME`: at least the tasks that this one needs.
    pub tasks: BTreeMap<String, TaskFacts>,
}
