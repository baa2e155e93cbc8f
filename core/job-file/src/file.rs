//! `JobFile`: the job file exactly as written in YAML, TOML or JSON. This is the public schema. It
//! also contains the fields of planned features, so that these are reported as unsupported and not
//! as misspelled. Limits and references are checked in `resolve`.

use crate::fields::guard::GuardChoice;
use crate::fields::metrics::MetricsFile;
use crate::fields::stall::StallFile;
use muster_model::jobs::packages::sending_pattern;
use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fields::array_file::ArrayFile;
use crate::fields::automation::{ScheduleFile, TriggerFile};
use crate::fields::budget::BudgetFile;
use crate::fields::container::ContainerFile;
use crate::fields::contract::{ColumnFile, RowsFile};
use crate::fields::gang::{ElasticFile, TopologyFile};
use crate::fields::notify::{ApproveFile, NotifyFile};
use crate::fields::packages::PackagesFile;
use crate::fields::param_file::ParamFile;
use crate::fields::placing::AfterFile;
use crate::fields::policy::{CheckpointFile, RetryFile, RuleFile, SpotFile};
use crate::fields::request::ResourcesFile;
use crate::fields::secrets::SecretsFile;
use crate::fields::service_file::{DeployFile, ServiceFile};
use crate::fields::slo::SloFile;
use crate::fields::timeout::TimeoutFile;
use crate::schema::{OutputMap, ParamMap, TextMap};
use crate::value::{NeedsFile, Ordered, RunFile, Texts, WorkdirFile, null_is_absent};
use muster_model::artifacts::contract::{DataFormat, SchemaSource};
use muster_model::automation::run_facts::RunFacts;
use muster_model::compat::version::ClusterVersion;
use muster_model::jobs::batch::Batch;
use muster_model::values::duration::Millis;

/// A job: a DAG of tasks with their settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobFile {
    /// Name of the job: lower-case letters, digits and `-`, up to 63 characters. Default: the name
    /// of the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The job's queue. Default: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Priority from 0 to 100. Higher values are placed first. Default: 50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<i64>,
    /// User-defined labels for filters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<TextMap>")]
    pub labels: BTreeMap<String, String>,
    /// Parameters. `--param` overrides them. A parameter that is null must be specified.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<ParamMap>")]
    pub params: BTreeMap<String, ParamFile>,
    /// Environment variables of all tasks. Values may be templates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<TextMap>")]
    pub env: BTreeMap<String, String>,
    /// Directory that is uploaded with the job, relative to the job file. Tasks run in a copy of
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workdir: Option<WorkdirFile>,
    /// Absolute path of a directory that the workers share. Tasks start in it, instead of a `workdir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The checkpoint of another job from which this one starts, as in `2.main@120`. Without a step, it is the
    /// newest one, and `2.main@best` is the best one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_checkpoint: Option<String>,
    /// Other jobs and times that the job waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<AfterFile>>")]
    pub after: Vec<AfterFile>,
    /// Makes the only task a batch job of Slurm, whose script runs once on the first worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slurm: Option<Box<Batch>>,
    /// Patterns of files in `workdir` that are not uploaded, with the syntax of `.gitignore`. A pattern with `!`
    /// uploads a file that would be left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<String>>")]
    pub ignore: Vec<String>,
    /// With `slurm`, tasks also get the `SLURM_*` variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compat: Option<CompatFile>,
    /// With `false`, a text runs in a plain shell, and a flaw of a result is only a warning. Default: that of the
    /// queue, else `true`; `false` in a script for Slurm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
    /// Maximum cost of the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<BudgetFile>,
    /// The logical date, which templates get as `run.date`: `2026-12-01`, or a time in RFC 3339. Default:
    /// the time of the submission in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
    /// The values of `run` without a `date`. The member that takes the submission sets them.
    #[serde(skip)]
    pub run_facts: RunFacts,
    /// The cluster version whose rules resolve the job. The member that takes the submission sets it.
    #[serde(skip)]
    pub version: ClusterVersion,
    /// Whether the job gets inputs of another task after its check, as with `muster run --like`.
    #[serde(skip)]
    pub borrows_inputs: bool,
    /// The `SLURM_*` variables in the encrypted environment of a batch job. Only its submitter knows them.
    #[serde(skip)]
    pub slurm_exports: Vec<String>,
    /// When the cluster submits the job. A file with this field is stored as a definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleFile>,
    /// Events that submit the job. A file with this field is stored as a definition.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<TriggerFile>>")]
    pub on: Vec<TriggerFile>,
    /// Receivers of the events of the job.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<NotifyFile>>")]
    pub notify: Vec<NotifyFile>,
    /// Service level objectives for the runs of all jobs with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slo: Option<SloFile>,
    /// Files with tasks for `uses`, by a name: paths relative to the job file. `muster` reads them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<TextMap>")]
    pub imports: BTreeMap<String, String>,
    /// Default settings of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defaults: Option<DefaultsFile>,
    /// Tasks that start and end together, by the name of their group.
    #[serde(default, skip_serializing_if = "Ordered::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Ordered<crate::GroupFile>>")]
    pub groups: Ordered<crate::GroupFile>,
    /// The tasks by name, in order. A job with one task can have its fields here at the top instead. That
    /// task is `main`.
    #[serde(default = "no_tasks")]
    #[schemars(transform = crate::schema::without_default)]
    pub tasks: Ordered<TaskFile>,
}

