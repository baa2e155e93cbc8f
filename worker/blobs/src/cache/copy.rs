//! Copies a cached tree for an attempt that gets no view of it.

use super::parallel::in_parallel;
use super::stack::Stack;
use crate::unpack::{Temporary, make_dirs, make_links_and_modes, set_mode};
use crate::{BlobError, times};
use muster_model::artifacts::tree::names::on_disk;
use muster_model::artifacts::tree::{Entry, EntryKind};
use std::path::Path;
use tokio_util::sync::CancellationToken;

/// The directory `to` appears when it is complete. Blocks.
pub(super) fn copy(stack: &Stack, to: &Path, stop: &CancellationToken) -> Result<(), BlobError> {
    let listing = stack.listing();
    let temporary = Temporary::beside(to)?;
    let root = temporary.0.as_path();
    make_dirs(&listing.tree, root)?;
    let entries = listing.shown().map(|shown| shown.entry);
    let files: Vec<&Entry> = entries.filter(|entry| matches!(entry.kind, EntryKind::File { .. })).collect();
    in_parallel(&files, |entry| {
        if stop.is_cancelled() {
            return Err(BlobError::Stopped);
        }
        let target = root.join(on_disk(&entry.path));
        // The copy shares blocks if the file system supports it.
        std::fs::copy(stack.file(&entry.path), &target).map_err(BlobError::file("write", &target))?;
        set_mode(&target, entry.mode)
    })?;
    make_links_and_modes(&listing.tree, root)?;
    for shown in listing.shown() {
        if let Some(modified) = shown.modified {
            times::set(&root.join(on_disk(&shown.entry.path)), modified);
        }
    }
    temporary.keep_as(to)
}
