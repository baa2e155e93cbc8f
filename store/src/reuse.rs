//! Blobs that are used again. A blob without a reference is deleted when it is old. A writer that finds an
//! old one therefore renews it, and the deletion spares it until the writer's job refers to it.

use crate::calls::Operation;
use crate::limits::{CALL_WITHIN, LOOKS_AT_ONCE, LOOKS_TOGETHER, REQUESTS_MAX, REUSE_AGE_MAX};
use crate::open::Backend;
use crate::pace::{Direction, RequestSize};
use crate::pruning::SETTLED_AFTER;
use crate::{Store, StoreError};
use futures::{FutureExt, StreamExt, TryStreamExt};
use muster_model::artifacts::blob::BlobId;
use std::time::{Duration, Instant};

impl Store {
    /// Whether a writer can use the existing blob. False if it must send the blob: it is missing or
    /// empty, as after a power cut, or it is old and in a bucket, where only a new upload changes its age.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn reuse(&self, id: BlobId) -> Result<bool, StoreError> {
        let begun = Instant::now();
        let ages = self.reuse_some(&[id]).await?;
        Ok(self.unpruned(begun, &[id], ages).await? == [true])
    }

    /// [`Store::reuse`] for each of `ids`, in their order.
    ///
    /// # Errors
    /// The first error of the store.
    pub async fn reuse_all(&self, ids: &[BlobId]) -> Result<Vec<bool>, StoreError> {
        let begun = Instant::now();
        let ages = self.reuse_many(ids).await?;
        self.unpruned(begun, ids, ages).await
    }

    /// A prune may have looked at a blob just before this or another writer made it young.
    async fn unpruned(
        &self,
        begun: Instant,
        ids: &[BlobId],
        ages: Vec<Option<Duration>>,
    ) -> Result<Vec<bool>, StoreError> {
        let is_new = |at: &usize| ages[*at].is_some_and(|age| age < SETTLED_AFTER);
        let new: Vec<BlobId> = (0..ids.len()).filter(is_new).map(|at| ids[at]).collect();
        let pruned = self.pruned_since(begun, new).await?;
        Ok(ids.iter().zip(ages).map(|(id, age)| age.is_some() && !pruned.contains(id)).collect())
    }

    async fn reuse_many(&self, ids: &[BlobId]) -> Result<Vec<Option<Duration>>, StoreError> {
        let Some(lane) = self.cloud_lane(Direction::Down, RequestSize::Small) else {
            let looks = futures::stream::iter((0..ids.len()).step_by(LOOKS_TOGETHER));
            let looks = looks.map(|at| self.reuse_some(&ids[at..ids.len().min(at + LOOKS_TOGETHER)]));
            return looks.buffered(LOOKS_AT_ONCE).try_concat().await;
        };
        let looks = futures::stream::iter(0..ids.len());
        let looks =
            looks.map(|at| lane.request_in_crowd(None, move || self.reuse_some(&ids[at..=at])).boxed());
        looks.boxed().buffered(REQUESTS_MAX).try_concat().await
    }

    /// One call, for the ages of the usable blobs. `ids` is not empty, and for a bucket it has one blob.
    async fn reuse_some(&self, ids: &[BlobId]) -> Result<Vec<Option<Duration>>, StoreError> {
        let key = ids[0].store_key();
        let Backend::Local(local) = &self.0.backend else {
            let found = self.look_at(&key).await?.filter(|found| found.size > 0);
            return Ok(vec![found.map(|found| found.age()).filter(|age| *age < REUSE_AGE_MAX)]);
        };
        let paths = ids.iter().map(|id| self.path(&id.store_key())).collect();
        let found = self.call(Operation::Look, &key, CALL_WITHIN, local.reuse(paths, &key)).await?;
        // A directory that has disappeared has not lost its objects.
        if found.contains(&None) {
            self.admit(&key).await?;
        }
        Ok(found)
    }
}
