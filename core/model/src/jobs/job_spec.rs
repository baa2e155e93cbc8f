//! A job as the state machine stores it: parameters are resolved, and names are replaced by
//! numbers. Only `when:`, `constraints:` and `{{ … }}` are evaluated later. They are kept as
//! checked text and never evaluated in apply.
//!
//! The layout is compact: tasks with equal settings share one [`TaskCommon`], rare settings are
//! behind one pointer, and an array takes a few numbers, however long it is. 100,000 explicit tasks
//! take about 13 MB.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use super::array_spec::{ArraySpec, Axis, IndexRange, Indices};
use super::gang::Gang;
use super::retry::RetryPolicy;
use crate::access::secret::{SECRETS_VARIABLE, SecretUse, read_namespace, read_uses, write_namespace};
use crate::artifacts::blob::BlobId;
use crate::cost::budget::Budget;
use crate::ids::TaskNo;
use crate::services::service::ReplicaOf;
pub use crate::values::json_text::JsonText;
use crate::values::plain_text;
use crate::values::string_list::Words;
use crate::workers::resources::Resources;

/// The environment variable with the CPUs of a task. The specification contains it only if the user
/// wrote `cpus: 1`, which is otherwise the same as no `cpus`.
pub const CPUS_VARIABLE: &str = "MUSTER_CPUS";
/// The environment variable that carries `checkpoint.exit_zero`, because released formats have no
/// field for it.
pub const EXIT_ZERO_VARIABLE: &str = "MUSTER_EXIT_ZERO";
/// Its value if exit code 0 is a success even after an order to stop.
pub const EXIT_ZERO_DONE: &str = "done";
/// The environment variable that carries `lease` of a task in milliseconds, because released
/// formats have no field for it. The leader replaces it in a start order by the variable for the
/// granted lease.
pub const LEASE_VARIABLE: &str = "MUSTER_LEASE";
/// The environment variable that marks a task with `timeout: forever`, because released formats have no
/// field for it.
pub const NO_END_VARIABLE: &str = "MUSTER_RUNS";
/// Its value, and the `timeout` of such a task.
pub const FOREVER: &str = "forever";
/// The environment variable with the user who submitted the job. The leader adds it to each start order,
/// and jobs cannot set it.
pub const SUBMITTER_VARIABLE: &str = "MUSTER_SUBMITTER";

/// A submitted job after validation and resolution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// `[a-z0-9-]`, at most 63 characters.
    pub name: String,
    /// The job's queue.
    pub queue: String,
    /// Priority, 0..=100. Higher values are placed first.
    pub priority: u8,
    /// User-defined labels for filters.
    pub labels: BTreeMap<String, String>,
    /// Environment variables of all tasks. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// Manifest of the uploaded working directory.
    pub workdir: Option<BlobId>,
    /// Parameters as JSON text, with overrides applied.
    pub params: BTreeMap<String, JsonText>,
    /// Whether tasks get the `SLURM_*` variables.
    pub compat_slurm: bool,
    /// Maximum cost of the job.
    pub budget: Option<Budget>,
    /// Settings that tasks share, without duplicates. `TaskSpec::common` is a position in this
    /// list.
    pub commons: Vec<TaskCommon>,
    /// The tasks in file order; `TaskNo` is the position.
    pub tasks: Vec<TaskSpec>,
    /// Set in the job of a replica. Released formats have no field for it, so it follows the encoded job.
    #[serde(skip)]
    pub replica: Option<Box<ReplicaOf>>,
}

/// One task of the DAG: one command with one or many indices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// `[A-Za-z0-9_-]`, at most 128 characters, unique in the job.
    pub name: Box<str>,
    /// The command.
    pub run: Run,
    /// The tasks that this task waits for, in file order, including those of its inputs.
    pub needs: Box<[Need]>,
    /// Position in [`JobSpec::commons`].
    pub common: u32,
    /// Settings that only few tasks have.
    pub extra: Option<Box<TaskExtra>>,
}

/// The command of a task; its text may be a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Run {
    /// A script for `/bin/sh -c`.
    Shell(Box<str>),
    /// Arguments that are executed without a shell. The first one is the program.
    Exec(Words),
}

impl Run {
    /// The command as the user typed it, for views. Arguments are separated by blanks.
    #[must_use]
    pub fn typed(&self) -> String {
        match self {
            Self::Shell(text) => plain_text::typed(text).into_owned(),
            Self::Exec(words) => plain_text::typed(&words.join(" ")).into_owned(),
        }
    }

    /// Whether the command contains a text without braces.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        match self {
            Self::Shell(command) => command.contains(text),
            Self::Exec(words) => words.iter().any(|word| word.contains(text)),
        }
    }
}

/// An edge of the DAG.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// The task to wait for.
    pub task: TaskNo,
    /// The result that satisfies the edge.
    pub when: NeedWhen,
}

/// Which result of a needed task satisfies the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NeedWhen {
    /// Not specified in the job file: only the trigger rule decides.
    Unsaid,
    /// The task succeeded.
    Succeeded,
    /// The task failed or was cancelled.
    Failed,
    /// The task ended with any result.
    Finished,
    /// The task was skipped.
    Skipped,
}

