//! The Raft log and the vote on a [`Disk`]. Entries are appended in one write, chained by hash,
//! verified when read, and synced in groups.
//!
//! Recent entries also stay in memory, up to a limit, because replication and apply read them right
//! after the write.

mod tail;

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use self::tail::{COMMITTED, PURGED, Tail, VOTE, put_meta, read_meta, read_tail, weight};
use crate::log_format::{self, Hash, NO_HASH};
use crate::machine::Answer;
use crate::sync::{Syncer, Wake};
use crate::types::{Entry, LogId, Types, Vote, ballot, promise};
use futures::{Stream, StreamExt, stream};
use muster_failpoint::{Point, hit};
use muster_storage::{Ballot, Change, Disk, Mark, Promise, StorageError, Table};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, OptionalSend, RaftLogReader};
use parking_lot::Mutex;

/// Limit for the entries of one replication read, in bytes. It is far below the size limit of a
/// message, even with one more large entry.
const READ_BYTES: usize = 1 << 20;
/// Limit for the records of one write, in bytes, unless a single one is larger. RocksDB writes more
/// than its buffer has in pieces, see `storage/database.rs`.
const WRITE_BYTES: usize = 8 << 20;
/// Number of entries per read while applying the log.
const APPLY_ENTRIES: u64 = 256;

struct Inner<A: Answer, R: AsyncRuntime, D> {
    disk: Arc<D>,
    tail: Mutex<Tail>,
    /// The term of the vote. It is readable without the lock of `tail`, which is held during disk
    /// writes.
    term: AtomicU64,
    written: Arc<AtomicU64>,
    syncer: Arc<Syncer<Types<A, R>, D>>,
    wake: Option<Wake>,
    /// Makes the state durable. Called before applied entries are purged.
    sync_state: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
    runtime: PhantomData<fn() -> R>,
}

/// The log. Clones read the same log.
pub struct LogStore<A: Answer, R: AsyncRuntime, D>(Arc<Inner<A, R, D>>);

impl<A: Answer, R: AsyncRuntime, D> Clone for LogStore<A, R, D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// What a log needs to be opened.
pub struct Open<D> {
    /// The disk of the log.
    pub disk: Arc<D>,
    /// The promised mark.
    pub mark: Arc<dyn Mark>,
    /// Makes the state durable.
    pub sync_state: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
    /// Wakes the task that runs sync rounds. `None` if the thread of [`crate::sync::spawn`] runs
    /// them.
    pub wake: Option<Wake>,
}

impl<A: Answer, R: AsyncRuntime, D: Disk> LogStore<A, R, D> {
    /// Opens the log and verifies every entry and the hash chain. `path` is used in messages.
    ///
    /// # Errors
    /// The disk cannot be read, an entry is damaged, or entries are missing.
    pub fn open(open: Open<D>, path: &Path) -> Result<Self, StorageError> {
        let tail = read_tail(&*open.disk, path)?;
        let syncer = Arc::new(Syncer::new(open.disk.clone(), open.mark));
        Ok(Self(Arc::new(Inner {
            disk: open.disk,
            term: AtomicU64::new(tail.vote.as_ref().map_or(0, |vote| ballot(vote).term)),
            tail: Mutex::new(tail),
            written: Arc::default(),
            syncer,
            wake: open.wake,
            sync_state: open.sync_state,
            runtime: PhantomData,
        })))
    }

    /// The queue of writes that wait for a sync. Its rounds must be run.
    #[must_use]
    pub fn syncer(&self) -> Arc<Syncer<Types<A, R>, D>> {
        self.0.syncer.clone()
    }

    /// The disk of the log.
    #[must_use]
    pub fn disk(&self) -> Arc<D> {
        self.0.disk.clone()
    }

    /// The last entry of the log.
    #[must_use]
    pub fn last(&self) -> Option<Promise> {
        self.0.tail.lock().last.as_ref().map(promise)
    }

    /// The index of the first entry, or of the next one if the log has no entries. Only valid for a
    /// log that was just opened.
    #[must_use]
    pub fn begins(&self) -> u64 {
        self.0.tail.lock().begins
    }

    /// Whether entries were ever removed from the beginning. If so, the state cannot be rebuilt
    /// from the log alone.
    #[must_use]
    pub fn is_purged(&self) -> bool {
        let tail = self.0.tail.lock();
        tail.purged.is_some() || tail.begins > 0
    }

