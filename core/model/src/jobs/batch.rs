//! Batch jobs: scripts for Slurm that run as they do there. The script starts once, on the first worker, and
//! writes its output to files. Everything else about such a job is an ordinary setting of its task.

use crate::training::components::{Component, task_name};
use muster_format::Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The file in the workdir of a batch job with the encrypted environment of its submitter.
pub const ENVIRONMENT_FILE: &str = ".muster-environment";
/// Maximum size of that environment, in bytes.
pub const ENVIRONMENT_BYTES: usize = 1 << 20;

/// The settings of a batch job. `sbatch` and `muster submit --compat slurm` write them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Stored)]
#[serde(default, deny_unknown_fields)]
pub struct Batch {
    /// The name of the job as it was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The path of the script.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The arguments of the script.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub arguments: Vec<String>,
    /// The file for stdout, with patterns such as `%j`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The file for stderr. Default: that for stdout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The file for stdin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// Whether existing output files are extended.
    pub append: bool,
    /// The number of tasks that `srun` starts on all workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ntasks: Option<u32>,
    /// The number of tasks on each worker, if `ntasks` is absent. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ntasks_per_node: Option<u32>,
    /// The CPUs of each task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_per_task: Option<u32>,
    /// Whether the tasks are spread over several workers if no single one is large enough.
    pub spreads: bool,
    /// Whether the memory is divided among these workers too.
    pub spreads_memory: bool,
    /// Whether the GPUs are divided among them.
    pub spreads_gpus: bool,
    /// Whether the job gets all CPUs and GPUs of its workers.
    pub exclusive: bool,
    /// Whether it gets all their memory.
    pub all_memory: bool,
    /// The number of a signal that is sent before the time limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// How many seconds before the limit.
    pub signal_seconds: u32,
    /// Whether the script gets the signal. Otherwise the steps get it.
    pub signals_script: bool,
    /// Whether the script gets the variables of a login shell.
    pub login: bool,
    /// Whether the job fails if it is evicted or its worker is lost.
    pub no_requeue: bool,
    /// The name of a pool, a queue, or a value of the label `partition` of workers. Several have commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The account. It selects the queue with this name, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The quality of service. It selects the queue with this name, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub qos: Option<String>,
    /// Features that the workers must have, as in `a100|h100`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub constraint: Option<String>,
    /// For display only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// For display only: the job waits for its field `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dependency: Option<String>,
    /// The key of the file with the submitter's environment, in hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment_key: Option<String>,
    /// The only user whose jobs get that environment. The member that takes the submission sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The options of pyxis for the container of the script, as in `container-image=debian`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub container: Vec<String>,
    /// The components of a heterogeneous job after the first one. Each is a further task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<Component>,
}

/// Marks a script with `--time=UNLIMITED`, which must not get the default time of its queue. The member removes
/// it.
pub const UNLIMITED_TIME: &str = "SLURM_UNLIMITED_TIME";
/// The value of `--segment`, as in Slurm. The member gives it to the gang, or removes it if there is no tree.
pub const SEGMENT_SIZE: &str = "SLURM_JOB_SEGMENT_SIZE";
/// Marks a job that has GPUs only through `--exclusive`. Its workers replace it with [`UNNAMED_GPUS`].
pub const UNASKED_GPUS: &str = "SLURM_UNASKED_GPUS";
/// `1` if such a job has all GPUs of this machine, so that its steps need no variable that selects them.
pub const UNNAMED_GPUS: &str = "MUSTER_UNNAMED_GPUS";

impl Batch {
    /// Whether this rank of a task runs the script. The others only wait for its steps.
    #[must_use]
    pub fn runs_script(&self, task: &str, rank: u32) -> bool {
        rank == 0 && (self.components.is_empty() || task == task_name(0))
    }

    /// The number of tasks on this number of workers.
    #[must_use]
    pub fn tasks(&self, workers: u32) -> u32 {
        self.ntasks.unwrap_or_else(|| self.ntasks_per_node.unwrap_or(1).saturating_mul(workers))
    }
}
