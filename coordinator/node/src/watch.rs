//! Notifies the watchers of a job about its changes, after the changed rows are stored. No watcher
//! has to poll.

use crate::gateway_table::Tables;
use muster_model::cost::budget::Scope;
use muster_model::event::Event;
use muster_model::ids::JobId;
use muster_model::row_key::Key;
use muster_state::Changes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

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
    jobs: Mutex<BTreeMap<JobId, Vec<Weak<Inbox>>>>,
    /// For the gateways that wait for a change of their table.
    pub tables: Tables,
}

/// The notifications that wait for one watcher. A broadcast channel would allocate its whole backlog
/// for every job, although most jobs have a few changes.
#[derive(Debug, Default)]
struct Inbox {
    waiting: Mutex<Waiting>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    changes: VecDeque<Change>,
    /// Whether older changes were dropped.
    has_lost: bool,
}

/// Passes changes to watchers, and removes those that have left. Returns whether any remains.
fn send(inboxes: &mut Vec<Weak<Inbox>>, changes: &[Change]) -> bool {
    inboxes.retain(|inbox| {
        let Some(inbox) = inbox.upgrade() else { return false };
        let mut waiting = inbox.waiting.lock();
        for change in changes {
            if waiting.changes.len() == BACKLOG {
                waiting.changes.pop_front();
                waiting.has_lost = true;
            }
            waiting.changes.push_back(change.clone());
        }
        drop(waiting);
        inbox.arrived.notify_one();
        true
    });
    !inboxes.is_empty()
}

/// A watcher of one job.
#[derive(Debug)]
pub struct Watcher(Arc<Inbox>);

impl Watcher {
    /// Waits for the next change. No change is lost if the future is dropped.
    pub async fn next(&mut self) -> Change {
        loop {
            if let Some(change) = self.try_next() {
                return change;
            }
            self.0.arrived.notified().await;
        }
    }

    /// The next change, if there is one already.
    pub fn try_next(&mut self) -> Option<Change> {
        let mut waiting = self.0.waiting.lock();
        if std::mem::take(&mut waiting.has_lost) { Some(Change::Resync) } else { waiting.changes.pop_front() }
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
        let inbox = Arc::new(Inbox::default());
        jobs.entry(job).or_default().push(Arc::downgrade(&inbox));
        // A job that has ended does not change any more, so nothing else removes its entry.
        jobs.retain(|_, inboxes| {
            inboxes.retain(|inbox| inbox.strong_count() > 0);
            !inboxes.is_empty()
        });
        Watcher(inbox)
    }

    /// Notifies the watchers about applied changes. Each is woken once, after its last change.
    pub fn publish(&self, events: Vec<Event>, changes: &Changes) {
        let mut jobs = self.jobs.lock();
        if jobs.is_empty() {
            return;
        }
        let mut by_job: BTreeMap<JobId, Vec<Change>> = BTreeMap::new();
        for event in events {
            if let Some(job) = job_of(&event).filter(|job| jobs.contains_key(job)) {
                by_job.entry(job).or_default().push(Change::Event(event));
            }
        }
        for key in &changes.keys {
            if let Key::Job(job) | Key::Task(job, _) | Key::Block(job, _, _) = key
                && jobs.contains_key(job)
            {
                let of_job = by_job.entry(*job).or_default();
                if !matches!(of_job.last(), Some(Change::Touched)) {
                    of_job.push(Change::Touched);
                }
            }
        }
        for (job, of_job) in by_job {
            if jobs.get_mut(&job).is_some_and(|inboxes| !send(inboxes, &of_job)) {
                jobs.remove(&job);
            }
        }
    }

    /// Notifies all watchers that the whole state was replaced.
    pub fn resync(&self) {
        self.jobs.lock().retain(|_, inboxes| send(inboxes, &[Change::Resync]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::TaskNo;

    #[tokio::test]
    async fn watchers_are_notified_about_their_own_job_only() {
        let hub = Hub::default();
        let (mut one, mut two) = (hub.watch(JobId(1)), hub.watch(JobId(2)));
        let changes = Changes {
            keys: vec![Key::Job(JobId(1)), Key::Job(JobId(3)), Key::Block(JobId(1), TaskNo(0), 0)],
            ..Changes::default()
        };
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
    fn slow_watcher_learns_of_its_loss_and_keeps_the_newest_changes() {
        let (hub, job) = (Hub::default(), JobId(1));
        let mut watcher = hub.watch(job);
        let mut events = vec![Event::JobSubmitted { job }; BACKLOG];
        events.push(Event::JobFinished { job });
        hub.publish(events, &Changes::default());
        assert!(matches!(watcher.try_next(), Some(Change::Resync)));
        let kept: Vec<Change> = std::iter::from_fn(|| watcher.try_next()).collect();
        assert_eq!(kept.len(), BACKLOG);
        assert!(matches!(kept.last(), Some(Change::Event(Event::JobFinished { .. }))));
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
