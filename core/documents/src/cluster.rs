//! API document for the members of the Raft group.

use crate::StoreRoomDoc;
use crate::state_words::state_words;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Output of `muster cluster status`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterDoc {
    pub members: Vec<MemberDoc>,
    /// `null` while there is no leader, and if the last one does not answer or has no majority.
    pub leader: Option<u64>,
    pub term: u64,
    #[serde(default)]
    pub cluster_id: String,
    /// Program version of the member that answered.
    #[serde(default)]
    pub version: String,
    /// Cluster version that all members and workers support. It rises when the last of them has
    /// been upgraded.
    #[serde(default)]
    pub cluster_version: u32,
    /// Members and workers that still run an older program during a rolling upgrade.
    #[serde(default)]
    pub outdated: Vec<String>,
    /// Whether the answering member is configured as a staging cluster.
    #[serde(default)]
    pub staging: bool,
    /// Number of members that vote.
    #[serde(default)]
    pub voters: u32,
    /// Number of voters that answer the member that answered.
    #[serde(default)]
    pub answering: u32,
    /// Number of voters that must answer: a majority. With fewer, nothing can be changed.
    #[serde(default)]
    pub needed: u32,
    /// When the last backup was written and checked, RFC 3339, UTC. `null` if there was none.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub last_backup: Option<String>,
    /// Why the store has no current backup that would survive the members. Absent if the leader knows no reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_backup: Option<String>,
    /// `copied` if a copy outside the members was confirmed, else `unconfirmed` or `missing`. Absent in `muster dev`
    /// and during an upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub recovery_key: Option<RecoveryKeyState>,
    /// A sentence for each setting that differs between members, although it has to be equal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub different_settings: Vec<String>,
    /// Upgraded workers that still start tasks with the shim of an earlier version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_shims: Vec<String>,
    /// The jobs with an attempt or a start that is reported as stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled_jobs: Vec<u64>,
    /// Absent unless the store fills or is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_room: Option<StoreRoomDoc>,
    /// Absent without `mlflow.url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mlflow: Option<MlflowServerDoc>,
    /// Number of finished jobs whose records have waited for the store for more than 5 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_job_records: Option<u64>,
}

/// The MLflow server, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct MlflowServerDoc {
    pub url: String,
    /// It does not answer, rejects the login of the cluster, or is paused after a restore.
    pub down: bool,
    /// Number of runs of which it lacks a change.
    pub waiting_runs: u64,
}

impl ClusterDoc {
    /// The missing majority. `None` if there is one, or if the member that answered runs a version
    /// that does not count answers.
    #[must_use]
    pub fn no_majority(&self) -> Option<NoMajority> {
        let missing = NoMajority { answering: self.answering, voters: self.voters };
        (self.answering < self.needed).then_some(missing)
    }
}

/// Fewer than a majority of the voters answer, so that the cluster has no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoMajority {
    pub answering: u32,
    pub voters: u32,
}

impl NoMajority {
    /// Number of voters that must answer.
    #[must_use]
    pub fn needed(voters: u32) -> u32 {
        if voters == 0 { 0 } else { voters / 2 + 1 }
    }
}

impl fmt::Display for NoMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { answering, voters } = self;
        let answer = if *answering == 1 { "answers" } else { "answer" };
        let needed = Self::needed(*voters);
        write!(f, "no majority: {answering} of {voters} members {answer}, {needed} are needed")
    }
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct MemberDoc {
    pub id: u64,
    pub address: String,
    /// `leader`, `follower`, `learner`, or `unreachable` if the member does not answer the leader.
    pub role: String,
    /// Last applied log index. `null` if the answering member does not know it.
    pub last_applied: Option<u64>,
    /// Program version. Empty if the member does not answer.
    #[serde(default)]
    pub version: String,
    /// Size of the disk with the member's data directory in bytes, and how much of it is available.
    /// `null` if the member does not answer.
    #[serde(default)]
    pub disk_total: Option<u64>,
    #[serde(default)]
    pub disk_available: Option<u64>,
    /// Whether the disk is so full that the member accepts no new jobs.
    #[serde(default)]
    pub disk_full: bool,
    /// Why the member cannot use the store, and for how many seconds. `null` if it can, if it does not
    /// answer.
    #[serde(default)]
    pub store_fault: Option<String>,
    #[serde(default)]
    pub store_fault_seconds: Option<u64>,
    /// The kind of `store_fault`: `foreign` or `unusable`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub store_fault_kind: Option<StoreFaultKind>,
    /// When the leader last heard the member. Without a leader: when the answering member did. RFC
    /// 3339, UTC. `null` if unknown.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub last_heard: Option<String>,
    /// Why other machines cannot connect to the member, such as an expired certificate. `null` if
    /// nothing is known to be wrong.
    #[serde(default)]
    pub fault: Option<String>,
    /// The kind of `fault`: `certificate_expired` or `handshake`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub fault_kind: Option<MemberFaultKind>,
    /// When the certificate of the member expires. RFC 3339, UTC. `null` without TLS, while the
    /// cluster renews the certificate, and if the member does not answer.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub certificate_ends: Option<String>,
    /// Whether the certificate should be renewed now: less than 30 days and less than a third of
    /// its lifetime are left.
    #[serde(default)]
    pub certificate_ends_soon: bool,
    /// When the process of the member has started. RFC 3339, UTC. `null` if the member does not
    /// answer.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub started: Option<String>,
    /// The result of comparing the member's state: `migrated` (not compared since its migration), `differs`
    /// (from that of the majority) or `no_majority` (no majority has one state). Absent if none applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub state_verdict: Option<StateVerdict>,
    /// The folder in which the member keeps a state that differed and was replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_state: Option<String>,
}

state_words! {
    /// What the comparison of a member's state has shown, unless it agrees.
    StateVerdict {
        /// It was migrated from an older format, and not compared yet.
        Migrated = "migrated",
        Differs = "differs",
        /// States differ, and no majority has the same one.
        NoMajority = "no_majority",
    }
}

state_words! {
    /// Why other machines cannot connect to a member.
    MemberFaultKind {
        CertificateExpired = "certificate_expired",
        /// Any other fault of TLS.
        Handshake = "handshake",
    }
}

state_words! {
    /// What the cluster knows about its recovery key.
    RecoveryKeyState {
        /// A cluster from before it had a CA.
        Missing = "missing",
        Unconfirmed = "unconfirmed",
        Copied = "copied",
    }
}

state_words! {
    /// Why a member cannot use the store.
    StoreFaultKind {
        /// The store belongs to another cluster.
        Foreign = "foreign",
        Unusable = "unusable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_is_missing_if_too_few_voters_answer() {
        let doc = |answering, voters| ClusterDoc {
            voters,
            answering,
            needed: NoMajority::needed(voters),
            ..ClusterDoc::default()
        };
        let text =
            |answering, voters| doc(answering, voters).no_majority().map(|missing| missing.to_string());
        assert_eq!(text(1, 3).as_deref(), Some("no majority: 1 of 3 members answers, 2 are needed"));
        assert_eq!(text(2, 5).as_deref(), Some("no majority: 2 of 5 members answer, 3 are needed"));
        assert_eq!([text(2, 3), text(1, 1), text(0, 0)], [None, None, None]);
    }
}
