//! Warnings about failures that a shell counts as successes. A job gets one of each kind.

use super::lost_exits::{self, Loss};
use crate::checks::resume::RESUME;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskSpec};
use muster_model::jobs::strict::takes_strict_shell;
use muster_model::jobs::warning::SpecWarning;

/// Maximum number of further tasks that a warning names.
const NAMED_MAX: usize = 5;

/// The warnings that depend on whether the job is strict, which its queue may decide.
#[must_use]
pub fn hidden_failures(spec: &JobSpec, is_strict: bool) -> Vec<SpecWarning> {
    let of_run = lost_exit_codes(spec, is_strict, "run", |task| Some(&task.run));
    let of_resume = lost_exit_codes(spec, is_strict, RESUME, |task| spec.common(task).resume_command());
    of_run.into_iter().chain(of_resume).flatten().collect()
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
