//! The identity of machines: the cluster's own certificate authority (CA), join tokens, revoked workers, and
//! which secret the members share. Also which accounts of identity providers belong to a user. The core only
//! stores them. Keys are encrypted before they get here, and the secret itself never does.

use super::secret::SecretsKey;
use crate::time::{Stamp, Wall};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The CA of the cluster.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Authority {
    /// The certificate, DER.
    pub certificate: Vec<u8>,
    /// The private key, encrypted with the data key of the cluster.
    pub key: Vec<u8>,
    /// The data key, encrypted with a key that follows from the secret of the cluster.
    pub by_secret: Vec<u8>,
    /// The data key, encrypted with the recovery key. Empty without one.
    pub by_recovery: Vec<u8>,
    /// Whether members and workers beyond loopback need a certificate of this CA with their role.
    pub is_required: bool,
    /// Whether workers of 0.6.0 that join isolate their tasks by default. Only for a cluster that was created with
    /// its CA: the jobs of an upgraded one may need the rights of their workers.
    pub isolates: bool,
    /// A second CA that machines trust, while one replaces the other.
    #[serde(skip)]
    pub other: Option<OtherAuthority>,
}

/// The CA that issues no certificates during a replacement: none → `Next` → `Previous` → none.
#[derive(Clone, PartialEq, Eq, Stored)]
pub enum OtherAuthority {
    /// Both fields are as in [`Authority`].
    Next {
        certificate: Vec<u8>,
        key: Vec<u8>,
    },
    Previous {
        certificate: Vec<u8>,
    },
}

impl Authority {
    /// The certificates that machines trust. The first one is that of the issuing CA.
    pub fn trusted(&self) -> impl Iterator<Item = &Vec<u8>> {
        let other = self.other.as_ref().map(|other| match other {
            OtherAuthority::Next { certificate, .. } | OtherAuthority::Previous { certificate } => {
                certificate
            }
        });
        std::iter::once(&self.certificate).chain(other)
    }
}

impl fmt::Debug for Authority {
    // Not even encrypted keys belong into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("is_required", &self.is_required).finish_non_exhaustive()
    }
}

/// The secret that the members share. They pass it on among themselves, so neither the log nor a
/// backup contains it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct SharedSecret {
    /// Identifies the secret without revealing it. Empty until it is replaced for the first time.
    pub id: String,
    pub replaced: Stamp,
    /// Whether tokens that follow from the previous secret are still valid.
    pub has_previous: bool,
}

/// What a machine that joins becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum JoinRole {
    Member,
    Worker,
}

impl JoinRole {
    /// The name of the role, as in `muster token create --role worker`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Worker => "worker",
        }
    }

    /// The role with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Member, Self::Worker].into_iter().find(|role| role.as_str() == name)
    }
}

/// A join token whose uses are counted. Its ID is the key of the row; the token itself is not
/// stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct JoinToken {
    pub role: JoinRole,
    /// Only workers of this pool can use it. `None` for all.
    pub pool: Option<String>,
    /// How often it can still be used. `None` without a limit.
    pub uses_left: Option<u32>,
    /// How often it was used.
    pub used: u32,
    /// When it expires.
    pub expires: Stamp,
    pub created: Stamp,
    /// The user who created it.
    pub by: String,
    /// The machines that used it last. One of them may repeat its request if the answer was lost.
    pub last_machines: Vec<String>,
    /// Only for an unlimited token. Others lose their row.
    #[serde(skip)]
    pub is_revoked: bool,
}

impl JoinToken {
    /// Whether it comes from [`IdentityChange::ListToken`]. Such a token is also valid without its row.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.pool.is_none() && self.uses_left.is_none()
    }
}

/// An account of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct ProviderAccount {
    pub issuer: String,
    /// The claim `sub`. `None` for any: in a CI system, it differs between the branches of a repository.
    pub subject: Option<String>,
}

/// A user who logs in with an identity provider. It outlasts the removal of the user, as the user's objects do.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct Person {
    /// The accounts that get this name: that of the first login, and those that an admin has linked.
    pub accounts: Vec<ProviderAccount>,
    /// The provider of the last login. Empty after its roles have ended.
    pub provider: String,
    pub last_login: Wall,
}

