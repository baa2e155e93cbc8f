//! Policy for attempts whose GPUs are idle.

use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Action when all GPUs of an attempt were idle for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
#[serde(rename_all = "snake_case")]
pub enum IdleAction {
    /// Log a warning, once.
    #[default]
    Warn,
    /// Evict the attempt, with its grace period to save, and queue the index again. Not charged.
    Requeue,
    /// End the attempt like a timeout: charged, and tried again only if the task retries timeouts.
    Kill,
}

/// The idle policy of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdlePolicy {
    /// How long all GPUs of an attempt must be idle, ms.
    pub after_ms: u64,
    pub action: IdleAction,
}
