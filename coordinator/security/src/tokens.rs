//! Tokens have the form `KIND.SUBJECT.MAC`. MAC is BLAKE3 over kind and subject, keyed with a key
//! derived from the cluster secret.

use crate::join_claims::JoinClaims;
use muster_model::ids::JobId;
use muster_model::services::route::new_key;
use std::fmt;

/// The 32 random bytes that all members share. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret {
    bytes: [u8; 32],
    /// The key of the MAC. It is derived once, because every call needs it.
    token_key: [u8; 32],
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(…)")
    }
}

/// What the ID of the secret is derived for, and its length.
const ID: &str = "muster 2026-12 id of the cluster secret v1";
const ID_DIGITS: usize = 16;

/// Validity of a join token in seconds.
pub const JOIN_SECONDS: u64 = 3600;

/// Why a token is rejected. The text does not help to guess a valid one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the call has no token")]
    Missing,
    #[error("the Authorization header does not begin with `Bearer `")]
    NotBearer,
    #[error("the token is not valid: it is mistyped, of the wrong kind, or from another cluster")]
    Wrong,
    /// A join token that names this cluster, but follows from none of its secrets.
    #[error(
        "the token is not valid: it ended when the secret of the cluster was replaced, or it is mistyped"
    )]
    Rotated,
    #[error("the join token has expired")]
    Expired,
    #[error("the token has expired")]
    UserExpired,
    #[error("the token was revoked, or belongs to another cluster")]
    Revoked,
}

impl ClusterSecret {
    /// The key of the receipts for the uploads of a user to these namespaces.
    #[must_use]
    pub fn receipt_key(&self, user: &str, namespaces: &str) -> [u8; 32] {
        self.mac("receipt", &format!("{namespaces}\n{user}")).into()
    }

    /// The key with which the tasks of a job call its services.
    #[must_use]
    pub fn job_key(&self, job: JobId) -> String {
        new_key(self.mac("job key", &job.0.to_string()).into())
    }

    fn new(bytes: [u8; 32]) -> Self {
        Self { bytes, token_key: blake3::derive_key("muster 2026-11 tokens v1", &bytes) }
    }

    /// Generates a secret with the operating system's random generator.
    #[must_use]
    pub fn generate() -> Self {
        Self::new(rand::random())
    }

