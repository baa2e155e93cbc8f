//! Holds each call that adds work to a queue against its rules: new jobs, updates, reruns and revisions. The
//! state checks time limits, except those of a rerun, which depend on the caller. What the cluster does by itself
//! for admitted work is not asked again: retries, new replicas and automatic rollbacks.

use super::rules::{RuleCheck, enforce};
use crate::service::Service;
use muster_model::access::grants::Role;
use muster_model::command::{Request, Target};
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::batch::UNLIMITED_TIME;
use muster_model::jobs::batch_change::BatchUpdate;
use muster_model::jobs::job_change::JobUpdate;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::Specs;
use muster_model::reply::Rejection;
use muster_model::services::service::ServiceId;
use muster_model::values::duration::Millis;
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::{Job, State, fill_times, refill_times};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The limits are those of the site, so no role in a namespace is enough to exceed them.
pub(crate) fn is_site_operator() -> bool {
    call::has(Role::Operator, None)
}

/// Makes `sbatch --time=UNLIMITED` mean `forever` where the script would get a default time otherwise.
pub(crate) fn read_unlimited_time(state: &State, spec: &mut JobSpec) {
    for common in &mut spec.commons {
        if common.env.remove(UNLIMITED_TIME).is_some() && common.timeout_ms.is_none() {
            let limits = state.queue_settings().specs().time_limits(&spec.queue);
            common.process.has_no_end |= limits.default_ms.is_some();
        }
    }
}

/// Whether an operator sets a time above the maximum of the queue. Warns if so.
pub(crate) fn is_extension(state: &State, target: &Target, update: &JobUpdate) -> bool {
    let Some((job, ms)) = state.job(target.job).zip(update.timeout_ms.flatten()) else { return false };
    let queue = update.queue.as_ref().unwrap_or(&job.spec.queue);
    let max_ms = state.queue_settings().specs().time_limits(queue).max_ms;
    let Some(max_ms) = max_ms.filter(|max_ms| ms > *max_ms && is_site_operator()) else { return false };
    call::warn(format!("{} is above the maximum of {} in queue {queue}", Millis(ms), Millis(max_ms)));
    true
}

/// Takes an extension back from the copy of a job, whose user could not change it. Returns the warning.
pub(crate) fn shorten_copy(state: &State, spec: &mut JobSpec) -> Option<String> {
    let limits = state.queue_settings().specs().time_limits(&spec.queue);
    let max = Millis(limits.max_ms?);
    limits.shorten(spec).then(|| format!("the time limit is now {max}, the maximum of queue {}", spec.queue))
}

/// The warning for the rerun of a job that has timed out below today's default. Only a move to another
/// queue replaces a default, so its limit stays.
pub(crate) fn outdated_time(state: &State, job: &Job) -> Option<String> {
    let default_ms = state.queue_settings().specs().time_limits(&job.spec.queue).default_ms?;
    if job.first_failure != Some(Cause::Timeout) {
        return None;
    }
    let failed = (0..job.spec.tasks.len() as u32).map(TaskNo).filter(|no| job.task_counts(*no).failed > 0);
    let own = Millis(failed.filter_map(|no| job.common(no).timeout_ms).find(|ms| *ms < default_ms)?);
    let default = Millis(default_ms);
    Some(format!(
        "the rerun keeps the time limit of {own}, at which job {} has failed; for the default of its queue, \
         run `muster update ID --time {default}`",
        job.id
    ))
}

/// Warns if one task of a group gets more time than a peer, whose timeout would end it.
pub(crate) fn warn_of_shorter_peer(state: &State, target: &Target, update: &JobUpdate) {
    let Some((job, no)) = state.job(target.job).zip(target.task) else { return };
    let Some((group, new_ms)) = job.spec.group_of(no).zip(update.timeout_ms) else { return };
    let peers = group.tasks.iter().filter(|peer| **peer != no);
    let shortest_ms = peers.filter_map(|peer| job.common(*peer).timeout_ms).min();
    if let Some(ms) = shortest_ms.filter(|ms| new_ms.is_none_or(|new_ms| new_ms > *ms)) {
        call::warn(format!(
            "another task of group {} still stops after {}; update it too",
            group.name,
            Millis(ms)
        ));
    }
}

/// The check of a revision of a service.
pub(crate) fn revision_check(state: &State, specs: &Specs, id: &ServiceId, number: u32) -> Option<RuleCheck> {
    let spec = Arc::new(state.revision_job(id, number)?.clone());
    let subject = format!("revision {number} of service {}", id.name);
    RuleCheck::new(state, specs, spec, &state.revision(id, number)?.user, subject)
}

/// The check of a job after an update. A job that is older than a rule can change what the rule does not read.
pub(crate) fn update_check(state: &State, target: &Target, update: &JobUpdate) -> Option<RuleCheck> {
    let job = state.job(target.job)?;
    let specs = state.queue_settings().specs();
    let queue = update.queue.as_ref().unwrap_or(&job.spec.queue);
    if specs.job_rules(queue).is_empty() {
        return None;
    }
    let moves = *queue != job.spec.queue;
    let mut spec = update.applied_to(&job.spec, &tasks_of(job, target));
    if moves && update.timeout_ms.is_none() {
        refill_times(specs.time_limits(queue), &mut spec);
    }
    let check =
        RuleCheck::new(state, specs, Arc::new(spec), &job.user, format!("this update of job {}", job.id))?;
    let renames = matches!(update.batch.as_deref(), Some(BatchUpdate::Name { .. }));
    let fields = [
        update.timeout_ms.map(|_| "timeout"),
        update.memory.map(|_| "memory"),
        update.gpus.as_ref().map(|_| "gpus"),
        renames.then_some("name"),
        // Its template can have the name of the job.
        renames.then_some("image"),
    ];
    Some(if moves { check } else { check.only_for(fields.into_iter().flatten().collect()) })
}

