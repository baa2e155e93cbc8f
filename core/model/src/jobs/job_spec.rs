//! A job as the state machine stores it: parameters are resolved, and names are replaced by
//! numbers. Only `when:`, `constraints:` and `{{ … }}` are evaluated later. They are kept as
//! checked text and never evaluated in apply.
//!
//! The layout is compact: tasks with equal settings share one [`TaskCommon`], rare settings are
//! behind one pointer, and an array takes a few numbers, however long it is. 100,000 explicit tasks
//! take about 13 MB.

use std::collections::BTreeMap;

use super::after::Condition;
use super::batch::Batch;
use super::process::ProcessSpec;
use crate::access::grants::Role;
use crate::artifacts::reuse::{ParamAxis, Reuse};
use crate::artifacts::task_artifacts::{PinnedInput, TaskArtifacts};
use crate::automation::{approval::Approval, notify::Subscription, run_facts::RunFacts, slo::Objective};
use crate::ids::JobId;
use crate::services::service_rows::Deploy;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

pub use super::array_spec::{ArraySpec, Axis, IndexRange, Indices};
use super::gang::Gang;
use super::retry::RetryPolicy;
use crate::artifacts::blob::BlobId;
use crate::cost::budget::Budget;
use crate::ids::TaskNo;
use crate::services::service::{ReplicaOf, ServiceSpec};
pub use crate::values::json_text::JsonText;
use crate::values::plain_text;
use crate::values::string_list::Words;
use crate::workers::resources::Resources;

/// The priority of a job that sets none.
pub const DEFAULT_PRIORITY: u8 = 50;
/// The `timeout` of a task without an end.
pub const FOREVER: &str = "forever";

/// A submitted job after validation and resolution.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Stored)]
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
    /// Set in the job of a replica.
    #[serde(skip)]
    pub replica: Option<Box<ReplicaOf>>,
    /// The ID and the name of the job that has deployed this replica. Its templates get them as `job`.
    #[serde(skip)]
    pub deployed_by: Option<(JobId, Box<str>)>,
    /// Whether the replicas that the job deploys get its priority.
    #[serde(skip)]
    pub passes_priority: bool,
    /// What the job waits for. One condition of each group must hold.
    #[serde(skip)]
    pub after: Vec<Vec<Condition>>,
    #[serde(skip)]
    pub batch: Option<Box<Batch>>,
    /// The shared directory in which the tasks start.
    #[serde(skip)]
    pub directory: Option<String>,
    #[serde(skip)]
    pub subscriptions: Vec<Subscription>,
    #[serde(skip)]
    pub objectives: Vec<Objective>,
    /// `None` if the job is from a file and its templates do not use `run`.
    #[serde(skip)]
    pub run: Option<Box<RunFacts>>,
    #[serde(skip)]
    pub param_axes: Vec<ParamAxis>,
    /// The role with which the job uses secrets, publishes and deploys. `None` stands for a submitter.
    #[serde(skip)]
    pub role: Option<Role>,
    /// The patterns of files that were not shipped, for a rerun with other files.
    #[serde(skip)]
    pub ignore: Vec<String>,
    /// Tasks that start and end together.
    #[serde(skip)]
    pub groups: Vec<crate::training::group::TaskGroup>,
    /// The checkpoint from which the job starts. The member that gets the submission adds its task and its step.
    #[serde(skip)]
    pub from_checkpoint: Option<String>,
    /// `None` without a workdir.
    #[serde(skip)]
    pub code: Option<Box<crate::artifacts::shipped_code::ShippedCode>>,
    /// The warnings of a submission at which no person has read them. From cluster version 6 on.
    #[serde(skip)]
    pub unread_warnings: Vec<String>,
    /// Whether the range of a queue or another user has lowered its priority. From cluster version 7 on.
    #[serde(skip)]
    pub has_imposed_priority: bool,
    /// The checkpoints that it names of jobs which have left memory, where `apply` cannot look them up. Sorted
    /// by index, oldest first.
    #[serde(skip)]
    pub past_checkpoints: Vec<(crate::ids::IndexRef, crate::jobs::checkpoint::Checkpoint)>,
}