/// A change of the identities.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum IdentityChange {
    /// Creates the CA. The first one stays.
    CreateAuthority(Box<Authority>),
    /// Whether members and workers beyond loopback need a certificate of the CA.
    RequireCertificates(bool),
    CreateToken {
        id: String,
        role: JoinRole,
        pool: Option<String>,
        uses: Option<u32>,
        valid_ms: u64,
    },
    RevokeToken {
        id: String,
    },
    /// Rejects all credentials that the worker with this name has. It has to join again.
    RevokeWorker {
        name: String,
    },
    /// Replaces [`Authority::by_recovery`]. Members use [`Self::ReplaceDataKey`] instead.
    ReplaceRecoveryKey(Vec<u8>),
    /// Replaces the data key and the recovery key, so that the previous recovery key opens no later
    /// backup, not even together with an earlier one. Everything that the data key encrypts is
    /// encrypted again.
    ReplaceDataKey {
        authority: Box<Authority>,
        secrets: SecretsKey,
    },
    /// Replaces the secret that the members share by the one with this ID, which all of them have
    /// received before. Its data key and its recovery key are new too. Tokens that follow from the
    /// previous secret stay valid.
    ReplaceSecret {
        id: String,
        authority: Box<Authority>,
        secrets: SecretsKey,
    },
    /// Rejects all tokens that follow from the previous secret.
    EndPreviousSecret,
    /// Records that the identity token of a CI job was used, which can log in only once. `id`: its
    /// hash.
    UseProof {
        id: String,
        /// When the identity token expires.
        expires: Wall,
    },
    /// Records a join token without limits, unless it is known. That of a member admits workers too.
    #[serde(skip)]
    ListToken {
        id: String,
        role: JoinRole,
        valid_ms: u64,
        by: String,
    },
    /// Rejects the derived token of the first user, and ends its browser sessions.
    #[serde(skip)]
    RevokeFirstToken,
    #[serde(skip)]
    RestoreFirstToken,
    /// Records a login, or rejects it if the name belongs to another account. The first login of a CI job
    /// (`is_job`) binds the name only to the issuer.
    #[serde(skip)]
    LogIn {
        user: String,
        provider: String,
        account: Box<ProviderAccount>,
        is_job: bool,
    },
    /// Gives an account the name of a user. With `replaces`, all others lose it, and their logins end.
    #[serde(skip)]
    Link {
        user: String,
        account: Box<ProviderAccount>,
        replaces: bool,
    },
    /// Ends the roles from a provider in the stored jobs and subscriptions of users without a later login.
    #[serde(skip)]
    EndRoles {
        provider: String,
        before: Wall,
    },
    /// A step in the replacement of the CA. It is rejected unless the CA is still `known`.
    #[serde(skip)]
    ReplaceAuthority {
        known: Box<Authority>,
        next: Box<Authority>,
    },
    /// Records that an operator has the recovery key of this [`Authority::by_recovery`] outside the members.
    #[serde(skip)]
    ConfirmKeyCopy {
        by_recovery: Vec<u8>,
    },
}

/// Key of a row about identities.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum IdentityKey {
    /// Absent until the cluster has a CA.
    Authority,
    /// A worker whose credentials were revoked, by its name.
    RevokedWorker(String),
    /// A join token by its ID.
    JoinToken(String),
    /// Absent until the secret of the members is replaced for the first time.
    Secret,
    /// A used identity token by its hash.
    UsedProof(String),
    /// Present while the token of the first user is revoked.
    #[serde(skip)]
    FirstTokenRevoked,
    /// By the name of the user.
    #[serde(skip)]
    Person(String),
    /// Absent until a copy of the recovery key is confirmed.
    #[serde(skip)]
    KeyCopy,
}

/// The value of such a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum IdentityRow {
    Authority(Authority),
    /// How often the credentials of the worker were revoked.
    RevokedWorker(u32),
    JoinToken(JoinToken),
    Secret(SharedSecret),
    /// When the identity token expires.
    UsedProof(Wall),
    #[serde(skip)]
    FirstTokenRevoked,
    #[serde(skip)]
    Person(Person),
    /// [`Authority::by_recovery`] at the time of the confirmation.
    #[serde(skip)]
    KeyCopy(Vec<u8>),
}

/// Why a join token is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
pub enum JoinTokenFault {
    #[error("the join token was revoked, or it expired long ago")]
    Unknown,
    #[error("the join token has expired")]
    Expired,
    #[error("the join token was already used")]
    Used,
    #[error("the join token is for a {}, not for a {}", .of.as_str(), .asked.as_str())]
    OtherRole { of: JoinRole, asked: JoinRole },
    #[error("the join token is for workers of pool {of:?}, not of pool {asked:?}")]
    OtherPool { of: String, asked: String },
    #[error("at most {limit} join tokens can exist")]
    TooMany { limit: usize },
    #[error("the identity token was already used")]
    ProofUsed,
    #[error("the name of the user belongs to another account")]
    #[serde(skip)]
    OtherAccount,
}
