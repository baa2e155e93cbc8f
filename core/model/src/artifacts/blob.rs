//! Content addresses: a blob is named by the BLAKE3 hash of its bytes, so it is immutable and is
//! never sent twice.

use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// The BLAKE3-256 digest of a blob. Displayed as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, Stored)]
pub struct BlobId(pub [u8; 32]);

impl BlobId {
    /// The id of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }

    /// Key of the blob in the object store, relative to `store.url`.
    #[must_use]
    pub fn store_key(&self) -> String {
        let hex = self.to_string();
        format!("blobs/{}/{hex}", &hex[..2])
    }
}

/// The order of the bytes. The first eight nearly always decide, which spares sets of IDs their calls of `memcmp`.
impl Ord for BlobId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |id: &Self| id.0.first_chunk().copied().map(u64::from_be_bytes);
        head(self).cmp(&head(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for BlobId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}…", &self.to_string()[..12])
    }
}

/// The text is not 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid blob ID: expected 64 hexadecimal digits")]
pub struct BadBlobId;

impl FromStr for BlobId {
    type Err = BadBlobId;

    fn from_str(s: &str) -> Result<Self, BadBlobId> {
        if s.len() != 64 || !s.is_ascii() {
            return Err(BadBlobId);
        }
        let mut id = [0; 32];
        for (i, byte) in id.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&s[2 * i..2 * i + 2], 16).map_err(|_| BadBlobId)?;
        }
        Ok(Self(id))
    }
}

/// Key of the captured output of a rank of an attempt in the object store. `stream` is `stdout` or
/// `stderr`.
#[must_use]
pub fn log_key(job: u64, task: u32, index: u32, attempt: u32, rank: u32, stream: &str) -> String {
    match rank {
        0 => format!("logs/{job}/{task}/{index}/{attempt}.{stream}"),
        _ => format!("logs/{job}/{task}/{index}/{attempt}.rank{rank}.{stream}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blob_ids_have_the_order_of_their_bytes() {
        let ids = [0, 1, 7, 8, 31].map(|at| BlobId(std::array::from_fn(|place| u8::from(place == at))));
        for a in &ids {
            assert!(ids.iter().all(|b| a.cmp(b) == a.0.cmp(&b.0)));
        }
    }
}
