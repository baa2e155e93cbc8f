//! API documents for workers and their devices.

use super::state::WorkerStateWord;
use crate::{GpuSampleDoc, MachineDoc};
use muster_model::workers::worker::OLD_SHIM_LABEL;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Output of `muster workers`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkersDoc {
    pub workers: Vec<WorkerDoc>,
}

/// Output of `muster worker show ID`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkerDoc {
    pub id: u64,
    pub name: String,
    /// `joining`, `ready`, `draining`, `drained` or `lost`.
    #[schemars(with = "String")]
    pub state: WorkerStateWord,
    pub pool: String,
    #[serde(default)]
    pub spot: bool,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Thousandths of a CPU.
    #[serde(default)]
    pub cpu_milli: u64,
    /// Whole CPUs, rounded down.
    pub cpus: u64,
    /// Bytes, like `disk`.
    pub memory: u64,
    pub disk: u64,
    pub gpus: Vec<GpuDoc>,
    /// How the processes of a task are grouped and limited: `cgroup2`, `cgroup1` or `none`.
    pub isolation: String,
    /// How tasks are separated from the machine and from each other: `none`, `user` or `sandbox`.
    #[serde(default)]
    pub task_isolation: String,
    /// Why `task_isolation` is not higher. Empty for `sandbox`.
    #[serde(default)]
    pub task_isolation_reason: String,
    /// Whether the worker runs the tasks of only one user, because it cannot separate users.
    #[serde(default)]
    pub single_user: bool,
    /// That user, or `another user` for a caller who is no operator. `null` until its first task.
    #[serde(default)]
    pub owner: Option<String>,
    /// Programs with which the worker runs tasks in containers: `podman`, `docker`, `apptainer`.
    #[serde(default)]
    pub containers: Vec<String>,
    /// Attempts that hold resources of the worker.
    pub leases: Vec<LeaseDoc>,
    /// Resources in use: thousandths of CPUs, bytes of memory, bytes of disk, and devices.
    #[serde(default)]
    pub used_cpu_milli: u64,
    #[serde(default)]
    pub used_memory: u64,
    #[serde(default)]
    pub used_disk: u64,
    #[serde(default)]
    pub used_gpus: u64,
    pub version: String,
    #[serde(default)]
    pub host: String,
    /// Why the worker is draining.
    #[serde(default)]
    pub drain_reason: Option<String>,
    /// When the tasks of a draining worker have ended at the latest. RFC 3339, UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_deadline: Option<String>,
    /// `true` if it is drained and has a local checkpoint that is neither in the store nor on a worker
    /// without a drain. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_last_copies: Option<bool>,
    /// Current preemption notice.
    #[serde(default)]
    pub notice: Option<NoticeDoc>,
    /// Sources of preemption notices that the worker watches: `aws`, `gcp`, `azure`, `systemd`,
    /// `file`, `sigterm`.
    #[serde(default)]
    pub notice_sources: Vec<String>,
    /// Minimum time between a notice and the end of the instance, in seconds. `null` if unknown, or
    /// if there are no notices.
    #[serde(default)]
    pub notice_seconds: Option<f64>,
    /// The worker's circuit breaker. `null` if it is closed.
    #[serde(default)]
    pub breaker: Option<crate::BreakerDoc>,
    /// Description of a drill in progress on the worker.
    #[serde(default)]
    pub drill: Option<String>,
    /// Time since the leader received the last heartbeat of the worker, in seconds. `null` if unknown.
    #[serde(default)]
    pub heartbeat_seconds: Option<f64>,
    /// RFC 3339, UTC.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub joined: String,
    /// Last change of the state. RFC 3339, UTC.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub changed: String,
    /// When the leader received the last heartbeat. RFC 3339, UTC. `null` if it has received none
    /// since its election.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub last_heartbeat: Option<String>,
    /// Since when the worker is lost. RFC 3339, UTC. `null` if it is not.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub lost_since: Option<String>,
    /// When the certificate of the worker expires; one of the cluster: when it can no longer be renewed.
    /// RFC 3339, UTC. `null` without TLS, and if the worker was not heard yet.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub certificate_ends: Option<String>,
    /// Whether the certificate should be renewed now: less than 30 days and less than a third of its
    /// lifetime are left.
    #[serde(default)]
    pub certificate_ends_soon: bool,
    /// Last measurement. `null` until there is one.
    #[serde(default)]
    pub machine: Option<MachineDoc>,
    /// Whether the disk of the worker is full, so that it gets no tasks.
    #[serde(default)]
    pub disk_full: bool,
    /// Whether the shim of the worker does not answer, so that it gets no tasks. The shim runs the
    /// tasks, so the worker cannot stop any either.
    #[serde(default)]
    pub shim_hangs: bool,
    /// Since when a drained worker no longer answers, because its machine was switched off. RFC
    /// 3339, UTC. `null` if it answers. The worker returns when it is started again.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub off_since: Option<String>,
    /// Whether an operator has revoked the credentials of a lost worker, so that it does not return.
    #[serde(default)]
    pub revoked: bool,
    /// Its ports for `InfiniBand` and `RoCE` at the last measurement.
    #[serde(default)]
    pub ports: Vec<crate::NetworkPortDoc>,
    /// What is wrong with its ports, and with GPUs that may still be in service.
    #[serde(default)]
    pub hardware_warnings: Vec<String>,
    /// The evidence against the machine. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspect: Option<super::suspect::SuspectDoc>,
    /// Its last test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burn_in: Option<BurnInDoc>,
    /// The attempt that keeps the worker as a spare, such as `42.train#1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_of: Option<String>,
    /// Its repair. Absent if none is under way or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<super::repair::RepairDoc>,
}

