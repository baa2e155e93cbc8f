//! A cached tree as its layers: its own, and those of the trees below it. Their files never change, not even their
//! times, because views show them.

use super::changes::Changes;
use super::listing::{Listing, Shown};
use super::record::Record;
use super::seal::SealedFiles;
use super::{Cache, blocking};
use crate::BlobError;
use muster_host::views;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::names::on_disk;
use muster_model::artifacts::tree::{CHUNK_BYTES, EntryKind};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OwnedRwLockReadGuard;
use tokio_util::sync::CancellationToken;

/// Maximum number of layers of a tree. A view looks for a file in each.
pub(super) const HEIGHT_MAX: usize = 8;
/// The coarsest times of a file system, in seconds.
const TICK_MAX: u64 = 2;

#[derive(Debug)]
pub(super) struct Layer {
    pub id: BlobId,
    /// The directory of its tree in the cache, and that with its files.
    pub top: PathBuf,
    pub files: PathBuf,
    pub record: Record,
    pub listing: Arc<Listing>,
    pub changes: Changes,
}

/// No layer is removed or replaced while this exists.
#[derive(Debug)]
pub(super) struct Stack {
    /// That of the tree itself comes first.
    pub layers: Vec<Layer>,
    _shared: Vec<OwnedRwLockReadGuard<()>>,
}

/// How the locks of the layers are taken. Only a tree waits for those below it, so no two wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// For an attempt.
    Use,
    /// The same, by the holder of the tree's lock for writing.
    Check,
    /// For the content of another tree. It neither waits nor counts as a use.
    Borrow,
}

impl Cache {
    /// `None` if a layer is missing, or if it is busy and only borrowed. The files are not checked.
    pub(super) async fn stack(&self, id: BlobId, access: Access) -> Result<Option<Stack>, BlobError> {
        let mut shared = Vec::new();
        let mut layers = Vec::new();
        let mut next = Some(id);
        while let Some(at) = next {
            match access {
                Access::Check if at == id => {}
                Access::Use | Access::Check => shared.push(self.touch(at).read_owned().await),
                Access::Borrow => {
                    let lock = self.state.lock().slots.get(&at).map(|slot| slot.lock.clone());
                    let Some(guard) = lock.and_then(|lock| lock.try_read_owned().ok()) else {
                        return Ok(None);
                    };
                    shared.push(guard);
                }
            }
            let record = self.state.lock().slots.get(&at).and_then(|slot| slot.record.clone());
            // A replaced layer can have become higher.
            let Some(record) = record.filter(|_| layers.len() < HEIGHT_MAX) else { return Ok(None) };
            let listing = match self.listing(at).await {
                Ok(listing) => listing,
                // The store may have dropped an old tree, whose list is damaged here.
                Err(_) if at != id || access == Access::Borrow => return Ok(None),
                Err(error) => return Err(error),
            };
            next = record.parent;
            let changes = Changes::default();
            layers.push(Layer { id: at, top: self.top(at), files: self.files(at), record, listing, changes });
        }
        blocking(move || {
            let mut parent: Option<Arc<Listing>> = None;
            for layer in layers.iter_mut().rev() {
                layer.changes = Changes::between(&layer.listing, parent.as_deref());
                parent = Some(layer.listing.clone());
            }
            Some(Stack { layers, _shared: shared })
        })
        .await
    }
}

impl Stack {
    pub fn listing(&self) -> &Arc<Listing> {
        &self.layers[0].listing
    }

    /// The lowest layer.
    pub fn base(&self) -> BlobId {
        self.layers[self.layers.len() - 1].id
    }

    /// The cached file at this path of the tree.
    pub fn file(&self, path: &str) -> PathBuf {
        let layer = self.layers.iter().find(|layer| layer.has(path)).expect("the lowest layer has the rest");
        layer.files.join(on_disk(path))
    }

    /// Blocks.
    pub fn is_sealed(&self) -> bool {
        self.layers.iter().all(|layer| layer.sealed_files().is_sealed())
    }
}

/// The first of these layers that is damaged, or whose check was stopped. Hashes the files of those whose seal does
/// not hold. Blocks.
pub(super) fn first_damaged(layers: &[Layer], stop: &CancellationToken) -> Option<BlobId> {
    let is_intact = |layer: &Layer| {
        let files = layer.sealed_files();
        files.is_sealed() || files.seal_if(|| layer.is_as_listed(stop))
    };
    layers.iter().find(|layer| !is_intact(layer)).map(|layer| layer.id)
}

impl Layer {
    fn has(&self, path: &str) -> bool {
        self.changes.own.binary_search_by(|at| self.listing.tree.entries[*at].path.as_str().cmp(path)).is_ok()
    }

    /// The directories are among them, so that a further entry breaks the seal.
    pub fn sealed_files(&self) -> SealedFiles {
        let own =
            self.changes.entries(&self.listing).map(|shown| self.files.join(on_disk(&shown.entry.path)));
        SealedFiles::of_layer(&self.top, own.chain([self.files.clone()]).collect())
    }

    /// Whether the layer has exactly its entries. False if it cannot be read, or after `stop`.
    fn is_as_listed(&self, stop: &CancellationToken) -> bool {
        let below = self.record.parent.filter(|_| self.record.is_mountable);
        let whiteouts = if below.is_some() { self.changes.removed.len() } else { 0 };
        let found = walkdir::WalkDir::new(&self.files).min_depth(1).into_iter().count();
        let has_entry =
            |shown: Shown<'_>| is_as_listed(&self.files.join(on_disk(&shown.entry.path)), shown, stop);
        found == self.changes.own.len() + whiteouts
            && below.is_none_or(|parent| views::lies_over(&self.files, &parent.to_string()))
            && self.changes.entries(&self.listing).all(has_entry)
    }
}

fn is_as_listed(path: &Path, shown: Shown<'_>, stop: &CancellationToken) -> bool {
    let Ok(found) = path.symlink_metadata() else { return false };
    let Shown { entry, modified, .. } = shown;
    let mode = found.mode() & 0o777;
    modified.is_none_or(|(seconds, _)| seconds.abs_diff(found.mtime()) < TICK_MAX)
        && match &entry.kind {
            EntryKind::Dir => found.is_dir() && mode == entry.mode | 0o700,
            EntryKind::Symlink { .. } => path.read_link().ok() == entry.target().map(|to| on_disk(&to)),
            EntryKind::File { size, chunks } => {
                found.is_file()
                    && found.len() == *size
                    && mode == entry.mode
                    && has_hashes(path, chunks, stop)
            }
        }
}

fn has_hashes(path: &Path, chunks: &[BlobId], stop: &CancellationToken) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let mut buffer = Vec::new();
    chunks.iter().all(|chunk| {
        buffer.clear();
        let read = (&file).take(CHUNK_BYTES as u64).read_to_end(&mut buffer);
        read.is_ok() && BlobId::of(&buffer) == *chunk && !stop.is_cancelled()
    })
}