/// One task of the DAG: one command with one or many indices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Stored)]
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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub enum Run {
    /// A text for the shell.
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

    /// As [`Run::typed`], without the words that `muster run --pty` puts before the user's command.
    #[must_use]
    pub fn shown(&self) -> String {
        let typed = self.typed();
        typed.strip_prefix("muster await-terminal ").map_or_else(|| typed.clone(), str::to_owned)
    }

    /// Whether the command names `$MUSTER_RESUME_SAVE`, and has no alternative for an empty one.
    #[must_use]
    pub fn needs_resume_save(&self) -> bool {
        let has_alternative = self.contains("MUSTER_RESUME_SAVE:-") || self.contains("MUSTER_RESUME_SAVE:+");
        self.contains("MUSTER_RESUME_SAVE") && !has_alternative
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Need {
    /// The task to wait for.
    pub task: TaskNo,
    /// The result that satisfies the edge.
    pub when: NeedWhen,
}

/// Which result of a needed task satisfies the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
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
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Stored,
    IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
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
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Settings that many tasks have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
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
    #[serde(skip)]
    pub process: ProcessSpec,
    #[serde(skip)]
    pub reuse: Reuse,
    /// The lease that the task asks for.
    #[serde(skip)]
    pub lease_ms: Option<u64>,
    #[serde(skip)]
    pub approval: Option<Box<Approval>>,
    /// `None` if the task neither has inputs from outside nor publishes.
    #[serde(skip)]
    pub artifacts: Option<Box<TaskArtifacts>>,
    /// Set if the task deploys a service instead of running an attempt.
    #[serde(skip)]
    pub deploy: Option<Box<Deploy>>,
    /// Whether the first cancellation of its job leaves the task out.
    #[serde(skip)]
    pub runs_after_cancel: bool,
    /// Limit of the run time of all attempts of an index, ms.
    #[serde(skip)]
    pub total_timeout_ms: Option<u64>,
    /// Set if the task names metrics, or has inputs that may not exist.
    #[serde(skip)]
    pub late: Option<Box<crate::artifacts::late::Late>>,
    /// `None` for one MLflow run for each index.
    #[serde(skip)]
    pub mlflow: Option<crate::automation::mlflow::RunMode>,
    #[serde(skip)]
    pub group: Option<crate::training::group::GroupRole>,
    /// Whether the queue has set the time limit, because the task has none of its own.
    #[serde(skip)]
    pub has_default_time: bool,
    /// The grace of the task, while its queue cuts that in `stop`. Only a grace of a few seconds is cut.
    #[serde(skip)]
    pub uncut_grace_ms: Option<u16>,
    /// `guard: none`: a loss that ends as NaN or infinite only warns.
    #[serde(skip)]
    pub allows_divergence: bool,
}

impl TaskCommon {
    /// The command of `checkpoint.resume`.
    #[must_use]
    pub fn resume_command(&self) -> Option<&Run> {
        self.checkpoint.as_deref()?.resume.as_deref()
    }

    /// The service that the task deploys.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceSpec> {
        self.deploy.as_ref().map(|deploy| &deploy.service)
    }

    /// The inputs from collections, other jobs and buckets, by name.
    #[must_use]
    pub fn pinned_inputs(&self) -> &[PinnedInput] {
        self.artifacts.as_ref().map_or(&[], |artifacts| &artifacts.inputs)
    }

    /// The inputs whose servers have refused the coordinator.
    pub fn refused_inputs(&self) -> impl Iterator<Item = &PinnedInput> {
        self.pinned_inputs()
            .iter()
            .filter(|input| input.digest.starts_with(crate::artifacts::outside::REFUSED))
    }

    #[must_use]
    pub fn has_refused_input(&self) -> bool {
        self.refused_inputs().next().is_some()
    }

    /// Whether an attempt may have this number of seats.
    #[must_use]
    pub fn takes_seats(&self, seats: usize) -> bool {
        self.gang.as_ref().map_or(seats == 1, |gang| gang.takes(seats))
    }

    /// The time limit with the grace period that follows it, ms. `None` without a time limit.
    #[must_use]
    pub fn longest_ms(&self) -> Option<u64> {
        self.timeout_ms.map(|ms| ms.saturating_add(self.stop.grace_ms))
    }
}

