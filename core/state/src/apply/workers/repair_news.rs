//! What registrations, device events and operators change about a repair. An operator always takes over.

use crate::apply::{Answer, Apply};
use muster_model::ids::WorkerId;
use muster_model::reply::Rejection;
use muster_model::workers::device_event::{DeviceEventKind, DeviceResponse, Fault, Judged, Returns};
use muster_model::workers::device_record::{DeviceHealth, DeviceRecord};
use muster_model::workers::repair::{RepairPhase, RepairRecord};
use muster_model::workers::worker::{Worker, WorkerSpec};

impl Apply<'_> {
    /// A worker has registered with this description.
    pub(super) fn follow_repaired_worker(&mut self, old: &Worker, new: &WorkerSpec) -> Option<()> {
        let id = old.id;
        let worker = self.state.worker(id).filter(|worker| worker.repairs.is_some())?;
        if old.spec.has_moved(&old.incarnation, &worker.incarnation) {
            self.end_repair(id, "another machine has its name");
            let record = self.repairs_mut(id)?;
            *record = RepairRecord { revision: record.revision, ..RepairRecord::default() };
            return Some(());
        }
        // An operator who has quarantined a GPU may also take it out of the machine.
        let gone = old.spec.devices.iter().filter(|gpu| new.devices.iter().all(|it| it.uuid != gpu.uuid));
        let quarantines = gone.filter_map(|gpu| self.state.devices.get(&gpu.uuid)?.quarantine());
        let removed = quarantines.filter(|quarantine| quarantine.fault == Fault::Operator).count() as u32;
        let missing = worker.missing_gpus();
        let record = self.repairs_mut(id)?;
        record.excused = (record.excused.min(old.missing_gpus()) + removed).min(missing);
        self.cover_earlier_faults(old)
    }

    /// Adds the GPUs that have failed before a reboot to the repair, whose checks follow. Those that a probe
    /// returns need no repair.
    fn cover_earlier_faults(&mut self, old: &Worker) -> Option<()> {
        let worker =
            self.state.worker(old.id).filter(|it| it.incarnation.boot() != old.incarnation.boot())?;
        let record = worker.repairs.as_deref()?;
        let repair = record.current.as_ref().filter(|repair| repair.is_under_way())?;
        if matches!(repair.phase, RepairPhase::Checking | RepairPhase::Testing) {
            return None;
        }
        let mut fault = repair.fault.clone();
        for uuid in worker.spec.devices.iter().map(|device| &device.uuid) {
            if let Some(quarantine) = self.state.devices.get(uuid).and_then(DeviceRecord::quarantine)
                && quarantine.returns == Returns::Operator
                && quarantine.fault != Fault::Operator
                && !record.is_drill(uuid, quarantine.since.tick)
                && !fault.gpus.contains(uuid)
            {
                fault.gpus.push(uuid.clone());
                fault.text = format!("{}; {uuid}: {}", fault.text, quarantine.reason);
            }
        }
        self.repair_mut(old.id)?.fault = fault;
        Some(())
    }

    /// Notes whether a GPU is healthy after its reset or reboot. Earlier events prove nothing.
    pub(super) fn follow_repaired_gpu(&mut self, id: WorkerId, judged: &Judged) -> Option<()> {
        let uuid = &judged.event.uuid;
        self.state
            .worker(id)
            .filter(|worker| worker.tests_gpu(uuid) && judged.verdict != DeviceResponse::Note)?;
        let repair = self.repair_mut(id)?;
        repair.healthy.retain(|other| other != uuid);
        match judged.event.kind {
            DeviceEventKind::Recovered => repair.healthy.push(uuid.clone()),
            // These pass, as while the fabric starts after a boot.
            DeviceEventKind::Condition(_) | DeviceEventKind::DriverHung
                if repair.phase != RepairPhase::Testing => {}
            _ => repair.relapse = Some(judged.text.clone()),
        }
        Some(())
    }

    /// No repair touches this quarantined GPU any more. It keeps its reason.
    fn leave_gpu_to_operator(&mut self, id: WorkerId, uuid: &str) {
        if let DeviceHealth::Quarantined(quarantine) = &mut self.device_mut(id, uuid).health {
            quarantine.fault = Fault::Operator;
            quarantine.returns = Returns::Operator;
        }
    }

    /// A task must not get a GPU whose reset may be running.
    pub(super) fn check_no_reset(&self, id: WorkerId, uuid: &str) -> Result<(), Rejection> {
        let Some(worker) = self.state.worker(id).filter(|it| it.repairs_gpu(uuid)) else { return Ok(()) };
        if worker.repair().is_none_or(|repair| repair.phase != RepairPhase::Resetting) {
            return Ok(());
        }
        Err(Rejection::Unchangeable {
            why: format!("GPU {uuid} is being reset"),
            hint: format!("wait for the result, which `muster worker history {}` shows", worker.spec.name),
        })
    }

    /// An operator has quarantined or returned this GPU.
    pub(super) fn take_gpu_from_repair(&mut self, id: WorkerId, uuid: &str) -> Option<()> {
        // The worker may allow repairs later.
        self.leave_gpu_to_operator(id, uuid);
        let is_returned = !self.state.is_quarantined(uuid);
        let lacks_gpus = self.state.worker(id)?.lacks_gpus();
        let record = self.repairs_mut(id)?;
        record.drill.take_if(|drill| drill.uuid == uuid);
        let repair = record.current.as_mut().filter(|it| it.fault.gpus.iter().any(|gpu| gpu == uuid))?;
        if repair.phase == RepairPhase::NeedsRepair && !is_returned {
            return None;
        }
        repair.fault.gpus.retain(|gpu| gpu != uuid);
        repair.healthy.retain(|gpu| gpu != uuid);
        // A machine that may have its order to reboot must get no tasks.
        if !repair.fault.gpus.is_empty() || lacks_gpus || repair.phase == RepairPhase::Rebooting {
            return None;
        }
        let verb = if is_returned { "returned" } else { "quarantined" };
        self.end_repair(id, &format!("an operator has {verb} the GPU"))
    }

    /// The drain of the worker is that of an operator from now on.
    pub(super) fn take_drain_from_repair(&mut self, id: WorkerId) -> Option<()> {
        let repair = self.repair_mut(id)?;
        repair.owns_drain = false;
        repair.stays_out = false;
        if repair.phase == RepairPhase::NeedsRepair {
            return None;
        }
        self.end_repair(id, "an operator has drained the worker")
    }

    /// An undrain also ends a repair that has failed or keeps tasks away. The same faults start no
    /// other one.
    pub(crate) fn undrain_by_hand(&mut self, id: WorkerId) -> Answer {
        // The command may have run, and new tasks would end with the machine.
        if let Some(worker) = self.state.worker(id)
            && worker.repair().is_some_and(|repair| repair.phase == RepairPhase::Rebooting)
        {
            let name = &worker.spec.name;
            return Err(Rejection::Unchangeable {
                why: format!("worker {name} has the order to reboot for a repair"),
                hint: format!("it returns by itself; `muster worker drain {name}` ends the repair"),
            });
        }
        let reply = self.undrain(id)?;
        self.overrule_repair(id);
        Ok(reply)
    }

    fn overrule_repair(&mut self, id: WorkerId) -> Option<()> {
        let worker = self
            .state
            .worker(id)
            .filter(|it| it.needs_repair() || it.is_drained_for_repair() || it.awaits_reboot())?;
        let missing = worker.missing_gpus();
        let gpus = worker.repair()?.fault.gpus.clone();
        gpus.iter().for_each(|uuid| self.leave_gpu_to_operator(id, uuid));
        self.repairs_mut(id)?.excused = missing;
        self.repair_mut(id)?.owns_drain = false;
        self.end_repair(id, "an operator has ended it; quarantined GPUs wait for `muster gpus return`")
    }
}
