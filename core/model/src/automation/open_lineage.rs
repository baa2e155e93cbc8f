//! The facts of an OpenLineage event, as the outbox stores them. A job and each of its tasks have one run
//! from their first attempt to their end. Out of scope: the JSON, which the leader writes.

use crate::artifacts::blob::BlobId;
use crate::ids::JobId;
use crate::jobs::job::TaskOutcome;
use crate::jobs::job_spec::TriggerRule;
use crate::time::Wall;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Maximum length of each list of an event.
pub const LINEAGE_LIST_MAX: usize = 100;

/// Where the members send OpenLineage events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct LineageSinks {
    pub http: bool,
    pub file: bool,
}

/// A run that has started and not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct LineageRun {
    /// With the ID of the cluster, it determines the UUID.
    pub number: u64,
    pub began: Wall,
    /// Ended attempts, and those of them that were evicted or lost.
    pub attempts: u64,
    pub interruptions: u64,
    /// Thousandths of a GPU × ms that these attempts held.
    pub gpu_time: u64,
    /// What the job had cost before, in millionths of a USD.
    pub spent_before: u64,
}

/// An input or an output.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Dataset {
    /// As in `s3://bucket`. `None` for an artifact of the cluster.
    pub bucket: Option<String>,
    pub name: String,
    pub version: Option<String>,
    pub bytes: Option<u64>,
    /// The columns of its contract, with their types if it names them.
    pub columns: Vec<(String, Option<String>)>,
}

/// What only the events of tasks have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct LineageTask {
    pub name: String,
    /// The run of the job.
    pub parent: LineageRun,
    pub rule: TriggerRule,
    pub upstream: Vec<String>,
    pub downstream: Vec<String>,
    pub inputs: Vec<Dataset>,
    pub outputs: Vec<Dataset>,
    /// Number of indices whose results were reused.
    pub reused: u64,
}

/// The start or the end of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct LineageEvent {
    pub at: Wall,
    /// `None` for the start.
    pub end: Option<TaskOutcome>,
    pub run: LineageRun,
    pub job: JobId,
    pub name: String,
    pub queue: String,
    pub namespace: String,
    pub user: String,
    pub task: Option<LineageTask>,
    pub labels: Vec<(String, String)>,
    pub params: Vec<(String, String)>,
    /// The logical time of a scheduled run, RFC 3339.
    pub nominal: Option<String>,
    pub workdir: Option<BlobId>,
    pub error: Option<String>,
    /// At the end of a job: the cost of the run in millionths of a USD.
    pub micro_usd: Option<u64>,
}
