//! openraft's state machine, based on a [`Machine`] and a [`Disk`]. `applier` applies the entries.
//!
//! A snapshot is a copy of the store. Its metadata is read from the copy, never from memory. The
//! digest of the rows is compared at every start and before a snapshot is installed.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Instant;

use crate::applier::{Applier, Committed};
use crate::layout::{self, Encoded};
use crate::long_work::{LONG, aside};
use crate::machine::{ChangedRows, Machine, Rows};
use crate::types::{Entry, LogId, Membership, SnapshotMeta, Tokio, Types};
use futures::{Stream, StreamExt};
use muster_failpoint::{Point, hit};
use muster_storage::{Change, Digest, Disk, FORMAT, StorageError, Table};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime, EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

const FORMAT_KEY: &[u8] = b"format";
pub(crate) const CLUSTER: &[u8] = b"cluster";
pub(crate) const APPLIED: &[u8] = b"applied";
pub(crate) const MEMBERSHIP: &[u8] = b"membership";
/// Key of the [`Digest`] of the rows. Code that changes rows without this module must remove the
/// digest, which disables the comparison.
pub const DIGEST: &[u8] = b"digest";

/// Maximum number of entries whose rows are written together.
const ENTRIES_A_WRITE: usize = 512;
/// Entries of this size, bytes, take long to apply. They may be the registrations of a hundred workers.
const LONG_BYTES: usize = 128 << 10;

type Snapshot<D> = openraft::Snapshot<
    <<Types<(), Tokio> as openraft::RaftTypeConfig>::LeaderId as openraft::vote::RaftLeaderId>::Committed,
    u64,
    openraft::BasicNode,
    <D as Disk>::Snapshot,
>;

/// The rows of a store.
pub struct DiskRows<D>(pub Arc<D>);

impl<D: Disk> Rows for DiskRows<D> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(Table::Data, key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()> {
        self.0.scan(Table::Data, from, to, each)
    }
}

struct Shared<D: Disk> {
    disk: Arc<D>,
    cluster: String,
    /// The newest snapshot, created here or received.
    snapshot: Mutex<Option<(SnapshotMeta, D::Snapshot)>>,
    /// Held while a snapshot is built or the state is replaced, so that no snapshot has the old state.
    copying: Mutex<()>,
}

/// The state machine.
pub struct StateMachine<M, R, D: Disk> {
    shared: Arc<Shared<D>>,
    applier: Arc<Mutex<Applier<M, D>>>,
    /// Whether the last entries took long. Small ones can too, such as the reports of a large gang.
    was_slow: bool,
    runtime: std::marker::PhantomData<fn() -> R>,
}

