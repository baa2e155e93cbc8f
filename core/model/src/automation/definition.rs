//! Named, versioned jobs with their schedules and triggers, and the runs that these cause. The dates of
//! a schedule are computed in `job_file/calendar.rs`, never in `apply`.

use crate::artifacts::blob::BlobId;
use crate::artifacts::shipped_code::GitCommit;
use crate::automation::notify::Subscription;
use crate::ids::JobId;
use crate::time::Wall;
use crate::training::checkpoint_name::CheckpointName;
use muster_format::Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// Maximum number of definitions in a cluster.
pub const DEFINITIONS_MAX: usize = 1_000;
/// Number of versions that a definition keeps.
pub const VERSIONS_KEPT: u32 = 50;
/// Maximum size of a version as JSON, bytes.
pub const FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of all versions in a cluster, bytes.
pub const FILES_BYTES_MAX: usize = 128 << 20;
/// Number of ended runs that a definition keeps.
pub const RUNS_KEPT: usize = 1_000;
/// Maximum number of dates in a backfill.
pub const BACKFILL_MAX: usize = 10_000;
/// Maximum number of runs of a definition that wait or run.
pub const OPEN_MAX: usize = 12_000;
/// The same for all definitions together.
pub const ALL_OPEN_MAX: usize = 200_000;
/// Maximum number of triggers in a chain. `put` refuses the cycles that it can see; this ends the others.
pub const CHAIN_MAX: u32 = 20;
/// Number of runs of a backfill that run at once by default.
pub const BACKFILL_RUNNING: u32 = 4;
/// Difference between the clocks of members that schedules tolerate, ms.
const SKEW_MS: i64 = 300_000;

/// The name of a definition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct DefinitionId {
    pub namespace: String,
    pub name: String,
}

/// Key of a row of a definition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum DefinitionKey {
    Head(DefinitionId),
    Version(DefinitionId, u32),
    Firing(DefinitionId, u64),
}

/// A row of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
#[allow(clippy::large_enum_variant, reason = "the whole row is in a box")]
pub enum DefinitionRow {
    Head(Definition),
    Version(DefinitionVersion),
    Firing(Firing),
}

/// The user in whose name the cluster submits jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Owner {
    /// The user of the jobs.
    pub user: String,
    /// The user whose roles count. It differs from `user` if people share a token.
    pub account: String,
    /// Whether the role came from an identity provider, which the cluster cannot ask without the user.
    /// It then counts until the user is removed.
    pub has_role_of_login: bool,
    /// The token whose revocation ends the runs, as in [`Author`](crate::access::grants::Author).
    pub token: Option<String>,
    /// Whether the runs have only the rights of a contributor.
    #[serde(skip)]
    pub is_contributor: bool,
}

/// When a definition runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Schedule {
    pub cron: String,
    pub timezone: String,
    pub overlap: Overlap,
    pub catch_up: CatchUp,
    /// `backfill` of the file as text. It is carried out when it changes.
    pub backfill: String,
}

impl Schedule {
    /// Sets `overlap` and `catch_up` from what a job file states. `is_dated`: the job uses its logical date,
    /// so no run can stand in for another one.
    pub fn set_policies(&mut self, overlap: Option<Overlap>, catch_up: Option<CatchUp>, is_dated: bool) {
        let drops_runs = matches!(overlap, Some(Overlap::Skip | Overlap::Replace));
        self.catch_up =
            catch_up.unwrap_or(if is_dated && !drops_runs { CatchUp::All } else { CatchUp::Last });
        let keeps_dates = is_dated || self.catch_up == CatchUp::All;
        self.overlap = overlap.unwrap_or(if keeps_dates { Overlap::Queue } else { Overlap::Skip });
    }
}

/// Action when the previous run of a schedule has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Stored)]
#[serde(rename_all = "snake_case")]
// Generated clients in Go have one namespace for the constants of all enums.
#[schemars(extend("x-enum-varnames" = ["OVERLAP_SKIP", "OVERLAP_QUEUE", "OVERLAP_ALLOW", "OVERLAP_REPLACE"]))]
pub enum Overlap {
    /// Skip the new run.
    Skip,
    /// Start the new run after the previous one.
    Queue,
    /// Run both at the same time.
    Allow,
    /// Cancel the previous run.
    Replace,
}

/// Which of the dates run that passed while the cluster had no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Stored)]
#[serde(rename_all = "snake_case")]
#[schemars(extend("x-enum-varnames" = ["CATCH_UP_LAST", "CATCH_UP_ALL", "CATCH_UP_NONE"]))]
pub enum CatchUp {
    /// The newest one.
    Last,
    /// All of them in order, and also those that passed during a pause.
    All,
    /// None that is more than a minute late.
    None,
}

