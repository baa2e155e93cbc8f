//! The hashes of files, by their stamps.
//!
//! A hash is remembered only if each later change must give its file another stamp. That holds once the clock of
//! the file system has moved past the file's time of change, before the read begins. On a local disk, that clock is
//! this machine's. The clock of a server may differ by any amount, so its times are never compared with ours: it
//! has moved on if the same stamp was seen long enough ago.

use super::CacheFile;
use super::file_system::{FileSystem, Writers};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::times::Modified;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Names the format of the file.
const TOPIC: &str = "hashes 1";
/// The kernel's clock for files advances at least each 10 ms.
const TICK: Duration = Duration::from_millis(50);
/// For times without a fraction, which count one or two seconds.
const COARSE_TICK: Duration = Duration::from_secs(3);
/// For a file that may have writers. Linux cleans a dirty page within 35 s, and the next write to it sets the time.
const WRITEBACK: Duration = Duration::from_secs(60);
/// Number of saves that an unused record outlasts, because jobs in one folder can leave out different files.
const IDLE_SAVES_MAX: u8 = 8;
/// The bytes that are hashed in the time in which a file is opened, and in which a record is saved.
const FILE_COST: u64 = 32 << 10;
const RECORD_COST: u64 = 128;

/// One version of one file. Programs can restore the time of the last write, but not that of the last change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: Modified,
    changed: Modified,
}

/// What reading a file has shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hashed {
    pub chunks: Vec<BlobId>,
    pub is_lfs_pointer: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Knowledge {
    /// The file had this stamp at this time of this machine.
    Seen(SystemTime),
    Local(Hashed),
    Network(Hashed),
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    knowledge: Knowledge,
    idle_saves: u8,
}

#[derive(Debug, Default)]
struct Records {
    by_stamp: HashMap<Stamp, Record>,
    /// What the next command would have to do again without a save, in bytes.
    unsaved_cost: u64,
}

/// The hashes of the files in one folder. The default is empty, and is never saved.
#[derive(Debug, Default)]
pub struct HashMemory {
    file: Option<CacheFile>,
    records: Mutex<Records>,
    /// By device, because the question is a round trip on a network.
    file_systems: Mutex<HashMap<u64, FileSystem>>,
}

/// The permission to remember what is read from a file from now on.
#[derive(Debug)]
pub(crate) struct Settled {
    stamp: Stamp,
    file_system: FileSystem,
}

impl Stamp {
    pub fn of(meta: &Metadata) -> Self {
        Self {
            device: meta.dev(),
            inode: meta.ino(),
            size: meta.len(),
            modified: crate::read::modified(meta),
            changed: (meta.ctime(), u32::try_from(meta.ctime_nsec()).unwrap_or(0)),
        }
    }

    /// The time of the last change, by the clock of the file system. `None` if it keeps none.
    fn changed_at(&self) -> Option<SystemTime> {
        let seconds = u64::try_from(self.changed.0).ok().filter(|seconds| *seconds > 0)?;
        SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, self.changed.1))
    }

    /// For how long a file must have had this stamp. `None` if no time is enough.
    fn settles_within(&self, writers: Writers) -> Option<Duration> {
        match writers {
            Writers::Present => None,
            Writers::Unknown => Some(WRITEBACK),
            Writers::Absent if self.changed.1 == 0 => Some(COARSE_TICK),
            Writers::Absent => Some(TICK),
        }
    }
}

impl HashMemory {
    /// What this user's earlier commands have learned about the file or folder `subject`.
    #[must_use]
    pub fn of(subject: &Path) -> Self {
        Self::in_file(CacheFile::about(subject, TOPIC))
    }

    fn in_file(file: Option<CacheFile>) -> Self {
        let saved: Vec<(Stamp, Record)> = file.as_ref().and_then(CacheFile::read).unwrap_or_default();
        let aged = |(stamp, record): (Stamp, Record)| {
            (stamp, Record { idle_saves: record.idle_saves.saturating_add(1), ..record })
        };
        let records = Records { by_stamp: saved.into_iter().map(aged).collect(), unsaved_cost: 0 };
        Self { file, records: Mutex::new(records), file_systems: Mutex::default() }
    }

