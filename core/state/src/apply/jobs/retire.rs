//! Removes old data: finished jobs with their requests, and uploaded parts without a submission. A job only
//! goes once the store has its record, through which its results stay readable. History rows stay on disk.

use crate::apply::{Answer, Apply};
use crate::jobs::archive::FAILED_FACTOR;
use muster_model::ids::JobId;
use muster_model::reply::Reply;
use muster_model::time::Tick;

/// Minimum time for which a request is stored if it has no job, or if its job was removed, ms.
pub const REQUEST_MS: u64 = 24 * 3600 * 1000;
/// Time for which an uploaded part waits for its submission, ms.
pub const PART_MS: u64 = 10 * 60 * 1000;
/// Maximum number of finished jobs, in memory and archived. Above it, the oldest are removed early.
pub const FINISHED_MAX: usize = 100_000;
/// Jobs that ended less than this long ago, ms, are not removed for their number.
pub const FINISHED_MIN_MS: u64 = 3600 * 1000;
/// Maximum number of finished jobs while the store works. They take about 300 MB of memory.
pub const FINISHED_CAP: usize = 500_000;

impl Apply<'_> {
    /// Removes jobs that ended before `before`, and the oldest ones if there are too many.
    pub(crate) fn retire(&mut self, before: Tick) -> Answer {
        let gone = self.old_finished(before);
        for id in &gone {
            self.state.remove_job(*id);
            self.state.forget_archived(*id, &mut self.changes);
        }
        let now = self.stamp.tick;
        let (jobs, archived) = (&self.state.jobs, &self.state.archived);
        let is_gone = |id: JobId| !jobs.contains_key(&id) && !archived.contains_key(&id);
        let requests: Vec<_> = self
            .state
            .requests
            .iter()
            .filter(|(_, r)| now.since(r.tick) > REQUEST_MS && r.job.is_none_or(is_gone))
            .map(|(k, _)| k.clone())
            .collect();
        for key in requests {
            self.state.requests.remove(&key);
        }
        let parts: Vec<(String, u32)> = self
            .state
            .parts
            .iter()
            .filter(|(_, p)| now.since(p.tick) > PART_MS)
            .map(|(k, _)| k.clone())
            .collect();
        for key in parts {
            self.state.parts.remove(&key);
        }
        self.state.trim_all();
        self.forget_breakers();
        self.forget_incidents();
        self.state.ledger.drop_old();
        self.forget_past_use();
        self.forget_reservations();
        Ok(Reply::Changed { indices: gone.len() as u64 })
    }

    fn is_recorded(&self, id: JobId) -> bool {
        !self.state.rules().results_are_kept() || !self.state.waiting_records().contains_key(&id)
    }

    /// The jobs to remove. Those that failed are kept longer, and are the last to be removed for the
    /// number of jobs.
    fn old_finished(&self, before: Tick) -> Vec<JobId> {
        let now = self.stamp.tick;
        let ago = |ms: u64| Tick(now.0.saturating_sub(ms));
        let (archived, finished) = (&self.state.archived_ranks, &self.state.finished);
        let total = archived.len() + finished.len();
        let (surplus, beyond) = (total.saturating_sub(FINISHED_MAX), total.saturating_sub(FINISHED_CAP));
        let mut gone = Vec::new();
        for (is_failed, limit) in
            [(false, before), (true, ago(now.since(before).saturating_mul(FAILED_FACTOR)))]
        {
            // Archived jobs are older than those in memory.
            for (ended, id) in archived.of(is_failed).chain(finished.of(is_failed)) {
                let is_surplus = gone.len() < surplus && ended < ago(FINISHED_MIN_MS);
                if (ended < limit || is_surplus || gone.len() < beyond)
                    && !self.state.holds_checkpoints_of(id)
                    && self.is_recorded(id)
                {
                    gone.push(id);
                }
            }
        }
        gone
    }
}