/// Deadline and expected run time of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Deadline {
    /// Deadline in milliseconds from the submission of the job.
    pub within_ms: u64,
    /// Run time of one index without restarts, in milliseconds, as estimated by the user.
    pub work_ms: u64,
}

/// How a running attempt is asked to stop before it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct StopSpec {
    /// Number of the first signal (Linux).
    pub signal: i32,
    /// Milliseconds from the first signal to SIGTERM. If the first signal is SIGTERM: to SIGKILL.
    pub grace_ms: u64,
    /// The file names SIGTERM, which is also the default. So the task is known to save on it.
    #[serde(skip)]
    pub has_stated_sigterm: bool,
    /// The file sets `grace` to its default, so that no save extends it. Since cluster version 7.
    #[serde(skip)]
    pub has_stated_grace: bool,
}

impl StopSpec {
    /// Whether a signal can ask for a checkpoint instead of ending the task: all but SIGKILL, SIGTERM and SIGSTOP.
    #[must_use]
    pub fn can_ask(signal: i32) -> bool {
        signal > 0 && !matches!(signal, 9 | 15 | 19)
    }
}

impl Default for StopSpec {
    /// SIGTERM, then 10 s until SIGKILL.
    fn default() -> Self {
        Self { signal: 15, grace_ms: 10_000, has_stated_sigterm: false, has_stated_grace: false }
    }
}

/// How the progress of a task is saved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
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
    /// In a gang, the saves of rank 0 are the checkpoint of all ranks.
    #[serde(skip)]
    pub is_single: bool,
    /// A rank downloads only its own part, and has no `MUSTER_RESUME_ALL`.
    #[serde(skip)]
    pub is_unmerged: bool,
    /// A commit needs the files on two workers, and the upload follows.
    #[serde(skip)]
    pub is_local: bool,
    /// The folder in which the program saves by itself, and which the next attempt finds again. It is
    /// relative to the directory in which the task starts, or an absolute path on a shared file system.
    #[serde(skip)]
    pub dir: Option<Box<str>>,
    /// Glob for the file that the program writes last in each save. It is relative to `dir`, with which it may
    /// begin, or else to the checkpoint directory.
    #[serde(skip)]
    pub done: Option<Box<str>>,
    /// The command that runs in place of [`TaskSpec::run`] if a save was restored. A start order has it only
    /// in that case.
    #[serde(skip)]
    pub resume: Option<Box<Run>>,
    /// The file sets `keep` to its default, so that no milestones stay. A start order does not have it.
    #[serde(skip)]
    pub has_stated_keep: bool,
}

impl CheckpointSpec {
    /// Whether the file has set `keep`.
    #[must_use]
    pub fn limits_kept(&self) -> bool {
        self.has_stated_keep || self.keep != Self::default().keep
    }

    /// Whether the worker finds the program's saves by itself.
    #[must_use]
    pub fn is_watched(&self) -> bool {
        self.watch.is_some() || self.dir.is_some()
    }
}

impl Default for CheckpointSpec {
    /// No requests to save, a settle time of 5 s, and 3 kept checkpoints.
    fn default() -> Self {
        Self {
            every_ms: None,
            watch: None,
            settle_ms: 5_000,
            keep: 3,
            is_single: false,
            is_unmerged: false,
            is_local: false,
            dir: None,
            done: None,
            resume: None,
            has_stated_keep: false,
        }
    }
}

/// Settings that only few tasks have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Stored)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct InputSpec {
    /// Name of the input, unique in the task.
    pub name: Box<str>,
    /// The task that produces the artifact. For an array, the input is a directory with one entry
    /// for each index.
    pub task: TaskNo,
    /// Name of that task's output.
    pub output: Box<str>,
    /// It reads only the winner of a search.
    #[serde(skip)]
    pub is_best: bool,
    /// `array.from` has added it. For the cache, each index reads only its own element.
    #[serde(skip)]
    pub is_items: bool,
    /// Each index gets only its element of the directory, or the output of the index with its number.
    #[serde(skip)]
    pub is_own: bool,
}

/// An artifact that a task must produce.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct OutputSpec {
    /// Name of the output, unique in the task.
    pub name: Box<str>,
    /// File or directory relative to `$MUSTER_OUTPUT_DIR`, without `..`, or
    /// [`CHANGED_FILES`](crate::artifacts::shipped_code::CHANGED_FILES).
    pub path: Box<str>,
    /// Whether each rank stores an artifact of its own.
    #[serde(skip)]
    pub is_per_rank: bool,
}