/// How the results of all needed tasks together decide whether a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TriggerRule {
    /// All succeeded.
    #[default]
    AllSuccess,
    /// All ended.
    AllDone,
    /// All failed.
    AllFailed,
    /// At least one succeeded; does not wait for the others.
    OneSuccess,
    /// At least one failed; does not wait for the others.
    OneFailed,
    /// All ended and none failed.
    NoneFailed,
    /// All ended, none failed, at least one succeeded.
    NoneFailedMinOneSuccess,
    /// All ended, with any result.
    Always,
}

impl TriggerRule {
    /// The rule's name in a job file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AllSuccess => "all_success",
            Self::AllDone => "all_done",
            Self::AllFailed => "all_failed",
            Self::OneSuccess => "one_success",
            Self::OneFailed => "one_failed",
            Self::NoneFailed => "none_failed",
            Self::NoneFailedMinOneSuccess => "none_failed_min_one_success",
            Self::Always => "always",
        }
    }
}

/// Settings that many tasks have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskCommon {
    /// When the task may run.
    pub rule: TriggerRule,
    /// Resources of one index on one worker.
    pub resources: Resources,
    /// Environment variables in addition to the job's. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// CEL expressions over `worker` that must all be true, including those from `spot:`.
    pub constraints: Vec<String>,
    /// When a failed attempt is tried again.
    pub retry: RetryPolicy,
    /// Maximum run time of an attempt in milliseconds.
    pub timeout_ms: Option<u64>,
    /// How an attempt is asked to stop.
    pub stop: StopSpec,
    /// How progress is saved. `None` if not specified; the task may commit checkpoints anyway.
    pub checkpoint: Option<Box<CheckpointSpec>>,
    /// Set if the task needs several workers at once, each with these resources.
    pub gang: Option<Box<Gang>>,
    /// Deadline of the task. It decides between spot and on-demand workers.
    pub deadline: Option<Box<Deadline>>,
}

impl TaskCommon {
    /// Whether an attempt may have this number of seats.
    #[must_use]
    pub fn takes_seats(&self, seats: usize) -> bool {
        self.gang.as_ref().map_or(seats == 1, |gang| gang.takes(seats))
    }

    /// Whether an evicted attempt that exits with 0 is done. By default, it is queued again.
    #[must_use]
    pub fn exit_zero_is_done(&self) -> bool {
        self.env.get(EXIT_ZERO_VARIABLE).is_some_and(|value| value == EXIT_ZERO_DONE)
    }

    /// Whether the task runs until a user stops it. No reservation waits for its end.
    #[must_use]
    pub fn has_no_end(&self) -> bool {
        self.env.contains_key(NO_END_VARIABLE)
    }

    /// The time limit with the grace period that follows it, ms. `None` without a time limit.
    #[must_use]
    pub fn longest_ms(&self) -> Option<u64> {
        self.timeout_ms.map(|ms| ms.saturating_add(self.stop.grace_ms))
    }

    /// The lease that the task asks for, ms.
    #[must_use]
    pub fn lease_ms(&self) -> Option<u64> {
        self.env.get(LEASE_VARIABLE)?.parse().ok()
    }

    /// The names of the secrets that the task gets, and in which form.
    pub fn secrets(&self) -> impl Iterator<Item = (&str, SecretUse)> {
        read_uses(self.env.get(SECRETS_VARIABLE).map_or("", String::as_str))
    }

    /// The namespace of these secrets. `None` if it is that of the job's queue.
    #[must_use]
    pub fn secrets_namespace(&self) -> Option<&str> {
        read_namespace(self.env.get(SECRETS_VARIABLE)?)
    }

    /// Sets the namespace of the secrets, if the task has any.
    pub fn set_secrets_namespace(&mut self, namespace: &str) {
        if let Some(uses) = self.env.get_mut(SECRETS_VARIABLE) {
            write_namespace(uses, namespace);
        }
    }
}

/// Deadline and expected run time of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Deadline {
    /// Deadline in milliseconds from the submission of the job.
    pub within_ms: u64,
    /// Run time of one index without restarts, in milliseconds, as estimated by the user.
    pub work_ms: u64,
}

/// How a running attempt is asked to stop before it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StopSpec {
    /// Number of the first signal (Linux).
    pub signal: i32,
    /// Milliseconds from the first signal to SIGTERM. If the first signal is SIGTERM: to SIGKILL.
    pub grace_ms: u64,
}

impl Default for StopSpec {
    /// SIGTERM, then 10 s until SIGKILL.
    fn default() -> Self {
        Self { signal: 15, grace_ms: 10_000 }
    }
}

/// How the progress of a task is saved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CheckpointSpec {
    /// Milliseconds between two requests to save, sent as [`StopSpec::signal`] unless that is
    /// SIGTERM. `None` if the task decides when to save.
    pub every_ms: Option<u64>,
    /// Glob for directories below the checkpoint directory that are committed automatically.
    pub watch: Option<Box<str>>,
    /// Milliseconds without a change after which such a directory is committed.
    pub settle_ms: u64,
    /// Number of committed checkpoints to keep, at least 1.
    pub keep: u32,
}

