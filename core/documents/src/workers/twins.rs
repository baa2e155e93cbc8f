//! Workers whose lines in the table of `muster workers` differ only in ID and name. A large cluster has few
//! different lines, so a page sends each of them once.

use super::row::{EqualGpus, WorkerRowDoc, WorkerRowsDoc};
use super::worker::WorkerDoc;
use crate::certificate::Warnings;
use muster_model::workers::worker::OLD_SHIM_LABEL;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of earlier rows of the same [`Usage`] with which a row is compared.
const COMPARED: usize = 16;
/// Maximum size of the twins of a page, bytes: half of a message, or about 40,000 workers.
const TWINS_BYTES_MAX: usize = 2 << 20;
/// Size of a twin in JSON without its name, bytes.
const TWIN_BYTES: usize = 40;

/// A worker that the table shows like another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TwinDoc {
    pub id: u64,
    pub name: String,
    /// The ID of the other worker, which has an earlier row in the same page.
    pub like: u64,
}

/// The numbers in a line that differ most often.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Usage {
    cpu_milli: u64,
    memory: u64,
    gpus: u64,
    /// The age of the last heartbeat. The table shows whole seconds.
    half_seconds: Option<u64>,
}

impl Usage {
    fn of(worker: &WorkerDoc) -> Self {
        Self {
            cpu_milli: worker.used_cpu_milli,
            memory: worker.used_memory,
            gpus: worker.used_gpus,
            half_seconds: worker.heartbeat_seconds.map(|seconds| (seconds * 2.0) as u64),
        }
    }
}

/// Collects a page of rows, in the order of their IDs.
#[derive(Debug)]
pub struct RowPage {
    rows: Vec<WorkerRowDoc>,
    limit: usize,
    /// The positions of the rows that can have twins. `None` for a reader that knows no twins.
    originals: Option<BTreeMap<Usage, Vec<usize>>>,
    twins_bytes: usize,
}

impl RowPage {
    /// An empty page for `limit` rows.
    #[must_use]
    pub fn new(limit: usize, has_twins: bool) -> Self {
        Self { rows: Vec::new(), limit, originals: has_twins.then(BTreeMap::new), twins_bytes: 0 }
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.rows.len() >= self.limit || self.twins_bytes >= TWINS_BYTES_MAX
    }

    pub fn add(&mut self, row: WorkerRowDoc, now_ms: i64) {
        if let Some(originals) = self.originals.as_mut().filter(|_| !has_remarks(&row.worker, now_ms)) {
            let positions = originals.entry(Usage::of(&row.worker)).or_default();
            let mut earlier = positions.iter().rev().take(COMPARED).map(|at| &self.rows[*at]);
            let like = earlier.find(|other| looks_alike(other, &row)).map(|other| other.worker.id);
            if let Some((like, last)) = like.zip(self.rows.last_mut()) {
                self.twins_bytes += TWIN_BYTES + row.worker.name.len();
                last.followed_by.push(TwinDoc { id: row.worker.id, name: row.worker.name, like });
                return;
            }
            positions.push(self.rows.len());
        }
        self.rows.push(row);
    }

    #[must_use]
    pub fn finish(self) -> WorkerRowsDoc {
        WorkerRowsDoc { rows: self.rows }
    }
}

/// Whether the worker has a text of its own, in the table or below it.
fn has_remarks(worker: &WorkerDoc, now_ms: i64) -> bool {
    worker.notice.is_some()
        || worker.breaker.is_some()
        || worker.suspect.is_some()
        || worker.spare_of.is_some()
        || worker.repair.is_some()
        || !worker.hardware_warnings.is_empty()
        || Warnings::of(std::slice::from_ref(worker), now_ms).lines().next().is_some()
}

/// Whether two workers of the same [`Usage`], without remarks, have the same line and pass the same filters.
fn looks_alike(first: &WorkerRowDoc, second: &WorkerRowDoc) -> bool {
    let one = &first.worker;
    let other = &second.worker;
    macro_rules! equal {
        ($($field:ident),*) => { $(one.$field == other.$field)&&* };
    }
    equal!(state, cpu_milli, memory, revoked, disk_full, shim_hangs)
        && equal!(pool, version, isolation, task_isolation, task_isolation_reason, single_user, owner)
        && one.off_since.is_some() == other.off_since.is_some()
        && one.labels.contains_key(OLD_SHIM_LABEL) == other.labels.contains_key(OLD_SHIM_LABEL)
        && one.leases.iter().map(|lease| &lease.state).eq(other.leases.iter().map(|lease| &lease.state))
        && first.gpus.len() == second.gpus.len()
        && first.gpus.iter().zip(&second.gpus).all(|(own, theirs)| counts_alike(own, theirs))
}

fn counts_alike(one: &EqualGpus, other: &EqualGpus) -> bool {
    one.count == other.count
        && one.gpu.model == other.gpu.model
        && one.gpu.mig == other.gpu.mig
        && one.gpu.simulated == other.gpu.simulated
        && one.gpu.health == other.gpu.health
        && one.gpu.held_by.is_some() == other.gpu.held_by.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twins_need_no_rows_unless_the_reader_knows_none() {
        let filled = |has_twins: bool| {
            let mut page = RowPage::new(100, has_twins);
            for id in 1..=20_000 {
                if !page.is_full() {
                    let worker = WorkerDoc { id, used_gpus: id % 2, ..WorkerDoc::default() };
                    page.add(WorkerRowDoc::new(worker, Vec::new()), 0);
                }
            }
            let rows = page.finish().rows;
            (rows.len(), rows.last().map(WorkerRowDoc::last_id))
        };
        assert_eq!(filled(true), (2, Some(20_000)));
        assert_eq!(filled(false), (100, Some(100)));
    }
}
