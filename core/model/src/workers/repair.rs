//! The repair of a machine whose GPUs have failed. Out of scope: the decisions (`repair` in `leader`), and
//! the commands that the worker runs.

use super::gpu_count::GpuTally;
use super::reboot_wait::RebootWait;
use super::worker::Worker;
use crate::ids::Token;
use crate::time::{Stamp, Tick};
use muster_format::Stored;
use strum::IntoStaticStr;

/// A GPU is repaired, and a machine rebooted, once within this time, ms.
pub const RELAPSE_MS: u64 = 86_400_000;
/// How long the leader sends the order to reboot after it has counted the members, ms.
pub const PERMIT_MS: u64 = 10_000;
/// The fault of a drill arrives within this time, ms.
const DRILL_MS: u64 = 60_000;

/// What a worker with `repair.enabled` tells about itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct RepairOffer {
    /// The share of the pool that may be in repair, percent.
    pub limit: u32,
    /// Whether a burn-in could test its GPUs.
    pub has_tools: bool,
    /// How long a reboot waits for tasks, ms. `None` for no limit.
    pub wait_ms: Option<u64>,
    /// Whether `repair.reset` and `repair.reboot` are empty.
    pub is_reset_off: bool,
    pub is_reboot_off: bool,
}

/// What helps against a fault, the smallest step first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Remedy {
    Reset,
    Reboot,
    Technician,
}

/// The progress of a repair. Each phase can also lead to `NeedsRepair`. A reboot returns to `Waiting` for as
/// long as a task or the limit of the pool prevents it.
///
/// ```text
/// waiting ─► resetting ─────────────────► checking ─► testing ─► (repaired)
///    │           ▼ no success                ▲
///    └──────► draining ─► rebooting ─────────┘
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RepairPhase {
    Waiting,
    Resetting,
    Draining,
    Rebooting,
    Checking,
    Testing,
    NeedsRepair,
}

/// What is wrong with a machine.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RepairFault {
    /// The UUIDs of the quarantined GPUs. Empty if GPUs are only missing.
    pub gpus: Vec<String>,
    /// For people.
    pub text: String,
    pub since: Tick,
}

/// One repair.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Repair {
    pub phase: RepairPhase,
    pub started: Stamp,
    /// When the phase began, and the boot ID of the machine at that time.
    pub entered: Tick,
    pub boot: String,
    pub fault: RepairFault,
    /// What the repair waits for, or why it has failed. For people.
    pub detail: String,
    /// The last step that was carried out.
    pub tried: Option<Remedy>,
    /// Whether the worker is drained only for this repair.
    pub owns_drain: bool,
    /// Whether the machine of a failed repair is drained as soon as the limit of its pool allows it.
    pub stays_out: bool,
    /// What the worker has reported about the order of this phase.
    pub result: Option<WorkResult>,
    /// The GPUs that the worker has found healthy after the last step.
    pub healthy: Vec<String>,
    /// A new fault of the GPUs after the last step.
    pub relapse: Option<String>,
    /// Why the next step is a reboot, if the repair has returned to `Waiting`. For people.
    pub reboot_reason: Option<String>,
    /// Only in `Waiting` and `Draining`.
    pub wait: Option<RebootWait>,
    /// How often the order to reboot was repeated after a refusal.
    pub reboot_retries: u32,
    /// Whether the pool has terminated the machine for this failed repair, and has got the same one again.
    pub has_returned: bool,
}

/// A machine whose repair has failed, and that its pool has given up.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct FailedMachine {
    pub instance: String,
    pub repair: Repair,
}

impl Repair {
    /// Whether it has begun, and has not failed.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        match self.phase {
            RepairPhase::Waiting => self.reboot_reason.is_some() || self.wait.is_some(),
            RepairPhase::NeedsRepair => false,
            _ => true,
        }
    }

    /// Whether it counts for the limit of its pool. A machine that stays out does, because a common fault
    /// would otherwise take one machine after the other.
    #[must_use]
    pub fn takes_slot(&self) -> bool {
        self.owns_drain
    }
}

