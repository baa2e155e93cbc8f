//! [`Disk`]: the ordered key-value store below the Raft log and the state, with only the operations
//! that both need.
//!
//! Two types implement it: [`crate::rocks::RocksDisk`] in production, and an in-memory one in the
//! deterministic tests, where a crash drops unsynced writes.

use std::io;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// A table (column family) of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    /// Log entries in `log/`, state rows in `state/`.
    Data,
    /// Data about the data: vote, last applied entry, membership, cluster ID, format.
    Meta,
}

/// One change of an atomic write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets a key.
    Put(Table, Vec<u8>, Vec<u8>),
    /// Removes a key.
    Delete(Table, Vec<u8>),
    /// Removes all keys from the first (inclusive) to the second (exclusive).
    DeleteRange(Table, Vec<u8>, Vec<u8>),
}

/// An ordered key-value store with atomic writes, an explicit sync and point-in-time copies.
///
/// Writes are visible to reads at once. They are durable, in the order written, after the next
/// [`Disk::sync`]. After a failed write or sync, every later write and sync fails too: a failed
/// fsync is never retried.
pub trait Disk: Send + Sync + 'static {
    /// A point-in-time copy of the whole store.
    type Snapshot: Clone + Send + Sync + 'static;

    /// Whether calls may block the thread for milliseconds. False in the deterministic tests.
    const BLOCKS: bool;

    /// Applies all changes or none.
    ///
    /// # Errors
    /// Disk errors. After the first one, every later call fails.
    fn write(&self, changes: Vec<Change>) -> io::Result<()>;

    /// Makes all earlier writes durable.
    ///
    /// # Errors
    /// Disk errors. After the first one, every later call fails.
    fn sync(&self) -> io::Result<()>;

    /// The value of a key.
    ///
    /// # Errors
    /// Disk errors.
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Visits pairs in key order until `each` returns false. The range is `from` (inclusive) to
    /// `to` (exclusive). `None` if there is no upper limit.
    ///
    /// # Errors
    /// Disk errors.
    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()>;

    /// The pair with the greatest key.
    ///
    /// # Errors
    /// Disk errors.
    fn last(&self, table: Table) -> io::Result<Option<Pair>>;

    /// A copy of the store in its current state.
    ///
    /// # Errors
    /// Disk errors.
    fn checkpoint(&self) -> io::Result<Self::Snapshot>;

    /// Reads values of a copy, in the order of `keys`. One call reads all of them, because opening
    /// a copy costs more than reading it.
    ///
    /// # Errors
    /// Disk errors, or the copy is not a store of this format.
    fn read_snapshot<const N: usize>(
        snapshot: &Self::Snapshot,
        table: Table,
        keys: [&[u8]; N],
    ) -> io::Result<[Option<Vec<u8>>; N]>;

    /// Compares a whole copy with its checksums, then visits its data pairs below `to` in key
    /// order.
    ///
    /// # Errors
    /// Disk errors, or the copy is damaged.
    fn scan_snapshot(
        snapshot: &Self::Snapshot,
        to: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]),
    ) -> io::Result<()>;

    /// Replaces the whole store by a copy, durably. After a crash, either the old or the new store
    /// exists.
    ///
    /// # Errors
    /// Disk errors.
    fn install(&self, snapshot: &Self::Snapshot) -> io::Result<()>;
}
