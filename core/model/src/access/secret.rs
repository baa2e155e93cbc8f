//! Secrets of namespaces. The core only stores them: members encrypt a value before it gets here, and
//! decrypt it for the attempts that use it.

use crate::time::Stamp;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum size of a value, bytes. A file with all certificates of a system fits.
pub const VALUE_BYTES: usize = 256 << 10;
/// Minimum size of a value that workers mask in logs, bytes. Shorter ones also occur in ordinary output, where
/// the place of a mask would reveal them.
pub const MASKED_BYTES_MIN: usize = 8;
/// Maximum length of a name.
pub const NAME_BYTES: usize = 128;
/// Maximum number of secrets, and of the bytes that all of them take, because they are in memory.
pub const SECRETS_MAX: usize = 10_000;
pub const TOTAL_BYTES: usize = 64 << 20;

/// The value of a secret. It is never printed or stored, and overwritten when it is no longer needed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(Vec<u8>);

impl SecretValue {
    #[must_use]
    pub fn new(value: Vec<u8>) -> Self {
        Self(value)
    }

    /// A value that was typed or printed. The newline at the end of a single line is not a part of it. That
    /// of several lines is, because programs reject a private key without it.
    #[must_use]
    pub fn of_text(mut text: Vec<u8>) -> Self {
        let line = text.strip_suffix(b"\n").filter(|line| !line.contains(&b'\n'));
        if let Some(length) = line.map(|line| line.strip_suffix(b"\r").unwrap_or(line).len()) {
            text.truncate(length);
        }
        Self(text)
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether a log could show the value. Programs often print it without the white space around it.
    #[must_use]
    pub fn is_too_short_to_mask(&self) -> bool {
        self.0.trim_ascii().len() < MASKED_BYTES_MIN
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(…)")
    }
}

impl Drop for SecretValue {
    fn drop(&mut self) {
        self.0.fill(0);
        // Otherwise, the compiler could leave out writes that nothing reads.
        let _ = std::hint::black_box(self.0.as_slice());
    }
}

/// The name of a secret in its namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, Stored)]
pub struct SecretId {
    pub namespace: String,
    pub name: String,
}

/// An encrypted value. It has a data key of its own.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Sealed {
    /// Number of the [`SecretsKey`] that encrypts the data key.
    pub key: u64,
    pub data_key: Vec<u8>,
    /// The value, encrypted with the data key.
    pub value: Vec<u8>,
}

impl fmt::Debug for Sealed {
    // Not even encrypted values belong into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed").field("key", &self.key).finish_non_exhaustive()
    }
}

/// The key that encrypts the data keys of all secrets, itself encrypted with the data key of the
/// cluster's CA. Members can therefore open it, and so can the recovery key.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct SecretsKey {
    /// Counts the keys and the data keys that have encrypted them, from 1. 0 while there was none.
    pub number: u64,
    pub sealed: Vec<u8>,
}

impl fmt::Debug for SecretsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretsKey").field("number", &self.number).finish_non_exhaustive()
    }
}

/// A secret as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Secret {
    /// Counts the values, from 1.
    pub version: u64,
    pub sealed: Sealed,
    /// When and by which user the value was set.
    pub changed: Stamp,
    pub by: String,
}

/// A change of the secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum SecretChange {
    /// Sets a value. The version was encrypted with it, so it must be the next one.
    Set {
        id: SecretId,
        version: u64,
        sealed: Sealed,
        /// The key of `sealed` if the cluster has none that members can open.
        new_key: Option<SecretsKey>,
        /// Identifies the value for a repeated request, which encrypts it differently.
        digest: [u8; 32],
        /// Whether a new secret is limited to its owner.
        #[serde(skip)]
        is_private: bool,
    },
    Delete {
        id: SecretId,
    },
    /// Replaces the key of all secrets. Each one has its version and its data key, encrypted with the new
    /// key.
    ReplaceKey {
        key: SecretsKey,
        data_keys: BTreeMap<SecretId, (u64, Vec<u8>)>,
    },
}

impl SecretChange {
    /// The change without everything that differs when its request is repeated.
    #[must_use]
    pub fn asked(&self) -> Self {
        match self {
            Self::Set { id, digest, .. } => Self::Set {
                id: id.clone(),
                version: 0,
                sealed: Sealed::default(),
                new_key: None,
                digest: *digest,
                is_private: false,
            },
            Self::Delete { id } => Self::Delete { id: id.clone() },
            Self::ReplaceKey { .. } => {
                Self::ReplaceKey { key: SecretsKey::default(), data_keys: BTreeMap::new() }
            }
        }
    }
}

/// Why a change of the secrets is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
pub enum SecretFault {
    #[error("namespace {:?} has no secret {:?}", .0.namespace, .0.name)]
    Unknown(SecretId),
    /// The member that proposed the change has to encrypt it again.
    #[error("the secrets were changed at the same time")]
    Outdated,
    #[error("at most {limit} secrets can exist")]
    TooMany { limit: usize },
    #[error("all secrets together can have at most {} MiB", limit >> 20)]
    TooLarge { limit: usize },
}

/// How a task gets a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum SecretUse {
    /// A file with the name of the secret.
    File,
    /// An environment variable with the name of the secret.
    Variable,
    /// Not at all: its worker logs in to the registry of its container with it.
    Login,
}

/// Why a secret cannot have this name. `None` if it can.
#[must_use]
pub fn name_fault(name: &str) -> Option<String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    let begins = name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
    let is_valid = begins && is_plain && name.len() <= NAME_BYTES;
    (!is_valid).then(|| {
        format!(
            "{name:?} cannot be the name of a secret: use 1 to {NAME_BYTES} letters, digits, _, - and ., and \
             begin with a letter, a digit or _"
        )
    })
}

/// Why a secret with this name cannot be a variable. `None` if it can.
#[must_use]
pub fn variable_fault(name: &str) -> Option<String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_plain || name.starts_with(|c: char| c.is_ascii_digit()) {
        Some(format!("{name:?} cannot be the name of a variable: only letters, digits and _ are allowed"))
    } else if name.starts_with("MUSTER_") {
        Some(format!("{name:?} cannot be a variable: names that begin with MUSTER_ are reserved"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_names_fit_files_and_variables() {
        for name in ["HF_TOKEN", "kaggle.json", "a", "2fa", &"a".repeat(128)] {
            assert_eq!(name_fault(name), None, "{name}");
        }
        for name in ["", ".", "..", "a/b", "a b", "-a", "a,b", "env:a", "ä", &"a".repeat(129)] {
            assert!(name_fault(name).is_some(), "{name}");
        }
        assert_eq!(variable_fault("HF_TOKEN"), None);
        for name in ["kaggle.json", "2fa", "MUSTER_TOKEN"] {
            assert!(variable_fault(name).is_some(), "{name}");
        }
    }

    #[test]
    fn secret_value_has_no_newline_after_a_single_line() {
        for (text, value) in [("a\n", "a"), ("a\r\n", "a"), ("a", "a"), ("a\nb\n", "a\nb\n"), ("\n", "")] {
            assert_eq!(SecretValue::of_text(text.into()).bytes(), value.as_bytes(), "{text:?}");
        }
    }

    #[test]
    fn secret_value_is_never_printed() {
        let value = SecretValue::new(b"canary".to_vec());
        let sealed = Sealed { key: 1, data_key: vec![77], value: vec![88] };
        let printed = format!("{value:?} {sealed:?} {:?}", SecretsKey { number: 2, sealed: vec![99] });
        assert_eq!(printed, "SecretValue(…) Sealed { key: 1, .. } SecretsKey { number: 2, .. }");
    }
}
