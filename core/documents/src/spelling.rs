//! How all documents write a time, an index and a removed worker.

use muster_model::ids::{TaskNo, WorkerId};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::time::Stamp;
use muster_model::values::rfc3339::rfc3339;

pub fn time(stamp: Stamp) -> String {
    rfc3339(stamp.wall.0)
}

/// The index that the user has given to this position of an array. `None` if the task is no array.
pub fn user_index(spec: &JobSpec, task: TaskNo, position: u32) -> Option<u32> {
    spec.task(task)?.array()?.index(position)
}

/// The text for a worker that no longer exists. Older histories have only its number, which alone would
/// look like a name.
pub fn removed_worker(worker: WorkerId) -> String {
    format!("worker {worker} (removed)")
}
