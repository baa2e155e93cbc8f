//! Uploads a packed directory to the store.

use crate::{BlobError, Packed, Store, StoredObject};
use muster_model::artifacts::blob::BlobId;
use muster_store::Load;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum size of a batch of blobs, which is read into memory, and the batches that are always uploaded in
/// parallel.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_BLOBS: usize = 1_024;
const BATCHES_AT_ONCE: usize = 4;
/// A prune spares a usable blob for a week, so this only bounds the effect of a loss.
const EMPTY_KNOWN_FOR: Duration = Duration::from_secs(600);

type Batch = Vec<(BlobId, StoredObject)>;

/// Uploads the blobs and packs that the store lacks, and the manifest last, because it names the others.
/// [`Store::with_packing`] decides on the form.
///
/// # Errors
/// An error of the store, or of a file. [`BlobError::is_change`] tells whether packing again helps.
pub async fn upload(packed: &Packed, store: &Store) -> Result<(), BlobError> {
    // Existing blobs are not written, so no write would notice that the store belongs to another cluster.
    store.check_owner().await?;
    if packed.tree.entries.is_empty() {
        return upload_empty(packed, store).await;
    }
    let mut objects = packed.objects(store.packing());
    objects.remove(&packed.manifest);
    let ids: Vec<BlobId> = objects.keys().copied().collect();
    let found = store.reuse_all(&ids).await?;
    let sends: Vec<_> =
        batches(objects, &found).into_iter().map(|batch| (load(&batch), send(batch, store))).collect();
    store.transfer_all(BATCHES_AT_ONCE, sends).await?;
    store.put_as(packed.manifest, packed.read(packed.manifest)?).await
}

/// It is the result of each command that writes no file, and always has the same manifest.
async fn upload_empty(packed: &Packed, store: &Store) -> Result<(), BlobError> {
    let is_known = store.empty_tree_at.lock().is_some_and(|at| at.elapsed() < EMPTY_KNOWN_FOR);
    if !is_known {
        store.put_as(packed.manifest, packed.read(packed.manifest)?).await?;
        *store.empty_tree_at.lock() = Some(Instant::now());
    }
    Ok(())
}

fn load(batch: &[(BlobId, StoredObject)]) -> Load {
    Load::of_objects(batch.len(), batch.iter().map(|(_, object)| object.length() as u64).sum())
}

async fn send(batch: Batch, store: &Store) -> Result<(), BlobError> {
    let read = move || {
        let read = batch.into_iter().map(|(id, object)| Ok((id, object.read(id)?)));
        read.collect::<Result<Vec<_>, BlobError>>()
    };
    let blobs = tokio::task::spawn_blocking(read).await.unwrap_or(Err(BlobError::Stopped))?;
    store.put_blobs(blobs).await
}

/// The objects that were not `found`.
fn batches(objects: BTreeMap<BlobId, StoredObject>, found: &[bool]) -> Vec<Batch> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for ((id, object), _) in objects.into_iter().zip(found).filter(|(_, exists)| !**exists) {
        bytes += object.length();
        batch.push((id, object));
        if bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOBS {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    batches.push(batch);
    batches.retain(|batch| !batch.is_empty());
    batches
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Packing, Trouble, pack, unpack, unpack_part};

    #[tokio::test]
    async fn packed_upload_has_few_objects_and_heals_a_damaged_pack() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        let store = Store::open(&format!("file://{}", path("store").display())).unwrap();
        let store = store.with_packing(Packing::Packs);
        std::fs::create_dir_all(path("from/part")).unwrap();
        for n in 0..200 {
            std::fs::write(path(&format!("from/{n}")), n.to_string()).unwrap();
        }
        for (name, bytes) in [("part/7", b"7".to_vec()), ("part/empty", vec![]), ("large", vec![3; 3 << 20])]
        {
            std::fs::write(path("from").join(name), bytes).unwrap();
        }
        let packed = pack(&path("from")).unwrap();
        upload(&packed, &store).await.unwrap();
        assert!(store.list("blobs").await.unwrap().len() < 10);

        let tree = store.tree(packed.manifest).await.unwrap();
        assert_eq!(tree.packs(), packed.tree.packs());
        let key = tree.packs()[0].id().store_key();
        std::fs::write(path("store").join(&key), "damaged").unwrap();
        let error = unpack(&tree, &path("to"), &store).await.unwrap_err();
        assert!(error.trouble() == Trouble::Damaged && error.to_string().contains(&key), "{error}");

        upload(&packed, &store).await.unwrap();
        unpack(&tree, &path("to"), &store).await.unwrap();
        assert_eq!(pack(&path("to")).unwrap().manifest, packed.manifest);
        unpack_part(&tree, &tree.select(&["part"]).unwrap(), &path("one"), &store).await.unwrap();
        assert_eq!(std::fs::read(path("one/part/7")).unwrap(), b"7");
    }
}
