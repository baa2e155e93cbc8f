//! Tokens of users: `mt.USER.ID.SECRET`. The replicated state knows them by their ID and has only a hash
//! of the secret, so that neither the log nor a backup contains a token.

use crate::ClusterSecret;

/// Begins each token of a user.
const KIND: &str = "mt";
/// Length of the ID. Ten thousand tokens have different ones.
const ID_DIGITS: usize = 10;
/// Begins the ID of the token of a login, which is no hexadecimal digit. Such a token can be replaced by a
/// new login.
pub const LOGIN_LETTER: &str = "l";

/// A new token.
#[derive(Clone, PartialEq, Eq)]
pub struct NewToken {
    pub id: String,
    /// What the state stores.
    pub hash: [u8; 32],
    /// The whole token, for its user.
    pub text: String,
}

impl NewToken {
    /// Creates a token for `user`. `request` identifies the call, so that its repetition returns the same
    /// token.
    #[must_use]
    pub fn create(secret: &ClusterSecret, user: &str, request: &str) -> Self {
        Self::of(user, "", secret.mac(KIND, &format!("{user}/{request}")))
    }

    /// Creates the token of a login. Its ID begins with [`LOGIN_LETTER`].
    #[must_use]
    pub fn for_login(secret: &ClusterSecret, user: &str, request: &str) -> Self {
        // Another kind than that of `create`, so that no request for a token returns one of these.
        Self::of(user, LOGIN_LETTER, secret.mac("login", &format!("{user}/{request}")))
    }

    fn of(user: &str, letter: &str, secret: blake3::Hash) -> Self {
        let secret = secret.to_hex();
        let hash = hash(&secret);
        let id = format!("{letter}{}", &blake3::Hash::from_bytes(hash).to_hex()[..ID_DIGITS]);
        let text = format!("{KIND}.{user}.{id}.{secret}");
        Self { id, hash, text }
    }
}

/// The parts of a token. They are not verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parts<'a> {
    pub user: &'a str,
    pub id: &'a str,
    pub hash: [u8; 32],
}

/// The parts of a token of a user. `None` if it is another token.
#[must_use]
pub fn parse(token: &str) -> Option<Parts<'_>> {
    let rest = token.strip_prefix(KIND)?.strip_prefix('.')?;
    let (rest, secret) = rest.rsplit_once('.')?;
    // The name of a user can contain dots.
    let (user, id) = rest.rsplit_once('.')?;
    Some(Parts { user, id, hash: hash(secret) })
}

/// The ID of a token of a user, which need not be valid. `None` if the token cannot have this ID: it comes
/// from the caller, and must not fill the audit log with text.
#[must_use]
pub fn id(token: &str) -> Option<&str> {
    let id = parse(token)?.id;
    let digits = id.strip_prefix(LOGIN_LETTER).unwrap_or(id);
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (digits.len() == ID_DIGITS && digits.bytes().all(is_digit)).then_some(id)
}

/// The secret has 256 random bits, so a plain hash cannot be reversed.
fn hash(secret: &str) -> [u8; 32] {
    blake3::derive_key("muster 2026-12 tokens of users v1", secret.as_bytes())
}

/// Whether a hash is the stored one. Compared in constant time.
#[must_use]
pub fn is_same(given: [u8; 32], stored: [u8; 32]) -> bool {
    blake3::Hash::from_bytes(given) == blake3::Hash::from_bytes(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_token_is_read_as_it_was_created() {
        let secret = ClusterSecret::generate();
        let token = NewToken::create(&secret, "ann.b@example.com", "r1");
        let parts = parse(&token.text).expect("a token");
        assert_eq!((parts.user, parts.id), ("ann.b@example.com", token.id.as_str()));
        assert!(is_same(parts.hash, token.hash));
        assert!(NewToken::create(&secret, "ann.b@example.com", "r1") == token, "the same request");
        for other in [
            NewToken::create(&secret, "ann.b@example.com", "r2"),
            NewToken::create(&secret, "bob", "r1"),
            NewToken::create(&ClusterSecret::generate(), "ann.b@example.com", "r1"),
        ] {
            assert!(other.id != token.id && !is_same(other.hash, token.hash));
        }
        let login = NewToken::for_login(&secret, "ann.b@example.com", "r1");
        assert!(login.hash != token.hash && parse(&login.text).is_some_and(|parts| parts.id == login.id));
        assert!(login.id.starts_with(LOGIN_LETTER) && login.id.len() == ID_DIGITS + 1);
        assert_eq!([id(&token.text), id(&login.text)], [Some(&token.id[..]), Some(&login.id[..])]);
        assert_eq!([id("mt.ann.0123456789 and more.00"), id("mt.ann.x.00"), id("mt")], [None; 3]);
        assert!(!token.text.contains(&blake3::Hash::from_bytes(token.hash).to_hex()[..]));
        for bad in ["", "mt", "mt.ann", "mt.ann.00", &secret.user_token("ann")] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
