//! The cluster version: the log commands and data layouts that every member and worker supports.
//!
//! During a rolling upgrade, old and new programs run in one cluster. A change that old programs
//! cannot read, or would apply differently, waits until the last of them has been replaced. Then
//! the leader raises the version in the log, and all members change their behaviour at the same
//! entry. The version never decreases.
//!
//! To make a change that old programs do not support: add a version here, write the new form only
//! from that version on, and continue to read the old form. [`needed_by`] names the version that a
//! new log command needs.

use crate::command::Command;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A cluster version. A newer version includes all changes of the older ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

/// The version of commit 931d86d, whose programs report no cluster version.
pub const FIRST: ClusterVersion = ClusterVersion(1);
/// From this version on, a fast failure only counts against its worker if the command works on another
/// one, an undrain closes the circuit breaker, and the last worker that takes work is never paused.
pub const WORKER_FAILURES_NEED_PROOF: ClusterVersion = ClusterVersion(2);
/// From this version on, events of GPUs that the worker does not list at the moment are stored.
pub const UNLISTED_GPU_EVENTS: ClusterVersion = ClusterVersion(2);
/// Holds and releases count only the indices that they change.
pub const EXACT_HOLD_COUNTS: ClusterVersion = ClusterVersion(2);
/// From this version on, attempts that a cancel ended count, so that a rerun continues their numbers.
pub const CANCELLED_ATTEMPTS_COUNT: ClusterVersion = ClusterVersion(2);
/// Accounts beyond the limit of a month lose their labels before their owner.
pub const ACCOUNTS_KEEP_OWNERS: ClusterVersion = ClusterVersion(2);
/// A wall clock that steps back at the beginning of a month does not open the last month's budgets again.
pub const BUDGET_MONTHS_ONLY_ADVANCE: ClusterVersion = ClusterVersion(2);
/// From this version on, a job can be submitted on hold with a single command.
pub const HELD_SUBMISSIONS: ClusterVersion = ClusterVersion(2);
/// From this version on, an attempt whose processes have ended frees its resources while its results
/// are being stored.
pub const STORING_ATTEMPTS: ClusterVersion = ClusterVersion(2);
/// From this version on, an attempt that could not read its files from the store is queued again,
/// however often that happens.
pub const STORE_OUTAGES_FAIL_NO_TASK: ClusterVersion = ClusterVersion(2);
/// From this version on, an attempt resumes from an older checkpoint if the last one failed right
/// after it had resumed from a watched one. Such a failure does not count as a retry.
pub const OLDER_CHECKPOINTS_ARE_TRIED: ClusterVersion = ClusterVersion(2);
/// From this version on, a rerun also runs the tasks again that depend on a repeated index.
pub const RERUNS_INCLUDE_DEPENDENTS: ClusterVersion = ClusterVersion(2);
/// From this version on, a job still fails after a rerun of only some failed indices of an array.
pub const RERUNS_KEEP_FAILURES: ClusterVersion = ClusterVersion(2);
/// From this version on, a rerun includes cancelled attempts whose processes still stop.
pub const RERUNS_INCLUDE_STOPPING: ClusterVersion = ClusterVersion(2);
/// From this version on, a task fails if its `when:` condition cannot be evaluated.
pub const UNDECIDED_CONDITIONS_FAIL: ClusterVersion = ClusterVersion(2);
/// From this version on, attempts can have longer leases than 10 s.
pub const LEASE_LENGTHS: ClusterVersion = ClusterVersion(2);
/// From this version on, a worker that an operator removed cannot register again.
pub const REMOVED_WORKERS_STAY_REMOVED: ClusterVersion = ClusterVersion(2);
/// From this version on, members and workers renew an old blob before they use it again, so blobs without
/// a reference can be deleted.
pub const BLOBS_ARE_RENEWED: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has a list of what happened to the cluster.
pub const CLUSTER_EVENTS: ClusterVersion = ClusterVersion(2);
/// From this version on, finished jobs beyond the limit of those in memory are archived, not removed.
pub const FINISHED_JOBS_ARCHIVED: ClusterVersion = ClusterVersion(2);
/// From this version on, work that went on while the cluster had no leader counts.
pub const WORK_WITHOUT_A_LEADER: ClusterVersion = ClusterVersion(2);
/// From this version on, attempts whose leases ended because no leader could renew them do not hold their
/// index.
pub const OUTAGES_HOLD_NO_TASK: ClusterVersion = ClusterVersion(2);
/// From this version on, the log records to which incarnation of a worker an attempt was granted, and
/// rejects delayed registrations from before a reboot.
pub const REBOOTS_ARE_REMEMBERED: ClusterVersion = ClusterVersion(2);
/// From this version on, the log records from when on the leases of a replaced incarnation count.
pub const REPLACED_LEASES_END: ClusterVersion = ClusterVersion(2);
/// From this version on, nothing is placed on a worker whose disk is full, and a start that it refused
/// for this reason is no failure.
pub const WORKER_DISKS_ARE_KNOWN: ClusterVersion = ClusterVersion(2);
/// From this version on, an attempt that did not start because the agent or the shim of its worker
/// had ended is queued again, however often that happens.
pub const WORKER_CRASHES_FAIL_NO_TASK: ClusterVersion = ClusterVersion(2);
/// From this version on, nothing is placed on a worker whose shim does not answer.
pub const HANGING_SHIMS_ARE_KNOWN: ClusterVersion = ClusterVersion(2);
/// Workers of this version let a program run on for a short time if it has just saved a watched
/// checkpoint, unless the instruction to stop forbids that.
pub const SAVES_ARE_AWAITED: ClusterVersion = ClusterVersion(2);
/// From this version on, an attempt of a gang records which rank failed first.
pub const FAILED_RANKS_ARE_RECORDED: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has the cluster's own CA, join tokens and revoked workers.
pub const MACHINE_IDENTITIES: ClusterVersion = ClusterVersion(2);
/// From this version on, users have roles and tokens of their own, and the log has an audit log.
pub const USERS_AND_AUDIT: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has secrets, and tasks can use them.
pub const SECRETS: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has collections of artifacts, and tasks can have inputs from outside.
pub const ARTIFACT_CATALOG: ClusterVersion = ClusterVersion(2);
/// From this version on, jobs have events, notifications, approvals and service levels.
pub const NOTIFICATIONS: ClusterVersion = ClusterVersion(2);
/// From this version on, queues have settings and past use, and tasks can be preempted.
pub const QUEUES: ClusterVersion = ClusterVersion(2);
/// From this version on, operators and waiting tasks can reserve workers.
pub const RESERVATIONS: ClusterVersion = ClusterVersion(2);
/// From this version on, the log records what the workers of a pool offer compared with its template.
pub const POOL_OFFERS: ClusterVersion = ClusterVersion(2);
/// From this version on, machines that never joined have a cost.
pub const UNJOINED_MACHINES_COST: ClusterVersion = ClusterVersion(2);
/// From this version on, jobs can be updated, requeued and signalled.
pub const JOB_CHANGES: ClusterVersion = ClusterVersion(2);
/// Workers open tunnels into running attempts.
pub const ENTERING_TASKS: ClusterVersion = ClusterVersion(2);
/// From this version on, an outage does not postpone the deadline of a drain or a reservation.
pub const PROMISED_TIMES_ARE_KEPT: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has definitions of jobs with their schedules and triggers, and templates
/// have `run`.
pub const DEFINITIONS: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has routes, keys of clients and their ledger.
pub const ROUTES: ClusterVersion = ClusterVersion(2);
/// From this version on, outputs can have contracts, and rejected outputs are kept.
pub const CONTRACTS: ClusterVersion = ClusterVersion(2);
/// From this version on, tasks can reuse results and name their code.
pub const CACHE: ClusterVersion = ClusterVersion(2);
/// From this version on, jobs can start in a shared directory, wait for other jobs, and be batch jobs.
pub const BATCH_JOBS: ClusterVersion = ClusterVersion(2);
/// From this version on, the log has services, and workers report the health of replicas.
pub const SERVICES: ClusterVersion = ClusterVersion(2);
/// The newest version that this program supports.
pub const CURRENT: ClusterVersion = ClusterVersion(2);