/// An event that submits a definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Trigger {
    /// A new version in this collection.
    Artifact(String),
    /// The end of a job with this name. `succeeded` is `None` for any result.
    Job {
        name: String,
        succeeded: Option<bool>,
        /// Only runs of the stored job with this name.
        #[serde(skip)]
        is_stored: bool,
        /// Only jobs of this user. `None` for the stored job with this name, and for jobs of the trigger's owner.
        #[serde(skip)]
        user: Option<String>,
    },
    Webhook(String),
}

/// What `apply` needs to know about a job file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Automation {
    pub schedule: Option<Schedule>,
    pub triggers: Vec<Trigger>,
    /// Collections to which the job publishes, as far as their names have no templates.
    pub publishes: Vec<String>,
    /// Whether a date reads what the date before it publishes. The dates then run one after the other.
    pub reads_previous: bool,
    /// The checkpoints that it names with a step, and so holds. A put has only those of templates, because `apply`
    /// finds the others in the file. Since cluster version 7.
    #[serde(skip)]
    pub checkpoints: Vec<CheckpointName>,
}

/// A definition without its versions and runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Definition {
    /// The newest version, which schedule and triggers submit.
    pub version: u32,
    pub owner: Owner,
    pub automation: Automation,
    pub paused: bool,
    /// All dates of the schedule up to this time are dealt with.
    pub cursor: Wall,
    pub last_firing: u64,
    /// Who asked for the last backfill, and how many of its runs may run at once.
    pub backfill: Option<(Owner, u32)>,
    /// Number of runs that were refused.
    #[serde(skip)]
    pub refused: u64,
    /// Number of runs that were skipped.
    #[serde(skip)]
    pub skipped: u64,
    /// Those of them that have no event yet.
    #[serde(skip)]
    pub unannounced: Vec<u64>,
    /// The last span that the cursor has passed at once: an outage, a pause, or a wrong clock.
    #[serde(skip)]
    pub leap: Option<(Wall, Wall)>,
    /// Whether a restore has paused the definition. Its backfills wait too.
    #[serde(skip)]
    pub is_held: bool,
}

impl Definition {
    /// Whether the schedule has dealt with dates that are still in the future.
    #[must_use]
    pub fn is_ahead(&self, now: Wall) -> bool {
        self.automation.schedule.is_some() && self.cursor.0.saturating_sub(now.0) > SKEW_MS
    }

    /// Whether the clock has returned from a leap. If it is behind for another reason, the schedule waits,
    /// so that no date runs twice.
    #[must_use]
    pub fn needs_rewind(&self, now: Wall) -> bool {
        self.is_ahead(now)
            && self.leap.is_some_and(|(from, to)| from.0.saturating_sub(SKEW_MS) <= now.0 && now < to)
    }

    /// Notes that the cursor is about to leap to `to`. Leaps without a regular date between them are one.
    pub fn note_leap(&mut self, to: Wall) {
        let continued = self.leap.filter(|(_, end)| self.cursor <= *end);
        self.leap = Some(continued.map_or((self.cursor, to), |(from, end)| (from, end.max(to))));
    }
}

/// One version of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct DefinitionVersion {
    /// The job file as JSON.
    pub file: String,
    pub workdir: Option<BlobId>,
    pub user: String,
    pub created: Wall,
    /// The commit of `workdir`.
    #[serde(skip)]
    pub commit: Option<GitCommit>,
}

/// What caused a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Reason {
    Manual,
    Schedule,
    Backfill,
    Artifact,
    Job,
    Webhook,
}

impl Reason {
    /// The value of `run.trigger`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One run of a definition, from its date or event to the end of its job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Firing {
    pub reason: Reason,
    /// The value of `run.event`.
    pub event: String,
    /// The logical time.
    pub time: Wall,
    /// `run.time` and `run.previous_time` of the run's job, or until then of the job that caused the run. A
    /// day and an empty text mean the first date of the schedule on that day, which the leader computes.
    pub inherited: Option<(String, String)>,
    /// Number of triggers in the chain that led to the run.
    pub depth: u32,
    pub state: FiringState,
}

impl Firing {
    /// A run that waits for its submission.
    #[must_use]
    pub fn pending(reason: Reason, time: Wall) -> Self {
        Self { reason, event: String::new(), time, inherited: None, depth: 0, state: FiringState::Pending }
    }
}