impl Default for CheckpointSpec {
    /// No requests to save, a settle time of 5 s, and 3 kept checkpoints.
    fn default() -> Self {
        Self { every_ms: None, watch: None, settle_ms: 5_000, keep: 3 }
    }
}

/// Settings that only few tasks have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskExtra {
    /// Set if the task has many indices.
    pub array: Option<ArraySpec>,
    /// Artifacts of other tasks, downloaded before the start.
    pub inputs: Vec<InputSpec>,
    /// Artifacts that the task must produce.
    pub outputs: Vec<OutputSpec>,
    /// CEL expression over `tasks`, `params` and `job`. The task is skipped if it is false.
    pub when: Option<Box<str>>,
}

/// An artifact that a task reads. `$MUSTER_INPUT_<NAME>` is its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputSpec {
    /// Name of the input, unique in the task.
    pub name: Box<str>,
    /// The task that produces the artifact. For an array, the input is a directory with one entry
    /// for each index.
    pub task: TaskNo,
    /// Name of that task's output.
    pub output: Box<str>,
}

/// An artifact that a task must produce.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputSpec {
    /// Name of the output, unique in the task.
    pub name: Box<str>,
    /// File or directory relative to `$MUSTER_OUTPUT_DIR`, without `..`.
    pub path: Box<str>,
}

impl TaskSpec {
    #[must_use]
    pub fn array(&self) -> Option<&ArraySpec> {
        self.extra.as_ref()?.array.as_ref()
    }

    /// Number of indices. 1 for a task without an array.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.array().map_or(1, |a| a.count)
    }

    /// Maximum number of indices that run at once.
    #[must_use]
    pub fn max_running(&self) -> Option<u32> {
        self.array().and_then(|a| a.max_running)
    }

    /// The `when:` expression, if any.
    #[must_use]
    pub fn when(&self) -> Option<&str> {
        self.extra.as_ref()?.when.as_deref()
    }

    #[must_use]
    pub fn inputs(&self) -> &[InputSpec] {
        self.extra.as_ref().map_or(&[], |e| &e.inputs)
    }

    #[must_use]
    pub fn outputs(&self) -> &[OutputSpec] {
        self.extra.as_ref().map_or(&[], |e| &e.outputs)
    }
}

impl JobSpec {
    /// The task at position `no`.
    #[must_use]
    pub fn task(&self, no: TaskNo) -> Option<&TaskSpec> {
        self.tasks.get(no.0 as usize)
    }

    /// The settings that `task` shares with others. Always present in a spec that passed
    /// [`JobSpec::is_sound`].
    ///
    /// # Panics
    /// If the spec is not sound.
    #[must_use]
    pub fn common(&self, task: &TaskSpec) -> &TaskCommon {
        &self.commons[task.common as usize]
    }

    /// The task called `name`. This is a linear search, meant for user requests and not for the
    /// scheduler.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<TaskNo> {
        self.tasks.iter().position(|t| &*t.name == name).and_then(|i| u32::try_from(i).ok()).map(TaskNo)
    }

    /// Number of indices of all tasks.
    #[must_use]
    pub fn index_total(&self) -> u64 {
        self.tasks.iter().map(|t| u64::from(t.count())).sum()
    }

    /// Whether every reference exists and every array is consistent. `apply` checks this before it
    /// accepts a spec from the log.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let task_exists = |no: TaskNo| (no.0 as usize) < self.tasks.len();
        !self.tasks.is_empty()
            && self.tasks.iter().enumerate().all(|(i, task)| {
                (task.common as usize) < self.commons.len()
                    && task.needs.iter().all(|n| task_exists(n.task) && n.task.0 as usize != i)
                    && task.inputs().iter().all(|i| task_exists(i.task))
                    && task.array().is_none_or(ArraySpec::is_sound)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_shown_as_typed() {
        let escaped = plain_text::escape("{{.Names}}");
        assert_eq!(Run::Shell(escaped.as_str().into()).typed(), "{{.Names}}");
        assert_eq!(Run::Exec(["docker", &escaped].into_iter().collect()).typed(), "docker {{.Names}}");
        assert_eq!(Run::Shell("echo {{ index }}".into()).typed(), "echo {{ index }}");
    }

    #[test]
    fn exit_zero_is_read_from_the_environment() {
        let with = |value: &str| TaskCommon {
            env: BTreeMap::from([(EXIT_ZERO_VARIABLE.to_owned(), value.to_owned())]),
            ..TaskCommon::default()
        };
        assert!(with("done").exit_zero_is_done());
        assert!(!with("evicted").exit_zero_is_done() && !TaskCommon::default().exit_zero_is_done());
    }

    #[test]
    fn task_spec_stays_within_72_bytes() {
        assert!(size_of::<TaskSpec>() <= 72, "{}", size_of::<TaskSpec>());
    }
}
