//! The format of a backup in the store, which each worker can read and write: three lines, then the backup file in
//! encrypted parts.
//!
//! ```text
//! recovery key, or secret of the cluster
//!   └─ data key of the CA (line 2 has it for the recovery key)
//!        └─ label (line 3): cluster, log entry, time, store, length
//!             └─ key of this backup
//!                  └─ parts of 1 MiB, each with its number
//! ```
//!
//! So no byte can be changed, moved or taken from another backup, and the date is that of the content. Out of
//! scope: the calls of the store (`stored`).

use crate::store::daily_backup::FOLDER;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use muster_model::access::identity::Authority;
use muster_model::values::rfc3339::rfc3339;
use muster_security::Secrets;
use muster_security::authority::vault::{Key, OVERHEAD_BYTES, WrongKey};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::ops::Range;

/// The three lines are within this many bytes. Only the path of the store can be long.
pub(super) const HEADER_BYTES_MAX: u64 = 16 << 10;
pub(super) const PART_BYTES: u64 = 1 << 20;
const MAGIC: &str = "MUSTER-SEALED-BACKUP ";
const FORMAT: &str = "1";

/// Why an object is not used as a backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("it is not a backup")]
    NotABackup,
    #[error("this program does not know its format")]
    OtherFormat,
    #[error("this recovery key does not open it")]
    OtherKey,
    #[error("it is damaged at byte {0}")]
    Damaged(u64),
    #[error("it has {found} bytes instead of {expected}")]
    Length { found: u64, expected: u64 },
    #[error("it is a copy of {0}")]
    Renamed(String),
    #[error("cluster {cluster_id} has written it into another store, {place}")]
    OtherStore { cluster_id: String, place: String },
    #[error("{0}")]
    Unreadable(String),
}

/// The keys with which a member seals backups.
#[derive(Debug, Clone)]
pub(super) struct ClusterKeys {
    data: Key,
    by_recovery: Vec<u8>,
}

impl ClusterKeys {
    pub(super) fn of(authority: &Authority, secrets: &Secrets) -> Result<Self, WrongKey> {
        let data = secrets.any(|secret| Key::of_cluster(secret).unwrap(&authority.by_secret))?;
        Ok(Self { data, by_recovery: authority.by_recovery.clone() })
    }

    pub(super) fn are_of(&self, authority: &Authority) -> bool {
        self.by_recovery == authority.by_recovery
    }
}

/// What opens a label.
#[derive(Debug, Clone, Copy)]
pub(super) enum Opener<'a> {
    Member(&'a ClusterKeys),
    Recovery(&'a Key),
}

impl Opener<'_> {
    fn data_key(self, by_recovery: &[u8]) -> Result<Key, WrongKey> {
        match self {
            Self::Member(keys) if keys.by_recovery == by_recovery => Ok(keys.data.clone()),
            Self::Member(_) => Err(WrongKey),
            Self::Recovery(key) => key.unwrap(by_recovery),
        }
    }
}

/// What a backup is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Label {
    pub cluster_id: String,
    /// Its last log entry.
    pub index: u64,
    pub created_ms: i64,
    /// The address of the folder into which it was written. The test of a restore has the keys of the original
    /// cluster, but another store.
    pub place: String,
    /// The size of the backup file.
    pub bytes: u64,
}

impl Label {
    /// The only key of the store under which the backup counts.
    pub(super) fn name(&self) -> String {
        format!("{FOLDER}/{}/{}.backup", self.cluster_id, rfc3339(self.created_ms).replace(':', ""))
    }
}

/// The content of line 3.
#[derive(Serialize, Deserialize)]
struct LabelLine {
    label: Label,
    key: String,
}

/// A backup whose label is authentic.
#[derive(Debug, Clone)]
pub(super) struct Sealed {
    pub label: Label,
    key: Key,
    header_bytes: u64,
}

const LABEL: &str = "label of a backup";

fn purpose_of_part(number: u64) -> String {
    format!("part {number} of a backup")
}