impl<M: Machine, R: AsyncRuntime, D: Disk> StateMachine<M, R, D> {
    /// Opens the state: checks its owner and rebuilds the machine from its rows. `path` is used in
    /// messages.
    ///
    /// # Errors
    /// The store belongs to another cluster, has a newer format, or its rows cannot be read.
    pub fn open(
        disk: Arc<D>,
        machine: Arc<RwLock<M>>,
        cluster: &str,
        path: &Path,
    ) -> Result<Self, StorageError> {
        let io = |error| StorageError::Io { path: path.to_owned(), error };
        hit(Point::StateOpen).map_err(io)?;
        check_owner(
            disk.get(Table::Meta, FORMAT_KEY).map_err(io)?,
            disk.get(Table::Meta, CLUSTER).map_err(io)?,
            cluster,
            path,
        )?;
        if disk.get(Table::Meta, CLUSTER).map_err(io)?.is_none() {
            disk.write(vec![
                Change::Put(Table::Meta, FORMAT_KEY.to_vec(), FORMAT.to_be_bytes().to_vec()),
                Change::Put(Table::Meta, CLUSTER.to_vec(), cluster.as_bytes().to_vec()),
            ])
            .map_err(io)?;
        }
        let applier = Applier::open(disk.clone(), machine).map_err(|error| StorageError::DamagedState {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        let shared =
            Shared { disk, cluster: cluster.to_owned(), snapshot: Mutex::new(None), copying: Mutex::new(()) };
        Ok(Self {
            shared: Arc::new(shared),
            applier: Arc::new(Mutex::new(applier)),
            was_slow: false,
            runtime: std::marker::PhantomData,
        })
    }

    /// A handle of the same state, which Raft owns.
    pub(crate) fn downgrade(&self) -> WeakStateMachine<M, D> {
        WeakStateMachine { shared: Arc::downgrade(&self.shared), applier: Arc::downgrade(&self.applier) }
    }

    /// Another handle holds the lock only while it replaces the state or stores a verdict.
    pub(crate) fn applier(&self) -> MutexGuard<'_, Applier<M, D>> {
        self.applier.try_lock().unwrap_or_else(|| aside(|| self.applier.lock()))
    }

    /// Watches the index of the last applied entry.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<u64> {
        self.applier().progress.subscribe()
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> Option<LogId> {
        self.applier().applied
    }

    /// Changes the rows of a copy that no other member has. `change` gets the index of its last entry.
    ///
    /// # Errors
    /// Disk errors.
    pub fn migrate_copy(&self, change: impl FnOnce(&mut M, u64) -> ChangedRows) -> io::Result<()> {
        self.applier().migrate(None, change)
    }

    /// Replaces the state by an older copy of another member, and applies the entries since then again, so
    /// that Raft sees no change. `entries` reads them, from and to an index.
    pub(crate) fn replace(
        &self,
        copy: D::Snapshot,
        entries: impl FnOnce(u64, u64) -> io::Result<Vec<Entry>>,
    ) -> Result<(), NotReplaced> {
        let meta = read_meta::<D>(&copy, &self.shared.cluster).map_err(NotReplaced::Unchanged)?;
        let end = meta.last_log_id.map_or(0, |last| last.index);
        let _copying = self.shared.copying.lock();
        let mut applier = self.applier.lock();
        let since = entries(end + 1, applier.index()).map_err(NotReplaced::Unchanged)?;
        if end + since.len() as u64 != applier.index() {
            let reason = format!("the log does not continue the copy, which ends at entry {end}");
            return Err(NotReplaced::Unchanged(io::Error::other(reason)));
        }
        applier.install(&copy).map_err(NotReplaced::Broken)?;
        *self.shared.snapshot.lock() = Some((meta, copy));
        let since = since.into_iter().map(|entry| Ok((entry, None))).collect();
        applier.apply::<R>(since).map_err(NotReplaced::Broken)
    }

    fn bytes_of(chunk: &[Committed<M, R>]) -> usize {
        let sizes = chunk.iter().flatten().map(|(entry, _)| match &entry.payload {
            EntryPayload::Normal(blob) => blob.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        sizes.sum()
    }
}

/// Does not keep the state machine, so that those who watch it learn of its end.
pub(crate) struct WeakStateMachine<M, D: Disk> {
    shared: Weak<Shared<D>>,
    applier: Weak<Mutex<Applier<M, D>>>,
}

impl<M, D: Disk> WeakStateMachine<M, D> {
    /// `None` after Raft has stopped.
    pub fn upgrade(&self) -> Option<StateMachine<M, Tokio, D>> {
        let shared = self.shared.upgrade()?;
        let applier = self.applier.upgrade()?;
        Some(StateMachine { shared, applier, was_slow: false, runtime: std::marker::PhantomData })
    }
}

/// Why a state was not replaced.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotReplaced {
    /// Another copy may work.
    #[error(transparent)]
    Unchanged(io::Error),
    /// The state is not at the position that Raft knows, so the member has to stop.
    #[error(transparent)]
    Broken(io::Error),
}

pub(crate) fn put<T: Encoded>(key: &[u8], value: &T) -> io::Result<Change> {
    Ok(Change::Put(Table::Meta, key.to_vec(), layout::encode(value).map_err(io::Error::other)?))
}

pub(crate) fn read<T: Encoded>(bytes: Option<Vec<u8>>) -> io::Result<Option<T>> {
    bytes.map(|bytes| layout::decode(&bytes).map_err(io::Error::other)).transpose()
}

/// Checks that the rows are those that were written. A store without a digest is accepted.
pub(crate) fn compare(stored: Option<Vec<u8>>, found: &Digest) -> io::Result<()> {
    match stored {
        Some(stored) if stored != found.bytes() => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "rows are missing or changed: the digest differs"))
        }
        _ => Ok(()),
    }
}

/// Verifies a whole copy: every block against its checksum, and the rows against their digest. A
/// received copy is verified before it replaces the intact old store. Checksums of the transfer do
/// not detect damage on the sender's disk.
///
/// # Errors
/// The copy is damaged.
pub fn check_copy<M: Machine, D: Disk>(copy: &D::Snapshot) -> io::Result<()> {
    let mut digest = Digest::default();
    D::scan_snapshot(copy, M::DIGEST_BELOW, &mut |key, value| digest.set(key, Some(value)))?;
    let [stored] = D::read_snapshot(copy, Table::Meta, [DIGEST])?;
    compare(stored, &digest)
}

