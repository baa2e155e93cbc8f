//! Gives an attempt its large trees as a view. Out of scope: the mount ([`muster_host::views`]).

use super::changes::ENTRY_COST;
use super::{Cache, Obtained, entry, told};
use crate::BlobError;
use muster_host::views::{self, Durability, FOLDER_PATH_MAX, LAYERS_MAX, Owner, View, ViewedTree};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::{Entry, EntryKind, Tree};
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// A mount and its end take about as long as a copy of this cost: 8 MiB, or 256 files.
const VIEWED_FROM: u64 = 256 * ENTRY_COST;
const SQLITE_ENDS: [&str; 3] = [".db", ".sqlite", ".sqlite3"];

/// A tree that stays in the cache until the view of its attempt is removed.
#[derive(Debug)]
pub struct HeldTree {
    layers: Vec<BlobId>,
    to: PathBuf,
    /// The path for the task.
    told: PathBuf,
}

/// Whether a new copy of the tree delays a start.
pub(super) fn is_large(tree: &Tree) -> bool {
    tree.size() + tree.entries.len() as u64 * ENTRY_COST >= VIEWED_FROM
}

/// Whether a program would notice the view: it could not rename this folder, or its readers map this database before
/// a writer opens it, and would keep the old content.
fn needs_copy(entry: &Entry) -> bool {
    match entry.kind {
        EntryKind::Dir => entry.path.len() > FOLDER_PATH_MAX,
        EntryKind::File { .. } => SQLITE_ENDS.iter().any(|end| entry.path.ends_with(end)),
        EntryKind::Symlink { .. } => false,
    }
}

impl Cache {
    /// Whether a view of the tree is faster than a copy, and as good for its programs.
    ///
    /// # Errors
    /// It is neither in the cache nor readable in the store.
    pub async fn is_worth_a_view(&self, manifest: BlobId) -> Result<bool, BlobError> {
        let tree = &self.listing(manifest).await?.tree;
        Ok(is_large(tree) && tree.size() <= self.bytes_max && !tree.entries.iter().any(needs_copy))
    }

    /// Brings the tree into the cache, to be shown at `to` in the attempt with the directory `root`. `None` if it
    /// has to be placed.
    ///
    /// # Errors
    /// The tree is missing in the store, is damaged or cannot be written.
    pub async fn hold(
        &self,
        manifest: BlobId,
        root: &Path,
        to: &Path,
    ) -> Result<Option<HeldTree>, BlobError> {
        let Obtained::Cached(stack) = self.obtain(manifest).await? else { return Ok(None) };
        if !stack.layers.iter().all(|layer| layer.record.is_mountable) {
            return Ok(None);
        }
        let record = views::record_of(root);
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&record);
        let held =
            made.and_then(|()| stack.layers.iter().try_for_each(|it| entry::hold(&it.top, it.id, &record)));
        match held {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => return Ok(None),
            held => held.map_err(BlobError::file("write", &record))?,
        }
        let layers = stack.layers.iter().map(|layer| layer.id).collect();
        Ok(Some(HeldTree { layers, to: to.to_owned(), told: told(&stack.listing().tree, to) }))
    }

    /// Mounts a view with those of the trees that can be in one. Returns the path for the task by the place of each.
    /// Blocks for a few milliseconds.
    ///
    /// # Errors
    /// Those of [`View::mount`].
    pub fn view(
        &self,
        root: &Path,
        held: Vec<HeldTree>,
        owner: Option<Owner>,
        durability: Durability,
    ) -> io::Result<HashMap<PathBuf, PathBuf>> {
        let mut view = View { cache: self.dir.clone(), trees: Vec::new(), owner, durability };
        let mut used = BTreeSet::new();
        let mut paths = HashMap::new();
        for HeldTree { layers, to, told } in held {
            if used.len() + layers.len() > LAYERS_MAX || layers.iter().any(|id| used.contains(id)) {
                continue;
            }
            let place = to.strip_prefix(root).map_err(io::Error::other)?.to_owned();
            view.trees.push(ViewedTree { place, layers: layers.iter().map(BlobId::to_string).collect() });
            used.extend(layers);
            paths.insert(to, told);
        }
        if !paths.is_empty() {
            view.mount(root)?;
        }
        Ok(paths)
    }
}
