//! Reads the rows of an ended job for the store, from memory or from the archive.

use crate::service::Service;
use bytes::Bytes;
use muster_model::ids::JobId;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::row_key::Key;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::store::past_jobs::{self, Expiry};
use muster_state::{RecordedJob, Row};

/// Maximum number of attempts beside the rows, which is about 2 MB.
const ATTEMPTS_MAX: usize = 10_000;

pub(super) enum Reading {
    Sealed {
        bytes: Bytes,
        expiry: Option<Expiry>,
    },
    /// The job was archived during the reading.
    Moved,
    /// The job runs again, or the last release has removed it.
    Nothing,
}

impl Service {
    pub(super) async fn sealed_rows(&self, id: JobId, secret: [u8; 32]) -> Result<Reading, ApiError> {
        // Its last attempt is then on disk.
        let look = self.forward.read_stored(|state| match state.job(id) {
            Some(job) => job.ended.map(|ended| (ended.wall, true)),
            None => state.archived().get(&id).map(|job| (job.ended.wall, false)),
        });
        let Some((ended, is_in_memory)) = look.await? else { return Ok(Reading::Nothing) };
        let read = if is_in_memory { self.rows_in_memory(id).await? } else { self.archived_rows(id).await? };
        let Some(mut recorded) = read else { return Ok(Reading::Moved) };
        let expiry = recorded.has_expiring_files().then_some(Expiry { job: id, ended });
        let history = self.history.clone();
        let sealed = on_thread(move || {
            history.visit(id, None, None, &mut |attempt| {
                recorded.attempts.push(attempt);
                recorded.attempts.len() < ATTEMPTS_MAX
            })?;
            Ok::<_, ApiError>(past_jobs::seal(secret, id, &recorded)?)
        });
        Ok(Reading::Sealed { bytes: sealed.await??, expiry })
    }

    /// A job that changes between two slices waits for its record again.
    async fn rows_in_memory(&self, id: JobId) -> Result<Option<RecordedJob>, ApiError> {
        let head = self.forward.read(|state| {
            let job = state.job(id)?;
            Some((state.namespace_of_job(job).to_owned(), job.spec.clone(), state.keys_of_job(job)))
        });
        let Some((namespace, spec, keys)) = head else { return Ok(None) };
        // The specification of a large job takes too long to compress under the lock.
        let mut rows = vec![(Key::Spec(id), Row::Spec(on_thread(move || SpecBytes::encode(&spec)).await?))];
        let mut keys = keys.into_iter();
        let read = self.forward.read_slices(|state, _, slice| {
            while let Some(key) = slice.next_of(&mut keys) {
                if key != Key::Spec(id) {
                    rows.extend(state.row(&key).map(|row| (key, row)));
                }
            }
            state.job(id).is_some()
        });
        let is_whole = read.await;
        Ok(is_whole.then(|| RecordedJob { namespace, rows, attempts: Vec::new() }))
    }
}