/// The leader of `term` has found at this time that the machine may end this boot.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RebootPermit {
    pub boot: String,
    pub term: u64,
    pub at: Tick,
}

/// When something happened to a GPU.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct GpuMoment {
    pub uuid: String,
    pub at: Tick,
}

/// The present repair of a machine, and what the next one has to know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct RepairRecord {
    /// Counts the changes, so that a decision about an older state has no effect.
    pub revision: u64,
    pub current: Option<Repair>,
    pub last_reboot: Option<RebootPermit>,
    /// The GPUs that recent repairs have returned to service.
    pub repaired: Vec<GpuMoment>,
    /// The number of missing GPUs that are left to an operator.
    pub excused: u32,
    /// The GPU that gets the simulated fault of a drill.
    pub drill: Option<GpuMoment>,
}

impl RepairRecord {
    /// Whether the quarantine of this GPU, which began at `since`, is that of a drill.
    #[must_use]
    pub fn is_drill(&self, uuid: &str, since: Tick) -> bool {
        self.drill
            .as_ref()
            .is_some_and(|it| it.uuid == uuid && (it.at..it.at.plus(DRILL_MS)).contains(&since))
    }
}

/// A decision of the leader. The texts are for people.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum RepairStep {
    Open(RepairFault),
    /// The repair stays in its phase for this reason.
    Wait(String),
    Reset(RepairFault),
    Drain(String),
    /// Orders the reboot, or renews its permit.
    Reboot {
        fault: RepairFault,
        term: u64,
    },
    /// The machine is checked after this step.
    Check(Remedy),
    Test,
    /// The GPUs return to service.
    Finish(String),
    /// The repair ends, and the GPUs stay as they are.
    Cancel(String),
    GiveUp {
        why: String,
        stays_out: bool,
    },
    /// Drains a machine whose repair has failed while its pool was at the limit.
    KeepOut,
    /// The machine needs a reboot for this reason, and is in service until that is possible.
    Defer(String),
    /// The reboot also waits for these attempts.
    AwaitTasks(Vec<Token>),
    /// Sends the event about a long wait for tasks.
    ReportWait,
    /// The end of the tasks would allow no reboot, so the machine takes all work again.
    EndWait,
    /// Orders the reboot again after this refusal.
    RetryReboot(String),
}

/// A change of the repair of one worker.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum RepairChange {
    Decide {
        revision: u64,
        step: RepairStep,
    },
    Report(RepairReport),
    /// The next fault of the GPU with this UUID is a drill, and starts no repair.
    ExpectDrill(String),
}

/// What a worker does for a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum RepairWork {
    Reset,
    Reboot,
    /// It runs the checks of the site.
    Check,
}

/// Identifies an order, whichever leader sends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct RepairOrderId {
    pub work: RepairWork,
    pub given: Tick,
}

/// An order to a worker. The leader repeats it until the log has its result.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RepairOrder {
    pub id: RepairOrderId,
    pub gpus: Vec<String>,
    /// Attempts that can save nothing more. The worker does not reboot while it has others.
    pub abandoned: Vec<Token>,
}

#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum WorkResult {
    Done,
    /// With the reason, for people.
    Failed(String),
}

/// The answer of a worker to an order.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RepairReport {
    pub id: RepairOrderId,
    pub result: WorkResult,
}

impl Worker {
    #[must_use]
    pub fn repair(&self) -> Option<&Repair> {
        self.repairs.as_ref()?.current.as_ref()
    }

