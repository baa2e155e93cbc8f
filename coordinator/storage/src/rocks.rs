//! [`RocksDisk`]: one RocksDB database as a [`Disk`].
//!
//! Durability rules: the write-ahead log is always on, and recovery is strict. After the first
//! failed write, sync or background operation, or the first damaged read, the store rejects every
//! write and sync. A failed fsync is never retried; the process must end. Checkpoints are hard
//! links.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::checkpoint::Checkpoint;
use crate::database::{self, Holes, Kind, family, open_copy, to_io, verify};
use crate::disk::{Change, Disk, Pair, Table};
use crate::error::StorageError;
use crate::install;
use crate::lock::DirLock;
use crate::open_databases::OpenDatabase;
use crate::wal::{self, Cut};
use muster_failpoint::{Point, hit};
use rocksdb::checkpoint::Checkpoint as RocksCheckpoint;
use rocksdb::{DB, Direction, IteratorMode, WriteBatch};
use tokio::sync::watch;

/// The file that makes a directory a database. If it is missing, RocksDB would create a new
/// database over the remaining files.
const CURRENT: &str = "CURRENT";

/// A database that can be replaced as a whole.
#[derive(Debug)]
pub struct RocksDisk {
    db: OpenDatabase,
    path: PathBuf,
    kind: Kind,
    /// The first failure. It is set once and never cleared.
    failure: watch::Sender<Option<String>>,
    checkpoints: AtomicU64,
    cut: Option<Cut>,
    /// Dropped after the database, so that the next holder of the lock finds the database closed.
    _lock: Option<Arc<DirLock>>,
}

/// Whether RocksDB holds writes back because it cannot compact files fast enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteStall {
    /// The rate to which writes are slowed down, in bytes per second. 0 if they are not.
    pub delayed_rate: u64,
    pub is_stopped: bool,
}

impl RocksDisk {
    /// Opens or creates the database `dir`, which no other process uses and which was closed
    /// properly. Finishes the installation of a decided snapshot and removes partly received ones.
    ///
    /// # Errors
    /// The database is in use, damaged or unreadable.
    pub fn open(dir: &Path, kind: Kind) -> Result<Self, StorageError> {
        Self::open_as(dir, kind, None)
    }

    /// Like [`RocksDisk::open`], for the holder of the data directory's lock. Logs with a hole are
    /// truncated there, as needed after a power failure. The truncated part may contain promised
    /// entries; the caller must check that. The lock is held until the database is closed.
    ///
    /// # Errors
    /// Those of [`RocksDisk::open`], except for holes in the logs.
    pub fn recover(dir: &Path, kind: Kind, lock: &Arc<DirLock>) -> Result<Self, StorageError> {
        Self::open_as(dir, kind, Some(lock.clone()))
    }

    /// Like [`RocksDisk::recover`], for a database that must exist. A missing database is an error
    /// and is not created.
    ///
    /// # Errors
    /// Those of [`RocksDisk::recover`], or the database does not exist.
    pub fn recover_existing(dir: &Path, kind: Kind, lock: &Arc<DirLock>) -> Result<Self, StorageError> {
        install::finish(dir).map_err(|error| StorageError::Io { path: dir.to_owned(), error })?;
        let current = dir.join(CURRENT);
        if !current.exists() {
            return Err(StorageError::Missing { path: current });
        }
        Self::recover(dir, kind, lock)
    }

    fn open_as(dir: &Path, kind: Kind, lock: Option<Arc<DirLock>>) -> Result<Self, StorageError> {
        let io = |error| StorageError::Io { path: dir.to_owned(), error };
        if let Some(parent) = dir.parent() {
            fs::create_dir_all(parent).map_err(io)?;
        }
        install::finish(dir).map_err(io)?;
        let holes = if lock.is_some() { Holes::Cut } else { Holes::Refuse };
        let (db, cut) = database::open(dir, kind, holes)?;
        Ok(Self {
            db: OpenDatabase::new(db),
            path: dir.to_owned(),
            kind,
            failure: watch::Sender::new(None),
            checkpoints: AtomicU64::new(0),
            cut,
            _lock: lock,
        })
    }

