//! Settings of a task that this cluster ignores. They only warn, because the job is right in another cluster.
//! `job-file` refuses those that every cluster ignores.

use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::warning::SpecWarning;
use muster_model::values::duration::Millis;
use muster_scheduler::fits_empty;
use muster_state::State;
use std::collections::BTreeSet;

/// Maximum number of tasks that are compared with all workers.
const TASKS_MAX: usize = 100;

struct Ignored {
    field: &'static str,
    why: String,
    /// Whether the setting still has a part of its effect.
    is_partly: bool,
}

/// One warning for each ignored field.
pub(crate) fn warnings(state: &State, spec: &JobSpec) -> Vec<SpecWarning> {
    let (mut commons, mut fields) = (BTreeSet::new(), BTreeSet::new());
    let mut all = Vec::new();
    for task in spec.tasks.iter().filter(|task| commons.insert(task.common)).take(TASKS_MAX) {
        for Ignored { field, why, is_partly } in of_task(state, spec, task) {
            if fields.insert((field, is_partly)) {
                all.push(SpecWarning { field: format!("tasks.{}.{field}", task.name), message: why });
            }
        }
    }
    all
}

/// The same for the document of a task.
pub(crate) fn notes(state: &State, spec: &JobSpec, task: &TaskSpec) -> Vec<String> {
    let found = if spec.tasks.len() <= TASKS_MAX { of_task(state, spec, task) } else { Vec::new() };
    found.into_iter().filter(|it| !it.is_partly).map(|it| it.why).collect()
}

fn of_task(state: &State, spec: &JobSpec, task: &TaskSpec) -> Vec<Ignored> {
    let (common, queue, mut found) = (spec.common(task), &spec.queue, Vec::new());
    let able = || state.workers().map(|worker| &worker.spec).filter(|it| fits_empty(&common.resources, it));
    if !common.process.gpu_speeds.is_empty() && state.queue_settings().specs().slicing(queue).is_none() {
        let why = format!(
            "`gpu_speeds` has no effect, because queue {queue} has no time slices; `resources.gpus` selects models"
        );
        found.push(Ignored { field: "gpu_speeds", why, is_partly: false });
    }
    if let Some(why) = crate::automation::mlflow::notes::renamed(state, spec, common) {
        found.push(Ignored { field: "env", why, is_partly: true });
    }
    if common.group.is_some_and(|role| role.is_replaced) && common.retry.attempts == 1 {
        let why = "the task is in `replace` but has only one attempt, so its first crash fails the whole \
                   group; set `retry: {attempts: 3}`";
        found.push(Ignored { field: "retry", why: why.to_owned(), is_partly: true });
    }
    if let Some(wish_ms) = common.lease_ms {
        let fleet = state.fleet();
        let pools: BTreeSet<&String> = able().map(|worker| &worker.pool).chain(fleet.pools.keys()).collect();
        let shorter = |pool: &str| fleet.leases.get(pool)?.max_ms.filter(|ms| *ms < wish_ms);
        let short: Vec<_> = pools.iter().filter_map(|pool| Some((pool, shorter(pool.as_str())?))).collect();
        let is_partly = short.len() < pools.len();
        // Constraints may exclude the pool.
        let is_free = common.constraints.iter().all(|text| !text.contains("worker."));
        if let Some((pool, ms)) = short.first().filter(|_| !is_partly || is_free) {
            let why =
                format!("`lease` is shortened to {} in pool {pool}, which has this `max_lease`", Millis(*ms));
            found.push(Ignored { field: "lease", why, is_partly });
        }
    }
    let has_limit = common.resources.memory > 0 && common.process.container.is_none() && !spec.is_batch();
    if has_limit && able().next().is_some() && able().all(|worker| worker.cgroup() == "none") {
        let why = "`memory` is reserved but not enforced, because the workers have no cgroups; \
                   `muster doctor` on a worker names the reason";
        found.push(Ignored { field: "resources.memory", why: why.to_owned(), is_partly: true });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::JobId;
    use muster_state::test_state::CrashedGroup;

    #[test]
    fn group_replacement_without_a_retry_has_a_warning() {
        for (attempts, expected) in [(1, vec!["tasks.t1.retry"]), (2, Vec::new())] {
            let test = CrashedGroup::new(attempts).test;
            let job = test.state.job(JobId(1)).expect("a job");
            let warnings = warnings(&test.state, &job.spec);
            let found = warnings.iter().filter(|it| it.message.contains("`replace`"));
            assert_eq!(found.map(|it| it.field.as_str()).collect::<Vec<_>>(), expected);
        }
    }
}
