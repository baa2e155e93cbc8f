//! What a prune does with the jobs that the members have removed: it deletes the rows and the checkpoints of old
//! ones, and keeps all that the others name. Nothing else deletes the last checkpoint of a job.

use crate::store::references::manifests;
use crate::store::retention::{AT_ONCE, Needed, remove, time};
use crate::store::{Store, StoreError, past_jobs};
use futures::{StreamExt, TryStreamExt};
use muster_documents::StoreKindDoc;
use muster_model::ids::JobId;
use muster_state::PastJob;
use muster_store::Listed;
use std::time::SystemTime;

/// The folder of checkpoints in the store. It has one subfolder for each job.
pub(super) const CHECKPOINTS: &str = "checkpoints";

/// The object with which a restore keeps the checkpoints of a job that its backup does not have, or that a later
/// stored job has named.
pub(crate) fn kept_mark(job: JobId) -> String {
    format!("{CHECKPOINTS}/{job}/kept-by-restore")
}

/// The objects with the rows of the removed jobs that have ended before `limit`. Adds to `needed` what all other
/// removed jobs refer to.
pub(super) async fn old_rows(
    store: &Store,
    needed: &mut Needed,
    limit: SystemTime,
) -> Result<Vec<(JobId, Listed)>, StoreError> {
    let mut old = Vec::new();
    for first_job in past_jobs::folders(store).await? {
        let mut listed = past_jobs::list(store, first_job).await?;
        listed.retain(|(job, _)| needed.is_removed(*job));
        let secret = needed.records_key;
        let reads: Vec<_> =
            listed.into_iter().map(|(job, object)| read(store, secret, job, object)).collect();
        let mut reads = futures::stream::iter(reads).buffer_unordered(AT_ONCE);
        while let Some((job, object, past)) = reads.try_next().await? {
            // An object is written after the end of its job.
            let ended = past.as_ref().map_or(object.modified, |past| time(past.ended().0));
            let is_held =
                past.as_ref().is_some_and(|past| needed.held.contains(&(job, past.namespace().to_owned())));
            let is_named = is_held || needed.named.contains(&job);
            if ended < limit && !is_named && !store.exists_at(&kept_mark(job)).await? {
                old.push((job, object));
                continue;
            }
            needed.jobs.insert(job.0);
            needed.named.insert(job);
            if let Some(past) = past {
                needed.manifests.extend(manifests(past.job()));
                needed.lenders.extend(past.state().checkpoints_of(job, None).filter_map(|(_, it)| it.origin));
            }
        }
    }
    Ok(old)
}

/// The job is `None` if it cannot be read. Its results then have no names, and it must not stop each prune.
async fn read(
    store: &Store,
    secret: Option<[u8; 32]>,
    job: JobId,
    object: Listed,
) -> Result<(JobId, Listed, Option<PastJob>), StoreError> {
    let Some(secret) = secret else { return Ok((job, object, None)) };
    match past_jobs::read(store, secret, job).await {
        Err(StoreError::Damaged { .. }) => Ok((job, object, None)),
        past => Ok((job, object, past?)),
    }
}

/// Deletes the checkpoints of a job, unless a file is as new as `limit`, or a restore has kept them.
pub(super) async fn remove_checkpoints(
    store: &Store,
    job: JobId,
    limit: SystemTime,
    dry_run: bool,
    tally: &mut StoreKindDoc,
) -> Result<(), StoreError> {
    let folder = format!("{CHECKPOINTS}/{job}");
    let objects = store.list_dated(&folder).await?;
    if objects.iter().any(|object| object.modified >= limit || object.key == kept_mark(job)) {
        return Ok(());
    }
    remove(store, objects, dry_run, tally).await?;
    if !dry_run {
        // In a directory, incomplete uploads are not listed.
        store.remove_below(&folder).await?;
    }
    Ok(())
}
