//! The digests of a file. BLAKE3 is about four times as fast as SHA-256, even with the instructions that processors
//! have for the latter, and several cores can share one file.

use crate::StoreError;
use crate::copy::{CopyError, copy_out};
use crate::parallel::hash_file;
use crate::stoppable;
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::checkpoint::Sha256;
use std::fs::File;
use std::io::{self, Seek};

/// The hashes that an upload computes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hashes {
    Blake3,
    /// SHA-256 too, which limits a file to the speed of one core.
    Both,
}

/// The digests of the bytes that were uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digests {
    /// Only with [`Hashes::Both`].
    pub sha256: Option<Sha256>,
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

    /// Whether a file has this content and size. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or the work of this thread is [stopped](stoppable).
    pub fn matches(self, file: &File, size: u64) -> io::Result<bool> {
        Ok(self.of_file(file, size)? == Some(self))
    }

    /// The digest of a file by the same function. `None` if the file has another size. Blocks.
    ///
    /// # Errors
    /// As [`Digest::matches`].
    pub fn of_file(self, mut file: &File, size: u64) -> io::Result<Option<Self>> {
        let found = match self {
            Self::Blake3(_) => hash_file(file, size).map(Self::Blake3),
            Self::Sha256(_) => {
                file.rewind()?;
                copy_out(&mut file, &mut io::sink(), size, &stoppable::flag()).map(Self::Sha256)
            }
        };
        match found {
            Ok(found) => Ok(Some(found)),
            Err(CopyError::Length) => Ok(None),
            Err(CopyError::Read(error) | CopyError::Write(error)) => Err(error),
            Err(CopyError::Stopped) => Err(io::ErrorKind::Interrupted.into()),
        }
    }

    /// Checks `bytes`, which are from the object `key`.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if they have another digest.
    pub fn verify(self, bytes: &[u8], key: &str) -> Result<(), StoreError> {
        self.check(self.of_same_kind(bytes), key)
    }

    /// The digest of `bytes` by the same function.
    pub(crate) fn of_same_kind(self, bytes: &[u8]) -> Self {
        match self {
            Self::Sha256(_) => Self::Sha256(Sha256(<sha2::Sha256 as sha2::Digest>::digest(bytes).into())),
            Self::Blake3(_) => Self::Blake3(BlobId::of(bytes)),
        }
    }

    /// Fails unless this is the digest that was `found` for the object `key`.
    pub(crate) fn check(self, found: Self, key: &str) -> Result<(), StoreError> {
        let name = match self {
            Self::Sha256(_) => "SHA-256",
            Self::Blake3(_) => "BLAKE3 hash",
        };
        let damaged = || StoreError::damaged(key, format!("its {name} is {found}, not {self}"));
        if found == self { Ok(()) } else { Err(damaged()) }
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

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::Digest as _;
    use std::os::unix::fs::FileExt;

    #[test]
    fn digest_matches_only_the_same_size_and_bytes() {
        let file = tempfile::tempfile().unwrap();
        let sha256 = Sha256(sha2::Sha256::digest(b"abc").into());
        for digest in [Digest::Sha256(sha256), Digest::Blake3(BlobId::of(b"abc"))] {
            file.write_all_at(b"abc", 0).unwrap();
            assert_eq!([2, 3, 4].map(|size| digest.matches(&file, size).unwrap()), [false, true, false]);
            file.write_all_at(b"x", 1).unwrap();
            assert!(!digest.matches(&file, 3).unwrap());
        }
    }
}
