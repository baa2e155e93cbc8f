//! Tells a user what the time limits of a queue do to a job that enters it: a default that ends work early, a
//! grace that is cut, and the new limit after a move. Out of scope: refusals (`admission`).

use super::admission::tasks_of;
use crate::service::Service;
use muster_model::command::Target;
use muster_model::jobs::job_change::JobUpdate;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon, TaskSpec};
use muster_model::jobs::warning::SpecWarning;
use muster_model::queues::queue_order::stated_run_ms;
use muster_model::queues::site_limits::TimeLimits;
use muster_model::training::group::TaskGroup;
use muster_model::values::duration::Millis;
use muster_state::{fill_times, refill_times};

impl Service {
    fn time_limits(&self, queue: &str) -> TimeLimits {
        self.forward.read(|state| state.queue_settings().specs().time_limits(queue))
    }

    /// The warnings for a new job, which does not have the limits of its queue yet.
    pub(crate) fn time_warnings(&self, spec: &JobSpec) -> Vec<SpecWarning> {
        let mut messages = of_new_job(self.time_limits(&spec.queue), spec);
        messages.extend(self.default_of_partitions(spec));
        messages.into_iter().map(|message| SpecWarning { field: String::new(), message }).collect()
    }

    /// Names the limit of a script without a time, if another of its partitions would give it more.
    fn default_of_partitions(&self, spec: &JobSpec) -> Option<String> {
        let names = spec.batch.as_deref()?.partition.as_deref()?;
        if !names.contains(',') || spec.commons.first()?.timeout_ms.is_some() {
            return None;
        }
        let limit_ms = self.time_limits(&spec.queue).default_ms?;
        let gives_more = |name: &str| self.time_limits(name).default_ms.is_none_or(|ms| ms > limit_ms);
        names.split(',').any(gives_more).then(|| {
            format!(
                "the job gets a time limit of {} from queue {} in each of the partitions {names}; set its own \
                 with --time",
                Millis(limit_ms),
                spec.queue
            )
        })
    }

    /// The warnings for an update that has not been made yet.
    pub(crate) fn update_warnings(&self, target: &Target, update: &JobUpdate) -> Vec<String> {
        if update.queue.is_none() && update.timeout_ms.is_none() {
            return Vec::new();
        }
        let found = self.forward.read(|state| {
            let job = state.job(target.job)?;
            Some((job.spec.clone(), tasks_of(job, target)))
        });
        let Some((old, tasks)) = found else { return Vec::new() };
        let mut new = update.applied_to(&old, &tasks);
        let limits = self.time_limits(&new.queue);
        if new.queue == old.queue || update.timeout_ms.is_some() {
            return Vec::from_iter(cut_grace(limits, &new));
        }
        refill_times(limits, &mut new);
        let mut warnings = Vec::from_iter(new_default(&old, &new));
        warnings.extend(kept_default(self.time_limits(&old.queue), limits, &new));
        warnings.extend(of_filled_job(limits, &new));
        warnings
    }
}

fn of_new_job(limits: TimeLimits, spec: &JobSpec) -> Vec<String> {
    // Most jobs cannot have a warning, and need no copy.
    let may_warn = limits.max_grace_ms.is_some()
        || !spec.groups.is_empty()
        || spec.commons.iter().any(|common| stated_run_ms(common).is_some());
    if limits.default_ms.is_none() || !may_warn {
        return Vec::new();
    }
    let mut spec = spec.clone();
    fill_times(limits, &mut spec);
    of_filled_job(limits, &spec)
}

fn of_filled_job(limits: TimeLimits, spec: &JobSpec) -> Vec<String> {
    let groups = first_warning(spec.groups.iter().filter_map(|group| ended_group(spec, group)));
    let tasks = first_warning(spec.tasks.iter().filter_map(|task| below_expected(spec, task)));
    [groups, tasks, cut_grace(limits, spec)].into_iter().flatten().collect()
}

/// One line for all warnings of a kind, because a job can have 100,000 tasks.
fn first_warning(mut all: impl Iterator<Item = String>) -> Option<String> {
    let first = all.next()?;
    Some(match all.count() {
        0 => first,
        more => format!("{first} (and {more} more like it)"),
    })
}

/// The limit that the task has from its queue.
fn default_ms(common: &TaskCommon) -> Option<u64> {
    common.timeout_ms.filter(|_| common.has_default_time)
}

fn below_expected(spec: &JobSpec, task: &TaskSpec) -> Option<String> {
    let common = spec.common(task);
    let limit_ms = default_ms(common)?;
    let expected_ms = stated_run_ms(common).filter(|ms| *ms > limit_ms)?;
    Some(format!(
        "task {} expects {}, but gets a time limit of {} from queue {}; set its `timeout`, or let it resume \
         with `checkpoint` and `retry`",
        task.name,
        Millis(expected_ms),
        Millis(limit_ms),
        spec.queue
    ))
}

/// For how long an index can run, over all attempts that it gets after timeouts.
fn lifetime_ms(common: &TaskCommon) -> u64 {
    let retry = &common.retry;
    let attempts = match (retry.on.timeout, retry.resets_on_progress) {
        (false, _) => 1,
        (true, true) => u64::MAX,
        (true, false) => u64::from(retry.attempts),
    };
    let of_attempts = common.timeout_ms.map_or(u64::MAX, |ms| ms.saturating_mul(attempts));
    common.total_timeout_ms.map_or(of_attempts, |ms| ms.min(of_attempts))
}

