//! Resources that the view excludes from plans: quarantined devices, and workers and commands with
//! an open circuit breaker.
//!
//! The free part of a quarantined device counts as in use, so the plan needs no special handling.

use crate::view::{View, WorkerView};
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::placement::{Share, WHOLE};
use muster_model::workers::breaker::{Breaker, BreakerKey, Gate};
use muster_model::workers::device_event::Returns;
use muster_model::workers::device_record::Quarantine;
use muster_state::command_key;

impl WorkerView {
    /// Restores the use by attempts alone.
    pub(crate) fn unmask(&mut self) {
        for share in std::mem::take(&mut self.masked) {
            let Some(taken) = self.used.devices.get_mut(&share.device) else { continue };
            taken.milli = taken.milli.saturating_sub(share.milli);
            taken.memory = taken.memory.saturating_sub(share.memory);
            if taken.milli == 0 {
                self.used.devices.remove(&share.device);
            }
        }
    }

    /// Numbers of the quarantined devices.
    pub fn quarantined(&self) -> Vec<u16> {
        self.masked.iter().map(|share| share.device).collect()
    }

    /// The same, and those of which programs outside of Muster hold the most.
    pub fn unusable_gpus(&self) -> Vec<u16> {
        let mut all = self.quarantined();
        let devices = (0_u16..).zip(&self.worker.spec.devices);
        all.extend(
            devices.filter(|(number, it)| self.used.is_taken(*number, it.memory)).map(|(number, _)| number),
        );
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Thousandths of the devices in service that attempts hold.
    pub fn granted_milli(&self) -> u64 {
        let is_out = |number: &u16| self.masked.iter().any(|share| share.device == *number);
        let in_service = self.used.devices.iter().filter(|(number, _)| !is_out(number));
        in_service.map(|(_, taken)| u64::from(taken.milli)).sum()
    }
}

impl View {
    pub(crate) fn learn_devices(&mut self, devices: Vec<(String, Option<Quarantine>)>) {
        for (uuid, quarantine) in devices {
            // Every end of an attempt on a device leads here, but usually without a change for the
            // plan.
            if self.sick.get(&uuid) == quarantine.as_ref() {
                continue;
            }
            match quarantine {
                Some(quarantine) => self.sick.insert(uuid.clone(), quarantine),
                None => self.sick.remove(&uuid),
            };
            let has = |w: &&WorkerId| self.workers[*w].worker.spec.devices.iter().any(|d| d.uuid == uuid);
            let ids: Vec<WorkerId> = self.workers.keys().filter(has).copied().collect();
            ids.into_iter().for_each(|id| self.mask(id));
        }
    }

    /// Marks the free parts of the worker's quarantined devices as in use.
    pub(crate) fn mask(&mut self, id: WorkerId) {
        let Some(view) = self.workers.get_mut(&id) else { return };
        self.touched.insert(id);
        view.unmask();
        if self.sick.is_empty() {
            return;
        }
        let devices = (0_u16..).zip(&view.worker.spec.devices);
        let sick = devices.filter(|(_, d)| self.sick.contains_key(&d.uuid));
        let rest = sick.map(|(device, d)| {
            let taken = view.used.device(device);
            let milli = WHOLE.saturating_sub(taken.milli);
            Share { device, milli, memory: d.memory.saturating_sub(taken.memory) }
        });
        view.masked = rest.collect();
        for share in &view.masked {
            let taken = view.used.devices.entry(share.device).or_default();
            taken.milli += share.milli;
            taken.memory = taken.memory.saturating_add(share.memory);
        }
    }

    /// The worker's quarantined devices by UUID.
    pub fn out_of_service(&self, id: WorkerId) -> impl Iterator<Item = (&str, &Quarantine)> {
        let devices = self.workers.get(&id).filter(|_| !self.sick.is_empty()).map(|w| &w.worker.spec.devices);
        let devices = devices.into_iter().flatten();
        devices.filter_map(|d| self.sick.get(&d.uuid).map(|quarantine| (d.uuid.as_str(), quarantine)))
    }

    /// Whether an operator has to return all devices of the worker to service.
    pub fn is_broken(&self, id: WorkerId) -> bool {
        let Some(view) = self.workers.get(&id) else { return false };
        let devices = &view.worker.spec.devices;
        let needs_operator = |quarantine: &Quarantine| quarantine.returns == Returns::Operator;
        !devices.is_empty() && devices.iter().all(|d| self.sick.get(&d.uuid).is_some_and(needs_operator))
    }

    pub(crate) fn update_suspect(&mut self, id: WorkerId) {
        let Some(view) = self.workers.get_mut(&id) else { return };
        let suspect = view.worker.faults.keeps_failing(self.tick)
            || view.worker.needs_repair()
            || self.breakers.get(&BreakerKey::Worker(id)).is_some_and(Breaker::is_suspect);
        if std::mem::replace(&mut view.used.suspect, suspect) != suspect {
            self.touched.insert(id);
        }
    }

    pub(crate) fn learn_breakers(&mut self, breakers: Vec<(BreakerKey, Option<Breaker>)>) {
        for (key, breaker) in breakers {
            match breaker {
                Some(breaker) => self.breakers.insert(key, breaker),
                None => self.breakers.remove(&key),
            };
            if let BreakerKey::Worker(id) = key {
                self.update_suspect(id);
            }
        }
        self.trip();
    }

    /// Updates which breakers block placements at the current tick. Returns whether one of them no
    /// longer does.
    pub(crate) fn trip(&mut self) -> bool {
        if self.breakers.is_empty() && self.tripped.is_empty() {
            return false;
        }
        let closed = self.breakers.iter().filter(|(_, b)| !b.gate(self.tick).lets_pass());
        let now = closed.map(|(key, _)| *key).collect();
        let before = std::mem::replace(&mut self.tripped, now);
        for key in before.union(&self.tripped) {
            if let BreakerKey::Worker(id) = key
                && let Some(worker) = self.workers.get_mut(id)
                && worker.tripped != self.tripped.contains(key)
            {
                worker.tripped = self.tripped.contains(key);
                self.altered.insert(*id);
            }
        }
        !before.is_subset(&self.tripped)
    }

    /// How many indices of the task its command's breaker allows at once.
    pub(crate) fn command_room(&self, id: JobId, no: TaskNo) -> u32 {
        if !self.breakers.keys().any(|key| matches!(key, BreakerKey::Command(_))) {
            return u32::MAX;
        }
        let breaker = self.jobs.get(&id).and_then(|job| self.breakers.get(&command_key(&job.spec, no)));
        match breaker.map(|b| b.gate(self.tick)) {
            None | Some(Gate::Closed) => u32::MAX,
            Some(Gate::HalfOpen) => 1,
            Some(Gate::Open(_) | Gate::Probing(_)) => 0,
        }
    }
}
