//! Notifies the watchers of a job about its changes, after the changed rows are stored. No watcher
//! has to poll.

use crate::gateway_table::Tables;
use muster_core::event::Event;
use muster_core::model::budget::Scope;
use muster_core::model::ids::JobId;
use muster_core::model::row_key::Key;
use muster_core::state::Changes;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use tokio::sync::broadcast;

/// A notification for a watcher.
#[derive(Debug, Clone)]
pub enum Change {
    Event(Event),
    /// A row of the job has changed.
    Touched,
    /// Notifications were lost. The watcher must read the whole job again.
    Resync,
}

/// Maximum number of notifications that are kept for a slow watcher. After that, it receives
/// [`Change::Resync`].
const BACKLOG: usize = 1024;

/// The watchers of one member.
#[derive(Debug, Default)]
pub struct Hub {
    jobs: Mutex<HashMap<JobId, broadcast::Sender<Change>>>,
    /// For the gateways that wait for a change of their table.
    pub tables: Tables,
}

/// A watcher of one job.
#[derive(Debug)]
pub struct Watcher(broadcast::Receiver<Change>);

impl Watcher {
    /// Waits for the next change.
    pub async fn next(&mut self) -> Change {
        match self.0.recv().await {
            Ok(change) => change,
            Err(broadcast::error::RecvError::Lagged(_)) => Change::Resync,
            // The hub exists as long as the member. No further change will arrive, and the caller
            // ends with the member.
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }

    /// The next change, if there is one already.
    pub fn try_next(&mut self) -> Option<Change> {
        match self.0.try_recv() {
            Ok(change) => Some(change),
            Err(broadcast::error::TryRecvError::Lagged(_)) => Some(Change::Resync),
            Err(_) => None,
        }
    }
}

fn job_of(event: &Event) -> Option<JobId> {
    match event {
        Event::JobSubmitted { job }
        | Event::TaskReady { job, .. }
        | Event::TaskFinished { job, .. }
        | Event::JobFinished { job } => Some(*job),
        Event::AttemptPlaced { at, .. }
        | Event::AttemptRunning { at, .. }
        | Event::AttemptStoring { at, .. }
        | Event::CheckpointCommitted { at, .. }
        | Event::AttemptIdle { at, .. }
        | Event::AttemptEnded { at, .. } => Some(at.job),
        Event::ArtifactPublished { job, .. } => *job,
        Event::BudgetPassed { scope: Scope::Job(job), .. } => Some(*job),
        Event::WorkerChanged { .. } | Event::BudgetPassed { .. } => None,
    }
}

impl Hub {
    /// Watches a job from now on. Call this before reading the job, so that no change is missed.
    #[must_use]
    pub fn watch(&self, job: JobId) -> Watcher {
        let mut jobs = self.jobs.lock();
        let sender = jobs.entry(job).or_insert_with(|| broadcast::Sender::new(BACKLOG));
        let watcher = Watcher(sender.subscribe());
        // A job that has ended does not change any more, so nothing else removes its buffer.
        jobs.retain(|_, sender| sender.receiver_count() > 0);
        watcher
    }

    /// Notifies the watchers about applied changes.
    pub fn publish(&self, events: Vec<Event>, changes: &Changes) {
        let mut jobs = self.jobs.lock();
        if jobs.is_empty() {
            return;
        }
        let mut idle = BTreeSet::new();
        let mut touched = BTreeSet::new();
        for event in events {
            if let Some(job) = job_of(&event)
                && let Some(sender) = jobs.get(&job)
                && sender.send(Change::Event(event)).is_err()
            {
                idle.insert(job);
            }
        }
        for key in &changes.keys {
            if let Key::Job(job) | Key::Task(job, _) | Key::Block(job, _, _) = key {
                touched.insert(*job);
            }
        }
        for job in touched {
            if let Some(sender) = jobs.get(&job)
                && sender.send(Change::Touched).is_err()
            {
                idle.insert(job);
            }
        }
        for job in idle {
            if jobs.get(&job).is_some_and(|sender| sender.receiver_count() == 0) {
                jobs.remove(&job);
            }
        }
    }

    /// Notifies all watchers that the whole state was replaced.
    pub fn resync(&self) {
        self.jobs.lock().retain(|_, sender| sender.send(Change::Resync).is_ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watchers_are_notified_about_their_own_job_only() {
        let hub = Hub::default();
        let (mut one, mut two) = (hub.watch(JobId(1)), hub.watch(JobId(2)));
        let changes =
            Changes { keys: BTreeSet::from([Key::Job(JobId(1)), Key::Job(JobId(3))]), ..Changes::default() };
        hub.publish(vec![Event::JobFinished { job: JobId(1) }], &changes);
        assert!(matches!(one.next().await, Change::Event(Event::JobFinished { job: JobId(1) })));
        assert!(matches!(one.next().await, Change::Touched));
        assert!(one.try_next().is_none() && two.try_next().is_none());
        drop(one);
        hub.publish(Vec::new(), &changes);
        assert_eq!(hub.jobs.lock().keys().copied().collect::<Vec<_>>(), [JobId(2)]);
        hub.resync();
        assert!(matches!(two.next().await, Change::Resync));
    }

    #[test]
    fn watched_jobs_that_have_ended_need_no_memory() {
        let hub = Hub::default();
        for job in 1..=3 {
            drop(hub.watch(JobId(job)));
        }
        let _watcher = hub.watch(JobId(4));
        assert_eq!(hub.jobs.lock().keys().copied().collect::<Vec<_>>(), [JobId(4)]);
    }
}
