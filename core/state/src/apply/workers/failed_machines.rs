//! Machines that a pool has given up after a failed repair. A driver of fixed machines only switches one off,
//! and may start it again as its own replacement, when the row of its worker is gone.

use crate::State;
use crate::apply::Apply;
use muster_model::cluster_event::ClusterEventKind;
use muster_model::ids::WorkerId;
use muster_model::workers::repair::{FailedMachine, Repair};
use muster_model::workers::worker::{INSTANCE_LABEL, Worker, WorkerState};

/// Number of machines that a pool remembers. Those of a cloud never return.
const FAILED_MAX: usize = 64;

impl State {
    /// The ID of the worker's instance, if the driver of its pool can terminate that.
    pub(super) fn driven_instance<'a>(&self, worker: &'a Worker) -> Option<&'a String> {
        self.fleet.pools.get(&worker.spec.pool).filter(|pool| pool.driven)?;
        worker.spec.labels.get(INSTANCE_LABEL)
    }
}

impl Apply<'_> {
    /// The worker is about to be terminated or forgotten.
    pub(super) fn remember_failed_machine(&mut self, id: WorkerId) -> Option<()> {
        let worker = self.state.worker(id).filter(|it| it.needs_repair() && !it.leaves())?;
        let repair = worker.repair().filter(|it| it.stays_out)?;
        let instance = self.state.driven_instance(worker)?.clone();
        let machine = FailedMachine { instance, repair: repair.clone() };
        let pool = worker.spec.pool.clone();
        let failed = &mut self.pool(&pool).failed;
        failed.retain(|other| other.instance != machine.instance);
        if failed.len() >= FAILED_MAX {
            failed.remove(0);
        }
        failed.push(machine);
        Some(())
    }

    /// Removes what the pool remembers of the worker's machine.
    pub(super) fn take_failed_machine(&mut self, id: WorkerId) -> Option<FailedMachine> {
        let spec = &self.state.worker(id)?.spec;
        let instance = spec.labels.get(INSTANCE_LABEL)?;
        let position =
            self.state.pools.get(&spec.pool)?.failed.iter().position(|it| it.instance == *instance)?;
        let pool = spec.pool.clone();
        Some(self.pool(&pool).failed.remove(position))
    }

    /// A worker has registered. `None` unless it is such a machine, which then stays drained.
    pub(super) fn restore_failed_machine(&mut self, id: WorkerId, old: Option<&Worker>) -> Option<()> {
        let incarnation = &self.state.worker(id)?.incarnation;
        if old.is_some_and(|old| old.state != WorkerState::Lost && old.incarnation == *incarnation) {
            return None;
        }
        let repair = Repair { has_returned: true, ..self.take_failed_machine(id)?.repair };
        // The records of its GPUs still name the forgotten worker.
        for uuid in &repair.fault.gpus {
            self.device_mut(id, uuid);
        }
        let worker = self.state.workers.get_mut(&id)?;
        // The drain of the scale-in would terminate it again.
        worker.drain = None;
        worker.repairs.get_or_insert_default().current = Some(repair);
        self.drain_for_repair(id)?;
        let detail = "its pool has started the same machine again; it still needs repair";
        self.record_repair(id, ClusterEventKind::RepairStep, detail)
    }
}
