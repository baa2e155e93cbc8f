//! Archived jobs: finished jobs that have left memory, because there are newer ones. Memory keeps a
//! small row of each, for lists and exit codes. Everything else is on disk, and is read on demand.
//! Only jobs in memory can run again.

use super::job::Job;
use crate::jobs::archived_job::ArchivedJob;
use crate::rows::Changes;
use crate::store::State;
use muster_model::access::owner::{Object, ObjectKind, SharingKey};
use muster_model::cost::budget::Scope;
use muster_model::ids::JobId;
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
            let (ended, id) = self.finished.of(failed).find(|(_, id)| !self.holds_checkpoints_of(*id))?;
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
        let mut keys = self.keys_of_job(job);
        // Members of the last release archive a job without these.
        keys.retain(|key| self.rules().results_are_kept() || !matches!(key, Key::Spent(_) | Key::Sharing(_)));
        let rows = keys.into_iter().filter_map(|key| self.row(&key).map(|row| (key, row))).collect();
        changes.archives.insert(id, Some(rows));
        self.remove_job(id);
        self.insert_archived(id, row);
    }

    /// The rows from which [`crate::PastJob`] restores a job. Not each of them has to exist.
    #[must_use]
    pub fn keys_of_job(&self, job: &Job) -> Vec<Key> {
        let mut keys: Vec<Key> = job.keys().collect();
        keys.extend(self.checkpoints_of(job.id, None).map(|(at, _)| Key::Checkpoints(at)));
        keys.dedup();
        keys.push(Key::Spent(job.id));
        keys.extend(self.owner_keys(job.id));
        keys
    }

    /// The rows that name another owner of a job than its submitter. An archived job can get one too.
    pub fn owner_keys(&self, id: JobId) -> impl Iterator<Item = Key> + use<> {
        self.owned_as(id).into_iter().map(|object| Key::Sharing(Box::new(SharingKey::Owner(object))))
    }

    fn owned_as(&self, id: JobId) -> Vec<Object> {
        let name = id.to_string();
        self.recorded(ObjectKind::Job, &name).take_while(|it| it.name == name).cloned().collect()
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
        self.unload_checkpoints_of(id);
        self.ledger.jobs.remove(&id);
        self.ledger.budgets.remove(&Scope::Job(id));
        for object in self.owned_as(id) {
            self.sharing.owners.remove(&object);
        }
        self.jobs.remove(id);
        self.finished.set(id, None);
    }
}
