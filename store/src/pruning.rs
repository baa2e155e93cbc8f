//! Keeps a prune from deleting a blob that a writer relies on. No store deletes on the condition of an age, so a
//! blob can be renewed or written between the prune's last look and its deletion.
//!
//! ```text
//! prune:   notice ──► look at the ages ──► delete the old ones ──► remove the notice
//! writer:  write or renew ──► wait for the notices that name its blobs ──► look whether they exist
//! ```
//!
//! Either the prune sees the new age, or the writer sees the deletion. Without a recent prune, a writer needs only
//! one request. Out of scope: which blobs are deleted.

use crate::limits::LOOKS_AT_ONCE;
use crate::{Listed, Store, StoreError};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use muster_model::artifacts::blob::BlobId;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// It has the notices, each a list of keys.
const FOLDER: &str = "pruning";
/// The time of this object is that of the last notice, or up to [`LAST_EVERY`] earlier.
const LAST: &str = "pruning/last";
/// Google takes only one write of an object in a second.
const LAST_EVERY: Duration = Duration::from_secs(60);
/// A prune gives up a batch after this time.
const BATCH_WITHIN: Duration = Duration::from_secs(120);
/// An older notice is that of a prune that has failed. The rest of the time is for clocks and late requests.
const NOTICE_AGE_MAX: Duration = Duration::from_secs(600);
/// No deletion is under way that has begun so long ago, even by another clock.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(3_600);
const POLL: Duration = Duration::from_millis(100);
/// Two prunes can each delete a blob once.
const WRITES_MAX: usize = 3;

impl Store {
    /// Runs `deletion`, which looks at the ages of the blobs with these keys and deletes the old ones.
    ///
    /// # Errors
    /// An error of the store or of `deletion`. The notice then expires, because requests may still be under way.
    pub async fn announcing<T>(
        &self,
        keys: &[&str],
        deletion: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let notice = format!("{FOLDER}/{:016x}", rand::random::<u64>());
        let batch = async {
            match self.announce(&notice, keys).await {
                // Only this deletion can make room, also for the next notice.
                Err(error) if error.is_full() => {
                    let done = deletion.await;
                    self.end_epoch().await;
                    done
                }
                Err(error) => Err(error),
                Ok(()) => deletion.await,
            }
        };
        let done = tokio::time::timeout(BATCH_WITHIN, batch).await;
        let done = done.map_err(|_| StoreError::too_slow(&notice, BATCH_WITHIN))??;
        self.delete([notice]).await?;
        Ok(done)
    }

    async fn announce(&self, notice: &str, keys: &[&str]) -> Result<(), StoreError> {
        self.put_at(notice, keys.join("\n").into()).await?;
        if self.look_at(LAST).await?.is_some_and(|last| last.age() < LAST_EVERY) {
            return Ok(());
        }
        self.put_at(LAST, Bytes::from_static(b"\n")).await
    }

    /// Writes blobs or packs, whose bytes the caller has verified, and again those that a prune deletes meanwhile.
    ///
    /// # Errors
    /// An error of the store. Some blobs may be stored.
    pub async fn store_blobs(&self, mut blobs: Vec<(BlobId, Bytes)>) -> Result<(), StoreError> {
        for _ in 0..WRITES_MAX {
            let begun = Instant::now();
            self.put_all(blobs.iter().map(|(id, bytes)| (id.store_key(), bytes.clone())).collect()).await?;
            let pruned = self.pruned_since(begun, blobs.iter().map(|(id, _)| *id).collect()).await?;
            blobs.retain(|(id, _)| pruned.contains(id));
        }
        match blobs.first() {
            Some((id, _)) => Err(StoreError::unreachable(&id.store_key(), "prunes keep deleting it")),
            None => Ok(()),
        }
    }