/// The test of a worker.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BurnInDoc {
    /// `pending`, `passed`, `failed`, or `incomplete` if the test could not run.
    pub state: String,
    /// The measurements, or the fault.
    pub detail: String,
    /// The job of each round.
    pub jobs: Vec<u64>,
}

/// The current preemption notice of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct NoticeDoc {
    /// `preemption` if the instance will be reclaimed, `advice` if it may be.
    pub kind: String,
    /// Source of the notice: `aws`, `gcp`, `azure`, `systemd`, `file`, `sigterm` or `operator`.
    pub source: String,
    /// Message of the source.
    pub detail: String,
    /// Whether this is a drill: the instance is not reclaimed.
    pub drill: bool,
    /// When the notice was recorded. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub since: String,
    /// When the instance is reclaimed. RFC 3339, UTC. `null` if unknown.
    #[schemars(extend("format" = "date-time"))]
    pub deadline: Option<String>,
}

/// One GPU of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GpuDoc {
    pub uuid: String,
    pub model: String,
    /// The name that the driver prints, such as `NVIDIA H100 PCIe`. Missing if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Memory in bytes.
    pub memory: u64,
    /// Compute capability, such as `9.0`. Empty if unknown.
    #[serde(default)]
    pub compute_capability: String,
    /// Whether the device is simulated (`--gpus`).
    pub simulated: bool,
    /// The nearest NUMA node.
    #[serde(default)]
    pub numa: Option<u32>,
    /// Links to other devices of the worker. Links that are not listed are unknown.
    #[serde(default)]
    pub links: Vec<LinkDoc>,
    /// Profile of a MIG instance.
    #[serde(default)]
    pub mig: Option<String>,
    /// `healthy`, `quarantined`, or `unknown` while the driver of the GPU does not answer.
    #[serde(default)]
    pub health: String,
    /// Why the device is out of service.
    #[serde(default)]
    pub reason: Option<String>,
    /// The attempt that holds the device, such as `42.train[7]#2`.
    #[serde(default)]
    pub held_by: Option<String>,
    /// Last measurement. `null` until there is one.
    #[serde(default)]
    // Boxed, because it is larger than all other fields, and the lists of large clusters lack it.
    pub sample: Option<Box<GpuSampleDoc>>,
    /// The attempt in `held_by` does not run here, but keeps the idle device on a spare.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spare: bool,
    /// The attempt in `held_by` has had no load on it for at least 30 s. A gang or a group only counts as a whole.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// Bytes that programs outside of Muster hold. Missing if they keep no task away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_memory: Option<u64>,
}