/// The first program version of each cluster version, newest first.
const PROGRAMS: [((u64, u64, u64), ClusterVersion); 1] = [((0, 2, 0), ClusterVersion(2))];

impl Default for ClusterVersion {
    fn default() -> Self {
        FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The newest cluster version that a program of this version supports.
#[must_use]
pub fn understood_by(program: &str) -> ClusterVersion {
    let mut parts = program.split(['.', '-', '+']).map(|part| part.parse().unwrap_or(0));
    let mut next = || parts.next().unwrap_or(0);
    let program = (next(), next(), next());
    PROGRAMS.iter().find(|(first, _)| program >= *first).map_or(FIRST, |(_, version)| *version)
}

/// The cluster version that is required before a command may enter the log.
#[must_use]
pub fn needed_by(command: &Command) -> ClusterVersion {
    match command {
        Command::SetVersion { version } => *version,
        Command::SubmitHeld { .. } => HELD_SUBMISSIONS,
        Command::EndLeases { .. }
        | Command::RegisterAfterReboot { .. }
        | Command::SetPoolLeases { .. }
        | Command::ForgetLost { .. } => LEASE_LENGTHS,
        Command::RecordEvent { .. } => CLUSTER_EVENTS,
        Command::StopRenewals { .. } => REPLACED_LEASES_END,
        Command::SetWorkerDisk { .. } => WORKER_DISKS_ARE_KNOWN,
        Command::SetWorkerShim { .. } => HANGING_SHIMS_ARE_KNOWN,
        Command::ChangeIdentity { .. } | Command::UseJoinToken { .. } => MACHINE_IDENTITIES,
        Command::ChangeAccess { .. } | Command::Audit(_) => USERS_AND_AUDIT,
        Command::ChangeJob { .. } => JOB_CHANGES,
        Command::ChangeNotify { .. } => NOTIFICATIONS,
        Command::ChangeDefinition { .. } | Command::Fire(_) => DEFINITIONS,
        Command::ChangeSecret { .. } => SECRETS,
        Command::ChangeCatalog { .. } => ARTIFACT_CATALOG,
        Command::ChangeQueue { .. } | Command::Preempt { .. } => QUEUES,
        Command::ChangeReservation { .. } => RESERVATIONS,
        Command::ChargeMachine { .. } => UNJOINED_MACHINES_COST,
        Command::Cache(_) => CACHE,
        Command::ChangeRouting { .. } => ROUTES,
        Command::ChangeService { .. } => SERVICES,
        Command::CountOutage => PROMISED_TIMES_ARE_KEPT,
        _ => FIRST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_version_follows_from_the_program_version() {
        assert_eq!(understood_by(env!("CARGO_PKG_VERSION")), CURRENT, "add the program version to PROGRAMS");
        for (program, version) in
            [("", 1), ("0.1.0", 1), ("0.1.9", 1), ("0.2.0", 2), ("0.2.1-rc1", 2), ("1.0", 2)]
        {
            assert_eq!(understood_by(program), ClusterVersion(version), "{program}");
        }
    }
}
