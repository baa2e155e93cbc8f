//! API document for scaling signals: the desired capacity of each pool. `/v1/autoscale` and `muster
//! autoscale signals` return it, and metrics and external scalers are based on it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The signals of all pools at one time. Empty without pools.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SignalsDoc {
    pub pools: Vec<PoolSignalDoc>,
    /// Increases by one with each change except of the time. A client sends it to wait for the next
    /// change. It starts again with each leader.
    #[serde(default)]
    pub version: u64,
    /// The leader's term. The pair (term, version) only grows.
    #[serde(default)]
    pub term: u64,
    /// When the signals were computed, RFC 3339. `null` if no leader has computed them yet.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub at: Option<String>,
    /// Waiting tasks that no pool can serve.
    #[serde(default)]
    pub unmet: Vec<UnmetDoc>,
}

/// Desired capacity of one pool.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PoolSignalDoc {
    pub pool: String,
    /// Number of workers that are neither lost nor leaving.
    pub current: u32,
    pub desired: u32,
    pub min: u32,
    pub max: u32,
    /// Reason for display, such as `2 x 8xH100-80GB spot for about 40 min: 3 jobs, 51 USD`.
    pub reason: String,
    /// Jobs that need more workers.
    pub jobs: Vec<u64>,
    /// Current price of a worker. `null` if unknown.
    pub usd_per_hour: Option<f64>,
    /// Workers to remove, in this order. They are drained before their instances are terminated.
    pub remove: Vec<u64>,
    #[serde(default)]
    pub spot: bool,
    /// Number of ordered instances that have not joined.
    #[serde(default)]
    pub booting: u32,
    /// Those of them that the provider has not confirmed.
    #[serde(default)]
    pub unconfirmed: u32,
    /// How many seconds the additional workers are needed, and what they cost in USD. `null` if
    /// unknown.
    #[serde(default)]
    pub for_seconds: Option<f64>,
    #[serde(default)]
    pub worth_usd: Option<f64>,
    /// Why the pool does not change now: a cooldown, a provider that does not answer, or a delay
    /// after failures.
    #[serde(default)]
    pub hold: Option<String>,
    /// `none`, or the type of the driver that applies the desired capacity.
    #[serde(default)]
    pub driver: String,
    /// Utilization, for scalers that track a target value.
    #[serde(default)]
    pub use_ratio: UseDoc,
    /// Number of workers of the pool by state: `ready`, `draining`, `drained` and `lost`; `booting`
    /// for machines that the provider starts, and `ordered` for those that it has not confirmed.
    #[serde(default)]
    pub workers: BTreeMap<String, u32>,
    /// Settings of the provider's group with which it may disturb the pool, for example by
    /// terminating busy machines, and machines that it does not terminate.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Why the last request to the provider failed. `null` if it succeeded, or without a driver.
    #[serde(default)]
    pub provider_error: Option<String>,
    /// Begin of the first failed request since the last success. `null` if there is none.
    #[serde(default)]
    pub provider_fails_since: Option<String>,
    /// The next step after such a failure.
    #[serde(default)]
    pub provider_hint: Option<String>,
    /// How many of the desired machines are headroom. Missing if none are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headroom: Option<u32>,
    /// Which busy workers `consolidate_after` does not replace now: one text for each reason, such as
    /// `gpu-1, gpu-2: a task is a gang`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_consolidated: Vec<String>,
}

/// Utilization of a pool between 0 and 1. `null` if there are no measurements or no workers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct UseDoc {
    /// Fraction of the GPUs and CPUs of usable workers that attempts hold.
    pub gpu: Option<f64>,
    pub cpu: Option<f64>,
    /// Longest wait of a ready task that could run in this pool, in seconds.
    pub queue_wait_seconds: f64,
    /// Number of ready indices that could run in this pool.
    pub waiting: u64,
    /// GPUs that are in use or requested, relative to the existing ones; CPUs in a pool without
    /// GPUs. 1 is full, and a higher value means that more workers are needed. Target tracking of a
    /// cloud provider should use this value.
    pub load: Option<f64>,
}

/// A waiting task that no pool can serve.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct UnmetDoc {
    /// ID of the task, such as `42.train`.
    pub task: String,
    pub count: u64,
    pub reason: String,
}