    /// The first failure. `None` while the store works.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// A copy for [`RocksDisk::verify`], made of links to the same table files.
    ///
    /// # Errors
    /// Disk errors.
    pub fn links(&self) -> io::Result<Checkpoint> {
        self.check()?;
        self.with(|db| self.copy(db))
    }

    /// Compares every block of every table file of `links` with its checksum, without blocking
    /// other operations. Damage makes the store fail.
    ///
    /// # Errors
    /// Damage, with the name of the file.
    pub fn verify(&self, links: &Checkpoint) -> io::Result<()> {
        self.latch_io(open_copy(links.path()).and_then(|db| verify(&db)))
    }

    /// The database's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The part of the logs that was truncated at open. The promised mark decides whether that part
    /// matters.
    #[must_use]
    pub fn cut(&self) -> Option<&Cut> {
        self.cut.as_ref()
    }

    /// A new directory beside the database for a snapshot that is being received. It is removed
    /// with its last handle.
    ///
    /// # Errors
    /// Disk errors.
    pub fn staging(&self) -> io::Result<Checkpoint> {
        let path = self.staging_path();
        fs::create_dir_all(&path)?;
        Ok(Checkpoint::adopt(path))
    }

    fn staging_path(&self) -> PathBuf {
        let number = self.checkpoints.fetch_add(1, Ordering::Relaxed);
        install::with_suffix(&self.path, &format!("partial-{number}"))
    }

    /// Whether writes are held back now. `None` while a snapshot replaces the database.
    #[must_use]
    pub fn write_stall(&self) -> Option<WriteStall> {
        let guard = self.db.try_read()?;
        let db = guard.as_ref()?;
        let value = |property: &str| db.property_int_value(property).ok().flatten();
        Some(WriteStall {
            delayed_rate: value("rocksdb.actual-delayed-write-rate")?,
            is_stopped: value("rocksdb.is-write-stopped")? != 0,
        })
    }

    fn copy(&self, db: &DB) -> io::Result<Checkpoint> {
        let path = self.staging_path();
        let copied = RocksCheckpoint::new(db).and_then(|checkpoint| checkpoint.create_checkpoint(&path));
        self.read(copied)?;
        let copy = Checkpoint::adopt(path);
        wal::drop_unfinished_write(copy.path()).map_err(io::Error::other)?;
        Ok(copy)
    }

    fn check(&self) -> io::Result<()> {
        match &*self.failure.borrow() {
            Some(reason) => {
                let path = self.path.display();
                Err(io::Error::other(format!("{path} failed earlier and is not used again: {reason}")))
            }
            None => Ok(()),
        }
    }

    /// Records the first failure. After a failure, the contents of the disk are unknown.
    fn latch<T>(&self, result: Result<T, rocksdb::Error>) -> io::Result<T> {
        self.latch_io(result.map_err(to_io))
    }

    fn latch_io<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| {
            let text = format!("{}: {error}", self.path.display());
            self.failure.send_if_modified(|failure| {
                let first = failure.is_none();
                if first {
                    tracing::error!(
                        path = %self.path.display(), %error,
                        "storage failed; this member stops; check the disk"
                    );
                    *failure = Some(text.clone());
                }
                first
            });
            io::Error::new(error.kind(), text)
        })
    }

    /// Checks the result of a read. Damage makes the store fail like a failed write, because the
    /// extent of the damage is unknown.
    fn read<T>(&self, result: Result<T, rocksdb::Error>) -> io::Result<T> {
        match result {
            Err(error) if error.kind() == rocksdb::ErrorKind::Corruption => self.latch(Err(error)),
            result => result.map_err(to_io),
        }
    }

    /// Makes the store fail after the first failure of a background operation, such as writing a
    /// table file or syncing a closed log. RocksDB retries these operations, and a repeated fsync
    /// may report success for pages that the kernel has dropped.
    fn check_background(&self, db: &DB) -> io::Result<()> {
        match db.property_int_value("rocksdb.background-errors") {
            Ok(Some(0) | None) => Ok(()),
            Ok(Some(_)) => self.latch_io(Err(io::Error::other(
                "a background write failed; the file LOG in its directory has the reason",
            ))),
            Err(error) => self.latch(Err(error)),
        }
    }

    fn point(&self, log: Point, state: Point) -> io::Result<()> {
        self.latch_io(hit(match self.kind {
            Kind::Log => log,
            Kind::State => state,
        }))
    }

    fn with<T>(&self, act: impl FnOnce(&DB) -> io::Result<T>) -> io::Result<T> {
        let guard = self.db.read();
        match guard.as_ref() {
            Some(db) => act(db),
            None => Err(io::Error::other(format!("{} is not open", self.path.display()))),
        }
    }
}