    /// The stored vote.
    #[must_use]
    pub fn vote(&self) -> Option<Ballot> {
        self.0.tail.lock().vote.as_ref().map(ballot)
    }

    /// The greatest term in which this member has voted or followed a leader. It is updated before
    /// other members receive the vote.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.0.term.load(Ordering::SeqCst)
    }

    /// The size of all records that were written since the log was opened, in bytes.
    #[must_use]
    pub fn written(&self) -> Arc<AtomicU64> {
        self.0.written.clone()
    }

    fn queue(&self, callback: IOFlushed<Types<A, R>>, promise: Option<Promise>, vote: Option<Ballot>) {
        self.0.syncer.push(callback, promise, vote);
        if let Some(wake) = &self.0.wake {
            wake();
        }
    }

    /// Entries from `start` (inclusive) to `end` (exclusive), up to about `bytes` bytes. Returns at
    /// least one entry if there is any.
    pub(crate) fn read(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        let mut taken = 0;
        {
            let tail = self.0.tail.lock();
            if let Some(first) = tail.recent.front().map(|entry| entry.log_id.index)
                && start >= first
            {
                let skip = usize::try_from(start - first).unwrap_or(usize::MAX);
                let count = usize::try_from(end - start).unwrap_or(usize::MAX);
                return Ok(tail
                    .recent
                    .iter()
                    .skip(skip)
                    .take(count)
                    .take_while(|entry| {
                        let more = taken < bytes;
                        taken += weight(entry);
                        more
                    })
                    .cloned()
                    .collect());
            }
        }
        let mut entries: Vec<Entry> = Vec::new();
        let mut before: Option<Hash> = None;
        let mut damage = None;
        self.0.disk.scan(
            Table::Data,
            &log_format::key(start),
            Some(&log_format::key(end)),
            &mut |key, value| {
                if taken >= bytes {
                    return false;
                }
                let index = log_format::index_of(key).unwrap_or_default();
                match log_format::decode(index, value) {
                    Ok(read) if before.is_none_or(|before| before == read.before) => {
                        before = Some(read.hash);
                        taken += weight(&read.entry);
                        entries.push(read.entry);
                        true
                    }
                    Ok(_) => {
                        damage = Some(format!("log entry {index} does not continue the previous entry"));
                        false
                    }
                    Err(reason) => {
                        damage = Some(format!("cannot read log entry {index}: {reason}"));
                        false
                    }
                }
            },
        )?;
        match damage {
            Some(damage) => Err(io::Error::new(io::ErrorKind::InvalidData, damage)),
            None => Ok(entries),
        }
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl<A: Answer, R: AsyncRuntime, D: Disk> RaftLogReader<Types<A, R>> for LogStore<A, R, D> {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, READ_BYTES)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let log = self.clone();
        stream::unfold(Some(start), move |next| {
            let log = log.clone();
            async move {
                let next = next?;
                match log.read(next, end.min(next.saturating_add(APPLY_ENTRIES)), READ_BYTES) {
                    // Applying entries after a hole would silently make this member's state differ
                    // from the others.
                    Ok(entries) if entries.first().is_some_and(|entry| entry.log_id.index != next) => {
                        let hole = format!("log entry {next} is missing, but later entries exist");
                        Some((vec![Err(io::Error::new(io::ErrorKind::InvalidData, hole))], None))
                    }
                    Ok(entries) => {
                        let after = entries.last()?.log_id.index + 1;
                        Some((entries.into_iter().map(Ok).collect::<Vec<_>>(), Some(after)))
                    }
                    Err(error) => Some((vec![Err(error)], None)),
                }
            }
        })
        .map(stream::iter)
        .flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.0.tail.lock().vote)
    }
}

