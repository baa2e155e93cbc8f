//! Archived jobs: finished jobs that have left memory, because there are newer ones. Memory keeps a
//! small row of each, for lists and exit codes. Everything else is on disk, and is read on demand.
//! Only jobs in memory can run again.

use super::job::Job;
use crate::jobs::archived_job::{Archive, ArchivedJob};
use crate::restore::RestoreError;
use crate::rows::{Changes, Row};
use crate::store::State;
use muster_model::access::owner::ObjectKind;
use muster_model::cost::budget::Scope;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::row_key::Key;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of finished jobs in memory.
pub const IN_MEMORY_MAX: usize = 10_000;
/// How much longer failed jobs are kept, in memory and in the archive.
pub const FAILED_FACTOR: u64 = 4;
/// Maximum number of jobs that one command archives. After a migration there may be many more.
const ARCHIVED_AT_ONCE: usize = 1_000;

impl State {
    /// Archived jobs, oldest first.
    #[must_use]
    pub fn archived(&self) -> &BTreeMap<JobId, ArchivedJob> {
        &self.archived
    }

    /// Updates the ranks of the jobs in `changes`, and archives finished jobs while there are too
    /// many in memory.
    pub(crate) fn archive_surplus(&mut self, changes: &mut Changes) {
        for key in &changes.keys {
            if let Key::Job(id) = key {
                self.rank_finished(*id);
            }
        }
        let surplus = self.finished.len().saturating_sub(IN_MEMORY_MAX).min(ARCHIVED_AT_ONCE);
        if surplus == 0 {
            return;
        }
        for _ in 0..surplus {
            let Some(id) = self.next_to_archive() else { break };
            self.archive(id, changes);
        }
        self.collect_changed(&mut changes.keys);
    }

    /// The finished job that leaves memory next: the oldest one. Failed jobs stay longer, because they
    /// may run again, but not at the cost of a job that has just ended.
    pub(crate) fn next_to_archive(&self) -> Option<JobId> {
        let now = self.tick();
        let oldest = |failed: bool, factor: u64| {
            let (ended, id) = self.finished.of(failed).find(|(_, id)| !self.has_pins(*id))?;
            Some((now.since(ended) / factor, Reverse(id)))
        };
        oldest(false, 1).max(oldest(true, FAILED_FACTOR)).map(|(_, Reverse(id))| id)
    }

    #[cfg(test)]
    pub(crate) fn archive_now(&mut self, id: JobId, changes: &mut Changes) {
        self.archive(id, changes);
    }

    /// Updates the lists of finished and unfinished jobs for a new or changed job.
    pub(crate) fn rank_finished(&mut self, id: JobId) {
        if let Some(job) = self.jobs.get(&id) {
            self.unfinished.learn(job);
        }
        let rank = self.jobs.get(&id).and_then(|job| {
            // The same as the state `failed`, without a look at each task.
            Some((job.first_failure.is_some() && !job.cancelled, job.ended?.tick))
        });
        self.finished.set(id, rank);
    }

    fn archive(&mut self, id: JobId, changes: &mut Changes) {
        let Some((job, row)) = self.jobs.get(&id).and_then(|job| Some((job, ArchivedJob::of(job)?))) else {
            return;
        };
        let mut keys: Vec<Key> = job.keys().collect();
        keys.extend(self.checkpoints_of(id, None).map(|(at, _)| Key::Checkpoints(at)));
        keys.dedup();
        let rows = keys.into_iter().filter_map(|key| self.row(&key).map(|row| (key, row))).collect();
        changes.archives.insert(id, Some(rows));
        self.remove_job(id);
        self.insert_archived(id, row);
    }

    pub(crate) fn insert_archived(&mut self, id: JobId, row: ArchivedJob) {
        self.archived_ranks.set(id, Some(row.rank()));
        self.archived.insert(id, row);
    }

    /// Removes an archived job.
    pub(crate) fn forget_archived(&mut self, id: JobId, changes: &mut Changes) {
        self.archived_ranks.set(id, None);
        if self.archived.remove(&id).is_some() {
            changes.archives.insert(id, None);
        }
    }

    /// Removes a job from memory, with its checkpoints and its costs.
    pub(crate) fn remove_job(&mut self, id: JobId) {
        self.keep_record_facts(id);
        let of_job = IndexRef::new(id, TaskNo(0), 0)..=IndexRef::new(id, TaskNo(u32::MAX), u32::MAX);
        let saved: Vec<IndexRef> = self.checkpoints.range(of_job).map(|(at, _)| *at).collect();
        for at in saved {
            self.checkpoints.remove(&at);
        }
        self.ledger.jobs.remove(&id);
        self.ledger.budgets.remove(&Scope::Job(id));
        let name = id.to_string();
        for object in self
            .recorded(ObjectKind::Job, &name)
            .take_while(|it| it.name == name)
            .cloned()
            .collect::<Vec<_>>()
        {
            self.sharing.owners.remove(&object);
        }
        self.jobs.remove(id);
        self.finished.set(id, None);
    }
}

/// Restores an archived job from its rows.
///
/// # Errors
/// The rows are not those of a job.
pub fn unarchive(id: JobId, archive: Archive) -> Result<Job, RestoreError> {
    let state = State::restore(archive.into_iter())?;
    state.job(id).cloned().ok_or(RestoreError::NoJob { key: Key::Job(id), job: id })
}

/// The checkpoints among the rows of an archived job, by index and oldest first.
#[must_use]
pub fn archived_checkpoints(archive: Archive) -> Vec<(IndexRef, Checkpoint)> {
    let mut all = Vec::new();
    for row in archive {
        if let (Key::Checkpoints(at), Row::Checkpoints(kept)) = row {
            all.extend(kept.into_iter().map(|checkpoint| (at, checkpoint)));
        }
    }
    all
}
