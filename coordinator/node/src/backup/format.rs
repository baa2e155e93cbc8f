//! The format of a backup file: a magic value and the format version, then records. Each record has
//! a kind, a length, a body and a checksum.
//!
//! The checksum of a record includes the previous checksum, so the last one covers the whole file.
//! A changed byte or a missing, exchanged or added record therefore breaks the chain at that
//! position.

use bytes::Bytes;
use muster_raft::snapshot::{self, Part};
use muster_storage::Checkpoint;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::io;

/// The newest format that this binary reads, and the one that it writes.
pub const FORMAT: u32 = 1;

pub(super) const MAGIC: &[u8; 14] = b"MUSTER-BACKUP\n";
pub(super) const PREAMBLE_BYTES: usize = MAGIC.len() + 4;
/// Kind and length.
pub(super) const RECORD_HEAD_BYTES: usize = 5;
pub(super) const HASH_BYTES: usize = 32;
/// Maximum size of a record's body: a part of a file, and its name.
pub(super) const BODY_BYTES_MAX: usize = snapshot::PART_BYTES + 4096;

pub(super) const HEAD: u8 = b'H';
pub(super) const FILE: u8 = b'F';
pub(super) const END: u8 = b'E';

/// The metadata of a backup, stored as JSON in its first record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Head {
    pub cluster_id: String,
    /// The ID of the member that wrote the backup.
    pub member: u64,
    /// The index of the last log entry in the backup. `term` is the term of that entry.
    pub index: u64,
    pub term: u64,
    /// Time of creation (RFC 3339).
    pub created: String,
    /// Version of the binary that wrote the backup.
    pub version: String,
    /// URL of the object store with the blobs and logs of the jobs. They are not part of the
    /// backup.
    pub store_url: String,
    pub files: u64,
    /// Size of all files in bytes.
    pub size: u64,
}

/// The chain of checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Chain(pub blake3::Hash);

impl Chain {
    pub(super) fn start(preamble: &[u8]) -> Self {
        Self(blake3::hash(preamble))
    }

    pub(super) fn next(self, head: &[u8], body: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.0.as_bytes()).update(head).update(body);
        Self(hasher.finalize())
    }
}

/// The first bytes of a backup file.
pub(super) fn preamble() -> Vec<u8> {
    [MAGIC.as_slice(), &FORMAT.to_be_bytes()].concat()
}

fn record(chain: &mut Chain, kind: u8, body: &[u8]) -> Bytes {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut bytes = Vec::with_capacity(RECORD_HEAD_BYTES + body.len() + HASH_BYTES);
    bytes.push(kind);
    bytes.extend_from_slice(&length.to_be_bytes());
    *chain = chain.next(&bytes, body);
    bytes.extend_from_slice(body);
    bytes.extend_from_slice(chain.0.as_bytes());
    bytes.into()
}

/// Converts a copy of the state to the bytes of a backup. Passes them to `each` in pieces, together
/// with the approximate total size, until `each` returns false.
///
/// # Errors
/// Disk errors.
pub fn write(files: &Checkpoint, head: Head, mut each: impl FnMut(u64, Bytes) -> bool) -> io::Result<()> {
    let mut head = head;
    (head.files, head.size) = (0, 0);
    for entry in std::fs::read_dir(files.path())? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            head.files += 1;
            head.size += entry.metadata()?.len();
        }
    }
    // The records add a few bytes per MiB.
    let total = head.size + (head.size >> 20) * 128 + head.files * 256;
    let preamble = preamble();
    let mut chain = Chain::start(&preamble);
    let body = serde_json::to_vec(&head).map_err(io::Error::other)?;
    let first = record(&mut chain, HEAD, &body);
    if !each(total, [&preamble[..], &first[..]].concat().into()) {
        return Ok(());
    }
    snapshot::read(files, |part| {
        let bytes = match part {
            Part::File(file) => record(&mut chain, FILE, &file.encode_to_vec()),
            Part::End(end) => record(&mut chain, END, &end.encode_to_vec()),
        };
        each(total, bytes)
    })
}