    /// Whether a repair has failed.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.repair().is_some_and(|repair| repair.phase == RepairPhase::NeedsRepair)
    }

    #[must_use]
    pub fn is_drained_for_repair(&self) -> bool {
        self.repair().is_some_and(|repair| repair.owns_drain) && !self.leaves()
    }

    /// Whether a repair has to leave the worker alone because of its drain. A check that fails is no such
    /// reason, because it often fails for the same GPU.
    #[must_use]
    pub fn has_foreign_drain(&self) -> bool {
        let is_automatic = self.is_drained_for_repair()
            || self.faults.response == Some(super::fault_record::Response::Drained);
        self.drain.is_some() && !is_automatic
    }

    /// Whether a repair returns this GPU to service if it succeeds.
    #[must_use]
    pub fn repairs_gpu(&self, uuid: &str) -> bool {
        !self.needs_repair() && self.repair().is_some_and(|it| it.fault.gpus.iter().any(|gpu| gpu == uuid))
    }

    /// Whether this GPU has had its reset or reboot. It is still quarantined, but open for tests.
    #[must_use]
    pub fn tests_gpu(&self, uuid: &str) -> bool {
        let is_after_step = |repair: &Repair| {
            matches!(repair.phase, RepairPhase::Checking | RepairPhase::Testing)
                || (repair.is_under_way() && repair.boot != self.incarnation.boot())
        };
        self.repair().is_some_and(is_after_step) && self.repairs_gpu(uuid)
    }

    #[must_use]
    pub fn missing_gpus(&self) -> u32 {
        self.gpu_tallies.iter().map(GpuTally::missing).sum()
    }

    /// Whether GPUs are missing that are not left to an operator.
    #[must_use]
    pub fn lacks_gpus(&self) -> bool {
        self.missing_gpus() > self.repairs.as_ref().map_or(0, |record| record.excused)
    }

    /// The GPUs of its repair that the worker has yet to find healthy. A whole GPU that it does not list is
    /// either missing, which the tallies show, or was replaced. They do not count MIG instances.
    #[must_use]
    pub fn unproven_gpus(&self) -> Vec<String> {
        let Some(repair) = self.repair().filter(|it| it.phase == RepairPhase::Checking) else {
            return Vec::new();
        };
        let is_due =
            |uuid: &String| uuid.starts_with("MIG-") || self.spec.devices.iter().any(|it| it.uuid == *uuid);
        repair
            .fault
            .gpus
            .iter()
            .filter(|uuid| is_due(uuid) && !repair.healthy.contains(uuid))
            .cloned()
            .collect()
    }

    /// What is wrong with the first of [`Self::unproven_gpus`], for people.
    #[must_use]
    pub fn unproven_reason(&self) -> Option<String> {
        let uuid = self.unproven_gpus().into_iter().next()?;
        let is_listed = self.spec.devices.iter().any(|it| it.uuid == uuid && !it.absent);
        Some(if uuid.starts_with("MIG-") && !is_listed {
            format!("the MIG instance {uuid} is gone; create the instances at each boot")
        } else {
            format!("{uuid} is not healthy")
        })
    }

    /// The order whose result the repair waits for.
    #[must_use]
    pub fn open_repair_order(&self) -> Option<RepairOrderId> {
        let repair = self.repair().filter(|repair| repair.result.is_none())?;
        let is_same_boot = repair.boot == self.incarnation.boot();
        let work = match repair.phase {
            RepairPhase::Resetting if is_same_boot => RepairWork::Reset,
            RepairPhase::Rebooting if is_same_boot => RepairWork::Reboot,
            RepairPhase::Checking if !self.lacks_gpus() && self.unproven_gpus().is_empty() => {
                RepairWork::Check
            }
            _ => return None,
        };
        Some(RepairOrderId { work, given: repair.entered })
    }

    /// Whether the leader of `term` may send the order to reboot. The death of the last leader may have
    /// cost the other members their majority, so its permit does not count.
    #[must_use]
    pub fn has_reboot_permit(&self, term: u64, now: Tick) -> bool {
        let permit = self.repairs.as_ref().and_then(|record| record.last_reboot.as_ref());
        permit.is_some_and(|permit| permit.term == term && now.since(permit.at) < PERMIT_MS)
    }
}