fn no_tasks() -> Ordered<TaskFile> {
    Ordered(Vec::new())
}

/// Other systems whose environment variables tasks can get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CompatFile {
    /// The `SLURM_*` variables.
    Slurm,
}

/// A task: a command with its requirements and settings. Settings that most tasks do not have are
/// behind a pointer, because a file may have 100,000 tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskFile {
    /// The command: a text for the shell, or a list of arguments that is executed without a
    /// shell. May be a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunFile>,
    /// A task of an imported file, as in `lib.train`, whose fields this task has unless it sets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<String>,
    /// The tasks that this task waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<NeedsFile>,
    /// How the results of these tasks decide whether this task runs. Default: `all_success`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<RuleFile>,
    /// Whether the task still runs after its job was cancelled. Its default `rule` is then `all_done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_cancel: Option<bool>,
    /// CEL expression. The task is skipped if it is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
    /// An approval that the task waits for. A task with it needs no `run`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approve: Option<Box<ApproveFile>>,
    /// Artifacts that the task reads: name and `task.output`, `JOB.task.output`,
    /// `collection@version`, `s3://bucket/prefix/`, `hf://org/name@revision` or another URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<crate::schema::InputMap>")]
    pub inputs: BTreeMap<String, crate::late::InputFile>,
    /// Artifacts that the task writes to `$MUSTER_OUTPUT_DIR`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<OutputMap>")]
    pub outputs: BTreeMap<String, OutputFile>,
    /// Runs the task for many indices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub array: Option<Box<ArrayFile>>,
    /// Runs the task with different values to find the best ones, instead of `array`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<Box<crate::search::SearchFile>>,
    /// Environment variables in addition to the job's. Values may be templates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<TextMap>")]
    pub env: BTreeMap<String, String>,
    /// Resources that one index needs on a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Box<ResourcesFile>>,
    /// CEL expressions over `worker` that must all be true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub constraints: Option<Texts>,
    /// When a failed attempt is tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Box<RetryFile>>,
    /// Maximum run time of an attempt, or `forever` for a task without an end, such as a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<TimeoutFile>,
    /// How long the task continues without a connection to the coordinators, from 10s to 24h. If
    /// its worker is lost, it starts again after this time. Default: that of the pool, else 60s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Millis>,
    /// Whether the task may run on spot workers. Default: `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spot: Option<SpotFile>,
    /// Maximum run time of all attempts of an index together, including evicted ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_timeout: Option<Millis>,
    /// Maximum time for the downloads, the pull and the build before each attempt. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_timeout: Option<Millis>,
    /// Time from the submission until the task has to be done. It decides between spot and
    /// on-demand workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Millis>,
    /// Run time of one index without restarts. Required with a deadline. Queues with the order
    /// `least_remaining` use it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<Millis>,
    /// Relative speed of the task on each GPU model. Queues with time slices give fast models to
    /// the tasks that gain the most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_speeds: Option<BTreeMap<String, f64>>,
    /// How the task saves progress, and how it is asked to stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Box<CheckpointFile>>,
    /// What happens when a metric becomes NaN or infinite. Default: a task whose loss ends so fails if its
    /// result would be published. With `none`, it only warns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Box<GuardChoice>>,
    /// Where the program writes metrics besides `$MUSTER_METRICS_FILE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Box<MetricsFile>>,
    /// Which runs the task gets on the cluster's MLflow server. Default: `index`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mlflow: Option<crate::fields::policy::MlflowFile>,
    /// Number of workers that the task needs at once. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<u32>,
    /// Minimum and maximum number of workers, instead of `workers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elastic: Option<Box<ElasticFile>>,
    /// Number of prepared workers that a gang keeps to replace a failed one, 0 to 64. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spares: Option<u32>,
    /// How close together the workers of a gang must be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Box<TopologyFile>>,
    /// Whether the task reuses the outputs of an earlier one with the same name, command, code, inputs,
    /// environment and image, instead of running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<bool>,
    /// Only `true`, the default: a cached task runs again whenever a needed task, from which it has no input, has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_needs: Option<bool>,
    /// Files and directories of `workdir`. The task gets only these, and only these count for `cache`.
    /// Default: the whole `workdir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Texts>,
    /// Container in which the task runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Box<ContainerFile>>,
    /// Secrets of the queue's namespace that the task gets, as files in `$MUSTER_SECRETS_DIR`, or
    /// with `{NAME: env}` as variables. `{NAME: {from: OTHER}}` gives the secret `OTHER` as `NAME`.
    /// `muster secret set` sets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<SecretsFile>,
    /// Deploys the command as a service with replicas. The task ends with the rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Box<ServiceFile>>,
    /// How a new revision of the `service` replaces the stable one. Default: rolling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<Box<DeployFile>>,
    /// How long the task may make no progress. Default: a stall is only reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<Box<StallFile>>,
    /// File of `workdir` from which the worker builds the environment: `uv.lock`, `poetry.lock`,
    /// `pyproject.toml`, `requirements.txt`, a script with inline metadata, or `environment.yml`. A table
    /// also selects extras and groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packages: Option<Box<PackagesFile>>,
}