/// For how long the task needs its peers.
fn needed_ms(common: &TaskCommon) -> u64 {
    stated_run_ms(common).unwrap_or(u64::MAX).min(lifetime_ms(common))
}

/// Whether `peer` uses up its attempts through timeouts while `main` still works.
fn expires_before(peer: &TaskCommon, main: &TaskCommon) -> bool {
    // A restart of the whole group begins the time of the peer again.
    let restarts_in_time =
        main.restarts_group() && main.timeout_ms.is_some_and(|ms| Some(ms) < peer.timeout_ms);
    !restarts_in_time && lifetime_ms(peer) < needed_ms(main)
}

/// The warning if a default limit ends the group before the task that it waits for has ended.
fn ended_group(spec: &JobSpec, group: &TaskGroup) -> Option<String> {
    let deciding = group.deciding_tasks().filter_map(|no| spec.task(no));
    let main = deciding.max_by_key(|task| needed_ms(spec.common(task)))?;
    group.tasks.iter().filter_map(|no| spec.task(*no)).find_map(|peer| {
        let common = spec.common(peer);
        let limit_ms = default_ms(common)?;
        expires_before(common, spec.common(main)).then(|| {
            format!(
                "task {0} gets a time limit of {1} from queue {2}, which ends group {3} while task {4} can \
                 still run; give {0} more `retry.attempts`, or its own `timeout`",
                peer.name,
                Millis(limit_ms),
                spec.queue,
                group.name,
                main.name
            )
        })
    })
}

fn cut_grace(limits: TimeLimits, spec: &JobSpec) -> Option<String> {
    first_warning(spec.tasks.iter().filter_map(|task| {
        let common = spec.common(task);
        let left = Millis(limits.cut_grace_ms(common)?);
        Some(format!(
            "the --max-grace of queue {} cuts the grace of task {} from {} to {left}",
            spec.queue,
            task.name,
            Millis(common.stop.grace_ms)
        ))
    }))
}

/// Names the limit that a move has changed.
fn new_default(old: &JobSpec, new: &JobSpec) -> Option<String> {
    let text = |ms: Option<u64>| ms.map_or_else(|| "none".to_owned(), |ms| Millis(ms).to_string());
    first_warning(old.tasks.iter().zip(&new.tasks).filter_map(|(was, is)| {
        let old_ms = old.common(was).timeout_ms;
        let new_ms = new.common(is).timeout_ms;
        (old_ms != new_ms).then(|| {
            format!(
                "task {} sets no `timeout`, so its time limit in queue {} is {} instead of {}",
                is.name,
                new.queue,
                text(new_ms),
                text(old_ms)
            )
        })
    }))
}

/// Names a limit that looks like the default of the `former` queue, and stays. A job from before 0.5.0 does not
/// know where its limit is from.
fn kept_default(former: TimeLimits, limits: TimeLimits, spec: &JobSpec) -> Option<String> {
    let former_ms = former.default_ms.filter(|ms| Some(*ms) != limits.default_ms)?;
    let is_kept = |common: &TaskCommon| !common.has_default_time && common.timeout_ms == Some(former_ms);
    first_warning(spec.tasks.iter().filter(|task| is_kept(spec.common(task))).map(|task| {
        format!("task {} keeps its time limit of {}; --time changes it", task.name, Millis(former_ms))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};

    fn job(file: &str) -> JobSpec {
        load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect(file).1.spec
    }

    #[test]
    fn site_limits_warn_if_a_default_ends_a_group() {
        let maximum = TimeLimits::new(None, Some(4_000));
        let default = TimeLimits::new(Some(4 * 3_600_000), None);
        let retries = ", retry: {attempts: 20}";
        for (limits, replace, of_replica, of_lighthouse, warns) in [
            (maximum, ", replace: [replica]", retries, "", true),
            (maximum, "", retries, "", true),
            (maximum, ", replace: [replica]", "", "", false),
            (maximum, ", replace: [replica]", retries, retries, false),
            (maximum, ", replace: [replica]", retries, ", timeout: 4s", false),
            (default, ", replace: [replica]", retries, "", true),
            (default, ", replace: [replica]", ", retry: {attempts: 20}, expected: 1h", "", false),
            (default, "", retries, "", false),
        ] {
            let file = format!(
                "groups: {{g: {{tasks: [lighthouse, replica], ends_with: replica{replace}}}}}\ntasks:\n  \
                 lighthouse: {{run: x{of_lighthouse}}}\n  replica: {{run: x{of_replica}}}"
            );
            let warnings = of_new_job(limits, &job(&file));
            assert_eq!(warnings.len(), usize::from(warns), "{file}: {warnings:?}");
            assert!(warnings.iter().all(|it| it.starts_with("task lighthouse gets")), "{warnings:?}");
        }
    }

    #[test]
    fn site_limits_warn_of_a_default_below_expected_and_of_a_cut_grace() {
        let spec = job("tasks: {a: {run: x, expected: 9h}, b: {run: x, expected: 9h, timeout: 4s}}");
        let limits = TimeLimits { max_grace_ms: Some(2_000), ..TimeLimits::new(None, Some(4_000)) };
        assert_eq!(
            of_new_job(limits, &spec),
            [
                "task a expects 9h, but gets a time limit of 4s from queue default; set its `timeout`, or let \
                 it resume with `checkpoint` and `retry`",
                "the --max-grace of queue default cuts the grace of task a from 10s to 2s (and 1 more like it)",
            ]
        );
    }
}