/// An upper bound for the size of a write batch with these changes.
fn batch_bytes(changes: &[Change]) -> usize {
    /// The most that RocksDB adds to a batch, and to each change.
    const HEAD: usize = 12;
    let size = |change: &Change| match change {
        Change::Put(_, first, second) | Change::DeleteRange(_, first, second) => {
            HEAD + first.len() + second.len()
        }
        Change::Delete(_, key) => HEAD + key.len(),
    };
    HEAD + changes.iter().map(size).sum::<usize>()
}

impl Disk for RocksDisk {
    type Snapshot = Checkpoint;
    const BLOCKS: bool = true;

    fn write(&self, changes: Vec<Change>) -> io::Result<()> {
        self.check()?;
        self.point(Point::LogWriteBefore, Point::StateWriteBefore)?;
        self.with(|db| {
            let (data, meta) = (family(db, Table::Data), family(db, Table::Meta));
            let of = |table: Table| match table {
                Table::Data => data,
                Table::Meta => meta,
            };
            let mut batch = WriteBatch::with_capacity_bytes(batch_bytes(&changes));
            for change in changes {
                match change {
                    Change::Put(table, key, value) => batch.put_cf(of(table), key, value),
                    Change::Delete(table, key) => batch.delete_cf(of(table), key),
                    Change::DeleteRange(table, from, to) => batch.delete_range_cf(of(table), from, to),
                }
            }
            self.latch(db.write(batch))?;
            self.check_background(db)
        })?;
        self.point(Point::LogWriteAfter, Point::StateWriteAfter)
    }