/// What became of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum FiringState {
    Pending,
    Running(JobId),
    Succeeded(JobId),
    Failed(JobId),
    Cancelled(JobId),
    /// The settings of the definition left the run out, for this reason.
    Skipped(String),
    /// The job could not be submitted, for this reason.
    Refused(String),
}

impl FiringState {
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self {
            Self::Running(job) | Self::Succeeded(job) | Self::Failed(job) | Self::Cancelled(job) => {
                Some(*job)
            }
            Self::Pending | Self::Skipped(_) | Self::Refused(_) => None,
        }
    }

    /// Whether the run waits or runs.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Pending | Self::Running(_))
    }
}

/// Which dates a backfill runs again. It always runs those without a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Reprocess {
    None,
    /// Those whose last job failed or was cancelled.
    Failed,
    All,
}

/// A date of a backfill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct BackfillDate {
    pub time: Wall,
    /// If its day has no other date: `run.date`, and the first and the last millisecond of the day. Each run
    /// of that day then counts as a run of this date.
    pub day: Option<(String, Wall, Wall)>,
}

/// What a user changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
#[allow(clippy::large_enum_variant, reason = "the whole change is in a box")]
pub enum DefinitionChange {
    /// Stores a version, unless it equals the newest one. `backfill` has the dates of
    /// [`Schedule::backfill`].
    Put {
        file: String,
        workdir: Option<BlobId>,
        owner: Owner,
        automation: Automation,
        backfill: Vec<BackfillDate>,
        #[serde(skip)]
        commit: Option<Box<GitCommit>>,
    },
    Delete,
    Pause,
    Resume,
    /// Adds runs for these dates, in this order.
    Backfill {
        times: Vec<BackfillDate>,
        reprocess: Reprocess,
        max_running: u32,
        owner: Owner,
    },
    /// Drops the runs of backfills that still wait.
    CancelBackfill,
}

impl DefinitionChange {
    /// The change that identifies a request. The dates up to now depend on when it is repeated.
    #[must_use]
    pub fn asked(&self) -> Self {
        let mut asked = self.clone();
        if let Self::Put { backfill, commit, .. } = &mut asked {
            backfill.clear();
            *commit = None;
        }
        asked
    }
}

/// A step from a date or an event to a job. Each step has its effect once, however often it is in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum FiringStep {
    /// Dates of a schedule have come. It has no effect unless `version` and the cursor `after` are current.
    /// `missed` has the first and the last of earlier dates that do not run.
    Due { id: DefinitionId, version: u32, after: Wall, missed: Option<(Wall, Wall)>, times: Vec<Wall> },
    /// Submits the job of a run that is ready. `spec` has the bytes of a `SpecBytes`.
    Submit { id: DefinitionId, number: u64, user: String, spec: Vec<u8>, forecast_micro_usd: Option<u64> },
    /// The job of a waiting run cannot be submitted.
    Refuse { id: DefinitionId, number: u64, reason: String },
    /// A call of a webhook with a valid signature.
    Hook { namespace: String, name: String, call: String },
    /// Sends the events of refused and skipped runs. `queue` and `subscriptions` are those of the job file.
    #[serde(skip)]
    Announce { id: DefinitionId, queue: String, subscriptions: Vec<Subscription> },
    /// The clock was ahead and is corrected.
    #[serde(skip)]
    Rewind { id: DefinitionId, now: Wall },
}

impl FiringStep {
    /// Whether the step creates a job.
    #[must_use]
    pub fn submits(&self) -> bool {
        matches!(self, Self::Submit { .. })
    }
}

/// Why a change of a definition is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
pub enum DefinitionFault {
    /// The name, or the name with a version.
    #[error("no job definition {0:?}")]
    Unknown(String),
    #[error("{message}")]
    Invalid { message: String, hint: String },
    /// A [`FiringStep`] that is no longer current.
    #[error("the run was already dealt with")]
    Stale,
}

impl DefinitionFault {
    #[must_use]
    pub fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Invalid { message: message.into(), hint: hint.into() }
    }

    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unknown(_) => Some(
                "`muster job list` lists the definitions, and `muster job put FILE` stores one".to_owned(),
            ),
            Self::Invalid { hint, .. } => Some(hint.clone()),
            Self::Stale => None,
        }
    }
}

/// The secret with the key of a webhook, as in `WEBHOOK_NEW_DATA` for `new-data`.
#[must_use]
pub fn webhook_secret(name: &str) -> String {
    format!("WEBHOOK_{}", name.to_ascii_uppercase().replace('-', "_"))
}
