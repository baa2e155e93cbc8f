//! Calls about members, the machines that may join, and drills.

use crate::entry::{Changed, Name, text};
use crate::rule::{ADMINISTER, OPERATE, SEE_MACHINES};
use muster_documents::faults::ClusterFaultsDoc;
use muster_documents::{ClusterDoc, SecurityDoc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

const MEMBER: Name = ("ID of the member", || json!({ "type": "integer", "minimum": 1 }));
const USER: Name = ("Name of the user", text);
const JOIN_TOKEN: Name = ("ID of the join token", text);

calls! {
    "cluster" {
        /// Members of the cluster, with the leader and the last applied log entry of each.
        /// Also works without a leader.
        GetCluster -> ClusterDoc, "The members",
            read "GET /v1/cluster" SEE_MACHINES
            ["cluster status", "cluster check", "cluster wait", "cluster restart-order"]
            ["Api/ClusterStatus"] .live();
        /// What is wrong now, with the next steps.
        /// It names only jobs that the caller may see.
        ListFaults -> ClusterFaultsDoc, "The faults",
            read "GET /v1/faults" SEE_MACHINES [] [] .live();
        /// Get the token with which a new member joins.
        PrepareMember body(NewMember) -> Joining, "The token",
            act "POST /v1/members" ADMINISTER ["cluster add", "worker token"] ["Api/PrepareMember"]
            .refuses(&[404, 409]);
        /// Remove a member.
        RemoveMember(id: MEMBER) query(MemberRemoval) -> MemberChange, "The result",
            act "DELETE /v1/members/{id}" ADMINISTER ["cluster remove"] ["Api/RemoveMember"] .refuses(&[409]);
        /// Restart a member with the program that is installed now.
        RestartMember(id: MEMBER) -> Changed, "The member restarts",
            act "POST /v1/members/{id}/restart" OPERATE ["cluster restart"] ["Api/RestartMember"]
            .refuses(&[409]);
        /// Let another member lead.
        TransferLeader body(NewLeader) -> MemberChange, "The new leader",
            act "POST /v1/cluster/transfer-leader" OPERATE ["cluster transfer-leader"] ["Api/TransferLeader"]
            .refuses(&[404, 409]);
        /// Record a backup that its receiver has stored and checked.
        ConfirmBackup body(BackupConfirmation) -> Changed, "The backup is recorded",
            act "POST /v1/backups/confirm" ADMINISTER [] ["Api/ConfirmBackup"] .refuses(&[422]);
        /// Cause a real fault.
        /// The drills of `muster` also watch the recovery.
        CauseFault body(DrillFault) -> Changed, "The fault has begun",
            act "POST /v1/drills" ADMINISTER
            ["drill spot", "drill kill-leader", "drill lose-worker", "drill cut", "drill xid"] ["Api/Drill"]
            .refuses(&[404, 409]);
    }
    "access" {
        /// Let an account of an identity provider log in as this user.
        LinkAccount(name: USER) body(AccountLink) -> Changed, "The account is linked",
            change "POST /v1/users/{name}/link" ADMINISTER ["user link"] [];
        /// Create a token with which machines join.
        CreateJoinToken body(JoinTokenRequest) -> Joining, "The token",
            change "POST /v1/join-tokens" ADMINISTER [] ["Api/CreateJoinToken"] .refuses(&[404]);
        /// Revoke a join token.
        RevokeJoinToken(id: JOIN_TOKEN) -> Changed, "The token is revoked",
            change "DELETE /v1/join-tokens/{id}" ADMINISTER [] ["Api/RevokeJoinToken"];
        /// The protections of the cluster, and the steps that add the missing ones.
        GetSecurity -> SecurityDoc, "The protections",
            read "GET /v1/security" ADMINISTER [] ["Api/GetSecurity"];
        /// Take one of these steps.
        SecureCluster body(SecurityStep) -> Changed, "The step is done",
            change "POST /v1/security" ADMINISTER ["cluster secure"] ["Api/Secure"];
    }
}

inputs! {
    /// A member that is about to join.
    pub struct NewMember {
        /// As in `10.0.0.4:7070`.
        pub address: String,
        /// ID of the member that it replaces.
        pub replace: Option<u64>,
    }

    /// The query of a removal.
    pub struct MemberRemoval {
        /// As `--force` of `muster cluster remove`.
        pub force: Option<bool>,
    }

    /// The next leader.
    pub struct NewLeader {
        /// Its ID. Default: the leader chooses.
        pub to: Option<u64>,
    }

    /// The header `Muster-Last-Applied` of the download, and the size and a hash (SHA-256) of the file.
    pub struct BackupConfirmation {
        pub last_applied: u64,
        pub bytes: u64,
        pub checksum: String,
    }

    /// One fault: `leader`, `worker` with `seconds`, or `device` with `xid`.
    pub struct DrillFault {
        /// ID of the leader, which crashes and restarts.
        pub leader: Option<u64>,
        /// The worker whose messages are ignored for `seconds`.
        pub worker: Option<String>,
        pub seconds: Option<u32>,
        /// UUID of the device that reports `xid`.
        pub device: Option<String>,
        pub xid: Option<u32>,
        /// Required unless the cluster is marked as staging.
        pub confirmed: Option<bool>,
    }

    /// An account of an identity provider.
    pub struct AccountLink {
        /// Name of the provider. Default: the first one.
        pub provider: Option<String>,
        /// The claim `sub`.
        pub subject: Option<String>,
        /// In place of `subject`: all accounts for which the provider sends this name.
        pub any_subject: Option<bool>,
        /// Unlink all other accounts, and end the logins of the user.
        pub replace: Option<bool>,
    }

    /// A new join token.
    pub struct JoinTokenRequest {
        /// `worker` or `member`.
        pub role: String,
        /// Only for workers of this pool.
        pub pool: Option<String>,
        /// Default: 1, and any number with `pool`.
        pub uses: Option<u32>,
        /// Default: 1 hour, and 90 days with `pool`.
        pub ttl_seconds: Option<u32>,
    }

    /// A step of `GET /v1/security`.
    pub struct SecurityStep {
        pub step: String,
        /// 64 random hexadecimal digits, for the steps that need a key. Store it first. The step `key-copy` takes
        /// the current key, from a copy outside the members.
        pub recovery_key: Option<String>,
    }
}

/// What a machine needs to join.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Joining {
    pub token: String,
    /// The ID with which the token is revoked, if it can be.
    pub id: Option<String>,
    /// Addresses of the members.
    pub members: Vec<String>,
}

/// The result of a change of the members.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MemberChange {
    /// The removed member, or the new leader.
    pub member: u64,
    /// False if there was nothing to change.
    pub changed: bool,
    pub warning: Option<String>,
}
