//! Tells an admin what new time limits and rules do not reach, and what they will refuse: admitted jobs and
//! services continue, and stored jobs get no more runs.

use super::JOBS_NAMED;
use super::admission::revision_check;
use super::rules::{RuleCache, RuleCheck};
use crate::service::Service;
use muster_job_file::{Format, load};
use muster_model::queues::Specs;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueFault, QueueSetting};
use muster_model::values::duration::Millis;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_state::State;
use muster_state::fill_times;
use std::sync::Arc;

/// Maximum number of unfinished jobs for which a change evaluates rules, so that it answers within seconds.
const CHECKED_MAX: usize = 10_000;

/// Whether the setting is a time limit or a rule.
pub(super) fn is_site_limit(setting: &QueueSetting) -> bool {
    use QueueSetting::{MaxGrace, MaxTime, Require, RequireMessage, Time};
    matches!(setting, Time(_) | MaxTime(_) | MaxGrace(_) | Require(_) | RequireMessage(_))
}

/// The first of these warnings, and the number of the others.
fn first_of(mut all: impl Iterator<Item = String>) -> Vec<String> {
    let mut warnings: Vec<String> = all.by_ref().take(JOBS_NAMED).collect();
    let more = all.count();
    warnings.extend((more > 0).then(|| format!("the same holds for {more} more")));
    warnings
}

/// The settings of all queues around a change.
struct LimitChange {
    before: Specs,
    after: Specs,
}

impl LimitChange {
    fn has_new_maximum(&self, queue: &str) -> bool {
        let before = self.before.time_limits(queue);
        let after = self.after.time_limits(queue);
        before.max_ms != after.max_ms || before.max_grace_ms != after.max_grace_ms
    }

    /// A warning if the queue has a longest grace of its own, and no time from which it counts.
    fn unused_grace(&self, queue: &str) -> Option<String> {
        self.after.get(queue)?.max_grace_ms?;
        let warning = "--max-grace only has an effect in queues with a --max-time";
        self.after.time_limits(queue).max_ms.is_none().then(|| warning.to_owned())
    }

    fn has_new_rules(&self, queue: &str) -> bool {
        self.before.job_rules(queue) != self.after.job_rules(queue)
    }

    /// Queues whose own times have no effect.
    fn looser_queues(&self, changed: &str) -> Vec<String> {
        let affected = self.after.iter().filter(|(name, _)| *name == changed || self.has_new_maximum(name));
        first_of(affected.filter_map(|(name, spec)| {
            let max_ms = self.after.time_limits(name).max_ms?;
            let own = Millis(spec.max_time_ms.or(spec.time_ms).filter(|ms| *ms > max_ms)?);
            Some(format!("queue {name} has {own}, but inherits a maximum of {}, which holds", Millis(max_ms)))
        }))
    }

    fn longer_jobs(&self, state: &State) -> Vec<String> {
        let jobs = state.jobs().filter(|job| job.ended.is_none() && self.has_new_maximum(&job.spec.queue));
        first_of(jobs.filter_map(|job| {
            let limits = self.after.time_limits(&job.spec.queue);
            let fault = limits.fault(&job.spec, |no, _| job.task(no).outcome().is_none())?;
            if matches!(fault, QueueFault::LongGrace { .. }) {
                return Some(format!("job {} continues: {fault}", job.id));
            }
            let max = Millis(limits.max_ms?);
            Some(format!("job {0} continues: {fault}; to limit it: muster update {0} --time {max}", job.id))
        }))
    }

