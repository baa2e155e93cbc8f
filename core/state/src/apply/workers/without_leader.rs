//! Work that went on while the cluster had no leader. The ticks of the log stood still, so the ledger has
//! not counted it, and the log has no time for its end. But each worker measures how long its programs
//! run, and reports it with their end.

use crate::apply::Apply;
use muster_model::ids::{JobId, Token};
use muster_model::jobs::attempt::{Attempt, AttemptState, Cause};
use muster_model::time::{Stamp, Wall};

/// Shorter differences are the delays of reports, ms.
const NOTICED_MS: u64 = 2_000;
/// The clocks of machines differ by less than this part.
const DRIFT: u64 = 1_000;

impl Apply<'_> {
    /// Books the time that a rank ran without a leader, before its end is applied. It counts like the rest
    /// of its work: as useful, or as lost.
    ///
    /// GPUs without a task, and those of workers that did not return, had no capacity in that time.
    pub(crate) fn count_without_leader(&mut self, token: Token, rank: u32) {
        let (ran_ms, stamp) = (self.ran_ms, self.stamp);
        if ran_ms < NOTICED_MS {
            return;
        }
        // 1. Compare the run time with the ticks from the start to the end of the processes.
        let Some(attempt) = self.state.live.get(&token) else { return };
        let Some(seat) = attempt.seats.get(rank as usize) else { return };
        let spell = self.state.ledger.tabs.get(&token).and_then(|tab| tab.spells.get(rank as usize));
        let Some(spell) = spell else { return };
        // An attempt that stores its results holds nothing.
        let over = if attempt.is_storing() { spell.since } else { stamp.tick };
        let counted_ms = over.since(attempt.started.unwrap_or(attempt.placed).tick);
        let missing_ms = ran_ms.saturating_sub(counted_ms);
        if missing_ms < NOTICED_MS.max(ran_ms / DRIFT) {
            return;
        }
        // 2. Price what it held while it ran.
        let running = Attempt { state: AttemptState::Running, ..attempt.clone() };
        let (_, units) = self.state.seat_now(&running, rank);
        let meter = self.state.ledger.meters.get(&seat.worker);
        let Some(amount) = meter.map(|meter| meter.amount_for(units, missing_ms)) else { return };
        if amount.is_none() {
            return;
        }
        // 3. The worker was there for that time, so it is also capacity.
        self.state.ledger.totals.edit().capacity += amount;
        let tab = self.state.ledger.tabs.get_mut(&token);
        if let Some(spell) = tab.and_then(|tab| tab.spells.get_mut(rank as usize)) {
            spell.keep_open(missing_ms, amount, stamp);
        }
    }

    /// Whether the attempt was lost because no renewal of its lease arrived, which says nothing about its
    /// task. Its worker reports how long the program ran, before a leader has recorded the loss. Either there
    /// was no leader, or it heard the worker while the sessions kept breaking. Wall clocks must not decide this.
    pub(crate) fn lacked_a_leader(&self, cause: &Cause) -> bool {
        *cause == Cause::Lost && self.ran_ms > 0
    }

    /// For how long the ticks of the log have stood still since the attempt was placed, ms. Less
    /// than 0 if the wall clock was set back.
    fn away_ms(&self, attempt: &Attempt) -> i64 {
        let passed = self.stamp.wall.0.saturating_sub(attempt.placed.wall.0);
        let ticks = i64::try_from(self.stamp.tick.since(attempt.placed.tick)).unwrap_or(i64::MAX);
        passed.saturating_sub(ticks)
    }

    /// When the program of an attempt began and ended. Both are usually the times of their log entries. If
    /// the cluster had no leader meanwhile, these can be much later.
    pub(crate) fn span(&self, attempt: &Attempt) -> (Option<Stamp>, Stamp) {
        let (begun, now) = (attempt.started, self.stamp);
        let first = begun.unwrap_or(attempt.placed);
        let away = self.away_ms(attempt);
        let ran = i64::try_from(self.ran_ms).unwrap_or(i64::MAX);
        // The run time is that of the last rank of a gang, which may not have ended last.
        let is_known = ran > 0 && attempt.ranks.is_empty();
        let is_long = u64::try_from(away).is_ok_and(|away| away >= NOTICED_MS);
        if !is_known || !is_long {
            return (begun, now);
        }
        let began = first.wall.0.min(now.wall.0.saturating_sub(ran));
        let ended = began.saturating_add(ran).max(now.wall.0.saturating_sub(away));
        let begun = begun.map(|begun| Stamp { wall: Wall(began), ..begun });
        (begun, Stamp { wall: Wall(ended), ..now })
    }

    /// A job of a single index ends with its attempt, which can be before the log entry.
    pub(crate) fn end_job_at(&mut self, id: JobId, ended: Stamp) {
        let stamp = self.stamp;
        let Some(job) = self.state.jobs.get_mut(id) else { return };
        let is_single = matches!(&job.spec.tasks[..], [task] if task.array().is_none());
        if is_single && ended != stamp && job.ended == Some(stamp) {
            job.facts_mut().ended = Some(ended);
        }
    }
}