impl<A: Answer, R: AsyncRuntime, D: Disk> RaftLogStorage<Types<A, R>> for LogStore<A, R, D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types<A, R>>, io::Error> {
        let tail = self.0.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        hit(Point::VoteBefore)?;
        self.0.disk.write(vec![put_meta(VOTE, vote)?])?;
        hit(Point::VoteWritten)?;
        let (sender, receiver) = Types::<A, R>::oneshot();
        self.queue(IOFlushed::signal(sender), None, Some(ballot(vote)));
        match receiver.await {
            Ok(result) => result?,
            Err(_) => return Err(io::Error::other("the sync thread of the log has ended")),
        }
        self.0.tail.lock().vote = Some(*vote);
        self.0.term.fetch_max(ballot(vote).term, Ordering::SeqCst);
        hit(Point::VoteSaved)
    }

    /// Keeps the committed log ID for the next append. It only reduces the number of entries that
    /// are applied again after a restart.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.0.tail.lock().committed = committed;
        hit(Point::CommittedSave)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.0.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<A, R>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        hit(Point::AppendBefore)?;
        let promised = {
            let mut tail = self.0.tail.lock();
            let (mut changes, mut bytes) = (Vec::new(), 0);
            let mut hash = tail.hash;
            let entries: Vec<Entry> = entries.into_iter().collect();
            for entry in &entries {
                let (record, next) = log_format::encode(entry, &hash).map_err(io::Error::other)?;
                if bytes + record.len() > WRITE_BYTES && bytes > 0 {
                    // After a crash in between, the log ends earlier. Nothing was promised yet.
                    self.0.disk.write(std::mem::take(&mut changes))?;
                    bytes = 0;
                }
                bytes += record.len();
                self.0.written.fetch_add(record.len() as u64, Ordering::Relaxed);
                changes.push(Change::Put(Table::Data, log_format::key(entry.log_id.index), record));
                hash = next;
            }
            if tail.committed != tail.committed_stored {
                changes.push(put_meta(COMMITTED, &tail.committed)?);
            }
            self.0.disk.write(changes)?;
            tail.committed_stored = tail.committed;
            tail.hash = hash;
            for entry in entries {
                tail.last = Some(entry.log_id);
                tail.remember(entry);
            }
            tail.last.as_ref().map(promise)
        };
        self.queue(callback, promised, None);
        hit(Point::AppendAfter)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        if self.0.tail.lock().last <= last {
            return Ok(());
        }
        hit(Point::TruncateBefore)?;
        self.0.syncer.lower(last.as_ref().map(promise).unwrap_or_default())?;
        hit(Point::TruncateMarkLowered)?;
        let mut tail = self.0.tail.lock();
        let next = last.as_ref().map_or(0, |last| last.index + 1);
        self.0.disk.write(vec![Change::DeleteRange(Table::Data, log_format::key(next), vec![0xff; 9])])?;
        tail.forget();
        tail.last = last;
        let kept = match &last {
            Some(last) => {
                self.0.disk.get(Table::Data, &log_format::key(last.index))?.map(|bytes| (last.index, bytes))
            }
            None => None,
        };
        tail.hash = match kept {
            Some((index, bytes)) => {
                log_format::decode(index, &bytes)
                    .map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?
                    .hash
            }
            None => read_meta::<(LogId, Hash)>(&*self.0.disk, PURGED)?.map_or(NO_HASH, |(_, hash)| hash),
        };
        hit(Point::TruncateAfter)
    }

    async fn purge(&mut self, through: LogId) -> Result<(), io::Error> {
        hit(Point::PurgeBefore)?;
        (self.0.sync_state)()?;
        hit(Point::PurgeStateSynced)?;
        let is_beyond = |tail: &Tail| tail.last.as_ref().is_none_or(|last| last.index <= through.index);
        // The snapshot that replaces the log may end in an earlier term than an entry that was
        // promised but never committed.
        if is_beyond(&self.0.tail.lock()) {
            self.0.syncer.lower(promise(&through))?;
        }
        let mut tail = self.0.tail.lock();
        let beyond = is_beyond(&tail);
        let hash = if tail.last == Some(through) {
            tail.hash
        } else {
            match self.0.disk.get(Table::Data, &log_format::key(through.index))? {
                Some(bytes) if !beyond => {
                    log_format::decode(through.index, &bytes)
                        .map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?
                        .hash
                }
                _ => NO_HASH,
            }
        };
        self.0.disk.write(vec![
            Change::DeleteRange(Table::Data, log_format::key(0), log_format::key(through.index + 1)),
            put_meta(PURGED, &(through, hash))?,
        ])?;
        tail.purged = Some(through);
        if beyond {
            tail.last = Some(through);
            tail.hash = hash;
            tail.forget();
        }
        while tail.recent.front().is_some_and(|entry| entry.log_id.index <= through.index) {
            if let Some(entry) = tail.recent.pop_front() {
                tail.recent_bytes -= weight(&entry);
            }
        }
        hit(Point::PurgeAfter)
    }
}