    /// Writes what is new to the cache folder, unless it is so little that reading it again is faster.
    pub fn save(&self) {
        let mut records = self.records.lock();
        if let Some(file) = &self.file
            && records.unsaved_cost > RECORD_COST * records.by_stamp.len() as u64
        {
            records.unsaved_cost = 0;
            let kept = records.by_stamp.iter().filter(|(_, record)| record.idle_saves <= IDLE_SAVES_MAX);
            file.write(&kept.collect::<Vec<_>>());
        }
    }

    /// Forgets a file whose bytes have turned out to differ from its hashes.
    pub fn forget(&self, path: &Path) {
        let Ok(meta) = path.symlink_metadata() else { return };
        let mut records = self.records.lock();
        if records.by_stamp.remove(&Stamp::of(&meta)).is_some() {
            // A wrong hash must not stay in the file.
            records.unsaved_cost = u64::MAX;
        }
    }

    /// The content of the file with this stamp. `is_open`: the stamp is that of an open file. Otherwise, a client
    /// of a network may show the attributes of a minute ago.
    pub(crate) fn recall(&self, stamp: Stamp, is_open: bool) -> Option<Hashed> {
        let mut records = self.records.lock();
        let record = records.by_stamp.get_mut(&stamp)?;
        record.idle_saves = 0;
        match &record.knowledge {
            Knowledge::Local(hashed) => Some(hashed.clone()),
            Knowledge::Network(hashed) if is_open => Some(hashed.clone()),
            Knowledge::Network(_) | Knowledge::Seen(_) => None,
        }
    }

    /// Call it before `file` is read, with a stamp that is older than `now`.
    pub(crate) fn settled(&self, file: &File, stamp: Stamp, now: SystemTime) -> Option<Settled> {
        self.file.as_ref()?;
        let file_system =
            *self.file_systems.lock().entry(stamp.device).or_insert_with(|| FileSystem::of(file));
        let writers = if file_system == FileSystem::Local { Writers::of(file) } else { Writers::Unknown };
        self.settled_on(file_system, stamp, writers, now)
    }

    fn settled_on(
        &self,
        file_system: FileSystem,
        stamp: Stamp,
        writers: Writers,
        now: SystemTime,
    ) -> Option<Settled> {
        let changed = stamp.changed_at()?;
        let since = match file_system {
            FileSystem::Unreliable => return None,
            FileSystem::Local | FileSystem::Overlay if changed <= now => changed,
            // A time in the future is one of another clock, too.
            FileSystem::Local | FileSystem::Overlay | FileSystem::Network => self.first_seen(stamp, now),
        };
        let age = now.duration_since(since).ok()?;
        (age >= stamp.settles_within(writers)?).then_some(Settled { stamp, file_system })
    }

    fn first_seen(&self, stamp: Stamp, now: SystemTime) -> SystemTime {
        if let Some(Record { knowledge: Knowledge::Seen(seen), .. }) =
            self.records.lock().by_stamp.get(&stamp)
        {
            return *seen;
        }
        self.insert(stamp, Knowledge::Seen(now));
        now
    }

    /// `after`: the stamp of the file after it was read.
    pub(crate) fn remember(&self, settled: &Settled, after: Stamp, hashed: Hashed) {
        if after == settled.stamp {
            let is_local = settled.file_system != FileSystem::Network;
            self.insert(after, if is_local { Knowledge::Local(hashed) } else { Knowledge::Network(hashed) });
        }
    }

    fn insert(&self, stamp: Stamp, knowledge: Knowledge) {
        let mut records = self.records.lock();
        records.by_stamp.insert(stamp, Record { knowledge, idle_saves: 0 });
        records.unsaved_cost = records.unsaved_cost.saturating_add(stamp.size).saturating_add(FILE_COST);
    }
}

#[cfg(test)]
#[path = "hashes_test.rs"]
mod tests;