/// The connection from one GPU of a worker to another.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LinkDoc {
    /// Number of the other device.
    pub peer: u32,
    /// `nvlink`, `xgmi`, `board`, `switch`, `switches`, `host_bridge`, `node` or `system`, the
    /// fastest first.
    pub class: String,
    /// Number of `NVLinks` between the devices.
    pub lanes: u32,
}

/// A live attempt on a worker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LeaseDoc {
    /// ID of the attempt, such as `42.train[7]#2`.
    pub attempt: String,
    pub job: u64,
    /// Fencing token.
    pub token: u64,
    pub state: String,
    /// UUIDs of the devices.
    pub devices: Vec<String>,
    /// The worker is lost, or has registered again without the attempt, which may still run.
    #[serde(default)]
    pub unreachable: bool,
    /// It is live, and makes no progress.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// How long the attempt continues without a connection to the coordinators, s.
    #[serde(default)]
    pub lease_seconds: u64,
}

impl LeaseDoc {
    /// The state for display.
    #[must_use]
    pub fn shown_state(&self) -> &str {
        if self.unreachable { "unreachable" } else { &self.state }
    }
}

/// Sort key that puts `w2` before `w10`: the name without its final digits, then these digits as a
/// number, then the length.
#[must_use]
pub fn name_key(name: &str) -> (&str, u64, usize) {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, name[stem.len()..].parse().unwrap_or(0), name.len())
}

impl GpuDoc {
    /// Whether it works, but the attempt that runs on it is idle.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.idle && self.health == "healthy"
    }
}

impl WorkerDoc {
    /// How tasks are separated, the reason if it could be better, and the only user.
    #[must_use]
    pub fn shown_isolation(&self) -> String {
        let level = match self.task_isolation_reason.as_str() {
            "" => self.task_isolation.clone(),
            reason => format!("{}: {reason}", self.task_isolation),
        };
        match &self.owner {
            Some(owner) => format!("{level}; only for {owner}"),
            None if self.single_user => format!("{level}; for its first user"),
            None => level,
        }
    }

    /// Whether the worker is neither lost nor switched off.
    #[must_use]
    pub fn may_answer(&self) -> bool {
        self.state != WorkerStateWord::Lost && self.off_since.is_none()
    }

    /// State for display: `disk full`, `shim hangs` or `paused` if the worker is ready, but its disk,
    /// its shim or its circuit breaker keeps new work away, and `drained, off` if it was drained and
    /// switched off, and `revoked` if it is lost because of that.
    #[must_use]
    pub fn state_word(&self) -> &str {
        if let Some(word) = self.repair_word() {
            return word;
        }
        match self.state {
            WorkerStateWord::Ready if self.disk_full => "disk full",
            WorkerStateWord::Ready if self.shim_hangs => "shim hangs",
            WorkerStateWord::Ready if self.breaker.is_some() => "paused",
            WorkerStateWord::Drained if self.off_since.is_some() => "drained, off",
            WorkerStateWord::Lost if self.revoked => "revoked",
            _ => self.state.as_str(),
        }
    }

    /// The version for people, which tells if the upgrade is not complete.
    #[must_use]
    pub fn shown_version(&self) -> String {
        let rest = if self.labels.contains_key(OLD_SHIM_LABEL) { " (old shim)" } else { "" };
        format!("{}{rest}", self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_shim_is_shown_with_the_version() {
        let labels = [(OLD_SHIM_LABEL.to_owned(), "true".to_owned())].into();
        let worker = WorkerDoc { version: "0.3.0".to_owned(), labels, ..WorkerDoc::default() };
        assert_eq!(worker.shown_version(), "0.3.0 (old shim)");
    }
}
