//! The secret with which members authenticate to each other. It can be replaced while they run.

use std::sync::Arc;

use muster_proto::channel::Bearer;
use parking_lot::RwLock;

/// The secret of this member's calls, and those that it accepts. Copies share them.
#[derive(Clone)]
pub struct PeerSecret {
    bearer: Bearer,
    /// Hashes, which are compared in constant time.
    accepted: Arc<RwLock<Vec<blake3::Hash>>>,
}

impl PeerSecret {
    /// The member sends and accepts this secret.
    #[must_use]
    pub fn new(secret: &str) -> Self {
        let accepted = vec![blake3::hash(secret.as_bytes())];
        Self { bearer: Bearer::new(secret), accepted: Arc::new(RwLock::new(accepted)) }
    }

    /// From now on, the member sends `own`, and also accepts `other`.
    pub fn replace(&self, own: &str, other: Option<&str>) {
        let all = std::iter::once(own).chain(other);
        *self.accepted.write() = all.map(|secret| blake3::hash(secret.as_bytes())).collect();
        self.bearer.replace(own);
    }

    /// Adds the secret to calls.
    #[must_use]
    pub fn bearer(&self) -> Bearer {
        self.bearer.clone()
    }

    /// Whether a call with this secret comes from a member of the cluster.
    pub(crate) fn accepts(&self, secret: &str) -> bool {
        let given = blake3::hash(secret.as_bytes());
        self.accepted.read().contains(&given)
    }
}

impl From<&str> for PeerSecret {
    fn from(secret: &str) -> Self {
        Self::new(secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_secret_is_accepted_until_its_replacement_ends() {
        let secret = PeerSecret::new("a");
        let accepted = || ["a", "b", ""].map(|given| secret.accepts(given));
        assert_eq!(accepted(), [true, false, false]);
        secret.replace("a", Some("b"));
        assert_eq!(accepted(), [true, true, false]);
        secret.clone().replace("b", None);
        assert_eq!(accepted(), [false, true, false]);
    }
}
