//! Where the tasks of a worker have their directories. Attempts of an index have the same paths if their
//! workers have the same directory above them.

use super::worker::{OLD_SHIM_LABEL, WorkerSpec};
use crate::jobs::placement::Seat;

/// The directory for sandboxes and containers. It is empty on the machine.
pub const MOUNTS: &str = "/run/muster-task";
/// The label with the directory for tasks without a container. A second line has that for tasks with a part
/// of a GPU, if MPS keeps them from their sandbox.
pub const PATHS_LABEL: &str = "muster_paths";

impl WorkerSpec {
    /// The directory above that of a task on this seat. Empty if each attempt has its own paths.
    #[must_use]
    pub fn paths_of(&self, seat: &Seat, has_container: bool) -> &str {
        let Some(label) = self.labels.get(PATHS_LABEL) else { return "" };
        let (usual, with_mps) = label.split_once('\n').unwrap_or((label, label));
        let top = match seat.devices.as_slice() {
            _ if has_container => MOUNTS,
            [share] if !share.is_whole() => with_mps,
            _ => usual,
        };
        if top == MOUNTS && self.labels.contains_key(OLD_SHIM_LABEL) { "" } else { top }
    }
}

/// The paths of the first rank that has other ones `after` than `before`, or its own in each attempt. One entry
/// stands for all ranks.
#[must_use]
pub fn changed<'a>(before: &'a [String], after: &'a [String]) -> Option<(&'a str, &'a str)> {
    (0..before.len().max(after.len())).find_map(|rank| {
        let old = before.get(rank).or(before.first().filter(|_| before.len() == 1))?;
        let new = after.get(rank).or(after.first().filter(|_| after.len() == 1))?;
        (old != new || old.is_empty()).then_some((old.as_str(), new.as_str()))
    })
}
