//! API documents for service levels.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster slo list`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SlosDoc {
    pub objectives: Vec<SloDoc>,
}

/// One objective of a job or a queue.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SloDoc {
    /// `job` or `queue`.
    pub scope: String,
    /// Name of the job or the queue.
    pub name: String,
    pub namespace: String,
    /// `queue_wait`, `duration`, `success_rate` or `freshness`.
    pub objective: String,
    /// For people, as in `95% of runs start within 10m`.
    pub goal: String,
    /// `met`, `breached`, or `no_data` if the window has no run.
    pub state: String,
    /// For people, as in `2 of 40 runs in 7d missed it`.
    pub detail: String,
    /// Runs in the window, and those of them that missed the objective. 0 for freshness.
    pub runs: u64,
    pub missed: u64,
    /// Used part of the allowed misses, or of the allowed age. Above 1 is a breach. Null without runs, or if
    /// the target allows no miss.
    pub burn: Option<f64>,
    /// When the present breach began. RFC 3339, UTC.
    pub breached_since: Option<String>,
    /// Number of breaches so far.
    pub breaches: u64,
}
