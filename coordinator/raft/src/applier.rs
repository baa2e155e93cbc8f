//! Applies entries to a [`Machine`] and stores its rows. One write without a sync contains the rows of many
//! entries, their digest, the last applied log ID and the membership. After a crash, the end of the log is
//! applied again.

use std::io;
use std::sync::Arc;

use crate::comparison::marks::{self, Marks};
use crate::comparison::{Comparisons, Fingerprint, Migration, Verdict};
use crate::long_work::MachineLock;
use crate::machine::{ChangedRows, Machine, decode};
use crate::state_machine::{APPLIED, DIGEST, DiskRows, MEMBERSHIP, compare, put, read};
use crate::types::{LogId, Membership, Types};
use muster_failpoint::{Point, hit};
use muster_storage::{Change, Digest, Disk, Table};
use openraft::storage::EntryResponder;
use openraft::{AsyncRuntime, EntryPayload};
use parking_lot::RwLock;
use tokio::sync::watch;

pub(crate) type Committed<M, R> = io::Result<EntryResponder<Types<<M as Machine>::Replies, R>>>;

/// The machine, its rows and their position in the log.
pub(crate) struct Applier<M, D> {
    machine: Arc<RwLock<M>>,
    rows: DiskRows<D>,
    pub applied: Option<LogId>,
    pub membership: Membership,
    digest: Digest,
    migration: Option<Migration>,
    pub progress: watch::Sender<u64>,
    pub comparisons: watch::Sender<Comparisons>,
}

impl<M: Machine, D: Disk> Applier<M, D> {
    /// Rebuilds the machine from its rows.
    pub fn open(disk: Arc<D>, machine: Arc<RwLock<M>>) -> io::Result<Self> {
        let mut this = Self {
            machine: machine.clone(),
            rows: DiskRows(disk),
            applied: None,
            membership: Membership::default(),
            digest: Digest::default(),
            migration: None,
            progress: watch::Sender::new(0),
            comparisons: watch::Sender::default(),
        };
        this.restore(&mut machine.write())?;
        Ok(this)
    }

