//! API document for the use of all GPUs over the last week.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The GPUs of the cluster by hour, as the answering member has seen them.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GpuHistoryDoc {
    /// At most 168, oldest first. Hours in which the member did not run or had no leader are missing.
    pub hours: Vec<GpuHourDoc>,
}

/// The mean numbers of GPUs in one hour.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GpuHourDoc {
    /// The begin of the hour. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// Allocated, whatever their load.
    pub used: f64,
    pub free: f64,
    /// Healthy and not allocated, on workers that take no tasks.
    pub closed: f64,
    /// Out of service, or on lost workers.
    pub broken: f64,
}