impl TaskSpec {
    /// Whether the task has no command, so that it succeeds with its approval.
    #[must_use]
    pub fn is_only_a_gate(&self) -> bool {
        matches!(&self.run, Run::Shell(command) if command.is_empty())
    }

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
    /// The start of its first command in one line, if the job has no name of its own. Lists show it.
    #[must_use]
    pub fn listed_command(&self) -> Option<String> {
        const CHARS_MAX: usize = 60;
        if self.name != "job" {
            return None;
        }
        let command = self.tasks.iter().map(|task| task.run.shown()).find(|text| !text.trim().is_empty())?;
        let line = command.split_whitespace().take(CHARS_MAX).collect::<Vec<_>>().join(" ");
        let is_cut = line.chars().nth(CHARS_MAX).is_some();
        Some(line.chars().take(CHARS_MAX).chain(is_cut.then_some('…')).collect())
    }

    #[must_use]
    pub fn is_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// Whether the task saves in a folder of a shared file system, of which Muster has no copies.
    #[must_use]
    pub fn saves_in_shared_folder(&self, common: &TaskCommon) -> bool {
        let dir = common.checkpoint.as_ref().and_then(|checkpoint| checkpoint.dir.as_deref());
        dir.is_some_and(|dir| dir.starts_with('/') || self.directory.is_some())
    }

    /// Whether a task deploys a service.
    #[must_use]
    pub fn deploys(&self) -> bool {
        self.commons.iter().any(|common| common.deploy.is_some())
    }

    /// Whether a task has inputs from outside or publishes.
    #[must_use]
    pub fn uses_catalog(&self) -> bool {
        self.commons.iter().any(|common| common.artifacts.is_some())
    }

    /// Sets the artifacts of these tasks.
    pub fn set_artifacts(&mut self, of_tasks: &BTreeMap<TaskNo, TaskArtifacts>) {
        if !of_tasks.is_empty() {
            self.edit_tasks(
                |no| of_tasks.get(&no),
                |new, common| common.artifacts = Some(Box::new((*new).clone())),
            );
        }
    }

    /// Binds the secrets to this namespace, unless they are bound. They stay there if the queue moves.
    pub fn bind_secrets(&mut self, namespace: &str) {
        for common in self.commons.iter_mut().filter(|common| !common.process.secrets.is_empty()) {
            common.process.secrets_namespace.get_or_insert_with(|| namespace.to_owned());
        }
    }

    /// Changes the settings of each task for which `mark` returns a value. Tasks share settings, so the list
    /// is built again, without unused or equal entries.
    pub fn edit_tasks<M: Ord>(
        &mut self,
        mark: impl Fn(TaskNo) -> Option<M>,
        change: impl Fn(&M, &mut TaskCommon),
    ) {
        let old = std::mem::take(&mut self.commons);
        let mut by_value: BTreeMap<TaskCommon, u32> = BTreeMap::new();
        let mut by_origin: BTreeMap<(u32, Option<M>), u32> = BTreeMap::new();
        let commons = &mut self.commons;
        for (no, task) in (0..).zip(&mut self.tasks) {
            let origin = (task.common, mark(TaskNo(no)));
            task.common = *by_origin.entry(origin).or_insert_with_key(|(origin, mark)| {
                let mut common = old[*origin as usize].clone();
                if let Some(mark) = mark {
                    change(mark, &mut common);
                }
                *by_value.entry(common.clone()).or_insert_with(|| {
                    commons.push(common);
                    commons.len() as u32 - 1
                })
            });
        }
    }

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
                    && task.partner().is_none_or(task_exists)
            })
            && self.has_sound_groups()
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
    fn shell_is_shown_without_its_host() {
        assert_eq!(
            Run::Exec(["muster", "await-terminal", "bash", "-l"].into_iter().collect()).shown(),
            "bash -l"
        );
    }

    #[test]
    fn task_spec_stays_within_72_bytes() {
        assert!(size_of::<TaskSpec>() <= 72, "{}", size_of::<TaskSpec>());
    }
}
