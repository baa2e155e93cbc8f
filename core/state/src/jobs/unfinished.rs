//! The jobs that have not ended, by user and queue. A submission counts those of its user, and must not
//! look at all waiting jobs for that. Derived, never stored.

use super::job::Job;
use muster_model::ids::JobId;
use std::collections::{BTreeMap, BTreeSet};

/// Unfinished jobs by user, then by queue. No map or set in it is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Unfinished(BTreeMap<String, BTreeMap<String, BTreeSet<JobId>>>);

impl Unfinished {
    /// Learns of a new or changed job. A job ends before it leaves memory.
    pub fn learn(&mut self, job: &Job) {
        let (user, queue) = (&job.user, &job.spec.queue);
        if job.ended.is_some() {
            self.forget(job);
        } else if let Some(jobs) = self.0.get_mut(user).and_then(|queues| queues.get_mut(queue)) {
            jobs.insert(job.id);
        } else {
            self.0.entry(user.clone()).or_default().entry(queue.clone()).or_default().insert(job.id);
        }
    }

    /// Removes a job that has ended or leaves its queue.
    pub fn forget(&mut self, job: &Job) {
        let (user, queue) = (&job.user, &job.spec.queue);
        let Some(queues) = self.0.get_mut(user) else { return };
        let Some(jobs) = queues.get_mut(queue) else { return };
        jobs.remove(&job.id);
        if jobs.is_empty() {
            queues.remove(queue);
        }
        if queues.is_empty() {
            self.0.remove(user);
        }
    }

    /// Number of jobs in a queue.
    pub fn in_queue(&self, queue: &str) -> u64 {
        self.0.values().filter_map(|queues| queues.get(queue)).map(|jobs| jobs.len() as u64).sum()
    }

    /// Number of jobs of a user in the queues that `counts` accepts.
    pub fn of_user(&self, user: &str, counts: impl Fn(&str) -> bool) -> u64 {
        let queues = self.0.get(user).into_iter().flatten();
        queues.filter(|(queue, _)| counts(queue.as_str())).map(|(_, jobs)| jobs.len() as u64).sum()
    }
}
