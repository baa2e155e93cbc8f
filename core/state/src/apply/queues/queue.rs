//! Queues: changes of their settings, their past use, and which jobs and placements they accept.

use crate::apply::{Answer, Apply};
use crate::store::State;
use muster_model::command::Placement;
use muster_model::ids::JobId;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::queue::{ALL_QUEUES, QUEUES_MAX, QueueChange, QueueFault, QueueSetting, QueueSpec};
use muster_model::queues::{InUse, PastUse, QueueTree, Specs, after_change};
use muster_model::reply::{Rejection, Reply};
use std::sync::Arc;

impl State {
    /// The settings of all queues after a change. A new parent that has no settings gets the default ones.
    ///
    /// # Errors
    /// The change is invalid, or does not match what runs now.
    pub fn queues_after(&self, change: &QueueChange) -> Result<Specs, QueueFault> {
        let mut specs = self.queues.specs().clone();
        let exists = |queue: &str| {
            queue == "default"
                || self.access.namespaces().contains_key(queue)
                || self.jobs().any(|job| job.spec.queue == queue)
        };
        if let Some(parent) = new_parent(change)
            && !specs.contains_key(parent)
            && specs.len() < QUEUES_MAX
            && exists(parent)
        {
            specs.put(parent.to_owned(), Some(Arc::default()));
        }
        after_change(&specs, &self.queues.uses, change, |queue| self.unfinished_jobs(queue))
    }
}

fn new_parent(change: &QueueChange) -> Option<&str> {
    let QueueChange::Set { settings, .. } = change else { return None };
    settings.iter().rev().find_map(|setting| match setting {
        QueueSetting::Parent(parent) => Some(parent.as_str()),
        _ => None,
    })
}

impl Apply<'_> {
    pub(crate) fn change_queue(&mut self, change: &QueueChange) -> Answer {
        let specs = self.state.queues_after(change).map_err(Rejection::Queue)?;
        for name in new_parent(change).into_iter().chain([change.queue()]) {
            if specs.get(name) != self.state.queues.specs().get(name) {
                self.state.queues.put(name.to_owned(), specs.get(name).cloned());
            }
        }
        Ok(Reply::Done)
    }

    /// Checks that the queue takes this job of the user.
    pub(crate) fn check_queue(&self, job: &JobSpec, user: &str) -> Result<(), Rejection> {
        let specs = self.state.queues.specs();
        if specs.is_empty() && specs.namespaces.specs.is_empty() {
            return Ok(());
        }
        self.queue_fault(job, user).map_or(Ok(()), |fault| Err(Rejection::Queue(fault)))
    }

    pub(crate) fn queue_fault(&self, job: &JobSpec, user: &str) -> Option<QueueFault> {
        let specs = self.state.queues.specs();
        let queue = job.queue.clone();
        let is_known = || {
            queue == "default"
                || specs.contains_key(&queue)
                || self.state.access.namespaces().contains_key(&queue)
        };
        if specs.get(ALL_QUEUES).and_then(|spec| spec.create) == Some(false) && !is_known() {
            return Some(QueueFault::NotCreated(queue));
        }
        let allowed =
            |spec: &QueueSpec| (!spec.submitters.is_empty()).then(|| spec.submitters.contains(user));
        if specs.inherited(&queue, allowed) == Some(false) {
            return Some(QueueFault::Submitter { queue, user: user.to_owned() });
        }
        if let Some(fault) = self.wrong_priority(job) {
            return Some(fault);
        }
        let leases = job.commons.iter().filter_map(|common| common.lease_ms);
        if let Some(max_ms) = specs.inherited(&queue, |spec| spec.lease_max_ms)
            && let Some(lease_ms) = leases.max().filter(|lease_ms| *lease_ms > max_ms)
        {
            return Some(QueueFault::Lease { queue, lease_ms, max_ms });
        }
        for (name, spec) in specs.above(&queue) {
            let Some(limit) = spec.user_jobs else { continue };
            let jobs = u32::try_from(self.state.unfinished_jobs_of(name, user)).unwrap_or(u32::MAX);
            if jobs >= limit {
                return Some(QueueFault::UserJobs {
                    queue: name.to_owned(),
                    user: user.to_owned(),
                    jobs,
                    limit,
                });
            }
        }
        specs.too_large(job, |_| true)
    }

    /// A priority outside the range of the queue.
    pub(crate) fn wrong_priority(&self, job: &JobSpec) -> Option<QueueFault> {
        let (low, high) = self.state.queues.specs().inherited(&job.queue, |spec| spec.priorities)?;
        let priority = job.priority;
        let is_wrong = !(low..=high).contains(&priority);
        is_wrong.then(|| QueueFault::Priority { queue: job.queue.clone(), priority, low, high })
    }

    /// Takes the resources of a placement out of the quotas of its queue. Returns false if they do not allow
    /// it. Without limits, there is no `tree`.
    pub(crate) fn takes_quota(&self, tree: &mut Option<QueueTree>, placement: &Placement) -> bool {
        let Some(tree) = tree else { return true };
        let Some(job) = self.state.jobs.get(&placement.at.job) else { return false };
        let resources = &job.common(placement.at.task).resources;
        let workers = &self.state.workers;
        let more =
            InUse::of_seats(resources, &placement.seats, |id| workers.get(&id).map(|worker| &worker.spec));
        let queue = tree.number(&job.spec.queue);
        let fits = tree.room(queue, &job.user, &more, 1) > 0;
        if fits {
            tree.take(queue, &job.user, &more);
        }
        fits
    }

    /// Books what the queue of a job has used until now. Called before its use changes.
    pub(crate) fn book_queue(&mut self, job: JobId) {
        let now = self.stamp.tick;
        let Some(job) = self.state.jobs.get(&job) else { return };
        let queues = &self.state.queues;
        let past = queues.past.get(&job.spec.queue);
        if past.is_some_and(|past| past.at == now) {
            return;
        }
        let half_life_ms = queues.specs().half_life_ms();
        let past = match past {
            Some(past) => past.after(&queues.uses.of(&job.spec.queue), now, half_life_ms),
            None => PastUse { at: now, ..PastUse::default() },
        };
        let queue = job.spec.queue.clone();
        self.state.queues.past.insert(queue, past);
    }

    /// Removes past use that no longer matters.
    pub(crate) fn forget_past_use(&mut self) {
        let (queues, now) = (&self.state.queues, self.stamp.tick);
        let half_life_ms = queues.specs().half_life_ms();
        let forgotten = queues.past.iter().filter(|(queue, past)| {
            let in_use = queues.uses.of(queue);
            in_use == InUse::default() && past.after(&in_use, now, half_life_ms).is_forgotten()
        });
        let forgotten: Vec<String> = forgotten.map(|(queue, _)| queue.clone()).collect();
        for queue in &forgotten {
            self.state.queues.past.remove(queue);
        }
    }
}
