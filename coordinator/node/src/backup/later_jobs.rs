//! The jobs that have ended since a backup, as the store has them.
//!
//! A restored cluster reads those that the backup lacks like removed ones, but looks for their logs and metrics by the
//! attempts on its own disk. It holds those that the backup has as unfinished, because another run would cost as much
//! as the first, and replace its logs and its outputs.

use crate::store::past_jobs;
use muster_model::ids::JobId;
use muster_model::jobs::job::JobState;
use muster_model::sort::Order;
use muster_model::time::Wall;
use muster_records::files::first_of;
use muster_state::State;
use muster_storage::{Change, Table, keys, rows};
use muster_store::{Store, StoreError};
use std::collections::BTreeSet;

/// What the backup says about the jobs in the store.
#[derive(Debug, Clone)]
pub(super) struct LaterJobs {
    last_job: JobId,
    records_key: [u8; 32],
    created: Wall,
    /// Without replicas, which their service replaces.
    unfinished: Vec<JobId>,
}

impl LaterJobs {
    /// `None` for a backup from before the store got rows of jobs.
    pub fn of(backup: &State, created: Wall) -> Option<Self> {
        let unfinished = backup.jobs().filter(|job| job.ended.is_none() && job.spec.replica.is_none());
        let unfinished = unfinished.map(|job| job.id).collect();
        Some(Self { last_job: backup.last_job(), records_key: backup.records_key()?, created, unfinished })
    }

    /// The unfinished jobs of the backup that have ended since, with their results.
    pub async fn ended(&self, store: &Store) -> Result<Vec<(JobId, JobState)>, StoreError> {
        let mut all = Vec::new();
        for first_job in self.unfinished.iter().map(|job| first_of(job.0)).collect::<BTreeSet<u64>>() {
            for (job, _) in past_jobs::list(store, first_job).await? {
                if self.unfinished.binary_search(&job).is_err() {
                    continue;
                }
                let past = match past_jobs::read(store, self.records_key, job).await {
                    // Nothing can read its results, so it has to run again.
                    Err(StoreError::Damaged { .. }) => None,
                    read => read?,
                };
                // An earlier end is one before a rerun.
                all.extend(
                    past.filter(|past| past.ended() >= self.created).map(|past| (job, past.job().state())),
                );
            }
        }
        all.order_by_key(|(job, _)| *job);
        Ok(all)
    }

    /// The rows of the history that the backup lacks.
    pub async fn attempts(&self, store: &Store) -> Result<Vec<Change>, StoreError> {
        let mut all = Vec::new();
        let folders = past_jobs::folders(store).await?;
        for first_job in folders.into_iter().filter(|first| *first >= first_of(self.last_job.0)) {
            for (job, _) in past_jobs::list(store, first_job).await? {
                if job <= self.last_job {
                    continue;
                }
                let recorded = match past_jobs::read_rows(store, self.records_key, job).await {
                    // A restore must not fail for it. A read of that job reports it.
                    Err(StoreError::Damaged { .. }) => None,
                    read => read?,
                };
                for ended in recorded.into_iter().flat_map(|it| it.attempts) {
                    all.push(Change::Put(
                        Table::Data,
                        keys::history(ended.at, ended.number),
                        rows::encode(&ended),
                    ));
                }
            }
        }
        Ok(all)
    }
}
