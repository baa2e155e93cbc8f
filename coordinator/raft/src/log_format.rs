//! The format of a log entry on disk: version, hash of the previous entry, the entry, and its own
//! hash (BLAKE3 over the index and everything before the hash).
//!
//! The hash is the checksum of the entry, and the hash chain reveals replaced or missing entries.
//! Each member chains its own log: after a snapshot, a log starts with [`NO_HASH`].

use muster_format::stored::WriteError;
use std::path::Path;

use openraft::EntryPayload;

use crate::layout;
use crate::types::Entry;
use muster_storage::StorageError;

/// The record format.
const VERSION: u8 = 1;
const HASH_BYTES: usize = 32;
const HEAD_BYTES: usize = 1 + HASH_BYTES;

/// The hash of an entry.
pub type Hash = [u8; HASH_BYTES];

/// The previous hash of the first entry of a log.
pub const NO_HASH: Hash = [0; HASH_BYTES];

/// The key of an entry: its index in big-endian order, so that keys sort like indices.
#[must_use]
pub fn key(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

/// The index in a key.
#[must_use]
pub fn index_of(key: &[u8]) -> Option<u64> {
    key.try_into().ok().map(u64::from_be_bytes)
}

/// The record of an entry, and its hash.
///
/// # Errors
/// Those of postcard.
pub fn encode(entry: &Entry, before: &Hash) -> Result<(Vec<u8>, Hash), WriteError> {
    let batch = if let EntryPayload::Normal(blob) = &entry.payload { blob.0.len() } else { 0 };
    let mut record = Vec::with_capacity(HEAD_BYTES + HASH_BYTES + 128 + batch);
    record.push(VERSION);
    record.extend_from_slice(before);
    let mut record = layout::append_to(record, entry)?;
    let hash = hash(entry.log_id.index, &record);
    record.extend_from_slice(&hash);
    Ok((record, hash))
}

/// A decoded and verified record.
#[derive(Debug)]
pub struct Record {
    pub entry: Entry,
    /// The hash of the previous entry.
    pub before: Hash,
    /// The hash of this entry.
    pub hash: Hash,
}

/// Why a record cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unread {
    /// The record does not contain what was written.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// The record is intact, but its version is unknown to this binary.
    #[error(
        "it was written by a newer version, in format {0}; this binary supports formats up to {VERSION}; \
        start the newer version"
    )]
    Newer(u8),
}

impl Unread {
    /// The storage error for a log with this record at `index`.
    #[must_use]
    pub fn at(self, path: &Path, index: u64) -> StorageError {
        let path = path.to_owned();
        match self {
            Self::Damaged(reason) => StorageError::DamagedEntry { path, index, reason },
            Self::Newer(found) => StorageError::NewerEntry { path, index, found, known: VERSION },
        }
    }
}

/// Reads a record. In every version, the first byte is the version and the last 32 bytes are the
/// checksum of everything before them. A flipped bit is therefore never mistaken for a newer
/// version.
///
/// # Errors
/// Why the record cannot be read.
pub fn decode(index: u64, record: &[u8]) -> Result<Record, Unread> {
    let damaged = |reason| Err(Unread::Damaged(reason));
    if record.len() < HEAD_BYTES + HASH_BYTES {
        return damaged("it is too short");
    }
    let (body, stored) = record.split_at(record.len() - HASH_BYTES);
    let hash = hash(index, body);
    if stored != hash {
        return damaged("its checksum does not match");
    }
    if body[0] > VERSION {
        return Err(Unread::Newer(body[0]));
    }
    if body[0] != VERSION {
        return damaged("its version is unknown");
    }
    let Ok(before) = body[1..HEAD_BYTES].try_into() else { return damaged("it is too short") };
    let Ok(entry) = layout::decode::<Entry>(&body[HEAD_BYTES..]) else {
        return damaged("it does not decode");
    };
    if entry.log_id.index != index {
        return damaged("it lies at another index");
    }
    Ok(Record { entry, before, hash })
}

fn hash(index: u64, body: &[u8]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&index.to_be_bytes());
    hasher.update(body);
    *hasher.finalize().as_bytes()
}

/// A record in the format of a newer version.
#[cfg(test)]
pub fn of_newer(index: u64, record: &[u8]) -> Vec<u8> {
    let mut body = record[..record.len() - HASH_BYTES].to_vec();
    body[0] = VERSION + 1;
    [&body[..], &hash(index, &body)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Blob, LogId};
    use openraft::entry::RaftEntry;

    fn entry(index: u64) -> Entry {
        let leader = openraft::impls::leader_id_std::LeaderId { term: 3, voted_for: 1 };
        let id = LogId::new(openraft::vote::RaftLeaderId::to_committed(&leader), index);
        Entry::new_normal(id, Blob(bytes::Bytes::from_static(b"some command")))
    }

    #[test]
    fn log_record_decodes() {
        let (record, hash) = encode(&entry(7), &[9; 32]).expect("encode");
        let read = decode(7, &record).expect("decode");
        assert_eq!((read.entry, read.before, read.hash), (entry(7), [9; 32], hash));
    }

    #[test]
    fn log_record_detects_flipped_bits_truncation_and_a_wrong_index() {
        let (record, _) = encode(&entry(7), &NO_HASH).expect("encode");
        for bit in 0..record.len() * 8 {
            let mut bad = record.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(7, &bad).is_err(), "bit {bit}");
        }
        for cut in 0..record.len() {
            assert!(decode(7, &record[..cut]).is_err(), "cut at {cut}");
        }
        assert!(decode(8, &record).is_err());
    }

    #[test]
    fn log_record_of_a_newer_version_is_not_damage() {
        let (record, _) = encode(&entry(7), &NO_HASH).expect("encode");
        let unread = decode(7, &of_newer(7, &record)).expect_err("newer");
        assert_eq!(unread, Unread::Newer(VERSION + 1));
        let error = unread.at(Path::new("d/log"), 7);
        assert!(error.to_string().contains("entry 7 of d/log was written by a newer version"), "{error}");
        assert!(error.hint().contains("binary at least as new"));
        let mut flipped = record;
        flipped[0] = VERSION + 1;
        assert!(matches!(decode(7, &flipped), Err(Unread::Damaged(_))), "a flipped bit is");
    }

    #[test]
    fn fuzz_log_entry() {
        muster_fuzz::Fuzz::new("log_entry").golden("raft_log").run(|bytes| {
            // Most damage is found by the checksum, so the bytes also get the one that they need.
            let whole = [bytes, &hash(1_001, bytes)].concat();
            let read = |record: &[u8]| muster_fuzz::result(decode(1_001, record));
            format!("{} {}", read(bytes), read(&whole))
        });
    }
}