    /// Parses 64 hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        Some(Self::new(*blake3::Hash::from_hex(text.trim()).ok()?.as_bytes()))
    }

    /// The secret as 64 hexadecimal digits.
    #[must_use]
    pub fn to_hex(&self) -> String {
        blake3::Hash::from_bytes(self.bytes).to_hex().to_string()
    }

    /// Identifies the secret without revealing it.
    #[must_use]
    pub fn id(&self) -> String {
        blake3::Hash::from_bytes(self.derive(ID)).to_hex()[..ID_DIGITS].to_owned()
    }

    pub(crate) fn mac(&self, kind: &str, subject: &str) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.token_key);
        hasher.update(kind.as_bytes()).update(&[0]).update(subject.as_bytes());
        hasher.finalize()
    }

    fn token(&self, kind: &str, subject: &str) -> String {
        format!("{kind}.{subject}.{}", self.mac(kind, subject).to_hex())
    }

    /// The subject of a token of `kind`, verified in constant time.
    fn subject<'a>(&self, kind: &str, token: &'a str) -> Result<&'a str, TokenError> {
        let (head, mac) = token.rsplit_once('.').ok_or(TokenError::Wrong)?;
        let subject =
            head.strip_prefix(kind).and_then(|rest| rest.strip_prefix('.')).ok_or(TokenError::Wrong)?;
        let given = blake3::Hash::from_hex(mac).map_err(|_| TokenError::Wrong)?;
        // `blake3::Hash` compares in constant time.
        if given == self.mac(kind, subject) { Ok(subject) } else { Err(TokenError::Wrong) }
    }

    /// The token of a user.
    #[must_use]
    pub fn user_token(&self, user: &str) -> String {
        self.token("mu", user)
    }

    /// The token with the role `metrics`, which can only read the metrics.
    #[must_use]
    pub fn metrics_token(&self) -> String {
        self.token("mo", "metrics")
    }

    /// The token that the worker `name` receives when it joins.
    #[must_use]
    pub fn worker_token(&self, name: &str) -> String {
        self.token("mw", name)
    }

    /// The token with which members authenticate to each other.
    #[must_use]
    pub fn member_token(&self) -> String {
        self.token("mm", "member")
    }

    /// A join token that is valid for an hour from `now` (seconds since 1970). It contains the
    /// cluster's ID, so that a data directory of another cluster is detected before any connection,
    /// and the ID of the member that the new one replaces, so that the new one cannot join beside it.
    #[must_use]
    pub fn join_token(&self, cluster: &str, now: u64, replaces: Option<u64>) -> String {
        let claims = JoinClaims { replaces, ..JoinClaims::default() };
        self.join_token_with(cluster, &claims, now + JOIN_SECONDS)
    }

    /// A join token with these claims that expires at `end` (seconds since 1970).
    #[must_use]
    pub fn join_token_with(&self, cluster: &str, claims: &JoinClaims, end: u64) -> String {
        self.token("mj", &format!("{cluster}{claims}.{end}"))
    }

    /// The key that signs the webhooks of a namespace.
    #[must_use]
    pub fn webhook_key(&self, namespace: &str) -> [u8; 32] {
        *self.mac("webhook", namespace).as_bytes()
    }

    /// The signed part of a link that answers an approval.
    #[must_use]
    pub fn approval_token(&self, subject: &str) -> String {
        self.token("ma", subject)
    }

    /// Verifies the signed part of a link and returns its subject.
    ///
    /// # Errors
    /// Any other token.
    pub fn verify_approval<'a>(&self, token: &'a str) -> Result<&'a str, TokenError> {
        self.subject("ma", token)
    }

    /// A key for `purpose` that follows from the secret.
    pub(crate) fn derive(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.bytes)
    }

    /// Verifies a user token and returns the user.
    ///
    /// # Errors
    /// Any other token.
    pub fn verify_user<'a>(&self, token: &'a str) -> Result<&'a str, TokenError> {
        self.subject("mu", token)
    }

    /// Verifies a token with the role `metrics`.
    ///
    /// # Errors
    /// Any other token.
    pub fn verify_metrics(&self, token: &str) -> Result<(), TokenError> {
        self.subject("mo", token).map(|_| ())
    }

    /// Verifies a worker token and returns the worker's name.
    ///
    /// # Errors
    /// Any other token.
    pub fn verify_worker<'a>(&self, token: &'a str) -> Result<&'a str, TokenError> {
        self.subject("mw", token)
    }

    /// Verifies the member token.
    ///
    /// # Errors
    /// Any other token.
    pub fn verify_member(&self, token: &str) -> Result<(), TokenError> {
        self.subject("mm", token).map(|_| ())
    }

    /// Verifies that a join token belongs to this cluster and is valid at `now` (seconds since
    /// 1970).
    ///
    /// # Errors
    /// Any other token, or an expired one.
    pub fn verify_join(&self, token: &str, now: u64) -> Result<(), TokenError> {
        let expiry = self.subject("mj", token)?.rsplit_once('.').and_then(|(_, at)| at.parse::<u64>().ok());
        match expiry {
            Some(at) if now <= at => Ok(()),
            Some(_) => Err(TokenError::Expired),
            None => Err(TokenError::Wrong),
        }
    }
}

/// The cluster's ID in a join token. The token is not verified.
#[must_use]
pub fn cluster_of_join_token(token: &str) -> Option<&str> {
    token.strip_prefix("mj.")?.split_once('.').map(|(cluster, _)| cluster)
}