    /// Index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index)
    }

    /// Replaces the rows by a copy. Readers see either the old state with the old rows, or the new state
    /// with the new rows.
    pub fn install(&mut self, copy: &D::Snapshot) -> io::Result<()> {
        let machine = self.machine.clone();
        let mut machine = machine.write();
        self.rows.0.install(copy)?;
        self.restore(&mut machine)
    }

    fn restore(&mut self, machine: &mut M) -> io::Result<()> {
        let disk = &*self.rows.0;
        self.applied = read(disk.get(Table::Meta, APPLIED)?)?;
        self.membership = read(disk.get(Table::Meta, MEMBERSHIP)?)?.unwrap_or_default();
        let Marks { migration, verdict } = Marks::read(disk)?;
        self.migration = migration;
        let index = self.index();
        self.digest = Digest::default();
        let digest = &mut self.digest;
        disk.scan(Table::Data, &[], Some(M::DIGEST_BELOW), &mut |key, value| {
            digest.set(key, Some(value));
            true
        })?;
        compare(disk.get(Table::Meta, DIGEST)?, digest)?;
        tracing::info!(index, %digest, "state read");
        machine.restore(&self.rows, index).map_err(|error| io::Error::other(error.to_string()))?;
        self.progress.send_replace(index);
        self.comparisons.send_replace(Comparisons::new(verdict));
        Ok(())
    }

    /// Changes the machine outside of the log, in one durable write. Other members have stopped at other
    /// entries, so the state is in doubt until it has been compared, unless `member` is `None`.
    pub fn migrate(
        &mut self,
        member: Option<u64>,
        change: impl FnOnce(&mut M, u64) -> ChangedRows,
    ) -> io::Result<()> {
        let index = self.index();
        let mut changes: Vec<Change> = as_changes(change(&mut self.machine.write(), index)).collect();
        if let Some(member) = member {
            changes.push(marks::migration(Migration { index, member }));
            changes.push(marks::verdict(Verdict::Migrated));
        }
        hit(Point::MigrationBefore)?;
        self.store(changes, false)?;
        self.rows.0.sync()?;
        hit(Point::MigrationAfter)?;
        let machine = self.machine.clone();
        self.restore(&mut machine.write())
    }

    /// Stores the verdict about a fingerprint. False if the rows were replaced since.
    pub fn judge(&mut self, fingerprint: &Fingerprint, verdict: Verdict) -> io::Result<bool> {
        if self.comparisons.borrow().at(fingerprint.index) != Some(fingerprint) {
            return Ok(false);
        }
        if self.comparisons.borrow().verdict != verdict {
            self.rows.0.write(vec![marks::verdict(verdict)])?;
            self.rows.0.sync()?;
            self.comparisons.send_modify(|known| known.verdict = verdict);
        }
        Ok(true)
    }

    fn note_fingerprint(&self, index: u64) {
        let fingerprint = Fingerprint { index, digest: self.digest.to_string(), migration: self.migration };
        self.comparisons.send_modify(|known| known.add(fingerprint));
    }

    /// Applies entries, writes their rows together, and answers their proposers.
    pub fn apply<R: AsyncRuntime>(&mut self, chunk: Vec<Committed<M, R>>) -> io::Result<()> {
        hit(Point::ApplyBefore)?;
        let mut changes = Vec::new();
        let mut answers = Vec::with_capacity(chunk.len());
        let mut membership_changed = false;
        for item in chunk {
            let (entry, responder) = item?;
            let id = entry.log_id;
            let mut is_comparison = false;
            let reply = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Membership(membership) => {
                    self.membership = Membership::new(Some(id), membership);
                    membership_changed = true;
                    None
                }
                EntryPayload::Normal(blob) => {
                    let batch: M::Batch = decode(&blob.0)?;
                    is_comparison = M::is_comparison(&batch);
                    let reads_rows = {
                        let machine = MachineLock(&*self.machine).read();
                        machine.check(&batch)?;
                        machine.needs_rows(&batch)
                    };
                    if reads_rows && !changes.is_empty() {
                        self.store(std::mem::take(&mut changes), membership_changed)?;
                    }
                    let applied = MachineLock(&*self.machine).write().apply(id.index, &batch, &self.rows);
                    // `store` adds up to three changes.
                    changes.reserve(applied.rows.len() + 3);
                    changes.extend(as_changes(applied.rows));
                    Some(applied.replies)
                }
            };
            self.applied = Some(id);
            if is_comparison {
                self.store(std::mem::take(&mut changes), membership_changed)?;
                self.note_fingerprint(id.index);
            }
            if let Some(responder) = responder {
                answers.push((responder, reply));
            }
        }
        self.store(changes, membership_changed)?;
        if let Some(applied) = &self.applied {
            MachineLock(&*self.machine).write().stored(applied.index);
            self.progress.send_replace(applied.index);
        }
        hit(Point::ApplyReplyBefore)?;
        for (responder, reply) in answers {
            responder.send(reply);
        }
        Ok(())
    }

    /// Writes the rows of the entries that were applied, together with the resulting log position.
    fn store(&mut self, mut changes: Vec<Change>, membership_changed: bool) -> io::Result<()> {
        hit(Point::ApplyAfter)?;
        for change in &changes {
            match change {
                Change::Put(Table::Data, key, value) if key.as_slice() < M::DIGEST_BELOW => {
                    self.digest.set(key, Some(value));
                }
                Change::Delete(Table::Data, key) if key.as_slice() < M::DIGEST_BELOW => {
                    self.digest.set(key, None)
                }
                _ => {}
            }
        }
        changes.push(Change::Put(Table::Meta, DIGEST.to_vec(), self.digest.bytes()));
        if let Some(applied) = &self.applied {
            changes.push(put(APPLIED, applied)?);
        }
        if membership_changed {
            changes.push(put(MEMBERSHIP, &self.membership)?);
        }
        self.rows.0.write(changes)
    }
}

fn as_changes(rows: ChangedRows) -> impl Iterator<Item = Change> {
    rows.into_iter().map(|(key, value)| match value {
        Some(value) => Change::Put(Table::Data, key, value),
        None => Change::Delete(Table::Data, key),
    })
}