    /// The checks of stable revisions, and of the oldest unfinished jobs.
    fn admitted(&self, state: &State) -> Vec<RuleCheck> {
        let revisions = state.services().filter_map(|(id, service)| {
            let number = service.stable?;
            state.revision_job(id, number).filter(|job| self.has_new_rules(&job.queue))?;
            revision_check(state, &self.after, id, number)
        });
        let jobs = state.jobs().filter(|job| job.ended.is_none() && job.spec.replica.is_none());
        let jobs = jobs.filter(|job| self.has_new_rules(&job.spec.queue)).filter_map(|job| {
            RuleCheck::new(state, &self.after, job.spec.clone(), &job.user, format!("job {}", job.id))
        });
        revisions.chain(jobs.take(CHECKED_MAX)).collect()
    }
}

impl Service {
    /// The warnings for a change that has not been made yet.
    pub(super) async fn limit_warnings(&self, change: &QueueChange) -> Result<Vec<String>, ApiError> {
        let QueueChange::Set { queue, settings } = change else { return Ok(Vec::new()) };
        if !settings.iter().any(|it| is_site_limit(it) || matches!(it, QueueSetting::Parent(_))) {
            return Ok(Vec::new());
        }
        let before = self.forward.read(|state| state.queue_settings().specs().clone());
        // The caller reports an invalid change.
        let Ok(after) = self.forward.read(|state| state.queues_after(change)) else { return Ok(Vec::new()) };
        let change = LimitChange { before, after };
        let mut warnings = change.looser_queues(queue);
        warnings.extend(change.unused_grace(queue));
        warnings.extend(self.way_around(&change.after, settings));
        if !change.has_new_maximum(queue) && !change.has_new_rules(queue) {
            return Ok(warnings);
        }
        warnings.extend(self.forward.read(|state| change.longer_jobs(state)));
        let admitted = self.forward.read(|state| change.admitted(state));
        let stored =
            self.forward.read(|state| state.definitions().heads().keys().cloned().collect::<Vec<_>>());
        let forward = self.forward.clone();
        let evaluate = move || {
            let mut cache = RuleCache::new();
            let faults = admitted.iter().filter_map(|check| check.fault(&mut cache));
            warnings.extend(first_of(
                faults.map(|fault| format!("{fault}; it is older than the rule, and continues")),
            ));
            warnings.extend(first_of(stored.iter().filter_map(|id| {
                let head = forward.read(|state| state.definitions().heads().get(id).cloned())?;
                let version = forward.read(|state| state.definitions().version(id, head.version).cloned())?;
                // A file whose parameters have no value yet is only checked at its runs.
                let mut spec =
                    load(version.file.as_bytes(), Format::Json, "job", &[] as &[&str]).ok()?.1.spec;
                if !change.has_new_maximum(&spec.queue) && !change.has_new_rules(&spec.queue) {
                    return None;
                }
                let limits = change.after.time_limits(&spec.queue);
                fill_times(limits, &mut spec);
                let too_long = limits.fault(&spec, |_, _| true);
                let check = forward.read(|state| {
                    RuleCheck::new(
                        state,
                        &change.after,
                        Arc::new(spec),
                        &head.owner.user,
                        "the job".to_owned(),
                    )
                });
                let fault = too_long.or_else(|| check?.fault(&mut cache))?;
                Some(format!("the runs of the stored job {} will be refused: {fault}", id.name))
            })));
            warnings
        };
        Ok(on_thread(evaluate).await?)
    }

    /// A warning if a job escapes from these settings by naming a new queue.
    fn way_around(&self, after: &Specs, settings: &[QueueSetting]) -> Option<String> {
        let all = after.get(ALL_QUEUES).cloned().unwrap_or_default();
        let is_open = settings.iter().any(|setting| match setting {
            QueueSetting::MaxTime(Some(_)) => all.max_time_ms.is_none(),
            QueueSetting::Require(Some(_)) => all.require.is_none(),
            _ => false,
        });
        let warning = "jobs can create queues, to which this does not apply; prevent that with `muster queue set \
                       --all --create off`, or set it with --all";
        let by_default = || self.forward.read(|state| state.jobs_create_queues(self.creates_queues));
        (is_open && all.create.unwrap_or_else(by_default)).then(|| warning.to_owned())
    }
}
