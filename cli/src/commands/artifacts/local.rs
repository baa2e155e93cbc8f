//! Compares the list of an artifact's files with this machine, so that a download is left out or refused before its
//! transfer.

use muster_client::failure::Failure;
use muster_client::jobs::download::{check_file, check_folder, is_folder};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::names::on_disk;
use muster_model::artifacts::tree::{CHUNK_BYTES, EntryKind, Tree, times};
use std::io::Read;
use std::path::Path;

/// Fails if the artifact may not take the place `to`, which lacks its content.
pub(super) fn check_free(tree: &Tree, to: &Path, force: bool) -> Result<(), Failure> {
    if tree.single {
        return check_file(to, force);
    }
    check_folder(to, force)?;
    let mut files = tree.entries.iter().filter(|entry| entry.kind != EntryKind::Dir);
    match files.find_map(|entry| Some(to.join(on_disk(&entry.path))).filter(|path| is_folder(path))) {
        Some(folder) => check_file(&folder, force),
        None => Ok(()),
    }
}

/// Whether `to` has all files of the tree with their content. What cannot be read counts as different.
pub(super) fn is_equal(tree: &Tree, to: &Path) -> bool {
    let is_of_times = |path: &str| tree.has_times() && path == times::NAME;
    let mut entries = tree.entries.iter().filter(|entry| !is_of_times(&entry.path));
    (tree.single || to.is_dir())
        && entries.all(|entry| {
            let path = if tree.single { to.to_owned() } else { to.join(on_disk(&entry.path)) };
            match &entry.kind {
                EntryKind::File { size, chunks } => has_content(&path, *size, chunks),
                EntryKind::Dir => path.is_dir(),
                EntryKind::Symlink { .. } => {
                    path.read_link().is_ok_and(|found| entry.target().is_some_and(|to| found == on_disk(&to)))
                }
            }
        })
}

fn has_content(path: &Path, size: u64, chunks: &[BlobId]) -> bool {
    if !path.metadata().is_ok_and(|found| found.is_file() && found.len() == size) {
        return false;
    }
    let Ok(file) = std::fs::File::open(path) else { return false };
    chunks.iter().all(|id| {
        let mut bytes = Vec::new();
        (&file).take(CHUNK_BYTES as u64).read_to_end(&mut bytes).is_ok() && BlobId::of(&bytes) == *id
    })
}