pub(super) fn tasks_of(job: &Job, target: &Target) -> Vec<TaskNo> {
    target.task.map_or_else(|| (0..job.spec.tasks.len() as u32).map(TaskNo).collect(), |no| vec![no])
}

/// The tasks that a rerun can start: those without success, their groups, and all that depend on them.
fn repeated_tasks(job: &Job, target: &Target) -> BTreeSet<TaskNo> {
    let mut work = tasks_of(job, target);
    work.retain(|no| {
        let counts = job.task_counts(*no);
        // A named trial continues after it was pruned, and a cancelled attempt may still be stopping.
        let may_continue = target.index.is_some() || counts.running > 0;
        may_continue || counts.failed + counts.skipped + counts.cancelled > 0
    });
    let mut found = BTreeSet::new();
    while let Some(no) = work.pop() {
        if found.insert(no) {
            work.extend(job.children(no).iter().copied().map(TaskNo));
            work.extend(job.spec.group_of(no).into_iter().flat_map(|group| group.tasks.iter().copied()));
        }
    }
    found
}

/// Refuses a rerun above the maximum. A shorter limit in its place would stop the indices that still run.
fn check_rerun_time(specs: &Specs, job: &Job, target: &Target) -> Result<(), Rejection> {
    let limits = specs.time_limits(&job.spec.queue);
    let Some(max) = limits.max_ms.map(Millis) else { return Ok(()) };
    let tasks = repeated_tasks(job, target);
    let Some(fault) = limits.fault(&job.spec, |no, _| tasks.contains(&no)) else { return Ok(()) };
    let endless = limits.fault(&job.spec, |no, common| tasks.contains(&no) && common.timeout_ms.is_none());
    if endless.is_none() && is_site_operator() {
        call::warn(format!("{fault}; it keeps its limit, because an operator reruns it"));
        return Ok(());
    }
    let id = job.id;
    let hint = format!("run `muster update {id} --time {max}` first, or `muster rerun {id} --from TASK`");
    Err(Rejection::Unchangeable { why: endless.unwrap_or(fault).to_string(), hint })
}

impl Service {
    /// Checks a new job against the rules of its queue.
    pub(crate) async fn check_rules(&self, spec: &JobSpec, request: &Request) -> Result<(), ApiError> {
        // Only a cluster with rules pays for a confirmed read.
        if !self.forward.read(|state| state.queue_settings().specs().values().any(|it| it.require.is_some()))
        {
            return Ok(());
        }
        self.forward.catch_up().await?;
        // A repeated request gets its first reply. The run of a definition has no ID.
        if !request.id.is_empty() && self.forward.read(|state| state.answer_to(request).is_some()) {
            return Ok(());
        }
        let mut spec = spec.clone();
        let limits = self.forward.read(|state| state.queue_settings().specs().time_limits(&spec.queue));
        fill_times(limits, &mut spec);
        let check = self.forward.read(|state| {
            crate::jobs::gpu_parts::expect_shares(state, &mut spec);
            let specs = state.queue_settings().specs();
            RuleCheck::new(state, specs, Arc::new(spec), &request.user, "the job".to_owned())
        });
        enforce(check).await
    }

    /// Checks the job of a definition as its runs will be checked.
    pub(crate) async fn check_stored(&self, mut spec: JobSpec, request: &Request) -> Result<(), ApiError> {
        let limits = self.forward.read(|state| state.queue_settings().specs().time_limits(&spec.queue));
        fill_times(limits, &mut spec);
        match limits.fault(&spec, |_, _| true) {
            Some(fault) => Err(Rejection::Queue(fault).into()),
            None => self.check_rules(&spec, request).await,
        }
    }

    /// Checks a job that runs again under its ID against today's limits and rules.
    pub(crate) async fn check_rerun(&self, target: &Target, request: &Request) -> Result<(), ApiError> {
        let check = self.forward.read(|state| -> Result<Option<RuleCheck>, Rejection> {
            let job = state.job(target.job).filter(|_| state.answer_to(request).is_none());
            let Some(job) = job else { return Ok(None) };
            let specs = state.queue_settings().specs();
            check_rerun_time(specs, job, target)?;
            outdated_time(state, job).into_iter().for_each(call::warn);
            Ok(RuleCheck::new(state, specs, job.spec.clone(), &job.user, format!("job {}", job.id)))
        })?;
        enforce(check).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_state::test_state::{TestJob, TestState, whole};

    #[test]
    fn site_limits_of_a_rerun_cover_the_group_and_its_dependents() {
        let mut test = TestState::new();
        let job = TestJob::new().task(&[]).task(&[]).task(&[1]).task(&[]).group(&[0, 1], None, &[]);
        let target = Target { task: Some(TaskNo(0)), index: Some(0), ..whole(test.submit(&job)) };
        let job = test.state.job(target.job).expect("a job");
        assert_eq!(repeated_tasks(job, &target), BTreeSet::from([0, 1, 2].map(TaskNo)));
    }
}