    /// Of blobs that the caller has written or found young since `begun`, those that a prune has deleted all the same.
    pub(crate) async fn pruned_since(
        &self,
        begun: Instant,
        ids: Vec<BlobId>,
    ) -> Result<HashSet<BlobId>, StoreError> {
        let is_recent = |last: Listed| last.age() < SETTLED_AFTER + begun.elapsed();
        if ids.is_empty() || !self.look_at(LAST).await?.is_some_and(is_recent) {
            return Ok(HashSet::new());
        }
        let keys: Vec<String> = ids.iter().map(|id| id.store_key()).collect();
        for notice in self.list_dated(FOLDER).await? {
            if notice.key != LAST && notice.age() < NOTICE_AGE_MAX {
                self.await_notice(&notice, &keys).await?;
            }
        }
        let looks: Vec<_> = keys.iter().map(|key| self.exists_at(key).boxed()).collect();
        let found: Vec<bool> = futures::stream::iter(looks).buffered(LOOKS_AT_ONCE).try_collect().await?;
        Ok(ids.into_iter().zip(found).filter(|(_, exists)| !exists).map(|(id, _)| id).collect())
    }

    /// Waits until the notice has gone or expired, if it names one of the keys.
    async fn await_notice(&self, notice: &Listed, keys: &[String]) -> Result<(), StoreError> {
        let text = match self.get_at(&notice.key).await {
            Err(StoreError::Missing { .. }) => return Ok(()),
            read => String::from_utf8_lossy(&read?).into_owned(),
        };
        let named: HashSet<&str> = text.lines().collect();
        if keys.iter().any(|key| named.contains(key.as_str())) {
            let expiry = Instant::now() + NOTICE_AGE_MAX.saturating_sub(notice.age());
            while Instant::now() < expiry && self.exists_at(&notice.key).await? {
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::time::SystemTime;

    const CONTENT: Bytes = Bytes::from_static(b"hello");

    /// A store with a blob that a prune may delete.
    async fn with_old_blob() -> (tempfile::TempDir, Store, BlobId) {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}", top.path().display())).unwrap();
        let id = store.put(CONTENT).await.unwrap();
        File::open(top.path().join(id.store_key())).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        (top, store, id)
    }

    /// Runs `writer` behind the last look of a prune, which deletes the blob when the writer has made it young.
    async fn before_deletion<T>(store: &Store, id: BlobId, writer: impl Future<Output = T>) -> T {
        let key = id.store_key();
        let keys = [key.as_str()];
        let (has_looked, looked) = tokio::sync::oneshot::channel();
        let deletion = async {
            has_looked.send(()).unwrap();
            while store.look_at(&key).await?.is_some_and(|blob| blob.age() > SETTLED_AFTER) {
                tokio::task::yield_now().await;
            }
            store.delete([key.clone()]).await
        };
        let (pruned, written) = futures::join!(store.announcing(&keys, deletion), looked.then(|_| writer));
        pruned.unwrap();
        written
    }

    #[tokio::test]
    async fn blob_that_is_renewed_just_before_its_deletion_counts_as_missing() {
        let (_top, store, id) = with_old_blob().await;
        assert!(!before_deletion(&store, id, store.reuse(id)).await.unwrap());
    }

    #[tokio::test]
    async fn blob_that_is_written_just_before_its_deletion_is_written_again() {
        let (_top, store, id) = with_old_blob().await;
        before_deletion(&store, id, store.store_blobs(vec![(id, CONTENT)])).await.unwrap();
        assert_eq!(store.get(id).await.unwrap(), CONTENT);
    }

    #[tokio::test]
    async fn notice_of_a_failed_prune_delays_only_its_blobs_until_it_expires() {
        let (top, store, id) = with_old_blob().await;
        store.announce("pruning/1", &[id.store_key().as_str()]).await.unwrap();
        store.put(Bytes::from_static(b"other")).await.unwrap();

        let notice = File::open(top.path().join("pruning/1")).unwrap();
        notice.set_modified(SystemTime::now() - NOTICE_AGE_MAX).unwrap();
        assert!(store.reuse(id).await.unwrap());
    }
}
