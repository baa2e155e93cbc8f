//! Fields that have no effect: in this version, or together with other fields.

use crate::fields::policy::{RetryFile, merge_checkpoint, signal_number};
use crate::file::{DefaultsFile, JobFile, TaskFile};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;

/// This signal always ends a task, so it cannot ask for a checkpoint.
const SIGTERM: i32 = 15;

/// The warnings that were found.
#[derive(Default)]
pub(crate) struct Found {
    pub warnings: Vec<SpecWarning>,
}

impl Found {
    fn warn(&mut self, path: &str, field: &str, message: &str) {
        if self.warnings.len() < limits::ERRORS {
            let field = if path.is_empty() { field.to_owned() } else { format!("{path}.{field}") };
            self.warnings.push(SpecWarning { field, message: message.to_owned() });
        }
    }
}

const NO_STEP: &str = "no checkpoint is committed: in a gang, each name needs a step number, as in \
                       `watch: \"step-*\"` for `step-500.pt`; if only rank 0 saves, set `single: true`";

const NO_LOG_RULES: &str = "stored but not used: this version does not search logs, and exit codes decide";

/// Why a `field` has no effect in this version. `None` for other fields.
pub(crate) fn unused(field: &str) -> Option<&'static str> {
    match field.split('[').next() {
        Some("retry.log_rules") => Some(NO_LOG_RULES),
        _ => None,
    }
}

/// Checks all fields of planned features.
pub(crate) fn scan(job: &JobFile) -> Found {
    let mut found = Found::default();
    if let Some(d) = &job.defaults {
        let rare = Rare {
            // Only tasks can be gangs, so the defaults give no warning about this.
            gang: true,
            topology: false,
            retry: d.retry.as_ref(),
        };
        rare.scan(&mut found, || "defaults".to_owned());
    }
    for (name, task) in job.tasks.iter() {
        task_fields(name, task, job.defaults.as_ref(), &mut found);
    }
    found
}

fn task_fields(name: &str, t: &TaskFile, defaults: Option<&DefaultsFile>, found: &mut Found) {
    let workers = t.workers.or(defaults.and_then(|d| d.workers));
    let rare = Rare {
        gang: t.elastic.is_some() || workers.is_some_and(|n| n > 1),
        topology: t.topology.is_some(),
        retry: t.retry.as_deref(),
    };
    rare.scan(found, || format!("tasks.{name}"));
    let checkpoint = merge_checkpoint(t.checkpoint.as_deref(), defaults.and_then(|d| d.checkpoint.as_ref()));
    let signal = checkpoint.signal.as_deref().and_then(signal_number);
    let settle = checkpoint.settle.map_or(CheckpointSpec::default().settle_ms, |settle| settle.get());
    let is_watched = checkpoint.watch.is_some() || checkpoint.dir.is_some();
    if checkpoint.every.is_some() && signal.is_none_or(|signal| signal == SIGTERM) {
        let other = if signal.is_some() { " other than SIGTERM" } else { "" };
        let message = format!(
            "`every` needs a `checkpoint.signal`{other}: name the signal on which your program saves, \
             such as SIGUSR1"
        );
        found.warn(&format!("tasks.{name}"), "checkpoint.every", &message);
    } else if is_watched && checkpoint.every.is_some_and(|every| every.get() <= settle) {
        found.warn(
            &format!("tasks.{name}"),
            "checkpoint.every",
            "a save is stored only after it was unchanged for `settle`: let `every` be longer than both together",
        );
    }
    if rare.gang
        && checkpoint.single != Some(true)
        && checkpoint.dir.is_none()
        && checkpoint.watch.as_deref().is_some_and(|watch| !watch.is_empty() && is_fixed(watch))
    {
        found.warn(&format!("tasks.{name}"), "checkpoint.watch", NO_STEP);
    }
    if checkpoint.settle.is_some() && !is_watched {
        found.warn(&format!("tasks.{name}"), "checkpoint.settle", "`settle` has no effect without `watch`");
    }
}

/// Whether a pattern matches only fixed names, which cannot have the step.
fn is_fixed(watch: &str) -> bool {
    let name = watch.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let lists_numbers = name.contains('{') && name.contains(|c: char| c.is_ascii_digit());
    !name.contains(['*', '?', '[']) && !lists_numbers
}

/// Fields that tasks and defaults have in common.
struct Rare<'a> {
    gang: bool,
    topology: bool,
    retry: Option<&'a RetryFile>,
}

impl Rare<'_> {
    fn scan(&self, found: &mut Found, path: impl Fn() -> String) {
        if self.topology && !self.gang {
            found.warn(&path(), "topology", "`topology` has no effect on a task that runs on one worker");
        }
        if self.retry.and_then(|r| r.log_rules.as_ref()).is_some_and(|rules| !rules.is_empty()) {
            found.warn(&path(), "retry.log_rules", NO_LOG_RULES);
        }
    }
}
