//! Keeps a task with a setting of this release from the workers of the last one, which would drop the setting.

use super::version::{CURRENT, understood_by};
use crate::jobs::job_spec::{JobSpec, TaskCommon};

/// The constraint of such a task. It is a part of stored cache keys.
pub const NEW_WORKER: &str = "worker of version 0.7.0";

/// Whether a worker with this program satisfies [`NEW_WORKER`]. The template of a pool names no program.
#[must_use]
pub fn is_new_worker(program: &str) -> bool {
    program.is_empty() || understood_by(program) >= CURRENT
}

/// Whether a worker of the task may meet packs, even before the job has a checkpoint. The first rank of a gang
/// removes the unused objects of all ranks.
#[must_use]
pub fn may_meet_packs(spec: &JobSpec, common: &TaskCommon) -> bool {
    spec.workdir.is_some()
        || spec.from_checkpoint.is_some()
        || !common.pinned_inputs().is_empty()
        || common.gang.as_ref().is_some_and(|gang| gang.max > 1)
        || spec.tasks.iter().any(|task| !task.inputs().is_empty())
}

/// Whether the task has a setting that a worker or a leader of the last release lacks.
#[must_use]
pub fn has_new_setting(task: &TaskCommon) -> bool {
    // No worker needs the first, but a member would drop it.
    task.allows_divergence || task.constraints.iter().any(|text| text == NEW_WORKER)
}
