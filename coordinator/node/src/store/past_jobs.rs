//! The rows of ended jobs in the store, through which their results stay readable after the members have removed
//! them. Out of scope: when they are written, and their deletion by `retention`.
//!
//! Each job has one object, so a read costs the same with any number of jobs. It is encrypted and authenticated,
//! because it has the job's variables and decides who may read the job, and workers can use the whole store.
//!
//! The object still lists the older checkpoints after their week. They exist as long as the job has an [`Expiry`],
//! whose deletion also works in a full store.

use crate::store::records::damaged;
use bytes::Bytes;
use muster_model::ids::JobId;
use muster_model::time::Wall;
use muster_records::files::first_of;
use muster_security::authority::vault::Key;
use muster_state::{PastJob, RecordedJob};
use muster_storage::rows;
use muster_store::{Listed, Store, StoreError};

/// The folder in the store.
pub const FOLDER: &str = "jobs";
const EXPIRIES: &str = "jobs/older-checkpoints";

/// The object of a job. It is also the purpose of its encryption, so no job can pass for another one.
#[must_use]
pub fn key_of(job: JobId) -> String {
    format!("{FOLDER}/{:012}/{job}", first_of(job.0))
}

/// The content of the object.
///
/// # Errors
/// The job is too large for the cipher.
pub fn seal(secret: [u8; 32], job: JobId, recorded: &RecordedJob) -> Result<Bytes, StoreError> {
    let key = key_of(job);
    Key::from(secret)
        .seal(&key, &rows::encode(recorded))
        .map(Bytes::from)
        .map_err(|error| damaged(&key, &error))
}

/// The rows of a job. `None` if the store has none.
///
/// # Errors
/// [`StoreError::Damaged`], or another error of the store.
pub async fn read_rows(
    store: &Store,
    secret: [u8; 32],
    job: JobId,
) -> Result<Option<RecordedJob>, StoreError> {
    let key = key_of(job);
    let sealed = match store.get_at(&key).await {
        Err(StoreError::Missing { .. }) => return Ok(None),
        read => read?,
    };
    let opened = crate::limits::on_thread(move || {
        let plain = Key::from(secret).open(&key_of(job), &sealed).map_err(|error| error.to_string())?;
        rows::decode::<RecordedJob>(&plain)
    });
    opened.await.map_err(|error| damaged(&key, &error))?.map(Some).map_err(|error| damaged(&key, &error))
}

/// The job with all checkpoints that it had when it was recorded.
///
/// # Errors
/// Those of [`read_rows`].
pub async fn read(store: &Store, secret: [u8; 32], job: JobId) -> Result<Option<PastJob>, StoreError> {
    let Some(RecordedJob { namespace, rows, .. }) = read_rows(store, secret, job).await? else {
        return Ok(None);
    };
    let key = key_of(job);
    let restored = crate::limits::on_thread(move || PastJob::new(job, &namespace, rows)).await;
    restored.map_err(|error| damaged(&key, &error))?.map(Some).map_err(|error| damaged(&key, &error))
}

/// The lowest ID of each folder of jobs.
///
/// # Errors
/// An error of the store.
pub async fn folders(store: &Store) -> Result<Vec<u64>, StoreError> {
    Ok(store.folders(FOLDER).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The jobs in one of the [`folders`].
///
/// # Errors
/// An error of the store.
pub async fn list(store: &Store, first_job: u64) -> Result<Vec<(JobId, Listed)>, StoreError> {
    let with_job = |object: Listed| {
        let job = JobId(object.key.rsplit_once('/')?.1.parse().ok()?);
        (object.key == key_of(job)).then_some((job, object))
    };
    Ok(store
        .list_dated(&format!("{FOLDER}/{first_job:012}"))
        .await?
        .into_iter()
        .filter_map(with_job)
        .collect())
}

/// An empty object for a job whose older checkpoints are still in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    pub job: JobId,
    pub ended: Wall,
}

impl Expiry {
    #[must_use]
    pub fn of(past: &PastJob) -> Self {
        Self { job: past.job().id, ended: past.ended() }
    }

    #[must_use]
    pub fn key(self) -> String {
        format!("{EXPIRIES}/{}-{}", self.job, self.ended.0)
    }

    /// # Errors
    /// An error of the store.
    pub async fn all(store: &Store) -> Result<Vec<Self>, StoreError> {
        let of_key = |(key, _): &(String, u64)| {
            let (job, ended) = key.rsplit_once('/')?.1.split_once('-')?;
            Some(Self { job: JobId(job.parse().ok()?), ended: Wall(ended.parse().ok()?) })
        };
        Ok(store.list(EXPIRIES).await?.iter().filter_map(of_key).collect())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use muster_model::jobs::attempt::Outcome;
    use muster_state::test_state::{TestJob, TestState, at};

    pub const SECRET: [u8; 32] = [7; 32];

    /// Writes a job of this state, as the leader does.
    pub async fn record(store: &Store, test: &TestState, job: u64) {
        let state = &test.state;
        let keys = state.keys_of_job(state.job(JobId(job)).expect("a job"));
        let rows = keys.into_iter().filter_map(|key| Some((key.clone(), state.row(&key)?))).collect();
        let recorded = RecordedJob { namespace: "vision".to_owned(), rows, attempts: Vec::new() };
        let sealed = seal(SECRET, JobId(job), &recorded).expect("sealed");
        store.put_at(&key_of(JobId(job)), sealed).await.expect("written");
    }

    #[tokio::test]
    async fn past_job_is_read_only_with_its_key_and_under_its_own_id() {
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().named("fit").task(&[]));
        test.run(at(1, 0, 0), Outcome::Exit(0));
        record(&store, &test, 1).await;

        let past = read(&store, SECRET, JobId(1)).await.expect("read").expect("a job");
        assert_eq!((past.job().spec.name.as_str(), past.namespace()), ("fit", "vision"));
        assert!(read(&store, SECRET, JobId(2)).await.expect("read").is_none());

        let sealed = store.get_at(&key_of(JobId(1))).await.expect("read");
        assert!(!sealed.windows(6).any(|part| part == b"vision"));
        store.put_at(&key_of(JobId(2)), sealed).await.expect("written");
        for (secret, job) in [([8; 32], 1), (SECRET, 2)] {
            assert!(matches!(read(&store, secret, JobId(job)).await, Err(StoreError::Damaged { .. })));
        }
    }
}
