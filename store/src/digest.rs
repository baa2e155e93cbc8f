//! The digests of a file. An upload computes both. A download verifies one, and BLAKE3 is about four times
//! as fast as SHA-256, even with the instructions that processors have for the latter.

use crate::StoreError;
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::checkpoint::Sha256;
use sha2::Digest as _;

/// The digests of the bytes that were uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digests {
    pub sha256: Sha256,
    pub blake3: BlobId,
}

/// The digest that identifies and verifies the content of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Digest {
    Sha256(Sha256),
    Blake3(BlobId),
}

impl Digest {
    /// The faster one of the known hashes. Without any, no content matches.
    #[must_use]
    pub fn fastest(sha256: Option<Sha256>, blake3: Option<BlobId>) -> Self {
        blake3.map_or(Self::Sha256(sha256.unwrap_or_default()), Self::Blake3)
    }
}

/// 64 hexadecimal digits.
impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Sha256(digest) => write!(f, "{digest}"),
            Self::Blake3(digest) => write!(f, "{digest}"),
        }
    }
}

impl From<Sha256> for Digest {
    fn from(digest: Sha256) -> Self {
        Self::Sha256(digest)
    }
}

/// Computes [`Digests`]. Each field needs all bytes, so two threads can share the work.
#[derive(Default)]
pub(crate) struct Hashers {
    pub sha256: sha2::Sha256,
    pub blake3: blake3::Hasher,
}

impl Hashers {
    pub(crate) fn finish(self) -> Digests {
        Digests { sha256: Sha256(self.sha256.finalize().into()), blake3: finish(&self.blake3) }
    }
}

/// Hashes a download, and knows the digest that it must have.
pub(crate) enum Check {
    Sha256(sha2::Sha256, Sha256),
    Blake3(Box<blake3::Hasher>, BlobId),
}

impl Check {
    pub(crate) fn new(expected: Digest) -> Self {
        match expected {
            Digest::Sha256(digest) => Self::Sha256(sha2::Sha256::new(), digest),
            Digest::Blake3(digest) => Self::Blake3(Box::default(), digest),
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Sha256(hasher, _) => hasher.update(bytes),
            Self::Blake3(hasher, _) => {
                blake3::Hasher::update(hasher, bytes);
            }
        }
    }

    /// Compares the digest of the object `key` with the expected one.
    pub(crate) fn finish(self, key: &str) -> Result<(), StoreError> {
        let (name, found, expected) = match self {
            Self::Sha256(hasher, digest) => {
                ("SHA-256", Sha256(hasher.finalize().into()).to_string(), digest.to_string())
            }
            Self::Blake3(hasher, digest) => ("BLAKE3 hash", finish(&hasher).to_string(), digest.to_string()),
        };
        let damaged = || StoreError::damaged(key, format!("its {name} is {found}, not {expected}"));
        if found == expected { Ok(()) } else { Err(damaged()) }
    }
}

fn finish(hasher: &blake3::Hasher) -> BlobId {
    BlobId(*hasher.finalize().as_bytes())
}
