//! Room that returns by itself: GPUs in a reset, machines in a reboot, and those that a pool boots.

use crate::plan::Cycle;
use crate::unit::domains::largest_domain;
use crate::unit::packing::UsedByWorker;
use crate::unit::request::UnitRequest;
use crate::view::{View, WorkerView};
use crate::workers::feasible::{can_take, fits_empty};
use crate::workers::ranking::Ask;
use muster_model::time::Tick;
use muster_model::workers::repair::RepairPhase;
use muster_model::workers::worker::{WorkerSpec, WorkerState};

/// Machines that a pool has ordered, and that have not joined.
struct BootingMachines<'a> {
    machine: &'a WorkerSpec,
    count: usize,
    /// When they count as failed.
    until: Tick,
}

impl View {
    /// Whether a repair of the worker is running. One that waits for a task may wait for a starved group.
    fn is_being_repaired(&self, worker: &WorkerView) -> bool {
        worker.worker.repair().is_some_and(|repair| match repair.phase {
            RepairPhase::Resetting
            | RepairPhase::Rebooting
            | RepairPhase::Checking
            | RepairPhase::Testing => true,
            RepairPhase::Draining => self.tokens_of(worker.worker.id).next().is_none(),
            RepairPhase::Waiting | RepairPhase::NeedsRepair => false,
        })
    }

    fn booting_machines(&self, now: Tick) -> impl Iterator<Item = BootingMachines<'_>> {
        self.scales.iter().filter_map(move |(pool, scale)| {
            let until = scale.grown?.plus(self.fleet.pools.get(pool)?.timing.boot_limit_ms);
            let workers = self.workers.values().map(|it| &it.worker);
            let joined = workers.filter(|it| it.spec.pool == *pool && it.state != WorkerState::Lost).count();
            let count = (scale.desired as usize).saturating_sub(joined);
            // A pool whose machines fail to join orders them again and again.
            let is_expected = count > 0 && now < until && scale.failures == 0;
            is_expected.then_some(BootingMachines { machine: self.fleet.machine(pool)?, count, until })
        })
    }
}

impl Cycle {
    /// Whether a replacement has room beside `used` once the running repairs and boots have ended.
    pub(super) fn fits_on_returning(
        &mut self,
        view: &View,
        request: &UnitRequest<'_>,
        used: &UsedByWorker,
    ) -> bool {
        let suited = &request.packer.parts[0];
        let common = suited.part.common;
        let ask = Ask::of(common);
        let ranks = common.ranks() as usize;
        let mut returning: Vec<&WorkerSpec> = Vec::new();
        for (id, known) in view.workers.iter().filter(|(_, it)| view.is_being_repaired(it)) {
            let spec = &known.worker.spec;
            let mut repaired =
                WorkerView { used: used.get(id).unwrap_or(&known.used).clone(), ..known.clone() };
            repaired.unmask();
            if can_take(&ask.resources, spec, &repaired.used) && self.facts.hold(&ask, *id, spec) {
                returning.push(spec);
            }
        }
        for BootingMachines { machine, count, until } in view.booting_machines(self.now) {
            if fits_empty(&ask.resources, machine) && self.facts.hold_of_kind(&ask, machine) {
                returning.extend(std::iter::repeat_n(machine, count.min(ranks)));
                self.plan_again_at(until);
            }
        }
        if returning.is_empty() {
            return false;
        }
        let in_service = suited.workers.iter().map(|id| &view.workers[id]).filter(|it| {
            let used = used.get(&it.worker.id).unwrap_or(&it.used);
            !view.is_being_repaired(it) && can_take(&ask.resources, &it.worker.spec, used)
        });
        let all = in_service.map(|it| &it.worker.spec).chain(returning);
        largest_domain(&view.fabric, common.gang.as_deref(), all) >= ranks as u64
    }
}
