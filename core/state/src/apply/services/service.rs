//! Changes of services by users and by the leader, and the course of a rollout.

use crate::apply::{Answer, Apply};
use muster_model::command::Target;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::job::IndexState;
use muster_model::reply::{Rejection, Reply};
use muster_model::services::capture_loss::CaptureLoss;
use muster_model::services::service::{
    Health, Phase, REPLICAS_MAX, Replica, Revision, RevisionOutcome, Rollout, Service, ServiceChange,
    ServiceId, Step, Watch,
};
use muster_model::services::service_rows::ServiceFault;

/// Maximum length of a stored reason, in characters.
const REASON_MAX: usize = 800;

/// A reason as one line of limited length, because it appears in tables and mails.
pub(crate) fn short(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(REASON_MAX).collect()
}

fn refused(why: String, hint: String) -> Result<(), ServiceFault> {
    Err(ServiceFault::Refused { why, hint })
}

impl Apply<'_> {
    pub(crate) fn change_service(&mut self, id: &ServiceId, change: &ServiceChange) -> Answer {
        self.changed_service(id, change).map_err(Rejection::Service)?;
        let is_choice = matches!(change, ServiceChange::RollBack { .. } | ServiceChange::RollOut { .. });
        if is_choice && self.state.rules().names_are_stable() {
            self.note_chosen_revision(id);
        }
        self.touch(id);
        Ok(Reply::Done)
    }

    /// Records that a user prefers the revision that is being rolled out, or else the stable one, to all newer ones.
    fn note_chosen_revision(&mut self, id: &ServiceId) {
        let Some(service) = self.state.service(id) else { return };
        let Some(chosen) = service.rollout.as_ref().map(|it| it.to).or(service.stable) else { return };
        for number in self.state.revisions(id).map(|(number, _)| number).collect::<Vec<u32>>() {
            if let Some(revision) = self.revision_mut(id, number) {
                revision.is_passed_over = number > chosen;
            }
        }
    }

    fn changed_service(&mut self, id: &ServiceId, change: &ServiceChange) -> Result<(), ServiceFault> {
        let service = self.state.service(id).ok_or_else(|| ServiceFault::Unknown(id.clone()))?;
        let (name, stable, generation) = (&id.name, service.stable, service.generation);
        let rollout = service.rollout.as_ref().map(|it| (it.to, it.phase, it.plan.canary.is_some()));
        let show = format!("`muster service show {name}` shows its revisions");
        match change {
            ServiceChange::Steps { based_on, .. } if *based_on != generation => {
                return Err(ServiceFault::Stale);
            }
            ServiceChange::Steps { steps, .. } => steps.iter().for_each(|step| self.take_step(id, step)),
            ServiceChange::Scale { range: Some((min, max)) } if min > max || *max > REPLICAS_MAX => {
                let hint = format!("the minimum is at most the maximum, which is at most {REPLICAS_MAX}");
                return refused(format!("service {name} cannot have {min} to {max} replicas"), hint);
            }
            ServiceChange::Scale { range } => {
                if let Some(service) = self.touch(id) {
                    service.range = *range;
                }
            }
            ServiceChange::PassCanary => match rollout {
                Some((_, Phase::Canary, _)) => self.enter(id, Phase::Rolling),
                // Its replicas still have to become ready.
                Some((_, Phase::Starting, true)) => {
                    if let Some(rollout) = self.touch(id).and_then(|service| service.rollout.as_mut()) {
                        rollout.plan.canary = None;
                    }
                }
                _ => return refused(format!("service {name} has no canary to promote"), show),
            },
            ServiceChange::RollOut { revision } => {
                let newest = self.state.revisions(id).next_back().map_or(0, |(number, _)| number);
                let to = revision.unwrap_or(newest);
                if rollout.is_none_or(|(current, ..)| current != to) {
                    self.check_return(id, to)?;
                    self.start_rollout(id, to, None);
                }
            }
            ServiceChange::RollBack { revision, reason } => {
                if rollout.is_some() && (revision.is_none() || *revision == stable) {
                    self.roll_back(id, reason);
                    return Ok(());
                }
                let Some(to) = revision.or_else(|| self.state.stable_before(id)) else {
                    return refused(format!("service {name} has no earlier stable revision"), show);
                };
                self.check_return(id, to)?;
                self.roll_back(id, reason);
                self.start_rollout(id, to, None);
                self.set_verdict(id, stable, RevisionOutcome::RolledBack { reason: short(reason) });
            }
            ServiceChange::Delete => self.delete_service(id),
            ServiceChange::LoseCaptures(loss) => {
                let now = self.stamp.wall;
                if let Some(service) = self.touch(id) {
                    let loss = CaptureLoss { why: short(&loss.why), ..*loss };
                    service.lost_captures.get_or_insert_default().add(loss, now);
                }
            }
        }
        Ok(())
    }

    /// Checks that a rollout to this kept revision is possible.
    fn check_return(&self, id: &ServiceId, to: u32) -> Result<(), ServiceFault> {
        let name = &id.name;
        let show = format!("`muster service show {name}` shows its revisions");
        let Some(revision) = self.state.revision(id, to) else {
            return refused(format!("service {name} has no revision {to}"), show);
        };
        if self.state.service(id).is_some_and(|service| service.stable == Some(to)) {
            return refused(format!("revision {to} is the stable one of service {name} already"), show);
        }
        self.check_fit(id, &revision.spec)
    }

    /// A step that is no longer possible has no effect.
    fn take_step(&mut self, id: &ServiceId, step: &Step) {
        match step {
            Step::Want { replicas, because } => {
                if let Some(service) = self.touch(id) {
                    (service.wanted, service.wanted_because) =
                        ((*replicas).min(REPLICAS_MAX), short(because));
                }
            }
            Step::Start { revision, count } => self.start_replicas(id, *revision, *count),
            Step::Stop { replica, failure } => {
                if failure.is_none() {
                    self.mark_surplus(id, *replica);
                }
                self.stop_replica(id, *replica, failure.as_deref());
            }
            Step::Enter(phase) => self.enter(id, *phase),
            Step::Promote => self.promote(id),
            Step::RollBack { reason } => self.reject_revision(id, reason),
            Step::Judged { requests } => {
                let stable = self.state.service(id).and_then(|service| service.stable);
                if let Some(revision) = stable.and_then(|number| self.revision_mut(id, number)) {
                    revision.judged = Some(*requests);
                }
            }
            Step::Forgive { revision } => {
                if let Some(revision) = self.revision_mut(id, *revision) {
                    revision.failures = 0;
                }
            }
        }
    }

    /// The service, for a change of it, its revisions or its replicas.
    pub(crate) fn touch(&mut self, id: &ServiceId) -> Option<&mut Service> {
        let service = self.state.services.heads.get_mut(id)?;
        service.generation = self.index;
        Some(service)
    }

    /// The replicas of a worker that has registered may serve again. Steps that count them as lost are stale.
    pub(crate) fn touch_services_on(&mut self, worker: WorkerId) {
        for token in self.state.tokens_of(worker) {
            let job = self.state.attempt(token).and_then(|attempt| self.state.job(attempt.at.job));
            if let Some(id) = job.and_then(|job| job.spec.replica.as_ref()).map(|of| of.service.clone()) {
                self.touch(&id);
            }
        }
    }

    pub(crate) fn revision_mut(&mut self, id: &ServiceId, number: u32) -> Option<&mut Revision> {
        self.touch(id)?;
        self.state.services.revisions.get_mut(&(id.clone(), number))
    }

    fn set_verdict(&mut self, id: &ServiceId, number: Option<u32>, verdict: RevisionOutcome) {
        if let Some(revision) = number.and_then(|number| self.revision_mut(id, number)) {
            revision.verdict = verdict;
        }
    }

    /// Starts a rollout to a kept revision. It replaces the current one.
    pub(crate) fn start_rollout(&mut self, id: &ServiceId, to: u32, waiting: Option<(JobId, TaskNo)>) {
        let by = waiting.map_or_else(String::new, |(job, _)| format!(" of job {job}"));
        self.roll_back(id, &format!("revision {to}{by} has replaced it"));
        let since = self.stamp.tick;
        let Some(revision) = self.revision_mut(id, to) else { return };
        let stays_good = revision.verdict.is_good();
        revision.verdict = if stays_good { RevisionOutcome::Promoted } else { RevisionOutcome::RollingOut };
        revision.failures = 0;
        let mut plan = revision.spec.rollout.clone();
        let Some(service) = self.touch(id) else { return };
        // A revision is only compared with an older stable revision.
        if service.stable.is_none_or(|stable| stable > to) {
            (plan.canary, plan.stop_if) = (None, None);
        }
        service.watch = None;
        service.rollouts = service.rollouts.saturating_add(1);
        let number = service.rollouts;
        service.rollout = Some(Rollout { number, to, plan, phase: Phase::Starting, since, waiting });
        self.trim_revisions(id);
    }

    fn enter(&mut self, id: &ServiceId, phase: Phase) {
        let now = self.stamp.tick;
        if let Some(rollout) = self.touch(id).and_then(|service| service.rollout.as_mut()) {
            (rollout.phase, rollout.since) = (phase, now);
        }
        if phase == Phase::Rolling {
            self.note_serving(id);
        }
    }

    /// The new revision gets ordinary requests from now on.
    fn note_serving(&mut self, id: &ServiceId) {
        let to = self.state.service(id).and_then(|service| Some(service.rollout.as_ref()?.to));
        if let Some(revision) = to.and_then(|to| self.revision_mut(id, to)) {
            revision.has_served = true;
        }
    }

    fn promote(&mut self, id: &ServiceId) {
        self.note_serving(id);
        if let Some(to) = self.state.service(id).and_then(|service| Some(service.rollout.as_ref()?.to)) {
            self.reserve_addresses(id, Some(to));
        }
        let now = self.stamp.tick;
        let Some(service) = self.touch(id) else { return };
        service.watch = None;
        let Some(Rollout { to, waiting, plan, .. }) = service.rollout.take() else { return };
        let from = service.stable.replace(to).filter(|from| *from < to && plan.watch_ms > 0);
        service.watch = from.map(|from| Watch { from, until: now.plus(plan.watch_ms) });
        if waiting.is_some() {
            service.range = None;
        }
        self.set_verdict(id, Some(to), RevisionOutcome::Promoted);
        // A later rollback must not return to the revisions that this one has undone.
        let undone = self.state.revisions(id).filter(|(n, it)| *n > to && it.verdict.is_good());
        for number in undone.map(|(number, _)| number).collect::<Vec<u32>>() {
            let reason = format!("the service has returned to revision {to}");
            self.set_verdict(id, Some(number), RevisionOutcome::RolledBack { reason });
        }
        if let Some((job, no)) = waiting {
            let reason = format!("revision {to} of service {} is stable", id.name);
            self.end_waiting(job, no, IndexState::Succeeded, Some(&reason));
        }
    }

    /// Ends the rollout of a bad revision, or undoes its promotion.
    fn reject_revision(&mut self, id: &ServiceId, reason: &str) {
        let Some(watch) = self.touch(id).and_then(|service| service.watch.take()) else {
            return self.roll_back(id, reason);
        };
        // It stays if another service has taken the port or the host of its predecessor.
        let change = ServiceChange::RollBack { revision: Some(watch.from), reason: reason.to_owned() };
        let _ = self.changed_service(id, &change);
    }

    /// Ends the current rollout, if there is one, and fails its task.
    pub(crate) fn roll_back(&mut self, id: &ServiceId, reason: &str) {
        let Some(service) = self.touch(id) else { return };
        let Some(Rollout { to, waiting, .. }) = service.rollout.take() else { return };
        let (stable, reason) = (service.stable, short(reason));
        if let Some((job, no)) = waiting {
            self.fail(
                job,
                no,
                CauseKind::NotDeployed,
                &format!("service {}: revision {to} was rolled back: {reason}", id.name),
            );
        }
        let is_sick = |it: &Replica| it.revision == to && matches!(it.health, Some(Health::Unhealthy { .. }));
        let stays_good =
            self.state.revision(id, to).is_some_and(|it| it.verdict.is_good() && it.failures == 0)
                && !self.state.replicas(id).any(|(_, it)| is_sick(it));
        let verdict = if stays_good {
            RevisionOutcome::NotReached { reason }
        } else {
            RevisionOutcome::RolledBack { reason }
        };
        self.set_verdict(id, Some(to), verdict);
        // The rollout may have been a user's return from it.
        self.set_verdict(id, stable, RevisionOutcome::Promoted);
    }

    fn delete_service(&mut self, id: &ServiceId) {
        self.roll_back(id, "the service was deleted");
        self.reserve_addresses(id, None);
        for job in self.state.replicas(id).map(|(job, _)| job).collect::<Vec<JobId>>() {
            self.state.services.replicas.remove(&(id.clone(), job));
            let _ = self.cancel(&Target { job, task: None, index: None });
        }
        for number in self.state.revisions(id).map(|(number, _)| number).collect::<Vec<u32>>() {
            self.state.services.revisions.remove(&(id.clone(), number));
            self.state.services.templates.remove(&(id.clone(), number));
        }
        self.state.services.heads.remove(id);
    }
}
