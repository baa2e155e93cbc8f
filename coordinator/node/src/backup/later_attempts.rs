//! The attempts of jobs that were submitted after a backup and have ended. A restored cluster reads these jobs from
//! the store, like removed ones, but looks for their logs and metrics by the attempts on its own disk.

use crate::store::past_jobs;
use muster_model::ids::JobId;
use muster_records::files::first_of;
use muster_state::State;
use muster_storage::{Change, Table, keys, rows};
use muster_store::{Store, StoreError};

/// What the backup says about the jobs in the store.
#[derive(Debug, Clone, Copy)]
pub(super) struct LaterAttempts {
    last_job: JobId,
    records_key: [u8; 32],
}

impl LaterAttempts {
    /// `None` for a backup from before the store got rows of jobs.
    pub fn of(backup: &State) -> Option<Self> {
        Some(Self { last_job: backup.last_job(), records_key: backup.records_key()? })
    }

    /// The rows of the history that the backup lacks.
    pub async fn rows(self, store: &Store) -> Result<Vec<Change>, StoreError> {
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