/// The ID of the member that the owner of a join token replaces. The token is not verified.
#[must_use]
pub fn replaced_by_join_token(token: &str) -> Option<u64> {
    JoinClaims::of(token).replaces
}

/// When a join token expires, in seconds since 1970. `None` if it is no join token. The token is
/// not verified.
#[must_use]
pub fn expiry_of_join_token(token: &str) -> Option<u64> {
    let (subject, _) = token.strip_prefix("mj.")?.rsplit_once('.')?;
    subject.rsplit_once('.')?.1.parse().ok()
}

/// Why a token is not that of a user, as the end of a sentence. `None` if it may be one. The token is not
/// verified.
#[must_use]
pub fn other_use(token: &str) -> Option<&'static str> {
    match token.split_once('.')?.0 {
        "mo" => Some("has the role `metrics`, which allows only /metrics"),
        "mj" => Some("is a join token, which allows only to join"),
        "mw" => Some("is that of a worker"),
        "mm" => Some("is that of the members"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_valid_for_its_own_kind_of_call_only() {
        let secret = ClusterSecret::generate();
        let again = ClusterSecret::from_hex(&secret.to_hex()).expect("hex");
        assert_eq!(again.verify_user(&secret.user_token("admin")), Ok("admin"));
        assert_eq!(again.verify_worker(&secret.worker_token("gpu.rack-1")), Ok("gpu.rack-1"));
        assert_eq!(again.verify_member(&secret.member_token()), Ok(()));
        let join = secret.join_token("c0ffee", 1_000, None);
        assert_eq!((cluster_of_join_token(&join), replaced_by_join_token(&join)), (Some("c0ffee"), None));
        let replacing = secret.join_token("c0ffee", 1_000, Some(12));
        assert_eq!(cluster_of_join_token(&replacing), Some("c0ffee"));
        assert_eq!(replaced_by_join_token(&replacing), Some(12));
        assert_eq!([&join, &replacing].map(|t| expiry_of_join_token(t)), [Some(1_000 + JOIN_SECONDS); 2]);
        assert_eq!(expiry_of_join_token(&secret.user_token("admin")), None);
        assert_eq!(again.verify_join(&replacing, 1_000 + JOIN_SECONDS), Ok(()));
        assert_eq!(again.verify_join(&join, 1_000 + JOIN_SECONDS), Ok(()));
        assert_eq!(again.verify_join(&join, 1_001 + JOIN_SECONDS), Err(TokenError::Expired));
        let other = ClusterSecret::generate();
        let (user, worker) = (secret.user_token("admin"), secret.worker_token("w"));
        for token in [&user, &worker, &join, &secret.member_token(), &secret.metrics_token()] {
            let doors = |s: &ClusterSecret| {
                [
                    s.verify_user(token).is_ok(),
                    s.verify_worker(token).is_ok(),
                    s.verify_member(token).is_ok(),
                    s.verify_join(token, 1_000).is_ok(),
                    s.verify_metrics(token).is_ok(),
                ]
                .iter()
                .filter(|open| **open)
                .count()
            };
            assert_eq!((doors(&secret), doors(&other)), (1, 0));
        }
        assert_eq!(other_use(&user), None);
        for token in [&worker, &join, &secret.member_token(), &secret.metrics_token()] {
            assert!(other_use(token).is_some(), "{token}");
        }
        for bad in
            ["", ".", "mu", "mu.admin", "mu.admin.00", &secret.user_token("admin").replace("admin", "root")]
        {
            assert_eq!(secret.verify_user(bad), Err(TokenError::Wrong), "{bad}");
        }
    }

    #[test]
    fn wrong_token_error_names_the_possible_causes() {
        let text = ClusterSecret::generate().verify_user("mu.admin.00").unwrap_err().to_string();
        assert!(text.ends_with("mistyped, of the wrong kind, or from another cluster"), "{text}");
    }
}
