//! The constraints with which releases up to 0.6.0 kept a task from older workers. Every worker satisfies them.
//!
//! Two stored hashes cover them: the cache key of a task, and the digest by which `apply` recognises a repeated
//! submission. So a job still gets each text, at the step of the submission at which 0.6.0 added it. A function of
//! the resolved job could not restore them, because their order is lost by then.

use super::settings::Variables;
use crate::artifacts::outside::OutsideName;
use crate::jobs::packages::Kind;
use crate::jobs::{job_spec::TaskCommon, process::ProcessSpec};
use std::collections::BTreeMap;

/// For a task with secrets and no container.
pub const GIVES_SECRETS: &str = "!has(worker.labels.muster_without_secrets)";
/// For a task with a setting that 0.3.0 has added.
pub const WORKER_0_3: &str = "worker of version 0.3.0";
/// For a task with a setting that 0.4.0 has added.
pub const WORKER_0_4: &str = "worker of version 0.4.0";
/// For a task with a setting that 0.5.0 has added.
pub const WORKER_0_5: &str = "worker of version 0.5.0";
/// For a task with a setting that 0.6.0 has added.
pub const WORKER_0_6: &str = "worker of version 0.6.0";

/// Whether this constraint of a stored job is one of these texts.
#[must_use]
pub fn always_holds(text: &str) -> bool {
    matches!(text, GIVES_SECRETS | WORKER_0_3 | WORKER_0_4 | WORKER_0_5 | WORKER_0_6)
}

/// Adds a text that the task lacks.
pub fn add_if_missing(task: &mut TaskCommon, text: &str) {
    if !task.constraints.iter().any(|it| it == text) {
        task.constraints.push(text.to_owned());
    }
}

/// Adds the texts for the settings that a task has before it gets its inputs and its group.
pub fn add_for_settings(task: &mut TaskCommon) {
    if has_setting_of_0_5(task) {
        task.constraints.push(WORKER_0_5.to_owned());
    }
    if has_setting_of_0_4(task) {
        task.constraints.push(WORKER_0_4.to_owned());
    } else if has_setting_of_0_3(task) {
        task.constraints.push(WORKER_0_3.to_owned());
    }
}

/// Adds the text for the inputs or the group that a task has got since [`add_for_settings`].
pub fn add_for_inputs_and_group(task: &mut TaskCommon) {
    if has_setting_of_0_4(task) {
        add_if_missing(task, WORKER_0_4);
    }
}

fn has_setting_of_0_3(task: &TaskCommon) -> bool {
    let mut all = BTreeMap::new();
    let mut read = ProcessSpec::default();
    let mut env = Variables(&mut all);
    let mut process = task.process.clone();
    // No variable has this setting, and it changes no cache key.
    if let Some(container) = &mut process.container {
        container.prefers_local = false;
    }
    env.lower_process(&process);
    task.checkpoint.as_deref().is_some_and(|spec| spec.is_single || spec.is_unmerged || spec.is_local)
        || (env.lift_process(&mut read, true).is_ok() && read != process)
}

fn has_setting_of_0_4(task: &TaskCommon) -> bool {
    task.process.selection.is_some()
        || task.process.start_timeout_ms.is_some()
        || !task.process.secret_sources.is_empty()
        || task.process.pattern.is_some()
        || task.artifacts.iter().flat_map(|all| &all.inputs).any(|input| is_hub_form_of_0_4(&input.written))
        || task.mlflow.is_some()
        || task.group.is_some()
        || task.process.stall.as_deref().is_some_and(|stall| stall.is_early)
        || task.process.packages.as_deref().and_then(Kind::of) == Some(Kind::Poetry)
        || task.checkpoint.as_deref().is_some_and(|spec| spec.dir.is_some())
}

fn has_setting_of_0_5(task: &TaskCommon) -> bool {
    task.checkpoint.as_deref().is_some_and(|spec| spec.done.is_some() || spec.resume.is_some())
        || task.gang.as_deref().is_some_and(|gang| gang.grow)
}

fn is_hub_form_of_0_4(source: &str) -> bool {
    let name = source.strip_prefix("hf://").and_then(|text| OutsideName::parse("hf", text).ok());
    // A path after a revision can be the rest of a branch's name, which is an older form.
    name.is_some_and(|name| {
        let is_path = !source.contains('@') || name.selector == "main" || name.selector.len() == 40;
        !source.starts_with(&name.url) || (!name.path.is_empty() && is_path)
    })
}
