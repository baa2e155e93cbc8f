//! The objects of the trees that were completed in the last seconds. The submission that follows an upload reads its
//! list, and finds it here without a request.

use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Afterwards, only the store can say that it still has them.
const VALID_FOR: Duration = Duration::from_secs(5);
/// The bytes of all trees together. One call has at most half as many.
const BYTES_MAX: usize = 32 << 20;

/// Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct JustSent(Arc<Mutex<VecDeque<SentTree>>>);

#[derive(Debug)]
struct SentTree {
    at: Instant,
    bytes: usize,
    objects: HashMap<BlobId, Bytes>,
}

impl JustSent {
    /// The caller has verified and stored these objects.
    pub(super) fn note(&self, objects: Vec<(BlobId, Bytes)>) {
        let bytes = objects.iter().map(|(_, bytes)| bytes.len()).sum();
        let mut trees = self.0.lock();
        trees.push_front(SentTree { at: Instant::now(), bytes, objects: objects.into_iter().collect() });
        let mut total = 0;
        trees.retain(|tree| {
            total += tree.bytes;
            total <= BYTES_MAX && tree.at.elapsed() < VALID_FOR
        });
    }

    /// It does not show who may read the object.
    #[must_use]
    pub fn get(&self, id: BlobId) -> Option<Bytes> {
        let trees = self.0.lock();
        let mut valid = trees.iter().take_while(|tree| tree.at.elapsed() < VALID_FOR);
        valid.find_map(|tree| tree.objects.get(&id).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sent_objects_are_forgotten_with_time_and_beyond_the_limit() {
        let sent = JustSent::default();
        let [first, second, third] = [b"1", b"2", b"3"].map(|name| BlobId::of(name));
        let half = Bytes::from(vec![0; BYTES_MAX / 2]);
        for id in [first, second, third] {
            sent.note(vec![(id, half.clone())]);
        }
        assert_eq!([first, second, third].map(|id| sent.get(id).is_some()), [false, true, true]);
        tokio::time::advance(VALID_FOR).await;
        assert!(sent.get(third).is_none());
    }
}