    fn sync(&self) -> io::Result<()> {
        self.check()?;
        self.point(Point::LogSyncBefore, Point::StateSyncBefore)?;
        self.with(|db| {
            self.latch(db.flush_wal(true))?;
            self.check_background(db)
        })?;
        self.point(Point::LogSyncAfter, Point::StateSyncAfter)
    }

    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.with(|db| self.read(db.get_cf(family(db, table), key)))
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()> {
        self.with(|db| {
            for pair in db.iterator_cf(family(db, table), IteratorMode::From(from, Direction::Forward)) {
                let (key, value) = self.read(pair)?;
                if to.is_some_and(|to| key.as_ref() >= to) || !each(&key, &value) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn last(&self, table: Table) -> io::Result<Option<Pair>> {
        self.with(|db| match db.iterator_cf(family(db, table), IteratorMode::End).next() {
            Some(pair) => self.read(pair).map(|(key, value)| Some((key.into_vec(), value.into_vec()))),
            None => Ok(None),
        })
    }

    fn checkpoint(&self) -> io::Result<Checkpoint> {
        hit(Point::SnapshotCheckpointBefore)?;
        let copy = self.with(|db| self.copy(db))?;
        hit(Point::SnapshotCheckpointAfter)?;
        Ok(copy)
    }

    fn read_snapshot<const N: usize>(
        snapshot: &Checkpoint,
        table: Table,
        keys: [&[u8]; N],
    ) -> io::Result<[Option<Vec<u8>>; N]> {
        let db = open_copy(snapshot.path())?;
        let mut values = [const { None }; N];
        for (key, value) in keys.into_iter().zip(&mut values) {
            *value = db.get_cf(family(&db, table), key).map_err(io::Error::other)?;
        }
        Ok(values)
    }

    fn scan_snapshot(snapshot: &Checkpoint, to: &[u8], each: &mut dyn FnMut(&[u8], &[u8])) -> io::Result<()> {
        let db = open_copy(snapshot.path())?;
        verify(&db)?;
        for pair in db.iterator_cf(family(&db, Table::Data), IteratorMode::Start) {
            let (key, value) = pair.map_err(io::Error::other)?;
            if key.as_ref() >= to {
                break;
            }
            each(&key, &value);
        }
        Ok(())
    }

    fn install(&self, snapshot: &Checkpoint) -> io::Result<()> {
        // Before the rename to `.next`, a crash leaves the old store. After it, the next open
        // finishes the installation.
        hit(Point::InstallBefore)?;
        let partial = self.staging_path();
        install::copy_store(snapshot.path(), &partial)?;
        hit(Point::InstallCopied)?;
        let next = install::with_suffix(&self.path, "next");
        let mut guard = self.db.write();
        fs::rename(&partial, &next)?;
        install::sync_parent(&self.path)?;
        hit(Point::InstallDecided)?;
        drop(guard.take());
        let swapped = install::finish_keep(&self.path).and_then(|()| {
            database::open(&self.path, self.kind, Holes::Refuse)
                .map_err(|error| io::Error::other(error.to_string()))
        });
        match swapped {
            Ok((db, _)) => {
                *guard = Some(db);
                hit(Point::InstallOpened)
            }
            Err(error) => self.latch_io(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> Vec<Change> {
        vec![Change::Put(Table::Data, key.into(), value.into())]
    }

    #[test]
    fn checkpoint_replaces_the_store_and_is_removed_with_its_handle() {
        let dir = tempfile::tempdir().expect("dir");
        let a = RocksDisk::open(&dir.path().join("a/state"), Kind::State).expect("open");
        a.write(put("k", "new")).expect("write");
        let copy = a.checkpoint().expect("checkpoint");
        a.write(put("k", "later")).expect("write");
        let b = RocksDisk::open(&dir.path().join("b/state"), Kind::State).expect("open");
        b.write(put("old", "1")).expect("write");
        b.install(&copy).expect("install");
        assert_eq!(b.get(Table::Data, b"k").expect("get"), Some(b"new".to_vec()));
        assert_eq!(b.get(Table::Data, b"old").expect("get"), None);
        b.write(put("k", "newer")).expect("write");
        let [value] = RocksDisk::read_snapshot(&copy, Table::Data, [b"k"]).expect("read");
        assert_eq!(value, Some(b"new".to_vec()));
        let path = copy.path().to_owned();
        drop(copy);
        assert!(!path.exists());
        drop(b);
        let b = RocksDisk::open(&dir.path().join("b/state"), Kind::State).expect("reopen");
        assert_eq!(b.get(Table::Data, b"k").expect("get"), Some(b"newer".to_vec()));
    }

    #[test]
    fn snapshot_received_in_part_is_removed_and_decided_one_used() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("state");
        let disk = RocksDisk::open(&path, Kind::State).expect("open");
        disk.write(put("k", "old")).expect("write");
        let copy = disk.checkpoint().expect("checkpoint");
        install::copy_store(copy.path(), &dir.path().join("saved")).expect("copy");
        disk.write(put("k", "new")).expect("write");
        drop((disk, copy));
        fs::create_dir(dir.path().join("state.partial-7")).expect("half");
        let disk = RocksDisk::open(&path, Kind::State).expect("open");
        assert_eq!(disk.get(Table::Data, b"k").expect("get"), Some(b"new".to_vec()));
        assert!(!dir.path().join("state.partial-7").exists());
        drop(disk);
        fs::rename(dir.path().join("saved"), dir.path().join("state.next")).expect("decide");
        let disk = RocksDisk::open(&path, Kind::State).expect("open");
        assert_eq!(disk.get(Table::Data, b"k").expect("get"), Some(b"old".to_vec()));
    }

    #[test]
    fn write_stall_of_a_new_database_is_none() {
        let dir = tempfile::tempdir().expect("dir");
        let disk = RocksDisk::open(&dir.path().join("log"), Kind::Log).expect("open");
        assert_eq!(disk.write_stall(), Some(WriteStall { delayed_rate: 0, is_stopped: false }));
    }

    #[test]
    fn database_in_use_is_reported_as_locked() {
        let dir = tempfile::tempdir().expect("dir");
        let _held = RocksDisk::open(&dir.path().join("log"), Kind::Log).expect("open");
        assert!(matches!(
            RocksDisk::open(&dir.path().join("log"), Kind::Log),
            Err(StorageError::Locked { .. })
        ));
    }
}
