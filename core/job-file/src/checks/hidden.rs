//! Warnings about failures that count as successes, in a shell or for a rule. A job gets one of each kind.

use super::lost_exits::{self, Loss};
use crate::checks::resume::RESUME;
use muster_model::ids::TaskNo;
use muster_model::jobs::dag::is_stopped_by_failure;
use muster_model::jobs::job_spec::{JobSpec, Need, NeedWhen, Run, TaskSpec, TriggerRule};
use muster_model::jobs::strict::takes_strict_shell;
use muster_model::jobs::warning::SpecWarning;
use std::collections::BTreeSet;

/// Maximum number of further tasks that a warning names.
const NAMED_MAX: usize = 5;
/// Maximum number of tasks whose rule is examined, and of the edges that are followed from one task.
const RULES_MAX: usize = 100;
const EDGES_MAX: usize = 20;

/// The warnings that depend on whether the job is strict, which its queue may decide.
#[must_use]
pub fn hidden_failures(spec: &JobSpec, is_strict: bool) -> Vec<SpecWarning> {
    let of_run = lost_exit_codes(spec, is_strict, "run", |task| Some(&task.run));
    let of_resume = lost_exit_codes(spec, is_strict, RESUME, |task| spec.common(task).resume_command());
    let watching = |task: &&TaskSpec| !is_strict && task.needs.iter().any(|need| watches(spec, task, need));
    let rules = spec.tasks.iter().filter(watching).take(RULES_MAX);
    let rules = rules.filter_map(|task| Some((task, missed(spec, task)?)));
    of_run.into_iter().chain(of_resume).chain([once("needs", rules)]).flatten().collect()
}

/// The warnings about the commands in `field`: work in the background, and other exit codes that get lost.
fn lost_exit_codes<'a>(
    spec: &'a JobSpec,
    is_strict: bool,
    field: &str,
    command_of: impl Fn(&'a TaskSpec) -> Option<&'a Run>,
) -> [Option<SpecWarning>; 2] {
    let mut background = Vec::new();
    let mut exits = Vec::new();
    // A script for Slurm runs as it does there.
    for task in spec.tasks.iter().filter(|_| !spec.compat_slurm && !spec.is_batch()) {
        let Some(command) = command_of(task) else { continue };
        match lost_exits::find(command, is_strict) {
            Some(loss @ Loss::Background(_)) => background.push((task, loss.text())),
            Some(loss) => {
                let remedy = loss.remedy().unwrap_or_else(|| remedy(command));
                exits.push((task, format!("{}; {remedy}", loss.text())));
            }
            None => {}
        }
    }
    [once(field, background), once(field, exits)]
}

/// One warning with the message of the first task, and the names of the others.
pub(crate) fn once<'a>(
    field: &str,
    found: impl IntoIterator<Item = (&'a TaskSpec, String)>,
) -> Option<SpecWarning> {
    let mut found = found.into_iter();
    let (first, mut message) = found.next()?;
    let others: Vec<&str> = found.by_ref().take(NAMED_MAX).map(|(task, _)| &*task.name).collect();
    if !others.is_empty() {
        let more = if found.next().is_some() { " and more" } else { "" };
        message = format!("{message} (also check {}{more})", others.join(", "));
    }
    Some(SpecWarning { field: format!("tasks.{}.{field}", first.name), message })
}

fn remedy(run: &Run) -> &'static str {
    match run {
        Run::Shell(text) if takes_strict_shell(text) => "write `strict: true`, or submit with `--strict`",
        Run::Shell(_) => "`strict` does not apply with this `#!` line, so use bash with `set -eo pipefail`",
        Run::Exec(_) => "start it with `bash -eo pipefail -c`",
    }
}

/// Whether the task treats a failed parent and a skipped one differently.
fn watches(spec: &JobSpec, task: &TaskSpec, need: &Need) -> bool {
    use TriggerRule::{AllFailed, NoneFailed, NoneFailedMinOneSuccess, OneFailed};
    let by_rule =
        matches!(spec.common(task).rule, AllFailed | NoneFailed | NoneFailedMinOneSuccess | OneFailed);
    need.when == NeedWhen::Failed || (need.when == NeedWhen::Unsaid && by_rule)
}

/// The parents whose failure skips a task.
fn stoppers(spec: &JobSpec, no: TaskNo) -> impl Iterator<Item = TaskNo> {
    let task = &spec.tasks[no.0 as usize];
    let rule = spec.common(task).rule;
    let needs = task.needs.iter().take(EDGES_MAX);
    needs.filter(move |need| is_stopped_by_failure(rule, need.when)).map(|need| need.task)
}

/// Describes a failure two steps back that the task does not see.
fn missed(spec: &JobSpec, task: &TaskSpec) -> Option<String> {
    let rule = spec.common(task).rule;
    let parents: BTreeSet<TaskNo> = task.needs.iter().map(|need| need.task).collect();
    task.needs.iter().filter(|need| watches(spec, task, need)).take(EDGES_MAX).find_map(|need| {
        // A join of branches is skipped as well if the failure skips all of them.
        let skips_join = |root: TaskNo| {
            let is_skipped = |no: &TaskNo| stoppers(spec, *no).any(|it| it == root || it == need.task);
            rule == TriggerRule::NoneFailedMinOneSuccess && parents.iter().take(EDGES_MAX).all(is_skipped)
        };
        let root = stoppers(spec, need.task).find(|root| !parents.contains(root) && !skips_join(*root))?;
        let (root, parent) = (&spec.task(root)?.name, &spec.task(need.task)?.name);
        let setting = if need.when == NeedWhen::Failed { "when: failed" } else { rule.name() };
        Some(format!(
            "`{setting}` does not see a failure or rejection of {root}, because {parent} is then only skipped; \
             with `strict: true`, such a skip counts as failed"
        ))
    })
}
