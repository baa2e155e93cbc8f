//! The wait of a repair's reboot for tasks that would lose work, and what its machine runs meanwhile. Out of
//! scope: which tasks it waits for (`repair` in `leader`).

use super::repair::RepairPhase;
use super::worker::Worker;
use crate::ids::Token;
use crate::jobs::job_spec::{JobSpec, StopSpec, TaskCommon};
use crate::time::{Stamp, Tick};
use crate::values::duration::Millis;
use crate::values::rfc3339::rfc3339;
use muster_format::Stored;

/// A task with this time limit delays a reboot by no more than the boot of a large server takes.
pub const SHORT_LIMIT: Millis = Millis(900_000);

/// The wait of one reboot.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RebootWait {
    pub since: Stamp,
    /// Attempts with higher tokens were placed during the wait.
    pub last_token: Token,
    /// The attempts that it has waited for. Their owners were told.
    pub awaited: Vec<Token>,
    /// Whether the event about a long wait was sent.
    pub is_reported: bool,
    /// Whether tasks have begun to move.
    pub has_drained: bool,
}

/// Which tasks start on a machine that awaits its reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebootAdmission {
    /// All that [yield](yields_to_reboot).
    Yielding,
    /// Those of them that [leave soon](leaves_soon). A task that has moved after its save would otherwise
    /// return, and two of them would take turns for ever.
    Brief,
}

impl RebootAdmission {
    #[must_use]
    pub fn admits(self, spec: &JobSpec, common: &TaskCommon) -> bool {
        yields_to_reboot(spec, common) && (self == Self::Yielding || leaves_soon(common))
    }
}

/// Whether a task saves when it is asked to stop. A longer grace only suggests that, unless the task saves by
/// itself. `has_committed`: its attempt has done so.
#[must_use]
pub fn saves_on_signal(common: &TaskCommon, has_committed: bool) -> bool {
    let usual = StopSpec::default();
    let saves_itself = has_committed || common.checkpoint.as_deref().is_some_and(|it| it.is_watched());
    common.stop.signal != usual.signal
        || common.stop.has_stated_sigterm
        || (common.stop.grace_ms > usual.grace_ms && !saves_itself)
}

/// Whether a task may start on a machine that awaits its reboot. A replica of a service or a member of a group
/// may not, because its move depends on other tasks.
#[must_use]
pub fn yields_to_reboot(spec: &JobSpec, common: &TaskCommon) -> bool {
    let saves_itself = common.checkpoint.as_deref().is_some_and(|it| it.is_watched());
    let can_move = (saves_itself || saves_on_signal(common, false)) && may_requeue(spec);
    spec.replica.is_none() && common.group.is_none() && (is_short(common) || can_move)
}

/// Whether such a task also leaves within a known time. Nothing bounds that until a program's own next save.
#[must_use]
pub fn leaves_soon(common: &TaskCommon) -> bool {
    is_short(common) || saves_on_signal(common, false)
}

fn may_requeue(spec: &JobSpec) -> bool {
    spec.batch.as_deref().is_none_or(|it| !it.no_requeue)
}

fn is_short(common: &TaskCommon) -> bool {
    common.timeout_ms.is_some_and(|ms| ms <= SHORT_LIMIT.0)
}

impl Worker {
    #[must_use]
    pub fn reboot_wait(&self) -> Option<&RebootWait> {
        self.repair()?.wait.as_ref()
    }

    /// Whether the worker is in service only for tasks that [yield](yields_to_reboot).
    #[must_use]
    pub fn awaits_reboot(&self) -> bool {
        self.repair().is_some_and(|repair| repair.phase == RepairPhase::Waiting && repair.wait.is_some())
    }

    /// Whether a repair or its provider is known to stop the tasks of this machine. Waiting work may still start
    /// there, but no running task leaves its place for it.
    #[must_use]
    pub fn awaits_interruption(&self) -> bool {
        self.notice.is_some() || self.repair().is_some_and(|repair| repair.phase != RepairPhase::NeedsRepair)
    }

    /// `None` unless it awaits its reboot.
    #[must_use]
    pub fn reboot_admission(&self) -> Option<RebootAdmission> {
        let wait = self.reboot_wait().filter(|_| self.awaits_reboot())?;
        Some(if wait.has_drained { RebootAdmission::Brief } else { RebootAdmission::Yielding })
    }

    /// Whether the task may not start here, because it would delay the reboot.
    #[must_use]
    pub fn reboot_refuses(&self, spec: &JobSpec, common: &TaskCommon) -> bool {
        self.reboot_admission().is_some_and(|admission| !admission.admits(spec, common))
    }

    /// Whether the attempt was admitted during the wait with a short time limit. Not even `repair.wait` evicts it.
    #[must_use]
    pub fn reboot_spares(&self, token: Token, common: &TaskCommon) -> bool {
        is_short(common) && self.reboot_wait().is_some_and(|wait| token > wait.last_token)
    }

    /// Whether a service has to replace its replica with this attempt on the worker.
    #[must_use]
    pub fn sheds_replica(&self, token: Token) -> bool {
        self.drain.is_some()
            || self.notice.is_some()
            || self.reboot_wait().is_some_and(|wait| wait.awaited.contains(&token))
    }

    /// Whether its reboot has waited for `repair.wait`.
    #[must_use]
    pub fn is_reboot_overdue(&self, now: Tick) -> bool {
        self.reboot_wait()
            .zip(self.reboot_wait_ms())
            .is_some_and(|(wait, ms)| now.since(wait.since.tick) >= ms)
    }

    /// When that is, for people. `None` if the wait has no limit.
    #[must_use]
    pub fn reboot_deadline(&self) -> Option<String> {
        Some(rfc3339(self.reboot_wait()?.since.wall.0.saturating_add_unsigned(self.reboot_wait_ms()?)))
    }

    fn reboot_wait_ms(&self) -> Option<u64> {
        self.spec.repair.as_ref()?.wait_ms
    }

    /// When `repair.wait` evicts the tasks, for people. `None` if the wait has no limit.
    #[must_use]
    pub fn reboot_eviction(&self, now: Tick) -> Option<String> {
        let deadline = self.reboot_deadline()?;
        Some(if self.is_reboot_overdue(now) {
            format!("is evicted as soon as the repair can go on ({})", self.repair()?.detail)
        } else {
            format!("is evicted at {deadline}")
        })
    }

    /// What the owner of an awaited attempt is told. It follows the name of the task.
    #[must_use]
    pub fn reboot_advice(&self, job: &JobSpec, common: &TaskCommon, token: Token, now: Tick) -> String {
        let is_spared = self.reboot_spares(token, common);
        let eviction = self.reboot_eviction(now).filter(|_| !is_spared);
        let end = eviction.map_or_else(String::new, |text| format!(", and {text}"));
        let moves_at_save = common.checkpoint.is_some() && may_requeue(job) && !self.is_reboot_overdue(now);
        let advice = if job.replica.is_some() {
            "it serves until its replacement is ready, which needs room on another worker"
        } else if is_spared {
            "it may run to its time limit"
        } else if moves_at_save {
            "it moves by itself after its next checkpoint, unless the reboot still has another obstacle"
        } else {
            "save its work, then move it with `muster requeue`"
        };
        format!(
            "delays the reboot that worker {} needs after a fault of a GPU{end}; {advice}",
            self.spec.name
        )
    }
}
