//! Links that sign a browser in. A link is signed with the cluster secret, so every member can verify it. It is
//! no token: it can only open a session. Out of scope: that it works once, which the replicated state records.

use crate::ClusterSecret;

const KIND: &str = "dashboard-link";

/// What a link states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Identifies the link when it is used.
    pub id: String,
    /// Its end, seconds since 1970.
    pub end: i64,
    /// The ID of the token that asked for it. `None` for the token of the first user.
    pub parent: Option<String>,
    pub user: String,
}

impl Link {
    /// The link as text: `SIGNATURE.ID.END.PARENT.USER`. Only the last part can contain dots.
    #[must_use]
    pub fn sign(&self, secret: &ClusterSecret) -> String {
        let parent = self.parent.as_deref().unwrap_or_default();
        let claims = format!("{}.{}.{parent}.{}", self.id, self.end, self.user);
        format!("{}.{claims}", secret.mac(KIND, &claims).to_hex())
    }

    /// `None` if the link is not one of this cluster, or has ended at `now`.
    #[must_use]
    pub fn verify(text: &str, secret: &ClusterSecret, now: i64) -> Option<Self> {
        let (signature, claims) = text.split_once('.')?;
        // `blake3::Hash` compares in constant time.
        if blake3::Hash::from_hex(signature).ok()? != secret.mac(KIND, claims) {
            return None;
        }
        let mut parts = claims.splitn(4, '.');
        let link = Self {
            id: parts.next()?.to_owned(),
            end: parts.next()?.parse().ok()?,
            parent: Some(parts.next()?.to_owned()).filter(|parent| !parent.is_empty()),
            user: parts.next()?.to_owned(),
        };
        (now < link.end).then_some(link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_link_is_valid_only_unchanged_and_in_time() {
        let secret = ClusterSecret::generate();
        let link =
            Link { id: "1".to_owned(), end: 100, parent: Some("ab".to_owned()), user: "a.b".to_owned() };
        let text = link.sign(&secret);
        assert_eq!(Link::verify(&text, &secret, 99), Some(link));
        assert_eq!(Link::verify(&text, &secret, 100), None);
        assert_eq!(Link::verify(&text, &ClusterSecret::generate(), 99), None);
        assert_eq!(Link::verify(&text.replace(".ab.", ".."), &secret, 99), None);
    }
}
