//! The ranks of an attempt, with their progress and the evidence against them.

use muster_model::training::evidence::ProcessName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The ranks of one attempt.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RanksDoc {
    /// The attempt, such as `42.train#2`.
    pub id: String,
    /// The state of the attempt.
    pub state: String,
    /// The last progress, if the attempt is stalled or has ended in a stall. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub stalled_since: Option<String>,
    /// The gang is stalled or has failed, and the evidence names no rank.
    pub undecided: bool,
    pub ranks: Vec<RankProgressDoc>,
}

/// One rank. What is not measured is `null`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RankProgressDoc {
    pub rank: u32,
    /// Name of the worker.
    pub worker: String,
    /// `starting`, `running`, `suspended`, `unreachable`, `storing`, `ended`, or `exit(0)` if it left early.
    pub state: String,
    /// The last `step` in its metrics file.
    pub step: Option<u64>,
    /// The recent time for one step.
    pub step_seconds: Option<f64>,
    /// The recent share of its time in which it waited for other ranks.
    pub waiting_percent: Option<u16>,
    /// The latest of its last step, output and checkpoint. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub last_progress: Option<String>,
    /// When it last reported a new step. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub last_step: Option<String>,
    /// When it last printed. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub last_output: Option<String>,
    /// When it last wrote, uploaded or committed a checkpoint. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub last_checkpoint: Option<String>,
    /// The evidence that it is the culprit or a straggler.
    pub suspect: Option<String>,
    /// Which of the processes on its worker the evidence is against, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspect_process: Option<RankProcessDoc>,
}

/// One of the processes of a rank. What is not known is `null`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RankProcessDoc {
    /// Its number in the whole training.
    pub global_rank: Option<u32>,
    /// Its number on its worker.
    pub local_rank: Option<u32>,
    /// Its process ID.
    pub pid: Option<u32>,
}

impl From<ProcessName> for RankProcessDoc {
    fn from(name: ProcessName) -> Self {
        Self { global_rank: name.global, local_rank: name.local, pid: name.pid }
    }
}
