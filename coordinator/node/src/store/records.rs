//! Lists, reads and replaces the files of job records. Out of scope: their content, which `muster_records`
//! has, and the loop that writes them.
//!
//! A late write of an earlier leader would remove the newer records of a file, and a directory has no
//! conditional writes. So a leader stages the new content, confirms that it still leads, and renames it. Each
//! leader deletes all staged files before it reads, so a late rename finds nothing.

use bytes::Bytes;
use muster_model::cost::month::Month;
use muster_model::sort::Order;
use muster_records::JobRecord;
use muster_records::files::{self, FOLDER, JobIdentity, RecordFile};
use muster_store::{Store, StoreError};
use std::collections::BTreeSet;

/// It is outside of the records, where no query of a user finds it.
const STAGED: &str = ".muster-staged-records";

/// The error for an object among the records that cannot be read.
#[must_use]
pub fn damaged(key: &str, reason: &dyn std::fmt::Display) -> StoreError {
    StoreError::Damaged { key: key.to_owned(), reason: reason.to_string() }
}

/// The files of the wanted months, those of the newest jobs first.
///
/// # Errors
/// An error of the store.
pub async fn list(store: &Store, wants: impl Fn(Month) -> bool) -> Result<Vec<RecordFile>, StoreError> {
    let mut all = Vec::new();
    for name in store.folders(FOLDER).await? {
        if Month::parse(&name).is_some_and(&wants) {
            let objects = store.list(&format!("{FOLDER}/{name}")).await?;
            all.extend(objects.iter().filter_map(|(key, _)| RecordFile::of_key(key)));
        }
    }
    all.order_by(|a, b| b.cmp(a));
    Ok(all)
}

/// The records in a file.
///
/// # Errors
/// [`StoreError::Damaged`] with the line, or another error of the store.
pub async fn read(store: &Store, file: RecordFile) -> Result<Vec<JobRecord>, StoreError> {
    let key = file.key();
    let bytes = store.get_at(&key).await?;
    let parsed = crate::limits::on_thread(move || files::parse(&bytes)).await;
    parsed.map_err(|error| damaged(&key, &error))?.map_err(|error| damaged(&key, &error))
}

/// Makes all earlier writes fail that have not ended yet.
///
/// # Errors
/// An error of the store.
pub async fn fence(store: &Store) -> Result<(), StoreError> {
    let keys: Vec<String> = store.list(STAGED).await?.into_iter().map(|(key, _)| key).collect();
    store.delete(keys).await
}

/// The new content of a file, which readers do not see yet.
#[derive(Debug)]
pub struct StagedFile {
    target: String,
    key: String,
    pub size: usize,
}

impl StagedFile {
    fn new(target: String, size: usize) -> Self {
        Self { target, key: format!("{STAGED}/{:016x}", rand::random::<u64>()), size }
    }

    /// Stages the new content of each of these keys.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn write_all(store: &Store, objects: Vec<(String, Bytes)>) -> Result<Vec<Self>, StoreError> {
        let staged: Vec<Self> =
            objects.iter().map(|(key, bytes)| Self::new(key.clone(), bytes.len())).collect();
        let contents = objects.into_iter().map(|(_, bytes)| bytes);
        store.put_all(staged.iter().map(|it| it.key.clone()).zip(contents).collect()).await?;
        Ok(staged)
    }

    /// Stages the file in which `records` replace all lines of `jobs`. `None` if that changes nothing.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn write(
        store: &Store,
        file: RecordFile,
        jobs: &BTreeSet<JobIdentity>,
        records: &[JobRecord],
    ) -> Result<Option<Self>, StoreError> {
        let old = match store.get_at(&file.key()).await {
            Err(StoreError::Missing { .. }) => Bytes::new(),
            read => read?,
        };
        let new = files::updated(&old, jobs, records).map_err(|error| damaged(&file.key(), &error))?;
        if old == new {
            return Ok(None);
        }
        let staged = Self::new(file.key(), new.len());
        store.put_at(&staged.key, new.into()).await?;
        Ok(Some(staged))
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// [`StoreError::Missing`] after a [`fence`], or another error of the store.
    pub async fn publish(self, store: &Store) -> Result<(), StoreError> {
        store.rename(&self.key, &self.target).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: RecordFile = RecordFile { first_job: 0, month: Month(202_611) };

    async fn stage(store: &Store, job: u64) -> Option<StagedFile> {
        let record = JobRecord { job, ..JobRecord::default() };
        fence(store).await.unwrap();
        StagedFile::write(store, FILE, &[record.identity()].into(), &[record]).await.unwrap()
    }

    #[tokio::test]
    async fn job_records_survive_the_late_write_of_an_earlier_leader() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}", dir.path().display())).unwrap();
        let late = stage(&store, 1).await.unwrap();
        for job in [1, 2] {
            stage(&store, job).await.unwrap().publish(&store).await.unwrap();
        }
        assert!(matches!(late.publish(&store).await, Err(StoreError::Missing { .. })));
        assert!(stage(&store, 1).await.is_none(), "a repeated write changes nothing");
        assert_eq!(list(&store, |_| true).await.unwrap(), [FILE]);
        assert_eq!(read(&store, FILE).await.unwrap().iter().map(|it| it.job).collect::<Vec<_>>(), [1, 2]);
    }
}
