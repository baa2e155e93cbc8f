//! Foreign processes: something computes on a GPU that no attempt holds. The scheduler uses such a GPU last.

use muster_model::ids::WorkerId;
use muster_scheduler::View;
use std::collections::{BTreeMap, BTreeSet};

/// GPUs in use by processes that Muster did not start.
#[derive(Debug, Default)]
pub(crate) struct ForeignProcesses {
    /// Free devices that were in use at the last measurement.
    suspected: BTreeMap<WorkerId, BTreeSet<u16>>,
}

impl ForeignProcesses {
    /// A worker measured its devices; these are in use. Returns whether the scheduler has to plan again.
    ///
    /// One measurement may still see the end of an attempt. Two in a row that find a free device in use see a
    /// foreign process.
    pub fn on_measured(&mut self, view: &mut View, worker: WorkerId, in_use: &[String]) -> bool {
        let Some(row) = view.workers.get(&worker) else { return false };
        let devices = (0_u16..).zip(&row.worker.spec.devices);
        let is_free = |number: &u16| row.used.device(*number).milli == 0;
        let seen: BTreeSet<u16> = devices
            .filter(|(number, device)| in_use.contains(&device.uuid) && is_free(number))
            .map(|(number, _)| number)
            .collect();
        let before = match seen.is_empty() {
            true => self.suspected.remove(&worker),
            false => self.suspected.insert(worker, seen.clone()),
        };
        let before = before.unwrap_or_default();
        // A device that an attempt holds keeps its mark, because its measurement cannot tell whose process it
        // is.
        let held = row.used.foreign.iter().copied().filter(|number| !is_free(number));
        let foreign: BTreeSet<u16> = seen.intersection(&before).copied().chain(held).collect();
        let has_changed = foreign != row.used.foreign;
        view.set_foreign(worker, foreign);
        has_changed
    }
}
