//! The run time of an index over all its attempts, and the part that an interruption loses. Out of scope:
//! the stop at a time limit, which the leader proposes.

use crate::apply::Apply;
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::kept_results::with_results;
use muster_model::time::Stamp;
use muster_model::training::lineage::saves;
use muster_model::values::duration::Millis;

impl Apply<'_> {
    /// Counts an ended attempt towards `total_timeout`. Returns its cause, and the reason if no time is left.
    pub(super) fn count_run_time(
        &mut self,
        attempt: &Attempt,
        cause: Cause,
        measured_ms: Option<u64>,
    ) -> (Cause, Option<String>) {
        let (at, now) = (attempt.at, self.stamp.tick);
        let Some(job) = self.state.jobs.get_mut(at.job) else { return (cause, None) };
        let Some(limit_ms) = job.common(at.task).total_timeout_ms else { return (cause, None) };
        // Ticks stand still without a leader, and a lost worker reports nothing.
        let ran_ms = attempt.started.map(|started| now.since(started.tick)).max(measured_ms).unwrap_or(0);
        let memory = job.remember(at.task, at.index);
        memory.ran_ms = if attempt.is_outdated() { 0 } else { memory.ran_ms.saturating_add(ran_ms) };
        if memory.ran_ms < limit_ms {
            return (cause, None);
        }
        let cause = if matches!(cause, Cause::Evicted(_) | Cause::Saved) { Cause::Timeout } else { cause };
        (cause, Some(format!("the attempts have used the `total_timeout` of {}", Millis(limit_ms))))
    }

    /// When an interrupted attempt committed its last checkpoint.
    pub(super) fn saved_at(&self, attempt: &Attempt, cause: &Cause) -> Option<Stamp> {
        if !cause.is_interruption() {
            return None;
        }
        let all = self.state.checkpoints(attempt.at);
        let own = saves(all).rfind(|kept| kept.saver() == attempt.token).map(|kept| with_results(all, kept));
        own.filter(|kept| kept.saver() == attempt.token).map(|kept| kept.committed)
    }
}