fn check_owner(
    format: Option<Vec<u8>>,
    owner: Option<Vec<u8>>,
    cluster: &str,
    path: &Path,
) -> Result<(), StorageError> {
    if let Some(bytes) = format {
        let found = bytes.as_slice().try_into().map(u32::from_be_bytes).unwrap_or(u32::MAX);
        if found > FORMAT {
            return Err(StorageError::NewerFormat { path: path.to_owned(), found, known: FORMAT });
        }
    }
    match owner {
        Some(owner) if owner != cluster.as_bytes() => Err(StorageError::OtherCluster {
            path: path.to_owned(),
            found: String::from_utf8_lossy(&owner).into_owned(),
            expected: cluster.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Runs a function that may block: on the runtime's blocking threads, or in place if the disk does
/// not block.
async fn blocking<R: AsyncRuntime, D: Disk, T: Send + 'static>(
    act: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if D::BLOCKS { R::spawn_blocking(act).await? } else { act() }
}

impl<M: Machine, R: AsyncRuntime, D: Disk> RaftStateMachine<Types<M::Replies, R>> for StateMachine<M, R, D> {
    type SnapshotData = D::Snapshot;
    type SnapshotBuilder = Builder<R, D>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        let applier = self.applier();
        Ok((applier.applied, applier.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types<M::Replies, R>>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(ENTRIES_A_WRITE);
        while let Some(chunk) = chunks.next().await {
            let is_long = self.was_slow || Self::bytes_of(&chunk) > LONG_BYTES;
            let began = Instant::now();
            let apply = || self.applier().apply::<R>(chunk);
            let applied = if is_long { aside(apply) } else { apply() };
            applied?;
            self.was_slow = began.elapsed() > LONG;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder<R, D> {
        Builder { shared: self.shared.clone(), runtime: std::marker::PhantomData }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: D::Snapshot,
    ) -> Result<(), io::Error> {
        let shared = self.shared.clone();
        let found = read_meta::<D>(&snapshot, &shared.cluster)?;
        if found != *meta {
            return Err(io::Error::other(format!(
                "the metadata of a snapshot is {found}, but its sender announced {meta}"
            )));
        }
        let mut applier = self.applier();
        aside(|| applier.install(&snapshot))?;
        *shared.snapshot.lock() = Some((found, snapshot));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<D>>, io::Error> {
        Ok(self.shared.snapshot.lock().clone().map(|(meta, snapshot)| openraft::Snapshot { meta, snapshot }))
    }
}

/// Builds a snapshot while further entries are applied.
pub struct Builder<R, D: Disk> {
    shared: Arc<Shared<D>>,
    runtime: std::marker::PhantomData<fn() -> R>,
}

impl<A: crate::machine::Answer, R: AsyncRuntime, D: Disk> RaftSnapshotBuilder<Types<A, R>> for Builder<R, D> {
    type SnapshotData = D::Snapshot;

    async fn build_snapshot(&mut self) -> Result<Snapshot<D>, io::Error> {
        let shared = self.shared.clone();
        blocking::<R, D, _>(move || {
            let _copying = shared.copying.lock();
            let snapshot = shared.disk.checkpoint()?;
            let meta = read_meta::<D>(&snapshot, &shared.cluster)?;
            *shared.snapshot.lock() = Some((meta.clone(), snapshot.clone()));
            Ok(openraft::Snapshot { meta, snapshot })
        })
        .await
    }
}

/// The membership as of the last applied entry.
pub(crate) fn read_membership<D: Disk>(disk: &D) -> io::Result<Membership> {
    Ok(read(disk.get(Table::Meta, MEMBERSHIP)?)?.unwrap_or_default())
}

pub(crate) fn read_meta<D: Disk>(snapshot: &D::Snapshot, cluster: &str) -> io::Result<SnapshotMeta> {
    let keys = [FORMAT_KEY, CLUSTER, APPLIED, MEMBERSHIP];
    let [format, owner, applied, membership] = D::read_snapshot(snapshot, Table::Meta, keys)?;
    check_owner(format, owner, cluster, Path::new("the snapshot"))
        .map_err(|error| io::Error::other(error.to_string()))?;
    Ok(SnapshotMeta { last_log_id: read(applied)?, last_membership: read(membership)?.unwrap_or_default() })
}