/// Default settings of tasks. Tables are merged by field, `env` and `secrets` by name, and
/// `constraints` are combined.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DefaultsFile {
    /// Default trigger rule of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<RuleFile>,
    /// Environment variables of all tasks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<TextMap>")]
    pub env: BTreeMap<String, String>,
    /// Default resources of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourcesFile>,
    /// Constraints of all tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub constraints: Option<Texts>,
    /// Default retry settings of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryFile>,
    /// Default timeout of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<TimeoutFile>,
    /// Default lease of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Millis>,
    /// Default for the use of spot workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spot: Option<SpotFile>,
    /// Default checkpoint settings of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointFile>,
    /// Default number of workers of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<u32>,
    /// Default topology of gangs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<TopologyFile>,
    /// Default for the reuse of outputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<bool>,
    /// Container of tasks that have none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerFile>,
    /// Secrets of all tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<SecretsFile>,
    /// Default total timeout of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_timeout: Option<Millis>,
    /// Default limit for the start of an attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_timeout: Option<Millis>,
    /// Default limits for the time without progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallFile>,
    /// Default file with the packages of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packages: Option<Box<PackagesFile>>,
}

/// An artifact that a task writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutputFile {
    /// File or directory that the task writes, relative to `$MUSTER_OUTPUT_DIR` or to its working directory.
    pub path: String,
    /// Collection that gets the artifact as a new version when the task succeeds, optionally with an
    /// alias, as in `models/digits` or `datasets/raw@{{ run.date }}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<String>,
    /// Command for /bin/sh that checks the artifact at `$MUSTER_OUTPUT` and must succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// JSON Schema that the document or each row must match: a file of the workdir, or the schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<SchemaSource>,
    /// The number of rows that the artifact must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowsFile>,
    /// Columns that the artifact must have, with their types or rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub columns: Option<BTreeMap<String, ColumnFile>>,
    /// The format of its files. Default: the one that their names show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<DataFormat>,
    /// Stores the output of each rank, as `NAME-rank0`, `NAME-rank1` and so on. Default: the files of
    /// all ranks are merged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub per_rank: bool,
    /// With `path: .`, stores the files that the task has created or changed in its working directory, except
    /// caches, environments, `checkpoint.dir` and other outputs. There may be none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changed: bool,
}

impl JobFile {
    /// The file as JSON text. The CLI sends it to a member, which parses and checks it again.
    ///
    /// # Panics
    /// Never: all keys are strings.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a job file is JSON")
    }

    /// Whether this is a script for Slurm, which runs by Slurm's rules unless it has `strict` itself.
    #[must_use]
    pub fn is_for_slurm(&self) -> bool {
        self.compat.is_some() || self.slurm.is_some()
    }

    /// Whether a failed program of a text, or a flaw of a result, fails the task.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.strict.unwrap_or_else(|| self.version.rules().jobs_are_strict() && !self.is_for_slurm())
    }

    /// Whether the job has the rules that the last release has for strict jobs alone.
    pub(crate) fn has_common_rules(&self) -> bool {
        self.version.rules().has_common_rules(self.is_strict())
    }

    /// The path of the working directory as written. `None` if no directory is uploaded.
    #[must_use]
    pub fn workdir_path(&self) -> Option<&str> {
        self.workdir.as_ref().map(|w| w.path.as_str())
    }

    /// Whether the files that git ignores are left out.
    #[must_use]
    pub fn gitignore(&self) -> bool {
        self.workdir.as_ref().is_some_and(|w| w.gitignore)
    }

    /// All patterns of files that are not uploaded.
    #[must_use]
    pub fn ignore_globs(&self) -> Vec<String> {
        let own = self.workdir.iter().flat_map(|w| &w.ignore);
        let named: BTreeSet<String> =
            self.packages().filter_map(|(_, packages)| sending_pattern(&packages.file)).collect();
        named.into_iter().chain(own.chain(&self.ignore).cloned()).collect()
    }
}
