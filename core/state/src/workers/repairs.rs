//! What limits a repair: the share of its pool, and the work on its machine. The leader decides by these
//! facts, and `apply` checks them again.

use crate::{Job, State};
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::time::Tick;
use muster_model::workers::repair::Repair;
use muster_model::workers::worker::{Worker, WorkerState};
use std::collections::BTreeMap;

/// A process that outlives its grace period by this time has ignored SIGKILL, ms.
const HANGS_AFTER_MS: u64 = 300_000;

#[derive(Debug, Clone, Copy, Default)]
struct PoolCount {
    workers: usize,
    in_repair: usize,
    /// Those of `in_repair` that wait for an operator.
    failed: usize,
}

impl PoolCount {
    /// How many machines may be in repair, by the setting of this worker.
    fn limit(self, worker: &Worker) -> usize {
        let percent = worker.spec.repair.as_ref().map_or(0, |offer| offer.limit as usize);
        (self.workers * percent / 100).max(usize::from(percent > 0))
    }
}

/// How many machines of each pool are in repair.
#[derive(Debug)]
pub struct RepairSlots<'a> {
    pools: BTreeMap<&'a str, PoolCount>,
}

impl RepairSlots<'_> {
    /// Counts the worker as in repair. False if its pool is at the limit.
    pub fn take(&mut self, worker: &Worker) -> bool {
        if worker.repair().is_some_and(Repair::takes_slot) {
            return true;
        }
        let Some(pool) = self.pools.get_mut(worker.spec.pool.as_str()) else { return false };
        let is_free = pool.in_repair < pool.limit(worker);
        pool.in_repair += usize::from(is_free);
        is_free
    }

    /// Whether the worker may reset GPUs. They are out of service already, so only a limit of 0 forbids that.
    #[must_use]
    pub fn admit_reset(worker: &Worker) -> bool {
        worker.spec.repair.as_ref().is_some_and(|offer| offer.limit > 0)
    }

    /// Whether the worker can get its turn without an operator.
    #[must_use]
    pub fn has_prospect(&self, worker: &Worker) -> bool {
        self.pools.get(worker.spec.pool.as_str()).is_some_and(|pool| pool.failed < pool.limit(worker))
    }
}

impl State {
    #[must_use]
    pub fn repair_slots(&self) -> RepairSlots<'_> {
        let mut slots = RepairSlots { pools: BTreeMap::new() };
        for worker in self.workers() {
            let is_in_repair = worker.repair().is_some_and(Repair::takes_slot);
            let pool = slots.pools.entry(&worker.spec.pool).or_default();
            pool.workers += usize::from(is_in_repair || worker.state != WorkerState::Lost);
            pool.in_repair += usize::from(is_in_repair);
            pool.failed += usize::from(is_in_repair && worker.needs_repair() && !worker.leaves());
        }
        slots
    }

    /// The note for a task, or one of its indices, that the reboot of a repair waits for.
    #[must_use]
    pub fn reboot_note(&self, job: &Job, no: TaskNo, index: Option<u32>) -> Option<String> {
        let live = self.live_of_task(job.id, no);
        let mut running = live.filter(|it| !it.is_cut() && index.is_none_or(|index| it.at.index == index));
        running.find_map(|attempt| {
            let worker = self.awaiting_worker(attempt)?;
            let advice = worker.reboot_advice(&job.spec, job.common(no), attempt.token, self.tick());
            Some(format!("the task {advice}"))
        })
    }

    /// The worker whose reboot waits for the attempt.
    #[must_use]
    pub fn awaiting_worker(&self, attempt: &Attempt) -> Option<&Worker> {
        let mut workers = attempt.seats.iter().filter_map(|seat| self.worker(seat.worker));
        workers.find(|it| it.reboot_wait().is_some_and(|wait| wait.awaited.contains(&attempt.token)))
    }

    /// Whether the attempt does not end after a fault of its GPU. Only a reboot ends such a process.
    #[must_use]
    pub fn hangs_in_driver(&self, attempt: &Attempt, now: Tick) -> bool {
        let grace_ms = self.job(attempt.at.job).map_or(0, |job| job.common(attempt.at.task).stop.grace_ms);
        matches!(attempt.stop, Some(StopReason::Device(_)))
            && !attempt.is_storing()
            && attempt.asked.is_some_and(|asked| now >= asked.tick.plus(grace_ms).plus(HANGS_AFTER_MS))
    }

    /// Whether the machine has neither an attempt that can still end nor a checkpoint that depends on it.
    #[must_use]
    pub fn can_reboot(&self, worker: &Worker, now: Tick) -> bool {
        let mut attempts = self.tokens_of(worker.id).into_iter().filter_map(|token| self.attempt(token));
        attempts.all(|attempt| self.hangs_in_driver(attempt, now))
            && !self.awaits_upload(worker.id)
            && !self.has_last_copies(worker)
    }
}
