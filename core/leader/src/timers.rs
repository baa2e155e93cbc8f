//! Periodic work, done at the end of a burst.

use crate::step::Leader;
use muster_model::command::Command;
use muster_model::jobs::attempt::StopReason;
use muster_model::time::Tick;
use muster_model::workers::spot::LOOK_MS;

/// Time between two checks of reservations and deadlines, ms.
const CHECK_EVERY_MS: u64 = 1_000;
/// Longest time between two retirements of finished jobs, ms.
const RETIRE_EVERY_MS: u64 = 60_000;
/// Finished jobs are kept for this long by default, ms: a week.
pub const KEEP_JOBS_MS: u64 = 7 * 24 * 3600 * 1000;

/// How long finished jobs are kept, ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeepJobs(pub u64);

impl Default for KeepJobs {
    fn default() -> Self {
        Self(KEEP_JOBS_MS)
    }
}

/// Periodic work of the leader.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    next_retirement: u64,
    next_check: u64,
    /// When the scheduler evaluates the spot workers again.
    next_spot_check: u64,
    /// When the state needs an entry, so that a job starts at its time.
    pub wake: Option<Tick>,
    /// When a budget may reach its next threshold.
    pub budgets_due: Option<Tick>,
    next_budget_check: u64,
}

impl Timers {
    /// The timers after an election. Workers have one period to connect before the spot workers are
    /// evaluated.
    pub fn new(now: u64, keep: KeepJobs) -> Self {
        Self {
            next_retirement: now + RETIRE_EVERY_MS.min(keep.0),
            next_spot_check: now + LOOK_MS,
            ..Self::default()
        }
    }

    /// Retires finished jobs.
    fn retire(&mut self, now: u64, tick: Tick, keep: KeepJobs) -> Vec<Command> {
        if now < self.next_retirement {
            return Vec::new();
        }
        self.next_retirement = now + RETIRE_EVERY_MS.min(keep.0);
        let before = Tick(tick.0.saturating_sub(keep.0));
        vec![Command::Retire { before }, Command::Settle]
    }

    /// Checks the budgets if one is due. A check reads all `live` attempts, so the pause after it grows from
    /// 1 s to 3 s with their number.
    fn check_budgets(&mut self, now: u64, tick: Tick, live: usize) -> Option<Command> {
        if now < self.next_budget_check || tick < self.budgets_due? {
            return None;
        }
        self.next_budget_check = now + (live as u64 / 10).clamp(1_000, 3_000);
        Some(Command::Settle)
    }

    fn is_spot_check_due(&mut self, now: u64) -> bool {
        let is_due = now >= self.next_spot_check;
        if is_due {
            self.next_spot_check = now + LOOK_MS;
        }
        is_due
    }
}

impl Leader {
    /// Runs the work that is due now, and returns the commands to propose.
    pub(crate) fn due(&mut self, now: u64, tick: Tick) -> Vec<Command> {
        self.silences.check(&mut self.view, now);
        let mut commands = self.leases.expired(&self.view, now, tick);
        commands.extend(self.replacements.due(&self.view, now));
        for (worker, report) in self.missing.expired(&self.view, now) {
            self.reports.add(&self.view, worker, report);
        }
        commands.extend(self.timeouts.expired(&self.view, tick));
        if now >= self.timers.next_check {
            self.timers.next_check = now + CHECK_EVERY_MS;
            let tokens = self.view.evicted_by_reservations(tick.plus(CHECK_EVERY_MS));
            commands
                .extend((!tokens.is_empty()).then_some(Command::Stop { tokens, reason: StopReason::Drain }));
            commands.extend(self.view.missed_deadlines(tick));
            commands.extend(self.view.new_deadlocks());
            commands.extend(self.due_questions(tick));
        }
        commands.extend(self.view.due_spares(tick));
        // Until an upgrade has ended, the store gets no rows of jobs, so their results would lose their names.
        let keep =
            if self.view.version.rules().results_are_kept() { self.keep_jobs } else { KeepJobs(u64::MAX) };
        commands.extend(self.timers.retire(now, tick, keep));
        if self.timers.wake.is_some_and(|wake| wake <= tick) {
            // The proposal may be lost.
            self.timers.wake = Some(tick.plus(1_000));
            commands.push(Command::Settle);
        }
        commands.extend(self.timers.check_budgets(now, tick, self.view.live.len()));
        commands.extend(self.barriers.due(&self.view, &mut self.sessions, now, tick));
        commands.extend(self.stalls.due(&self.view, now, tick));
        commands.extend(self.empty_gpus.due(&self.view, now, tick));
        self.must_plan |= self.idle_gpus.due(&mut self.view, now, tick, &mut commands);
        self.must_plan |= self.foreign_memories.due(&mut self.view, now, &mut commands);
        commands.extend(self.gpu_energy.due(&self.view, now));
        commands.extend(self.services.due(&self.view, now, tick));
        if self.timers.is_spot_check_due(now) {
            self.view.look_at_spot();
            // An attempt that waited for a spot worker may have to take another one now.
            self.must_plan = true;
        }
        // The view learns the tick now, so the time that has passed must not count again.
        self.tick_at = now;
        self.must_plan |= self.view.wake(tick);
        commands
    }
}
