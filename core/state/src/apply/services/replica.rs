//! The replicas of services: their jobs, their health, and their failures.

use super::service::short;
use crate::apply::Apply;
use muster_documents::EndFacts;
use muster_model::command::{Report, Target};
use muster_model::event::Event;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::{IndexState, JobState};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::reply::Rejection;
use muster_model::services::service::{Doubt, Health, Phase, REPLICAS_MAX, Replica, ServiceId};
use std::sync::Arc;

/// Maximum number of replicas of a service, with those of other revisions and those that stop.
const ALL_REPLICAS_MAX: usize = 3 * REPLICAS_MAX as usize;

/// Refuses to submit, rerun or update the job of a replica. Only its service makes such jobs.
pub(crate) fn refuse_replica(spec: &JobSpec) -> Result<(), Rejection> {
    let Some(of) = spec.replica.as_deref() else { return Ok(()) };
    Err(Rejection::Unchangeable {
        why: format!("the job is a replica of service {}, which replaces it by itself", of.service.name),
        hint: "use `muster service scale`, or submit the job file again for a new revision".to_owned(),
    })
}

impl Apply<'_> {
    pub(crate) fn is_replica(&self, job: JobId) -> bool {
        self.state.jobs.get(&job).is_some_and(|job| job.spec.replica.is_some())
    }

    /// The key of the row of a replica, and its revision. `None` for other jobs.
    fn replica_key(&self, job: JobId) -> Option<((ServiceId, JobId), u32)> {
        let of = self.state.jobs.get(&job)?.spec.replica.as_deref()?;
        let key = (of.service.clone(), job);
        self.state.services.replicas.contains_key(&key).then_some((key, of.revision))
    }

    /// Submits the jobs of new replicas. A refusal of their queue counts as a failure, so that users see it
    /// and the leader waits before it tries again.
    pub(crate) fn start_replicas(&mut self, id: &ServiceId, revision: u32, count: u32) {
        let Some(mut spec) = self.state.services.templates.get(&(id.clone(), revision)).cloned() else {
            return;
        };
        let Some(user) = self.state.revision(id, revision).map(|found| found.user.clone()) else { return };
        if let Some((low, high)) = self.state.queues.specs().inherited(&spec.queue, |queue| queue.priorities)
            && !(low..=high).contains(&spec.priority)
        {
            Arc::make_mut(&mut spec).fit_priority((low, high), self.state.rules());
        }
        let room = ALL_REPLICAS_MAX.saturating_sub(self.state.replicas(id).count());
        for _ in 0..room.min(count as usize) {
            if let Err(why) = self.check_queue(&spec, &user).and_then(|()| self.admit(&spec, None)) {
                return self.count_replica_failure(
                    id,
                    revision,
                    None,
                    &format!("no replica can be submitted: {why}"),
                );
            }
            let job = self.add_job(spec.clone(), format!("{user}/{}", spec.name), user.clone(), None);
            // The limit of the user counts it for the next one.
            self.state.unfinished.learn(&self.state.jobs[&job]);
            let (created, since) = (self.stamp, self.stamp.tick);
            let replica =
                Replica { revision, created, health: None, first_ready: None, since, is_surplus: false };
            self.state.services.replicas.insert((id.clone(), job), replica);
        }
    }

    /// Lets a replica that the leader stops without a fault finish its requests. A rollout may need its room,
    /// and a revision that was rolled back has to end soon.
    pub(crate) fn mark_surplus(&mut self, id: &ServiceId, job: JobId) {
        let Some((key, number)) = self.replica_key(job) else { return };
        let is_surplus = key.0 == *id
            && !self.state.jobs[&job].cancelled
            && self.state.service(id).is_some_and(|it| it.rollout.is_none() && it.stable == Some(number))
            && self.state.revision(id, number).is_some_and(|it| it.spec.finish_ms().is_some());
        if is_surplus && let Some(replica) = self.state.services.replicas.get_mut(&key) {
            replica.is_surplus = matches!(replica.health, Some(Health::Ready { .. }));
        }
    }

    /// Cancels the job of a replica. Its row stays until the job has ended.
    pub(crate) fn stop_replica(&mut self, id: &ServiceId, job: JobId, failure: Option<&str>) {
        let Some(((of, _), revision)) = self.replica_key(job) else { return };
        if of != *id || self.state.jobs[&job].cancelled {
            return;
        }
        if let Some(failure) = failure {
            self.count_replica_failure(id, revision, Some(job), failure);
        }
        if self.cancel(&Target { job, task: None, index: None }).is_ok() {
            let why = failure.unwrap_or("it no longer needs this replica");
            let reason = short(&format!("stopped by service {}: {why}", id.name));
            self.job_mut(job).task_mut(TaskNo(0)).reason = Some(reason.into());
        }
    }

    fn count_replica_failure(&mut self, id: &ServiceId, revision: u32, replica: Option<JobId>, cause: &str) {
        let now = self.stamp;
        if let Some(revision) = self.revision_mut(id, revision) {
            revision.failures = revision.failures.saturating_add(1);
            revision.last_failure = Some((now, short(cause)));
            revision.failed_replica = replica;
        }
    }

    /// Stores the health that rank 0 of a live attempt reports.
    pub(crate) fn note_health(&mut self, report: &Report, health: &Health) {
        let Some((key, revision)) = self.replica_key(report.at.job).filter(|_| report.rank == 0) else {
            return;
        };
        let mut health = health.clone();
        if let Health::Starting { detail } | Health::Unhealthy { detail, .. } | Health::Failed { detail } =
            &mut health
        {
            *detail = short(detail);
        }
        if self.state.services.replicas[&key].health.as_ref() == Some(&health) {
            return;
        }
        let (id, now) = (&key.0, self.stamp);
        let rollout = self.state.service(id).and_then(|service| service.rollout.as_ref());
        let is_new = rollout.is_some_and(|rollout| rollout.to == revision);
        let Some(replica) = self.state.services.replicas.get_mut(&key) else { return };
        let is_first = matches!(health, Health::Ready { .. }) && replica.first_ready.is_none();
        // A failed check restarts `settle`. Busy replicas miss checks too, and must not delay their scaling.
        let goes_on = match (&replica.health, &health) {
            (Some(Health::Ready { doubt: old, .. }), Health::Ready { doubt, .. }) if old != doubt => {
                !is_new || *old != Some(Doubt::Missed)
            }
            _ => false,
        };
        replica.health = Some(health);
        if !goes_on {
            replica.since = now.tick;
        }
        if is_first {
            replica.first_ready = Some(now);
            let took = now.tick.since(replica.created.tick);
            if let Some(revision) = self.revision_mut(id, revision) {
                revision.start_ms = Some(took);
            }
        }
        let rollout = self.touch(id).and_then(|service| service.rollout.as_mut());
        if let Some(rollout) = rollout.filter(|it| is_first && it.to == revision && it.phase != Phase::Canary)
        {
            rollout.since = now.tick;
        }
    }

    /// Decides the jobs that wait for others, and applies to services what the command has caused. Each of
    /// the two can give the other more to do.
    pub(crate) fn follow_jobs(&mut self) {
        loop {
            self.follow_groups();
            self.decide_waiters();
            let count = self.events.len();
            if !self.state.services.heads.is_empty() {
                (self.followed..count).for_each(|at| self.follow_event(at));
            }
            self.followed = count;
            if !self.deploy_ready() && self.events.len() == count && self.marked_groups.is_empty() {
                return;
            }
        }
    }

    fn follow_event(&mut self, at: usize) {
        match self.events[at] {
            Event::AttemptEnded { at, .. } => self.replica_is_interrupted(at.job),
            Event::TaskFinished { job, task } => self.abandon_rollout(job, task, "was cancelled"),
            Event::JobFinished { job } => self.replica_has_ended(job),
            _ => {}
        }
    }

    /// The attempt of a job has ended. After an eviction or a loss, the same job gets another one.
    fn replica_is_interrupted(&mut self, job: JobId) {
        let Some((key, _)) = self.replica_key(job) else { return };
        self.touch(&key.0);
        if let Some(replica) = self.state.services.replicas.get_mut(&key) {
            replica.health = None;
            replica.since = self.stamp.tick;
        }
        // Other tasks now wait for a user.
        if self.state.jobs[&job].task(TaskNo(0)).indices.count(IndexState::Held) > 0 {
            let failure = format!("replica {job} lost its worker or its GPU several times in a row");
            self.stop_replica(&key.0, job, Some(&failure));
        }
    }

    fn replica_has_ended(&mut self, id: JobId) {
        let Some((key, revision)) = self.replica_key(id) else { return };
        let job = &self.state.jobs[&id];
        let last = self.changes.history.iter().rfind(|ended| ended.at.job == id);
        let failure = match job.state() {
            JobState::Failed => job.first_failure.as_ref().map(|cause| {
                let text = EndFacts::of(&job.spec, TaskNo(0), None, &job.notes, self.stamp.tick).text(cause);
                let colon = if matches!(cause, Cause::Launch(_) | Cause::Idle) { ":" } else { "" };
                format!("replica {id}{colon} {text}")
            }),
            // A server that is asked to stop often exits with 0.
            JobState::Succeeded if last.is_some_and(|ended| ended.asked.is_none()) => Some(format!(
                "replica {id} exited with code 0, but a server has to stay in the foreground (no `&`, no daemon mode)"
            )),
            _ => None,
        };
        self.state.services.replicas.remove(&key);
        self.touch(&key.0);
        if let Some(failure) = failure {
            self.count_replica_failure(&key.0, revision, Some(id), &failure);
        }
        self.trim_revisions(&key.0);
    }
}