impl Sealed {
    /// Seals the bytes of a backup file. The reader has [`Self::size`] bytes, if `file` has those of the label.
    pub(super) fn seal<I>(label: Label, keys: &ClusterKeys, file: I) -> io::Result<(Self, Sealing<I>)> {
        let key = Key::generate();
        let line = serde_json::to_vec(&LabelLine { label: label.clone(), key: key.to_hex() })?;
        let line = STANDARD.encode(keys.data.seal(LABEL, &line).map_err(io::Error::other)?);
        let header = format!("{MAGIC}{FORMAT}\n{}\n{line}\n", STANDARD.encode(&keys.by_recovery));
        let sealed = Self { label, key: key.clone(), header_bytes: header.len() as u64 };
        Ok((sealed, Sealing { file, key, number: 0, plain: Vec::new(), ready: header.into() }))
    }

    /// Opens the label in the first bytes of an object.
    pub(super) fn open(start: &[u8], opener: Opener<'_>) -> Result<Self, Unusable> {
        let rest = start.strip_prefix(MAGIC.as_bytes()).ok_or(Unusable::NotABackup)?;
        let lines: Vec<&[u8]> = rest.splitn(4, |byte| *byte == b'\n').collect();
        if lines[0] != FORMAT.as_bytes() {
            return Err(Unusable::OtherFormat);
        }
        let damaged = Unusable::Damaged(0);
        let [_, by_recovery, line, parts] = lines[..] else { return Err(damaged) };
        let Ok(by_recovery) = STANDARD.decode(by_recovery) else { return Err(damaged) };
        let data = opener.data_key(&by_recovery).map_err(|_| Unusable::OtherKey)?;
        let line = STANDARD.decode(line).ok().and_then(|line| data.open(LABEL, &line).ok());
        let Some(line) = line else { return Err(damaged) };
        let LabelLine { label, key } = serde_json::from_slice(&line).map_err(|_| Unusable::OtherFormat)?;
        let key = Key::from_hex(&key).ok_or(Unusable::OtherFormat)?;
        Ok(Self { label, key, header_bytes: (start.len() - parts.len()) as u64 })
    }

    pub(super) fn parts(&self) -> u64 {
        self.label.bytes.div_ceil(PART_BYTES)
    }

    /// The size of the object.
    pub(super) fn size(&self) -> u64 {
        self.header_bytes + self.label.bytes + self.parts() * OVERHEAD_BYTES
    }

    /// Where a part is in the object.
    pub(super) fn range(&self, number: u64) -> Range<u64> {
        let start = self.header_bytes + number * (PART_BYTES + OVERHEAD_BYTES);
        start..self.size().min(start + PART_BYTES + OVERHEAD_BYTES)
    }

    pub(super) fn open_part(&self, number: u64, part: &[u8]) -> Result<Vec<u8>, Unusable> {
        self.key.open(&purpose_of_part(number), part).map_err(|_| Unusable::Damaged(self.range(number).start))
    }
}

/// The bytes of the object. It holds about one part in memory.
pub(super) struct Sealing<I> {
    file: I,
    key: Key,
    /// The number of the next part.
    number: u64,
    plain: Vec<u8>,
    ready: Bytes,
}

impl<I: Iterator<Item = io::Result<Bytes>>> Sealing<I> {
    /// Empty at the end.
    fn next_part(&mut self) -> io::Result<Bytes> {
        while (self.plain.len() as u64) < PART_BYTES
            && let Some(chunk) = self.file.next()
        {
            self.plain.extend_from_slice(&chunk?);
        }
        let length = self.plain.len().min(PART_BYTES as usize);
        if length == 0 {
            return Ok(Bytes::new());
        }
        let part = self.key.seal(&purpose_of_part(self.number), &self.plain[..length]);
        self.plain.drain(..length);
        self.number += 1;
        part.map(Bytes::from).map_err(io::Error::other)
    }
}

impl<I: Iterator<Item = io::Result<Bytes>>> Read for Sealing<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ready.is_empty() {
            self.ready = self.next_part()?;
        }
        let length = buffer.len().min(self.ready.len());
        self.ready.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
