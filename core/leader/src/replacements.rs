//! Workers with leases of an incarnation that another one has replaced. This leader renews none of them,
//! which it records in the log. Later leaders then know when these leases end, and do not start them again.

use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_model::workers::worker::Worker;
use muster_scheduler::View;
use std::collections::BTreeMap;

/// The replacements that the log does not have yet.
#[derive(Debug, Default)]
pub(crate) struct Replacements {
    /// When each of them was last proposed.
    open: BTreeMap<WorkerId, Option<u64>>,
}

impl Replacements {
    /// The row of a worker has changed.
    pub fn on_worker_changed(&mut self, id: WorkerId, new: Option<&Worker>) {
        if new.is_some_and(|worker| worker.earlier.may_be_renewed(&worker.incarnation)) {
            self.open.insert(id, None);
        } else {
            self.open.remove(&id);
        }
    }

    /// The commands to propose. If a proposal is lost, it is repeated one lease later.
    ///
    /// The view knows the new incarnation, so no heartbeat of another one is acknowledged any more.
    pub fn due(&mut self, view: &View, now: u64) -> Vec<Command> {
        let mut commands = Vec::new();
        for (id, proposed) in &mut self.open {
            let Some(row) = view.workers.get(id) else { continue };
            if proposed.is_none_or(|at| now > at + LEADER_LEASE_MS) {
                *proposed = Some(now);
                let incarnation = row.worker.incarnation.clone();
                commands.push(Command::StopRenewals { worker: *id, incarnation });
            }
        }
        commands
    }
}
