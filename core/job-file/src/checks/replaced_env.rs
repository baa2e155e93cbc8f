//! Variables of `env` that a worker replaces because of the task's GPUs. `ignored` has the variables of a rank.

use super::repeated::once;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::jobs::warning::SpecWarning;

/// A variable that a worker sets, whatever `env` has.
struct FixedVariable {
    name: &'static str,
    /// The values that mean the same as that of the worker.
    same: &'static [&'static str],
    when: &'static str,
    next_step: &'static str,
}

pub(crate) fn warning(spec: &JobSpec) -> Option<SpecWarning> {
    let messages: Vec<Option<String>> = spec.commons.iter().map(|common| message(spec, common)).collect();
    let tasks = spec.tasks.iter().filter(|task| !task.is_only_a_gate());
    once("env", tasks.filter_map(|task| Some((task, messages[task.common as usize].clone()?))))
}

fn message(spec: &JobSpec, common: &TaskCommon) -> Option<String> {
    let is_replaced = |fixed: &FixedVariable| {
        let written = common.env.get(fixed.name).or_else(|| spec.env.get(fixed.name));
        written.is_some_and(|written| !fixed.same.contains(&written.as_str()))
    };
    let FixedVariable { name, when, next_step, .. } = fixed(spec, common).into_iter().find(is_replaced)?;
    Some(format!("the value of {name} is ignored, because Muster sets it {when}; {next_step}"))
}

/// The variables that a worker sets for a task with these settings.
fn fixed(spec: &JobSpec, common: &TaskCommon) -> Vec<FixedVariable> {
    const REQUEST: &str = "remove it, and request GPUs with `resources`";
    let gpus = common.resources.gpus.as_ref().map_or(0, |gpus| gpus.amount.devices());
    let mut all = vec![FixedVariable {
        name: "NVIDIA_VISIBLE_DEVICES",
        same: if gpus == 0 { &["", "none", "void"] } else { &[] },
        when: "to the GPUs of the task",
        next_step: REQUEST,
    }];
    if gpus == 0 {
        let when = "in a task without GPUs";
        all.push(FixedVariable { name: "CUDA_VISIBLE_DEVICES", same: &["", "-1"], when, next_step: REQUEST });
    }
    if gpus <= 1 && (common.gang.is_some() || common.group.is_some()) && !spec.is_batch() {
        all.extend([("LOCAL_RANK", &["0"]), ("LOCAL_WORLD_SIZE", &["1"])].map(|(name, same)| {
            FixedVariable {
                name,
                same,
                when: "for a rank with at most one GPU",
                next_step: "to replace it, set it in `run`",
            }
        }));
    }
    all
}

#[cfg(test)]
mod tests {
    use crate::checks::mistakes::tests::verdict;

    #[test]
    fn replaced_variable_is_refused() {
        for (fields, is_replaced) in [
            ("workers: 2, env: {LOCAL_RANK: '3'}", true),
            ("workers: 2, env: {LOCAL_RANK: '0'}", false),
            ("workers: 2, resources: {gpus: 2}, env: {LOCAL_WORLD_SIZE: '2'}", false),
            ("env: {LOCAL_RANK: '3'}", false),
            ("resources: {gpus: 1}, env: {NVIDIA_VISIBLE_DEVICES: all}", true),
            ("env: {CUDA_VISIBLE_DEVICES: '0'}", true),
            ("env: {CUDA_VISIBLE_DEVICES: ''}", false),
            ("env: {CUDA_VISIBLE_DEVICES: '-1'}", false),
        ] {
            let is_named =
                verdict(&format!("tasks: {{a: {{run: x, {fields}}}}}")).starts_with("error: tasks.a.env");
            assert_eq!(is_named, is_replaced, "{fields}");
        }
    }
}
