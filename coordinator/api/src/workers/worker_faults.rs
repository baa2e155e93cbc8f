//! Records when a connected worker has a fault that keeps it from starting tasks, and when that is
//! over. Nothing is placed on the worker in between.

use super::shim_ends::ShimEnds;
use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::workers::fault_record::{DEFECTS_MAX, Defect, Defects};
use muster_model::workers::repair::{RepairChange, RepairReport};
use muster_model::workers::worker::{Incarnation, Worker};
use muster_node::forward::Forward;
use muster_proto::convert::unpack_tagged;
use muster_proto::worker::Heartbeat;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Number of heartbeats in a row without the fault after which the worker gets tasks again. The
/// space on an almost full disk changes often.
const FREE_BEATS: u32 = 2;
/// Maximum number of heartbeats until the log has the last line of a failed check.
const STALE_BEATS_MAX: u32 = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Its disk has no space for new tasks.
    DiskFull,
    /// Its shim does not answer.
    ShimHangs,
}

impl Fault {
    fn is_recorded(self, worker: &Worker) -> bool {
        match self {
            Self::DiskFull => worker.disk_full,
            Self::ShimHangs => worker.shim_hangs,
        }
    }

    fn command(self, worker: WorkerId, incarnation: Incarnation, there: bool) -> Command {
        match self {
            Self::DiskFull => Command::SetWorkerDisk { worker, incarnation, full: there },
            Self::ShimHangs => Command::SetWorkerShim { worker, incarnation, hangs: there },
        }
    }
}

/// What the heartbeats of one session report.
pub(crate) struct WorkerFaults {
    worker: WorkerId,
    incarnation: Incarnation,
    disk: Reported,
    shim: Reported,
    shim_ends: ShimEnds,
    /// Taken while defects are on their way to the log.
    defects: Arc<Semaphore>,
    /// The same for the report of a repair.
    repair: Arc<Semaphore>,
    /// Number of heartbeats with other details than the log, since the failed checks have changed.
    stale_beats: u32,
}

/// What they report about one fault.
struct Reported {
    fault: Fault,
    free_beats: u32,
    /// Taken while a change is on its way to the log.
    turn: Arc<Semaphore>,
}

impl WorkerFaults {
    pub fn new(worker: WorkerId, incarnation: Incarnation) -> Self {
        let (disk, shim) = (Reported::new(Fault::DiskFull), Reported::new(Fault::ShimHangs));
        Self {
            worker,
            incarnation,
            disk,
            shim,
            shim_ends: ShimEnds::default(),
            defects: Arc::new(Semaphore::new(1)),
            repair: Arc::new(Semaphore::new(1)),
            stale_beats: 0,
        }
    }

    /// Handles a heartbeat.
    pub fn heard(&mut self, forward: &Forward, beat: &Heartbeat) {
        let whose = (self.worker, &self.incarnation);
        self.disk.heard(forward, whose, beat.disk_full);
        self.shim.heard(forward, whose, beat.shim_hangs);
        self.shim_ends.heard(forward, self.worker, beat);
        self.on_defects(forward, &beat.defects);
    }

    /// The worker answers each repetition of an order, until the log has the result.
    pub fn on_repair(&self, forward: &Forward, report: RepairReport) {
        let worker = self.worker;
        if forward.read(|state| state.worker(worker)?.open_repair_order()) == Some(report.id) {
            let change = Box::new(RepairChange::Report(report));
            record(forward, &self.repair, Command::Repair { worker, change });
        }
    }

    fn on_defects(&mut self, forward: &Forward, bytes: &[u8]) {
        let sent = if bytes.is_empty() { Ok(Defects::default()) } else { unpack_tagged(bytes) };
        let Ok(Defects { all, limit }) = sent else { return };
        let may_stop = !all.is_empty() && forward.read(|state| state.rules().failed_checks_stop_tasks());
        let all = all.iter().take(DEFECTS_MAX).map(|it| Defect {
            stops_tasks: may_stop && it.stops_tasks,
            ..Defect::new(it.source, &it.name, &it.detail)
        });
        let (worker, defects) = (self.worker, Defects { all: all.collect(), limit });
        let differs = forward.read(|state| {
            let known = &state.worker(worker)?.faults.defects;
            (*known != defects).then(|| known.is_like(&defects))
        });
        let Some(only_details) = differs else { return };
        // A line that changes with each run enters the log ever more rarely.
        self.stale_beats = if only_details { self.stale_beats.wrapping_add(1) } else { 0 };
        if self.stale_beats.is_power_of_two() || self.stale_beats.is_multiple_of(STALE_BEATS_MAX) {
            let incarnation = self.incarnation.clone();
            record(forward, &self.defects, Command::SetDefects { worker, incarnation, defects });
        }
    }
}

/// Proposes the command, unless the last one is still on its way. The next heartbeat tries again.
fn record(forward: &Forward, turn: &Arc<Semaphore>, command: Command) {
    let Ok(turn) = turn.clone().try_acquire_owned() else { return };
    let forward = forward.clone();
    muster_proto::tasks::spawn(async move {
        if let Err(error) = forward.one(command).await {
            tracing::debug!(%error, "cannot record a fault of a worker");
        }
        drop(turn);
    });
}

impl Reported {
    fn new(fault: Fault) -> Self {
        Self { fault, free_beats: 0, turn: Arc::new(Semaphore::new(1)) }
    }

    fn heard(&mut self, forward: &Forward, (worker, incarnation): (WorkerId, &Incarnation), there: bool) {
        let fault = self.fault;
        let recorded = forward.read(|state| state.worker(worker).map(|worker| fault.is_recorded(worker)));
        let Some(recorded) = recorded else { return };
        if !self.has_changed(recorded, there) {
            return;
        }
        record(forward, &self.turn, fault.command(worker, incarnation.clone(), there));
    }

    fn has_changed(&mut self, recorded: bool, there: bool) -> bool {
        self.free_beats = if there { 0 } else { self.free_beats.saturating_add(1) };
        recorded != there && (there || self.free_beats >= FREE_BEATS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_fault_is_over_after_two_heartbeats_without_it() {
        let mut disk = Reported::new(Fault::DiskFull);
        let beats = [(false, false), (false, true), (true, true), (true, false), (true, true), (true, false)];
        let changes = beats.map(|(recorded, full)| disk.has_changed(recorded, full));
        assert_eq!(changes, [false, true, false, false, false, false]);
        assert!(disk.has_changed(true, false));
    }
}
