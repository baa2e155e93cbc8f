//! Documents of job definitions, their runs and backfills.

use muster_model::automation::definition::{CatchUp, Overlap};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster job list`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionsDoc {
    pub definitions: Vec<DefinitionDoc>,
}

/// A stored job with its schedule and triggers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionDoc {
    pub name: String,
    pub namespace: String,
    /// The newest version.
    pub version: u32,
    /// The user in whose name the schedule and the triggers submit jobs.
    pub owner: String,
    pub schedule: Option<DefinitionScheduleDoc>,
    /// Events that submit the job, as in `artifact raw`, `job ingest succeeded` or `webhook nightly`.
    pub triggers: Vec<String>,
    pub paused: bool,
    /// The next date, with the offset of its time zone. Absent without a schedule, or while paused.
    pub next: Option<String>,
    /// Number of runs that wait for their submission.
    pub waiting: u64,
    /// Number of runs whose job has not ended.
    pub running: u64,
    /// The newest run that does not wait.
    pub last: Option<DefinitionRunDoc>,
    /// What will keep the next run from starting, with the next step.
    pub warnings: Vec<String>,
}

/// When a definition runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionScheduleDoc {
    pub cron: String,
    pub timezone: String,
    /// `skip`, `queue`, `allow` or `replace`.
    pub overlap: String,
    /// `last`, `all` or `none`.
    pub catch_up: String,
}

impl DefinitionScheduleDoc {
    #[must_use]
    pub fn new(cron: String, timezone: String, overlap: Overlap, catch_up: CatchUp) -> Self {
        let [overlap, catch_up] =
            [format!("{overlap:?}"), format!("{catch_up:?}")].map(|it| it.to_lowercase());
        Self { cron, timezone, overlap, catch_up }
    }
}

/// One date or event of a definition, and what became of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionRunDoc {
    /// The logical time: `run.time` in templates.
    pub time: String,
    /// `manual`, `schedule`, `backfill`, `artifact`, `job` or `webhook`.
    pub trigger: String,
    /// The version of the artifact, the ID of the job that ended, or the webhook with the ID of its call.
    pub event: Option<String>,
    /// `waiting`, `submitted`, `succeeded`, `failed`, `cancelled`, `skipped` or `refused`.
    pub state: String,
    pub job: Option<u64>,
    /// Why the run was skipped or refused.
    pub reason: Option<String>,
}

/// Output of `muster job show` and `muster schedule show`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionDetailsDoc {
    pub definition: DefinitionDoc,
    /// The version of `file`.
    pub version: u32,
    /// The job file as JSON text, with its imports resolved.
    pub file: String,
    /// The kept versions, newest first.
    pub versions: Vec<DefinitionVersionDoc>,
    /// The next five dates.
    pub upcoming: Vec<String>,
    /// The kept runs that do not wait, newest first.
    pub runs: Vec<DefinitionRunDoc>,
    /// The first 100 runs that wait for their submission, oldest first.
    pub waiting_runs: Vec<DefinitionRunDoc>,
}

/// One version of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionVersionDoc {
    pub version: u32,
    pub user: String,
    pub created: String,
    /// ID of its working directory.
    pub workdir: Option<String>,
}

/// The result of a change of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionChangedDoc {
    /// The definition after the change, or before it was deleted.
    pub definition: DefinitionDoc,
    /// False if it already was as asked.
    pub changed: bool,
}

/// Output of `muster backfill`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackfillDoc {
    /// Number of runs that were added, that a dry run would add, or that were cancelled.
    pub runs: u64,
    /// The dates of the range, in the order in which they run.
    pub dates: Vec<BackfillDateDoc>,
    /// Whether each date reads the result of the one before it, so that only one runs at a time.
    pub in_order: bool,
}

/// One date of a backfill.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackfillDateDoc {
    pub time: String,
    /// Whether this backfill runs it.
    pub runs: bool,
    /// Its last run before this backfill.
    pub earlier: Option<DefinitionRunDoc>,
}
