//! One login in a browser. All values that protect it follow from one random secret, which its client
//! keeps: no member has to remember the login, so any of them can finish it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

/// Length of the secret: 256 bits in hexadecimal digits.
const DIGITS: usize = 64;
const STATE: &str = "muster 2026-12 logins: state v1";

/// The secret of a login.
#[derive(Clone, PartialEq, Eq)]
pub struct Attempt(String);

impl Attempt {
    #[must_use]
    pub fn new() -> Self {
        Self(blake3::Hash::from_bytes(rand::random()).to_hex().to_string())
    }

    /// The login with this secret. `None` if it is too short to be one.
    #[must_use]
    pub fn of(secret: &str) -> Option<Self> {
        let is_secret = secret.len() == DIGITS && secret.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_secret.then(|| Self(secret.to_owned()))
    }

    /// The secret, for its client.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.0
    }

    fn derive(&self, purpose: &str) -> blake3::Hash {
        blake3::Hash::from_bytes(blake3::derive_key(purpose, self.0.as_bytes()))
    }

    /// The value that the provider returns with its redirect. It proves that the redirect belongs to this
    /// login.
    #[must_use]
    pub fn state(&self) -> String {
        self.derive(STATE).to_hex().to_string()
    }

    /// The value that the provider writes into the identity token.
    #[must_use]
    pub fn nonce(&self) -> String {
        self.derive("muster 2026-12 logins: nonce v1").to_hex().to_string()
    }

    /// Only its owner can use the code of the provider (RFC 7636).
    #[must_use]
    pub fn verifier(&self) -> String {
        self.derive("muster 2026-12 logins: verifier v1").to_hex().to_string()
    }

    /// The hash of the verifier, which the provider gets first.
    #[must_use]
    pub fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier().as_bytes()))
    }

    /// Whether a redirect belongs to this login. Compared in constant time.
    #[must_use]
    pub fn has_state(&self, state: &str) -> bool {
        blake3::Hash::from_hex(state).is_ok_and(|given| given == self.derive(STATE))
    }
}

impl Default for Attempt {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_values_follow_from_one_secret() {
        let attempt = Attempt::new();
        let again = Attempt::of(attempt.secret()).expect("a secret");
        assert!(again.has_state(&attempt.state()) && !again.has_state(&attempt.nonce()));
        assert!(!Attempt::new().has_state(&attempt.state()) && !again.has_state(""));
        let values = [attempt.state(), attempt.nonce(), attempt.verifier(), attempt.secret().to_owned()];
        for (at, value) in values.iter().enumerate() {
            assert!(value.len() == 64 && !values[..at].contains(value));
        }
        assert_eq!(attempt.challenge().len(), 43);
        for bad in ["", "abc", &"x".repeat(64), &format!("{}0", attempt.secret())] {
            assert!(Attempt::of(bad).is_none(), "{bad}");
        }
    }
}
