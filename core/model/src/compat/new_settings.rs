//! Keeps a task with a setting of this release from the workers of the last one, which would drop the setting.

use super::version::{CURRENT, understood_by};
use crate::jobs::job_spec::TaskCommon;

/// The constraint of such a task. It is a part of stored cache keys.
pub const NEW_WORKER: &str = "worker of version 0.7.0";

/// Whether a worker with this program satisfies [`NEW_WORKER`]. The template of a pool names no program.
#[must_use]
pub fn is_new_worker(program: &str) -> bool {
    program.is_empty() || understood_by(program) >= CURRENT
}

/// Whether the task has a setting that a worker or a leader of the last release lacks.
#[must_use]
pub fn has_new_setting(task: &TaskCommon) -> bool {
    // No worker needs the first, but a member would drop it.
    task.allows_divergence || task.constraints.iter().any(|text| text == NEW_WORKER)
}
