//! Uploads a packed directory to the store.

use crate::{BlobError, Packed, Source, Store};
use futures::{StreamExt, TryStreamExt};
use muster_model::artifacts::blob::BlobId;

/// Maximum size of a batch of blobs, and of batches that are uploaded in parallel. A batch is read
/// into memory.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_BLOBS: usize = 1_024;
const BATCHES_AT_ONCE: usize = 4;

/// Uploads the blobs that the store lacks, and the manifest last, because it names the others.
///
/// # Errors
/// An error of the store, or of a file. [`BlobError::is_change`] tells whether packing again helps.
pub async fn upload(packed: &Packed, store: &Store) -> Result<(), BlobError> {
    // Existing blobs are not written, so no write would notice that the store belongs to another cluster.
    store.check_owner().await?;
    let ids: Vec<BlobId> = packed.blobs.keys().copied().filter(|id| *id != packed.manifest).collect();
    let found = store.reuse_all(&ids).await?;
    let missing = ids.into_iter().zip(found).filter(|(_, exists)| !exists).map(|(id, _)| id);
    let sends: Vec<_> = batches(packed, missing).into_iter().map(|batch| send(batch, store)).collect();
    futures::stream::iter(sends).buffer_unordered(BATCHES_AT_ONCE).try_collect::<()>().await?;
    store.put_as(packed.manifest, packed.read(packed.manifest)?).await
}

async fn send(batch: Vec<(BlobId, Source)>, store: &Store) -> Result<(), BlobError> {
    let read = move || {
        let read = batch.into_iter().map(|(id, source)| Ok((id, source.read(id)?)));
        read.collect::<Result<Vec<_>, BlobError>>()
    };
    let blobs = tokio::task::spawn_blocking(read).await.unwrap_or(Err(BlobError::Stopped))?;
    store.put_blobs(blobs).await
}

fn batches(packed: &Packed, ids: impl Iterator<Item = BlobId>) -> Vec<Vec<(BlobId, Source)>> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for id in ids {
        let Some(source) = packed.blobs.get(&id) else { continue };
        bytes += source.length();
        batch.push((id, source.clone()));
        if bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOBS {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    batches.push(batch);
    batches.retain(|batch| !batch.is_empty());
    batches
}
