//! Authentication and authorisation, and the encryption of secrets ([`sealing`]). Access is denied by
//! default: every call needs a credential, and a rule in [`access`] names the roles that allow it. Beyond
//! loopback, machines also need a certificate ([`authority`]).
//!
//! The tokens of members, of workers and of the first user are derived from the cluster secret (keyed
//! BLAKE3), so every member can verify them without a table, and they stay valid when members are
//! replaced. The replicated state has the tokens of other users, and what a derived token cannot know:
//! uses of join tokens, and revoked workers. Users can also log in with an identity provider ([`oidc`]).

pub mod access;
pub mod authority;
mod gate;
mod join_claims;
pub mod link;
pub mod oidc;
pub mod sealing;
mod secrets;
mod tokens;
mod worker_subject;

pub use gate::{Caller, Gate, refused, token_in};
pub use join_claims::{ID_LETTER, JoinClaims};
pub use secrets::{OtherSecret, SecretError, Secrets, read_token, write_private};
pub use tokens::{
    ClusterSecret, JOIN_SECONDS, TokenError, expiry_of_join_token, other_use, replaced_by_join_token,
};
pub use worker_subject::WorkerSubject;

/// The end of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateEnd {
    /// Seconds since 1970.
    pub at: u64,
    /// Whether the certificate should be renewed now.
    pub is_soon: bool,
}

impl CertificateEnd {
    /// Whether the certificate ends soon, or has ended at `now_ms`.
    #[must_use]
    pub fn is_due(self, now_ms: i64) -> bool {
        self.is_soon || i128::from(self.at) * 1_000 <= i128::from(now_ms)
    }
}
