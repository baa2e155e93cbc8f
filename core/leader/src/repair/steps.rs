//! The next step of each repair, with one function for each phase.

use super::faults::{Diagnosis, Quarantines, diagnose, lasting, shortage};
use super::members::{OtherMajority, Voters};
use super::tasks::{Departure, Tenants};
use muster_model::command::Command;
use muster_model::jobs::attempt::StopReason;
use muster_model::time::Tick;
use muster_model::workers::burn_in::Grade;
use muster_model::workers::health::XidPolicy;
use muster_model::workers::repair::{
    PERMIT_MS, RELAPSE_MS, Remedy, Repair, RepairChange, RepairPhase, RepairRecord, RepairStep, WorkResult,
};
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::{RepairSlots, State};

/// How long a repair waits for its worker, ms. A large server needs a quarter of an hour to boot.
const ANSWER_MS: u64 = 1_800_000;
/// How long GPUs have to become healthy after a reset, and after a boot, which also starts the fabric, ms.
const HEALTHY_AFTER_RESET_MS: u64 = 60_000;
const HEALTHY_AFTER_BOOT_MS: u64 = 300_000;
/// A shutdown can kill the command that has begun it. Its worker is lost within this time, ms.
const SHUTDOWN_MS: u64 = 45_000;
/// With `SHUTDOWN_MS` after each refusal, these last five minutes. An inhibitor of systemd refuses a reboot, for
/// example during an update of packages.
const REBOOT_RETRIES: u32 = 6;
/// A reboot that waits this long for tasks is an event, ms.
const LONG_WAIT_MS: u64 = 3_600_000;

const NEEDS_REBOOT: &str = "the fault needs a reboot";
const AT_LIMIT: &str = "its pool has as many machines in repair as `worker.drain_limit` allows";
const LIMIT_IS_ZERO: &str = "`worker.drain_limit` is 0, which forbids all repairs";
const AFTER_MANUAL_REBOOT: &str = "after that reboot, run `muster gpus return` and `muster worker undrain`";
const NO_MAJORITY: &str = "the members on other machines have no majority at the moment";

/// What repairs depend on besides the state.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings<'a> {
    pub now: Tick,
    pub term: u64,
    pub policy: &'a XidPolicy,
    pub voters: &'a Voters,
    /// Tasks could not save now.
    pub is_store_away: bool,
}

/// The commands to propose now, in this term. The caller waits for their results before the next call.
#[must_use]
pub fn due(state: &State, around: Surroundings<'_>) -> Vec<Command> {
    let mut commands = Vec::new();
    if state.workers().all(|worker| worker.repairs.is_none()) {
        return commands;
    }
    let now = around.now;
    let mut quarantines = lasting(state, now);
    let mut slots = state.repair_slots();
    let permits = state.workers().filter_map(|worker| worker.repairs.as_ref()?.last_reboot.as_ref());
    let mut ending: Vec<&str> =
        permits.filter(|it| now.since(it.at) < ANSWER_MS).map(|it| it.boot.as_str()).collect();
    for worker in state.workers() {
        let Some(record) = worker.repairs.as_deref() else { continue };
        let gpus = quarantines.remove(&worker.id).unwrap_or_default();
        let found = diagnose(worker, gpus.clone(), around.policy, now);
        let step = if let Some(repair) = &record.current {
            let majority = around.voters.without(worker.incarnation.boot(), &ending);
            let case = RepairCase { state, around, worker, record, repair, gpus, found, majority };
            let step = case.next(&mut slots);
            commands.extend(case.evictions().filter(|_| step.is_none()));
            step
        } else {
            let may_start = worker.spec.repair.is_some() && is_present(worker) && !worker.has_foreign_drain();
            found.filter(|_| may_start).map(|found| RepairStep::Open(found.fault))
        };
        let Some(step) = step else { continue };
        if matches!(step, RepairStep::Reboot { .. }) {
            ending.push(worker.incarnation.boot());
        }
        let change = Box::new(RepairChange::Decide { revision: record.revision, step });
        commands.push(Command::Repair { worker: worker.id, change });
    }
    commands
}

