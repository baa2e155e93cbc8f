//! Fields of the job file for planned features. Their structure is already checked, so that a file
//! for a later version is either read correctly or rejected with the field's name (`unsupported`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::WhenEnd;

/// When a job is submitted again automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleFile {
    /// Cron expression with five fields, Sunday = 0.
    pub cron: String,
    /// IANA time zone. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// Action when the previous run has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Past runs to submit as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<BackfillFile>,
}

/// Action when the previous run of a schedule has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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

/// Past runs of a schedule to submit as well.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillFile {
    /// First day, such as `2026-01-01`.
    pub from: String,
    /// Last day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// An event that submits a job. Exactly one of `artifact`, `job` and `webhook`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TriggerFile {
    /// A new version of this artifact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact: Option<String>,
    /// The end of this job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The result that the job must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<WhenEnd>,
    /// A call of this webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
}
