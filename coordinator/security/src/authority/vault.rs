//! Encryption of what the log, snapshots and backups must not reveal. A random data key encrypts
//! it. The data key is stored twice: encrypted with a key that follows from the secret of the
//! cluster, which every member has, and with the recovery key of the operator. A backup alone
//! therefore reveals nothing.

use crate::ClusterSecret;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use std::fmt;

/// What the key from the secret of the cluster is for.
const OF_CLUSTER: &str = "muster 2026-12 data key v1";
/// Authenticated with the encrypted data key.
const DATA_KEY: &str = "data key";

/// How much longer a text becomes by [`Key::seal`]: its nonce and its tag.
pub const OVERHEAD_BYTES: u64 = (NONCE_LEN + MAX_TAG_LEN) as u64;

/// The text cannot be encrypted, or the key does not open it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the key does not fit the encrypted data")]
pub struct WrongKey;

/// A symmetric key. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(…)")
    }
}

impl From<[u8; 32]> for Key {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl Key {
    /// Generates a key with the operating system's random generator.
    #[must_use]
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// The key that follows from the secret of the cluster.
    #[must_use]
    pub fn of_cluster(secret: &ClusterSecret) -> Self {
        Self(secret.derive(OF_CLUSTER))
    }

    /// Parses 64 hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        Some(Self(*blake3::Hash::from_hex(text.trim()).ok()?.as_bytes()))
    }

    /// The key as 64 hexadecimal digits, for the file of the operator.
    #[must_use]
    pub fn to_hex(&self) -> String {
        blake3::Hash::from_bytes(self.0).to_hex().to_string()
    }

    fn cipher(&self) -> Result<LessSafeKey, WrongKey> {
        Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).map_err(|_| WrongKey)?))
    }

    /// Encrypts `plain`. Only the same `purpose` opens it.
    ///
    /// # Errors
    /// `plain` is longer than 256 GiB.
    pub fn seal(&self, purpose: &str, plain: &[u8]) -> Result<Vec<u8>, WrongKey> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = plain.to_vec();
        let (unique, purpose) = (Nonce::assume_unique_for_key(nonce), Aad::from(purpose.as_bytes()));
        self.cipher()?.seal_in_place_append_tag(unique, purpose, &mut text).map_err(|_| WrongKey)?;
        Ok([&nonce[..], &text].concat())
    }

    /// Decrypts what [`Key::seal`] has returned.
    ///
    /// # Errors
    /// Another key or purpose, or changed data.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, WrongKey> {
        let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(WrongKey)?;
        let mut text = text.to_vec();
        let (unique, purpose) = (Nonce::assume_unique_for_key(*nonce), Aad::from(purpose.as_bytes()));
        let plain = self.cipher()?.open_in_place(unique, purpose, &mut text).map_err(|_| WrongKey)?;
        // A second copy would stay in memory.
        let length = plain.len();
        text.truncate(length);
        Ok(text)
    }

    /// Encrypts the data key with this one.
    ///
    /// # Errors
    /// None in practice.
    pub fn wrap(&self, data: &Self) -> Result<Vec<u8>, WrongKey> {
        self.seal(DATA_KEY, &data.0)
    }

    /// Decrypts the data key.
    ///
    /// # Errors
    /// It was encrypted with another key.
    pub fn unwrap(&self, sealed: &[u8]) -> Result<Self, WrongKey> {
        self.open(DATA_KEY, sealed)?.try_into().map(Self).map_err(|_| WrongKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_data_opens_only_with_its_key_and_purpose() {
        let (key, other) = (Key::generate(), Key::generate());
        let sealed = key.seal("a", b"secret").expect("sealed");
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        assert_eq!(key.open("a", &sealed), Ok(b"secret".to_vec()));
        assert_eq!((key.open("b", &sealed), other.open("a", &sealed)), (Err(WrongKey), Err(WrongKey)));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(key.open("a", &changed), Err(WrongKey), "byte {at}");
        }
        assert_eq!(key.open("a", b""), Err(WrongKey));
    }

    #[test]
    fn data_key_is_opened_by_the_cluster_and_by_the_recovery_key() {
        let (secret, recovery, data) = (ClusterSecret::generate(), Key::generate(), Key::generate());
        for key in [Key::of_cluster(&secret), Key::from_hex(&recovery.to_hex()).expect("hex")] {
            let sealed = key.wrap(&data).expect("wrapped");
            assert_eq!(key.unwrap(&sealed), Ok(data.clone()));
            assert_eq!(Key::generate().unwrap(&sealed), Err(WrongKey));
        }
        assert_eq!(format!("{data:?}"), "Key(…)");
    }
}
