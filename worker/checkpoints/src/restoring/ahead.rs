//! Downloads a checkpoint into the stash before its attempt is placed.

use super::parts::PartReader;
use super::stash::{FetchState, IndexStash};
use crate::fetch::{FILES_AT_ONCE, Fetcher, WantedFile, unwritten};
use crate::savers::Savers;
use futures::{StreamExt, TryStreamExt, stream};
use muster_host::capacity::free_disk;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::training::restoring::RestoreOrder;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Keeps the stash of an index. That is freed soon after the last hold is dropped, unless the index comes here.
#[derive(Debug)]
pub struct CopyHold {
    _index: Arc<IndexRef>,
}

impl Savers {
    /// One hold can outlast several calls of [`Self::fetch_ahead`].
    #[must_use]
    pub fn hold_copies(&self, at: IndexRef) -> CopyHold {
        let index = Arc::new(at);
        let mut holds = self.stash.holds.lock();
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&index));
        CopyHold { _index: index }
    }

    /// Downloads what the rank will need, and removes the files of older checkpoints. Dropping the future
    /// cancels it. An attempt that starts meanwhile waits for the files that are on their way, and gets the rest.
    ///
    /// # Errors
    /// The checkpoint cannot be read, or the disk has too little space. No attempt fails by that.
    pub async fn fetch_ahead(&self, order: &RestoreOrder) -> Result<(), Outcome> {
        // An attempt on this worker has most of the files, or is getting them.
        for saver in self.of_index(order.at) {
            if saver.may_have_saves() {
                saver.stashed.cancelled().await;
            }
        }
        let stash = self.stash.get_or_create(order.at).map_err(|error| unwritten(&error))?;
        let filling: futures::future::BoxFuture<'_, _> = Box::pin(self.fill(&stash, order));
        let filled = stash.closed.run_until_cancelled(filling).await;
        filled.unwrap_or(Ok(()))
    }

    async fn fill(&self, stash: &IndexStash, order: &RestoreOrder) -> Result<(), Outcome> {
        let reader = PartReader::new(self, order);
        let parts = reader.needed().await?;
        let wanted = parts.files();
        let bytes: u64 = wanted.iter().map(|file| file.row.size).sum();
        let lacking = stash.retain(&wanted).await;
        // The stash takes at most half of the free space.
        if free_disk(&stash.dir) < lacking.saturating_add(bytes) {
            return Err(unwritten(&io::ErrorKind::StorageFull.into()));
        }
        stash.bytes.store(bytes, Relaxed);
        let fetcher = self.fetcher(reader.of, None);
        let mut downloads = Vec::new();
        for file in &wanted {
            if stash.left_like(file).is_none() {
                downloads.push(fetch_file(&fetcher, stash, file));
            }
        }
        stream::iter(downloads).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await
    }
}

async fn fetch_file(fetcher: &Fetcher, stash: &IndexStash, file: &WantedFile<'_>) -> Result<(), Outcome> {
    let digest = file.row.digest();
    let mut state = stash.fetch_state(digest).lock_owned().await;
    if *state == FetchState::Absent {
        fetcher.download(file, &stash.place_of(digest)).await?;
        *state = FetchState::Present;
    }
    Ok(())
}
