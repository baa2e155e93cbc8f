//! The period in which a blob that was found usable stays so, and needs no further request.
//!
//! One object holds a random name for it. An epoch ends with the age of that object, before retention could delete
//! such a blob. A reader that finds a blob lost ends it at once, so that writers look for their blobs again. It
//! deletes the object, which also works in a full store.

use crate::calls::Operation;
use crate::limits::{CALL_WITHIN, EPOCH_MAX};
use crate::{Store, StoreError};
use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use object_store::ObjectStoreExt;

const KEY: &str = "blobs-epoch";

/// The name of an epoch. It is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Epoch(pub [u8; 16]);

impl Store {
    /// The current epoch, or a new one. It covers what [`Store::reuse`] finds, and what is written, from now on.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn epoch(&self) -> Result<Epoch, StoreError> {
        let read = self.call(Operation::Read, KEY, CALL_WITHIN, async {
            let failed = |error: object_store::Error| StoreError::of(KEY, &error);
            let got = self.objects(KEY)?.get(&self.path(KEY)).await.map_err(failed)?;
            let age = self.listed(&got.meta).age();
            let name = got.bytes().await.map_err(failed)?;
            Ok(<[u8; 16]>::try_from(&name[..]).ok().filter(|_| age < EPOCH_MAX))
        });
        match read.await {
            Ok(Some(name)) => return Ok(Epoch(name)),
            Ok(None) | Err(StoreError::Missing { .. }) => {}
            Err(error) => return Err(error),
        }
        // If another member does the same, one of the two epochs ends early.
        let name: [u8; 16] = rand::random();
        match self.put_at(KEY, Bytes::copy_from_slice(&name)).await {
            Err(error) if !error.is_full() => Err(error),
            // An epoch that a full store has refused ends at once, and a tree that exists can still be used.
            Ok(()) | Err(_) => Ok(Epoch(name)),
        }
    }

    /// Whether the blob was written in the current epoch. No reader has found a loss since then.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn is_of_epoch(&self, id: BlobId) -> Result<bool, StoreError> {
        let Some(blob) = self.look_at(&id.store_key()).await? else { return Ok(false) };
        let epoch = self.look_at(KEY).await?;
        Ok(epoch.is_some_and(|epoch| epoch.age() < EPOCH_MAX && epoch.modified < blob.modified))
    }

    /// Call it when a blob or a pack is missing or damaged, before that is reported.
    pub async fn end_epoch(&self) {
        if let Err(error) = self.delete([KEY.to_owned()]).await {
            tracing::warn!(%error, "cannot delete {KEY}; clients may not send a lost object again for a day");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::artifacts::tree::Tree;
    use std::time::SystemTime;

    #[tokio::test]
    async fn recent_manifest_is_not_of_the_epoch_after_a_loss() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}", top.path().display())).unwrap();
        store.epoch().await.unwrap();
        let file = std::fs::File::open(top.path().join(KEY)).unwrap();
        file.set_modified(SystemTime::now() - EPOCH_MAX / 2).unwrap();
        let manifest = store.put(Bytes::from_static(b"manifest")).await.unwrap();
        assert!(store.is_of_epoch(manifest).await.unwrap());

        assert!(store.contents_of(&Tree::default()).get(BlobId::of(b"lost")).await.is_err());
        assert!(!store.is_of_epoch(manifest).await.unwrap());
        store.epoch().await.unwrap();
        assert!(!store.is_of_epoch(manifest).await.unwrap());
    }

    #[tokio::test]
    async fn epoch_ends_with_its_age_and_with_each_loss() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let first = store.epoch().await.unwrap();
        assert_eq!(store.epoch().await.unwrap(), first);

        let file = std::fs::File::open(top.path().join("store").join(KEY)).unwrap();
        file.set_modified(SystemTime::now() - EPOCH_MAX).unwrap();
        let second = store.epoch().await.unwrap();
        assert_ne!(second, first);

        let id = BlobId::of(b"hello");
        assert!(store.contents_of(&Tree::default()).get(id).await.is_err());
        let third = store.epoch().await.unwrap();
        assert_ne!(third, second);

        store.put_at(&id.store_key(), Bytes::from_static(b"hullo")).await.unwrap();
        assert!(store.get(id).await.is_err());
        assert_ne!(store.epoch().await.unwrap(), third);
    }
}