/// Whether the machine answers, and is not about to stop.
fn is_present(worker: &Worker) -> bool {
    worker.state != WorkerState::Lost && !worker.goes()
}

fn give_up(why: impl Into<String>) -> RepairStep {
    RepairStep::GiveUp { why: why.into(), stays_out: true }
}

/// One repair, with all that its next step depends on.
struct RepairCase<'a> {
    state: &'a State,
    around: Surroundings<'a>,
    worker: &'a Worker,
    record: &'a RepairRecord,
    repair: &'a Repair,
    gpus: Quarantines<'a>,
    found: Option<Diagnosis>,
    majority: OtherMajority,
}

impl RepairCase<'_> {
    fn next(&self, slots: &mut RepairSlots<'_>) -> Option<RepairStep> {
        let cancel = |why: &str| Some(RepairStep::Cancel(why.to_owned()));
        match self.repair.phase {
            RepairPhase::NeedsRepair => self.reopen().or_else(|| self.keep_out(slots)),
            _ if self.worker.has_foreign_drain() => cancel("the worker is drained for another reason"),
            _ if self.worker.spec.repair.is_none() => cancel("`repair.enabled` is off"),
            _ if !is_present(self.worker) => self.while_away(),
            // A command that may be running ends first.
            phase
                if self.has_worn_gpu()
                    && !matches!(phase, RepairPhase::Resetting | RepairPhase::Rebooting) =>
            {
                Some(self.call_technician(
                    "a row remapping has failed, which no reset or reboot repairs; replace the GPU",
                ))
            }
            RepairPhase::Checking => self.while_checking(slots),
            RepairPhase::Testing => self.while_testing(),
            // Only the kernel's boot ID proves a reboot, whatever has caused it.
            _ if self.repair.is_under_way() && self.repair.boot != self.worker.incarnation.boot() => {
                Some(RepairStep::Check(Remedy::Reboot))
            }
            RepairPhase::Resetting => self.while_resetting(),
            RepairPhase::Rebooting => self.while_rebooting(),
            _ if self.found.is_none() => cancel("the fault is gone"),
            RepairPhase::Waiting => {
                let own = self.separate_reset(|_, since| since >= self.repair.fault.since);
                self.begin(own.as_ref().or(self.found.as_ref())?, slots)
            }
            RepairPhase::Draining => self.while_draining(self.found.as_ref()?),
        }
    }

    fn tenants(&self) -> Tenants<'_> {
        Tenants { state: self.state, worker: self.worker, repair: self.repair, now: self.around.now }
    }

    fn evictions(&self) -> Option<Command> {
        let empties = matches!(self.repair.phase, RepairPhase::Draining | RepairPhase::Testing);
        if !empties || !is_present(self.worker) || self.around.is_store_away {
            return None;
        }
        let tokens = self.tenants().movable();
        (!tokens.is_empty()).then_some(Command::Stop { tokens, reason: StopReason::Drain })
    }

    fn wait(&self, why: &str) -> Option<RepairStep> {
        (self.repair.detail != why).then(|| RepairStep::Wait(why.to_owned()))
    }

    fn has_worn_gpu(&self) -> bool {
        self.found.iter().flat_map(|found| &found.worn).any(|gpu| self.repair.fault.gpus.contains(gpu))
    }

    fn has_lasted(&self, ms: u64) -> bool {
        self.around.now.since(self.repair.entered) >= ms
    }

    /// With reboots off, the operator chooses when the other GPUs leave service.
    fn call_technician(&self, why: &str) -> RepairStep {
        RepairStep::GiveUp { why: why.to_owned(), stays_out: !self.is_reboot_off() }
    }

    /// The faults of the GPUs that `is_chosen` by UUID and time of the fault, if a reset of only those is useful.
    /// On a machine that cannot reboot, one GPU that no reset repairs would otherwise keep all later ones out.
    fn separate_reset(&self, is_chosen: impl Fn(&str, Tick) -> bool) -> Option<Diagnosis> {
        let can_reboot = !self.is_reboot_off() && self.majority != OtherMajority::Impossible;
        if can_reboot || self.repair.stays_out || self.worker.spec.repair?.is_reset_off {
            return None;
        }
        let mut gpus = self.gpus.clone();
        gpus.retain(|uuid, quarantine| is_chosen(uuid, quarantine.since.tick));
        diagnose(self.worker, gpus, self.around.policy, self.around.now)
            .filter(|it| it.remedy == Remedy::Reset)
    }

    /// Another GPU has failed on a machine that is still in service. It gets its own reset first, and the
    /// verdict after that covers all of them. Only later faults count, so that two GPUs do not take turns.
    fn reopen(&self) -> Option<RepairStep> {
        let fault = &self.found.as_ref()?.fault;
        let is_new = fault.gpus.iter().any(|gpu| !self.repair.fault.gpus.contains(gpu));
        let may_start = self.worker.state == WorkerState::Ready && self.worker.spec.repair.is_some();
        let failed = &self.repair.fault;
        let is_later =
            |uuid: &str, since: Tick| since > failed.since && failed.gpus.iter().all(|it| it != uuid);
        (is_new && may_start).then(|| {
            RepairStep::Open(self.separate_reset(is_later).map_or_else(|| fault.clone(), |it| it.fault))
        })
    }

    fn keep_out(&self, slots: &mut RepairSlots<'_>) -> Option<RepairStep> {
        let is_due = self.repair.stays_out && !self.repair.owns_drain && !self.worker.has_foreign_drain();
        (is_due && slots.take(self.worker)).then_some(RepairStep::KeepOut)
    }

    fn while_away(&self) -> Option<RepairStep> {
        let is_late = self.around.now.since(self.worker.changed.tick) >= ANSWER_MS;
        let after = if self.repair.phase == RepairPhase::Rebooting { " from its reboot" } else { "" };
        is_late.then(|| give_up(format!("the machine has not returned{after} within 30 min")))
    }

    fn begin(&self, found: &Diagnosis, slots: &mut RepairSlots<'_>) -> Option<RepairStep> {
        let mut recent = self.record.repaired.iter().filter(|it| self.around.now.since(it.at) < RELAPSE_MS);
        if recent.any(|gpu| found.fault.gpus.contains(&gpu.uuid)) {
            return Some(give_up("the GPU has failed again within a day of its repair"));
        }
        let step = match found.remedy {
            Remedy::Technician => {
                self.call_technician("neither a reset nor a reboot helps against this fault")
            }
            _ if self.repair.reboot_reason.is_some() => self.reboot_because(self.reboot_reason()),
            Remedy::Reset if self.worker.spec.repair.is_some_and(|offer| offer.is_reset_off) => {
                self.reboot_because("`repair.reset` is off, so the fault needs a reboot")
            }
            Remedy::Reset if self.tenants().hold(&found.fault.gpus) => {
                return self.wait("a task still has the GPU");
            }
            Remedy::Reset => RepairStep::Reset(found.fault.clone()),
            Remedy::Reboot => self.reboot_because(NEEDS_REBOOT),
        };
        match step {
            RepairStep::GiveUp { .. } => Some(step),
            RepairStep::Drain(_) => self.drain_when_useful(step, slots),
            _ if RepairSlots::admit_reset(self.worker) => Some(step),
            _ => self.wait_at_limit(),
        }
    }

    /// The healthy GPUs work until a reboot can follow the drain.
    fn drain_when_useful(&self, drain: RepairStep, slots: &mut RepairSlots<'_>) -> Option<RepairStep> {
        if !slots.has_prospect(self.worker) {
            if self.repair.wait.is_some() { Some(RepairStep::EndWait) } else { self.wait_at_limit() }
        } else if let Some(obstacle) = self.tenants().obstacle() {
            self.wait_for_tasks(obstacle)
        } else if self.majority == OtherMajority::Absent {
            self.wait(NO_MAJORITY)
        } else if slots.take(self.worker) {
            Some(drain)
        } else if self.repair.wait.is_none() {
            // Its turn comes without an operator, and a long task that started now would make it miss that.
            Some(RepairStep::AwaitTasks(Vec::new()))
        } else {
            self.wait_at_limit()
        }
    }

    fn wait_at_limit(&self) -> Option<RepairStep> {
        let is_zero = self.worker.spec.repair.is_some_and(|offer| offer.limit == 0);
        self.wait(if is_zero { LIMIT_IS_ZERO } else { AT_LIMIT })
    }

    fn reboot_reason(&self) -> &str {
        self.repair.reboot_reason.as_deref().unwrap_or(NEEDS_REBOOT)
    }

    /// Tells the owners of the tasks that cannot leave now, and later the operators.
    fn wait_for_tasks(&self, last: Departure) -> Option<RepairStep> {
        if last <= Departure::Now {
            return self.wait(last.text());
        }
        let tenants = self.tenants();
        let mut untold = tenants.lingering();
        untold.retain(|token| !tenants.is_awaited(*token));
        if !untold.is_empty() {
            return Some(RepairStep::AwaitTasks(untold));
        }
        let wait = self.repair.wait.as_ref()?;
        if !wait.is_reported && self.around.now.since(wait.since.tick) >= LONG_WAIT_MS {
            return Some(RepairStep::ReportWait);
        }
        match self.worker.reboot_deadline().filter(|_| !self.worker.is_reboot_overdue(self.around.now)) {
            Some(deadline) => self.wait(&format!("{}; the reboot waits until {deadline}", last.text())),
            None => self.wait(last.text()),
        }
    }

    fn is_reboot_off(&self) -> bool {
        self.worker.spec.repair.is_some_and(|offer| offer.is_reboot_off)
    }

    fn reboot_because(&self, why: &str) -> RepairStep {
        if self.is_reboot_off() {
            let why =
                format!("{why}; drain and reboot it by hand: `repair.reboot` is off; {AFTER_MANUAL_REBOOT}");
            RepairStep::GiveUp { why, stays_out: false }
        } else if self.record.last_reboot.as_ref().is_some_and(|it| self.around.now.since(it.at) < RELAPSE_MS)
        {
            give_up(format!("{why}; a repair has already rebooted the machine within a day"))
        } else if self.majority == OtherMajority::Impossible {
            // No reboot has failed, and this may be the only machine of the cluster.
            let why = format!(
                "{why}; drain and reboot it by hand: the members have no majority without it; \
                 {AFTER_MANUAL_REBOOT}"
            );
            RepairStep::GiveUp { why, stays_out: false }
        } else if self.repair.phase != RepairPhase::Waiting {
            // Its reset has not counted for the limit of the pool.
            RepairStep::Defer(why.to_owned())
        } else {
            RepairStep::Drain(why.to_owned())
        }
    }

    fn while_resetting(&self) -> Option<RepairStep> {
        match &self.repair.result {
            Some(WorkResult::Done) => Some(RepairStep::Check(Remedy::Reset)),
            Some(WorkResult::Failed(why)) => Some(self.reboot_because(&format!("the reset failed: {why}"))),
            None => self.has_lasted(ANSWER_MS).then(|| self.reboot_because("the reset has no result")),
        }
    }

    fn while_draining(&self, found: &Diagnosis) -> Option<RepairStep> {
        let last = self.tenants().last_departure();
        if self.majority == OtherMajority::Impossible || self.is_reboot_off() {
            Some(self.reboot_because(NEEDS_REBOOT))
        } else if self.tenants().obstacle().is_some() && self.worker.faults.defects.all.is_empty() {
            // A machine whose checks fail stays drained.
            Some(RepairStep::Defer(self.reboot_reason().to_owned()))
        } else if last.is_some() && self.around.is_store_away {
            self.wait("tasks cannot save while the object store is away")
        } else if !self.state.can_reboot(self.worker, self.around.now) {
            match last {
                Some(last) => self.wait_for_tasks(last),
                None => self.wait("a local checkpoint is not in the store yet"),
            }
        } else if self.majority == OtherMajority::Absent {
            self.wait(NO_MAJORITY)
        } else {
            Some(RepairStep::Reboot { fault: found.fault.clone(), term: self.around.term })
        }
    }

    fn while_rebooting(&self) -> Option<RepairStep> {
        let Surroundings { now, term, .. } = self.around;
        let waited_ms = now.since(self.record.last_reboot.as_ref()?.at);
        match &self.repair.result {
            Some(WorkResult::Failed(why)) if self.repair.reboot_retries < REBOOT_RETRIES => {
                (waited_ms >= SHUTDOWN_MS).then(|| RepairStep::RetryReboot(why.clone()))
            }
            Some(WorkResult::Failed(why)) => {
                (waited_ms >= SHUTDOWN_MS).then(|| give_up(format!("the reboot failed: {why}")))
            }
            None if self.majority != OtherMajority::Present => self.wait(NO_MAJORITY),
            None if waited_ms >= PERMIT_MS / 2 || !self.worker.has_reboot_permit(term, now) => {
                let step = RepairStep::Reboot { fault: self.repair.fault.clone(), term };
                self.state.can_reboot(self.worker, now).then_some(step)
            }
            _ => (waited_ms >= ANSWER_MS)
                .then(|| give_up("the machine has not rebooted within 30 min of `repair.reboot`")),
        }
    }

    /// The last step has not helped.
    fn fail(&self, why: &str) -> RepairStep {
        match self.repair.tried {
            Some(Remedy::Reset) => self.reboot_because(&format!("after the reset, {why}")),
            _ => give_up(format!("after the reboot, {why}")),
        }
    }

    fn finish(&self, test: &str) -> RepairStep {
        let step: &str = self.repair.tried.map_or("repair", Into::into);
        RepairStep::Finish(format!("repaired by a {step}; {test}"))
    }

    fn while_checking(&self, slots: &mut RepairSlots<'_>) -> Option<RepairStep> {
        if let Some(fault) = &self.repair.relapse {
            return Some(self.fail(&format!("the GPU has failed again: {fault}")));
        }
        let is_reset = self.repair.tried == Some(Remedy::Reset);
        // The checks would also return a GPU that has got such a fault just before the reboot.
        if !is_reset && self.found.as_ref().is_some_and(|found| found.remedy == Remedy::Technician) {
            return Some(self.fail("a GPU has a fault against which no reboot helps"));
        }
        let patience_ms = if is_reset { HEALTHY_AFTER_RESET_MS } else { HEALTHY_AFTER_BOOT_MS };
        // A worker that was away has had no time to read its GPUs.
        let is_settled = self.around.now.since(self.worker.changed.tick) >= HEALTHY_AFTER_RESET_MS;
        let is_late = self.has_lasted(if is_settled { patience_ms } else { ANSWER_MS });
        if self.worker.lacks_gpus() {
            return is_late.then(|| self.fail(&shortage(self.worker)));
        }
        if let Some(why) = self.worker.unproven_reason() {
            return is_late.then(|| self.fail(&why));
        }
        match &self.repair.result {
            None => self.has_lasted(2 * ANSWER_MS).then(|| self.fail("the checks have not ended")),
            Some(WorkResult::Failed(why)) => Some(self.fail(why)),
            Some(WorkResult::Done) if !self.worker.spec.repair?.has_tools => {
                Some(self.finish("no burn-in, because its tools are not installed"))
            }
            // The healthy GPUs would be idle until the last task has left.
            Some(WorkResult::Done) if self.tenants().last_departure() > Some(Departure::Now) => {
                Some(self.finish("no burn-in, because a task on another GPU cannot move now"))
            }
            Some(WorkResult::Done) if slots.take(self.worker) => Some(RepairStep::Test),
            Some(WorkResult::Done) => Some(self.finish(&format!("no burn-in, because {AT_LIMIT}"))),
        }
    }

    fn while_testing(&self) -> Option<RepairStep> {
        let verdict = &self.worker.burn_in.as_ref()?.verdict;
        Some(match (verdict.grade, &self.repair.relapse) {
            (Grade::Pending, _) => return None,
            (_, Some(fault)) => give_up(format!("the GPU has failed again in the burn-in: {fault}")),
            (Grade::Passed, None) => self.finish(&verdict.text()),
            // A test that could not run says nothing, unless an earlier one has failed.
            (Grade::Incomplete, None) if verdict.owed.is_empty() => self.finish(&verdict.text()),
            (Grade::Incomplete | Grade::Failed, None) => give_up(verdict.text()),
        })
    }
}
