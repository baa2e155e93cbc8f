//! Settings that change nothing in any cluster. They refuse a job, because its user expects their effect.

use super::repeated::once;
use super::{replaced_env, rule_use, unsupported};
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::fields::policy::{RetryOnFile, merge_retry};
use crate::file::{JobFile, TaskFile};
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;

/// Variables that a worker sets for each rank of a gang, whatever `env` has.
const OF_RANKS: [&str; 7] =
    ["MASTER_ADDR", "MASTER_PORT", "RANK", "NODE_RANK", "WORLD_SIZE", "NNODES", "NPROC_PER_NODE"];

/// Returns the ignored settings of a job for Slurm, which also runs with them there.
///
/// # Errors
/// Those of any other job.
pub(crate) fn check(file: &JobFile, spec: &JobSpec) -> Result<Vec<SpecWarning>, SpecErrors> {
    let mut ignored = unsupported::scan(file).warnings;
    ignored.extend(rule_use::warnings(file, spec));
    ignored.extend(idle_settings(file, spec));
    ignored.extend(replaced_env::warning(spec));
    if ignored.is_empty() || (file.is_for_slurm() && !file.is_strict()) {
        return Ok(ignored);
    }
    let hint = "correct the setting, or remove it";
    let error = |it: SpecWarning| SpecError::at(SpecCode::InvalidValue, it.field, it.message).hint(hint);
    Err(SpecErrors(ignored.into_iter().take(limits::ERRORS).map(error).collect()))
}

fn idle_settings(file: &JobFile, spec: &JobSpec) -> Vec<SpecWarning> {
    let variables = spec.tasks.iter().filter_map(|task| Some((task, replaced(spec, task)?)));
    let tasks = file.tasks.0.iter().zip(&spec.tasks);
    let retries = tasks.filter_map(|((_, written), task)| Some((task, idle_retry(file, written)?)));
    let idle = |field: &str, message: &str, applies: &dyn Fn(&TaskFile, &TaskSpec) -> bool| {
        let found =
            file.tasks.0.iter().zip(&spec.tasks).filter(|((_, written), task)| applies(written, task));
        once(field, found.map(|(_, task)| (task, message.to_owned())))
    };
    let found = [
        once("env", variables),
        once("retry", retries),
        idle("elastic.grow", "`grow` has no effect, because the gang has only one size", &|_, task| {
            spec.common(task).gang.as_ref().is_some_and(|gang| gang.grow && gang.min == gang.max)
        }),
        idle(
            "timeout",
            "`timeout` has no effect without `run`: it does not limit an approval",
            &|it, task| {
                it.timeout.is_some() && it.approve.is_some() && it.run.is_none() && task.is_only_a_gate()
            },
        ),
    ];
    found.into_iter().flatten().collect()
}

/// A gang with `grow` that may lack the checkpoint for it. Only its program can tell, so this is never an error.
pub(crate) fn growth_warning(spec: &JobSpec) -> Option<SpecWarning> {
    let growing = spec.tasks.iter().filter(|task| spec.common(task).grows());
    let found = growing.filter_map(|task| {
        let message = match spec.common(task).checkpoint.as_deref() {
            None => "a gang grows only at a save; set `checkpoint.dir` unless the program commits its own",
            Some(it) if it.is_unmerged && it.dir.is_none() => {
                "with `resume_all: false`, each rank gets only one part of a save of another size"
            }
            Some(_) => return None,
        };
        Some((task, message.to_owned()))
    });
    once("elastic.grow", found)
}

fn replaced(spec: &JobSpec, task: &TaskSpec) -> Option<String> {
    let common = spec.common(task);
    if (common.gang.is_none() && common.group.is_none()) || spec.is_batch() {
        return None;
    }
    let is_set = |name: &&str| common.env.contains_key(*name) || spec.env.contains_key(*name);
    let names = OF_RANKS.into_iter().filter(is_set).collect::<Vec<_>>().join(", ");
    let kind = if common.gang.is_some() { "gang" } else { "group" };
    (!names.is_empty()).then(|| {
        format!("the value of {names} is ignored, because Muster sets it in a {kind}; to replace it, set it in `run`")
    })
}

fn idle_retry(file: &JobFile, task: &TaskFile) -> Option<String> {
    let (own, defaults) = (task.retry.as_deref(), file.defaults.as_ref().and_then(|it| it.retry.as_ref()));
    let all = merge_retry(own, defaults);
    if all.attempts.is_none() && own.is_some_and(|own| own.on.is_some() || own.only.is_some()) {
        return Some("`on` and `only` have no effect without `attempts`, whose default is 1".to_owned());
    }
    let RetryOnFile { exit_codes, oom, timeout } = all.on?;
    // `true` is the default, so it only has an effect against a `false` of `defaults`.
    let before = defaults.and_then(|it| it.on.clone()).unwrap_or_default();
    let kinds = [("oom", oom, before.oom), ("timeout", timeout, before.timeout)];
    let (name, ..) =
        kinds.into_iter().find(|(_, now, before)| *now == Some(true) && *before != Some(false))?;
    (exit_codes.is_none() || oom.is_none() || timeout.is_none()).then(|| {
        format!(
            "`{name}: true` changes nothing, because `retry.on` also retries the failures that it does not \
             name; write `only` instead of `on`"
        )
    })
}
