//! API document for what happened to the cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster events`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventsDoc {
    /// Oldest first.
    pub events: Vec<EventDoc>,
    /// Number of the newest event of the cluster. 0 if there is none.
    pub last: u64,
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventDoc {
    /// Consecutive, from 1.
    pub number: u64,
    /// RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// `leader_elected`, `leader_transferred`, `member_added`, `member_removed`, `worker_joined`,
    /// `worker_lost`, `worker_returned`, `worker_restarted`, `worker_removed`, `drain_started`,
    /// `drain_ended`, `preemption_announced`, `preemption_withdrawn`, `gpu_quarantined`,
    /// `gpu_returned`, `pools_changed`, `breaker_opened`, `breaker_closed`, `version_raised`,
    /// `cluster_restored`, `no_majority`, `store_failed`, `store_returned`, `results_given_up`,
    /// `store_fills`, `store_has_room`,
    /// `member_silent`, `member_answers`, `pool_warning`, `worker_replaced`, `worker_disk_full`,
    /// `worker_disk_free`, `shim_ended`, `agent_started`, `worker_rejected`, `member_started`,
    /// `leader_leaves`, `member_disk_full`, `member_disk_free`, `deadline_missed`,
    /// `job_stalled`, `worker_suspected`, `worker_tested`, `gpus_missing`, `gpus_complete`,
    /// `job_deadlocked`, `job_repeats`, `job_at_risk`, `job_idle`, `job_changed`, `repair_waits`,
    /// `shim_hangs`, `shim_answers`, `repair_started`, `repair_step`, `repair_ended`, `needs_repair`,
    /// `loss_confirmed`, `backup_written`, `worker_off`, `pool_answers`, `budget_spent` or
    /// `machine_terminated`, `schedule_rewound`. Later versions may add kinds.
    pub kind: String,
    /// What it happened to: the ID of a member, the name of a worker or a pool, the UUID of a GPU,
    /// a budget such as `queue:research`. Empty for the whole cluster. The begin of the time
    /// without a majority; the detail is its end.
    pub subject: String,
    /// Who asked for it. Empty if no user did.
    pub user: String,
    /// Such as the reason of a drain.
    pub detail: String,
    /// The whole event as a sentence. For people.
    pub text: String,
}
