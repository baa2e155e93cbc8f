//! Evictions that follow each other without a new checkpoint. They use no retry, so only `total_timeout` ends
//! such a series, and users have to hear of it.

use crate::apply::Apply;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::flaw::{EVICTIONS_WARNED, Flaw};

impl Apply<'_> {
    /// Counts the end of an attempt that another one follows.
    pub(crate) fn count_eviction(&mut self, attempt: &Attempt, cause: &Cause) {
        let at = attempt.at;
        let Some(job) = self.state.jobs.get(&at.job).filter(|job| job.spec.replica.is_none()) else { return };
        // Such an index has nothing to save, or gets its state from its peers.
        let common = job.common(at.task);
        if common.group.is_some_and(|role| role.is_replaced || common.checkpoint.is_none()) {
            return;
        }
        let before = job.task(at.task).indices.memory(at.index).map_or(0, |memory| memory.evicted);
        let count = match cause {
            _ if attempt.progress.committed.is_some() || attempt.is_outdated() || cause.is_charged() => 0,
            Cause::Evicted(_) if attempt.started.is_some() => before.saturating_add(1),
            _ => before,
        };
        if count == before {
            return;
        }
        let flaw = Flaw::Evictions { total_timeout_ms: job.common(at.task).total_timeout_ms };
        let job = self.job_mut(at.job);
        job.remember(at.task, at.index).evicted = count;
        // The first indices stand for an array, which could otherwise fill the list of events.
        if count == EVICTIONS_WARNED && job.takes_flaw(at.task, Some(at.index), &flaw) {
            let text = flaw.to_string();
            job.record_flaw(at.task, Some(at.index), flaw);
            self.recorded.push(Happened::new(ClusterEventKind::JobRepeats, at.job.to_string(), &text));
            self.announce_unsaved(at.job, at.task, &format!("repeats its work: {text}"));
        }
    }
}
