//! Downloads a checkpoint into the stash before its attempt is placed.

use super::leaving::folders_of;
use super::parts::PartReader;
use super::stash::{FetchState, FileVersion, IndexStash};
use super::verified::Verification;
use crate::fetch::{EqualFiles, FILES_AT_ONCE, Fetcher, WantedFile, by_download, unwritten};
use crate::packed::load_of;
use crate::savers::Savers;
use crate::snapshot::scan::scan;
use muster_host::capacity::free_disk;
use muster_host::spare_disk::DownloadPurpose;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::training::restoring::RestoreOrder;
use muster_proto::tasks::blocking;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Keeps the stash of an index. That is freed soon after the last hold is dropped, unless the index comes here.
#[derive(Debug)]
pub struct CopyHold {
    _index: Arc<IndexRef>,
}

/// The saves of an attempt that still runs on this worker. They reach the stash at its end.
#[derive(Default)]
struct LiveFiles(HashMap<FileVersion, Vec<PathBuf>>);

impl LiveFiles {
    /// Blocks. What cannot be listed is downloaded.
    fn in_folders(folders: impl Iterator<Item = PathBuf>) -> Self {
        let mut files = Self::default();
        for folder in folders {
            let Ok(found) = scan(&folder) else { continue };
            for (path, node) in found.tree {
                let Some(stamp) = node.stamp() else { continue };
                let version = FileVersion { size: stamp.size, modified: stamp.modified };
                files.0.entry(version).or_default().push(folder.join(&path));
            }
        }
        files
    }

    fn has(&self, wanted: &WantedFile<'_>) -> bool {
        let Some(modified) = wanted.modified else { return false };
        let alike = self.0.get(&FileVersion { size: wanted.row.size, modified });
        alike.is_some_and(|paths| paths.iter().any(|path| path.ends_with(&wanted.row.path)))
    }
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
        let stash = self.stash.get_or_create(order.at).map_err(|error| unwritten(&error))?;
        let filling: futures::future::BoxFuture<'_, _> = Box::pin(self.fill(&stash, order));
        let filled = stash.closed.run_until_cancelled(filling).await;
        filled.unwrap_or(Ok(()))
    }

    /// A rank that has lost a peer runs until the end of that lease, which is the time to fetch the other shards.
    async fn live_files(&self, at: IndexRef) -> LiveFiles {
        let mut savers = self.of_index(at);
        savers.retain(|saver| saver.may_have_saves() && !saver.stashed.is_cancelled());
        let list = move || {
            LiveFiles::in_folders(savers.iter().flat_map(|it| folders_of(&it.whose).unwrap_or_default()))
        };
        blocking(list).await.unwrap_or_default()
    }

    async fn fill(&self, stash: &IndexStash, order: &RestoreOrder) -> Result<(), Outcome> {
        let reader = PartReader::new(self, order);
        let parts = reader.needed().await?;
        let live = self.live_files(order.at).await;
        let mut wanted = parts.files();
        // The attempt may have ended since the list was made.
        wanted.retain(|file| !live.has(file) || stash.left_like(file).is_some());
        let bytes: u64 = wanted.iter().map(|file| file.row.size).sum();
        let lacking = stash.retain(&wanted).await;
        // The stash takes at most half of the free space.
        let no_room = || unwritten(&io::ErrorKind::StorageFull.into());
        if free_disk(&stash.dir) < lacking.saturating_add(bytes) {
            return Err(no_room());
        }
        let _claim = self.stash.disk.claim(lacking, DownloadPurpose::Preparation).map_err(|_| no_room())?;
        stash.bytes.store(bytes, Relaxed);
        let fetcher = self.fetcher(reader.of, None);
        wanted.retain(|file| stash.left_like(file).is_none());
        let objects = by_download(&wanted);
        let mut downloads = Vec::new();
        for contents in &objects {
            let row = contents[0][0].row;
            downloads.push((load_of(&row.key, row.size), fetch_contents(&fetcher, stash, contents)));
        }
        fetcher.store.transfer_all(FILES_AT_ONCE, downloads).await.map(drop)
    }
}

/// Gets the contents of one object. Their order keeps two downloads from waiting for each other's locks.
async fn fetch_contents(
    fetcher: &Fetcher,
    stash: &IndexStash,
    contents: &[EqualFiles<'_>],
) -> Result<(), Outcome> {
    let mut states = Vec::new();
    let mut files = Vec::new();
    for equal in contents {
        let digest = equal[0].row.digest();
        let state = stash.fetch_state(digest).lock_owned().await;
        if matches!(*state, FetchState::Absent) {
            states.push(state);
            files.push(equal[0].target(stash.place_of(digest)));
        }
    }
    fetcher.download(contents[0][0], &files).await?;
    for (mut state, target) in states.into_iter().zip(files) {
        let file = target.to.symlink_metadata().map_err(|error| unwritten(&error))?;
        *state = FetchState::Present(Box::new(Verification { file, at: Instant::now() }));
    }
    Ok(())
}
