//! The steps of a repair, each with its event. Out of scope: what operators, registrations and device events
//! change about it (`repair_news`).

use crate::RepairSlots;
use crate::apply::{Answer, Apply};
use muster_model::automation::notify::{JobEvent, JobEventKind, Subscription};
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::Reply;
use muster_model::workers::device_event::{Returns, cut};
use muster_model::workers::device_record::DeviceHealth;
use muster_model::workers::repair::{
    GpuMoment, RELAPSE_MS, RebootPermit, Remedy, Repair, RepairChange, RepairFault, RepairPhase,
    RepairRecord, RepairReport, RepairStep, WorkResult,
};

impl Apply<'_> {
    /// The reply is 0 if the change is outdated.
    pub(crate) fn change_repair(&mut self, id: WorkerId, change: &RepairChange) -> Answer {
        let done = match change {
            RepairChange::Decide { revision, step } => self.step_repair(id, *revision, step),
            RepairChange::Report(report) => self.report_repair(id, report),
            RepairChange::ExpectDrill(uuid) => self.expect_drill(id, uuid),
        };
        Ok(Reply::Changed { indices: u64::from(done.is_some()) })
    }

    /// The record for a change, which outdates all decisions that are not in the log yet.
    pub(super) fn repairs_mut(&mut self, id: WorkerId) -> Option<&mut RepairRecord> {
        // The row of a worker without repairs must not count as changed.
        self.state.worker(id)?.repairs.as_ref()?;
        let record = self.state.workers.get_mut(&id)?.repairs.as_deref_mut()?;
        record.revision += 1;
        Some(record)
    }

    pub(super) fn repair_mut(&mut self, id: WorkerId) -> Option<&mut Repair> {
        self.repairs_mut(id)?.current.as_mut()
    }

    fn expect_drill(&mut self, id: WorkerId, uuid: &str) -> Option<()> {
        let drill = GpuMoment { uuid: uuid.to_owned(), at: self.stamp.tick };
        self.repairs_mut(id)?.drill = Some(drill);
        Some(())
    }

    fn report_repair(&mut self, id: WorkerId, report: &RepairReport) -> Option<()> {
        self.state.worker(id)?.open_repair_order().filter(|open| *open == report.id)?;
        self.repair_mut(id)?.result = Some(match &report.result {
            WorkResult::Done => WorkResult::Done,
            WorkResult::Failed(why) => WorkResult::Failed(cut(why).replace(char::is_control, " ")),
        });
        Some(())
    }

    fn step_repair(&mut self, id: WorkerId, revision: u64, step: &RepairStep) -> Option<()> {
        let worker = self.state.worker(id)?;
        let record = worker.repairs.as_ref().filter(|record| record.revision == revision)?;
        let is_allowed = match step {
            RepairStep::Open(_) => {
                !record.current.as_ref().is_some_and(|it| it.is_under_way() || it.owns_drain)
                    && !worker.has_foreign_drain()
            }
            _ if record.current.is_none() => false,
            RepairStep::Cancel(_) => true,
            _ if worker.has_foreign_drain() => false,
            RepairStep::Reset(_) => RepairSlots::admit_reset(worker),
            RepairStep::Drain(_) | RepairStep::Test | RepairStep::KeepOut => {
                self.state.repair_slots().take(worker)
            }
            RepairStep::Reboot { .. } => {
                worker.is_drained_for_repair() && self.state.can_reboot(worker, self.stamp.tick)
            }
            _ => true,
        };
        if !is_allowed {
            return None;
        }
        self.events.push(Event::WorkerChanged { worker: id });
        match step {
            RepairStep::Open(fault) => self.open_repair(id, fault),
            RepairStep::Wait(why) => self.describe_repair(id, why),
            RepairStep::Reset(fault) => self.order_reset(id, fault),
            RepairStep::Drain(why) => self.prepare_reboot(id, why),
            RepairStep::Reboot { fault, term } => self.order_reboot(id, fault, *term),
            RepairStep::Check(after) => self.check_repair(id, *after),
            RepairStep::Test => self.test_repair(id),
            RepairStep::Finish(text) => self.finish_repair(id, text),
            RepairStep::Cancel(why) => self.end_repair(id, why),
            RepairStep::GiveUp { why, stays_out } => self.give_up_repair(id, why, *stays_out),
            RepairStep::KeepOut => self.drain_for_repair(id),
            RepairStep::Defer(why) => self.defer_reboot(id, why),
            RepairStep::AwaitTasks(tokens) => self.await_tasks(id, tokens),
            RepairStep::ReportWait => self.report_reboot_wait(id),
            RepairStep::EndWait => self.end_reboot_wait(id),
            RepairStep::RetryReboot(why) => self.retry_reboot(id, why),
        }
    }

    pub(super) fn record_repair(&mut self, id: WorkerId, kind: Kind, detail: &str) -> Option<()> {
        let name = &self.state.worker(id)?.spec.name;
        self.recorded.push(Happened::new(kind, name, detail));
        Some(())
    }

    fn open_repair(&mut self, id: WorkerId, fault: &RepairFault) -> Option<()> {
        let repair = Repair {
            phase: RepairPhase::Waiting,
            started: self.stamp,
            entered: self.stamp.tick,
            boot: self.state.worker(id)?.incarnation.boot().to_owned(),
            fault: fault.clone(),
            detail: "the leader chooses the first step".to_owned(),
            tried: None,
            owns_drain: false,
            stays_out: false,
            result: None,
            healthy: Vec::new(),
            relapse: None,
            reboot_reason: None,
            wait: None,
            reboot_retries: 0,
            has_returned: false,
        };
        self.repairs_mut(id)?.current = Some(repair);
        self.record_repair(id, Kind::RepairStarted, &fault.text)
    }

    fn describe_repair(&mut self, id: WorkerId, detail: &str) -> Option<()> {
        let repair = self.repair_mut(id)?;
        detail.clone_into(&mut repair.detail);
        let text = format!("{}: {detail}", <&str>::from(repair.phase));
        self.record_repair(id, Kind::RepairStep, &text)
    }

    fn enter_repair_phase(&mut self, id: WorkerId, phase: RepairPhase, detail: &str) -> Option<()> {
        let now = self.stamp.tick;
        let boot = self.state.worker(id)?.incarnation.boot().to_owned();
        let repair = self.repair_mut(id)?;
        repair.phase = phase;
        repair.entered = now;
        repair.boot = boot;
        repair.result = None;
        if !matches!(phase, RepairPhase::Waiting | RepairPhase::Draining) {
            repair.wait = None;
        }
        self.describe_repair(id, detail)
    }

    /// The worker closes GPUs that no probe returns, and a reset needs that.
    fn take_over_gpus(&mut self, id: WorkerId, fault: &RepairFault) -> Option<()> {
        for uuid in &fault.gpus {
            if let DeviceHealth::Quarantined(quarantine) = &mut self.device_mut(id, uuid).health {
                quarantine.returns = Returns::Operator;
            }
        }
        self.repair_mut(id)?.fault = fault.clone();
        Some(())
    }

    fn order_reset(&mut self, id: WorkerId, fault: &RepairFault) -> Option<()> {
        self.take_over_gpus(id, fault)?;
        self.enter_repair_phase(id, RepairPhase::Resetting, &fault.gpus.join(", "))
    }

    fn defer_reboot(&mut self, id: WorkerId, why: &str) -> Option<()> {
        let repair = self.repair_mut(id)?;
        repair.healthy.clear();
        repair.relapse = None;
        repair.reboot_reason = Some(why.to_owned());
        self.enter_repair_phase(id, RepairPhase::Waiting, why)?;
        self.end_repair_drain(id)
    }

    fn prepare_reboot(&mut self, id: WorkerId, why: &str) -> Option<()> {
        let repair = self.repair_mut(id)?;
        repair.healthy.clear();
        repair.relapse = None;
        if let Some(wait) = &mut repair.wait {
            wait.has_drained = true;
        }
        self.enter_repair_phase(id, RepairPhase::Draining, why)?;
        self.drain_for_repair(id)
    }

    pub(super) fn drain_for_repair(&mut self, id: WorkerId) -> Option<()> {
        let repair = self.repair_mut(id)?;
        repair.owns_drain = true;
        let reason = format!("repair of {}", repair.fault.text);
        self.drain(id, None, &reason).ok().map(drop)
    }

    fn order_reboot(&mut self, id: WorkerId, fault: &RepairFault, term: u64) -> Option<()> {
        let worker = self.state.worker(id)?;
        let is_renewal = worker.repair()?.phase == RepairPhase::Rebooting;
        let permit = RebootPermit { boot: worker.incarnation.boot().to_owned(), term, at: self.stamp.tick };
        self.repairs_mut(id)?.last_reboot = Some(permit);
        let detail = "the worker runs `repair.reboot`";
        if is_renewal {
            detail.clone_into(&mut self.repair_mut(id)?.detail);
            return Some(());
        }
        self.take_over_gpus(id, fault)?;
        self.enter_repair_phase(id, RepairPhase::Rebooting, detail)
    }

    /// The phase begins again, which gives the order another ID. It still needs a new permit.
    fn retry_reboot(&mut self, id: WorkerId, why: &str) -> Option<()> {
        self.repair_mut(id)?.reboot_retries += 1;
        let detail = format!("the reboot was refused, and is tried again: {why}");
        self.enter_repair_phase(id, RepairPhase::Rebooting, &detail)
    }

    fn check_repair(&mut self, id: WorkerId, after: Remedy) -> Option<()> {
        self.repair_mut(id)?.tried = Some(after);
        let detail = format!("the {} is done; the GPUs and the checks have to pass", <&str>::from(after));
        self.enter_repair_phase(id, RepairPhase::Checking, &detail)
    }

    fn test_repair(&mut self, id: WorkerId) -> Option<()> {
        self.enter_repair_phase(id, RepairPhase::Testing, "the checks have passed; a burn-in follows")?;
        self.drain_for_repair(id)?;
        self.test_workers(&[id]).ok().map(drop)
    }

    fn finish_repair(&mut self, id: WorkerId, text: &str) -> Option<()> {
        let now = self.stamp.tick;
        let record = self.repairs_mut(id)?;
        let healthy = record.current.as_ref()?.healthy.clone();
        record.repaired.retain(|gpu| now.since(gpu.at) < RELAPSE_MS);
        record.repaired.extend(healthy.iter().map(|uuid| GpuMoment { uuid: uuid.clone(), at: now }));
        for uuid in &healthy {
            self.note_device(id, uuid, "returned".to_owned(), text.to_owned());
            self.device_mut(id, uuid).health = DeviceHealth::Healthy;
        }
        self.count_devices(id);
        self.end_repair(id, text)
    }

    /// Ends the repair and its drain.
    pub(super) fn end_repair(&mut self, id: WorkerId, why: &str) -> Option<()> {
        self.end_repair_drain(id)?;
        self.end_reboot_wait(id);
        let record = self.repairs_mut(id)?;
        // An operator has looked after the machine, so its next fault is no loop.
        if record.current.take()?.phase == RepairPhase::NeedsRepair {
            record.repaired.clear();
            record.last_reboot = None;
            self.take_failed_machine(id);
        }
        self.record_repair(id, Kind::RepairEnded, why)
    }

    fn end_repair_drain(&mut self, id: WorkerId) -> Option<()> {
        if self.state.worker(id)?.is_drained_for_repair() {
            self.repair_mut(id)?.owns_drain = false;
            self.undrain(id).ok()?;
        }
        Some(())
    }

    fn give_up_repair(&mut self, id: WorkerId, why: &str, stays_out: bool) -> Option<()> {
        if !stays_out {
            self.end_repair_drain(id)?;
        } else if self.state.repair_slots().take(self.state.worker(id)?) {
            self.drain_for_repair(id)?;
        }
        self.end_reboot_wait(id);
        let repair = self.repair_mut(id)?;
        repair.phase = RepairPhase::NeedsRepair;
        repair.stays_out = stays_out;
        why.clone_into(&mut repair.detail);

        let worker = self.state.worker(id)?;
        let spec = &worker.spec;
        let model = spec.devices.first().map_or("", |device| device.full_name());
        let facts = [("host", spec.host.as_str()), ("model", model), ("driver", spec.driver.as_str())];
        let known = facts.iter().filter(|(_, value)| !value.is_empty());
        let facts: Vec<String> = known.map(|(name, value)| format!("; {name} {value}")).collect();
        let evidence = format!("{why}{}; {}", facts.concat(), worker.repair()?.fault.text);
        let name = spec.name.clone();
        if self.state.driven_instance(worker).is_some() && worker.is_drained_for_repair() {
            self.record_repair(id, Kind::RepairStep, &format!("its pool replaces it: {evidence}"))?;
        }
        self.announce_of_machine(name, JobEventKind::NeedsRepair, &format!("needs repair: {evidence}"));
        self.record_repair(id, Kind::NeedsRepair, &evidence)
    }

    /// Tells the subscribers of `needs_repair`, which have a role in the whole cluster. `text` follows the name.
    pub(super) fn announce_of_machine(&mut self, name: String, kind: JobEventKind, text: &str) {
        let all = self.state.notify.subscriptions.values().map(|one| &one.subscription);
        let wanted = all.filter(|one| one.events.contains(&JobEventKind::NeedsRepair));
        let wanted: Vec<_> =
            wanted.map(|one| Subscription { events: [kind].into(), ..one.clone() }).collect();
        if !wanted.is_empty() {
            let event = self.event_in("", kind, format!("worker {name} {text}"));
            self.record(JobEvent { name, ..event }, wanted);
        }
    }
}
