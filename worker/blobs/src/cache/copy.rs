//! Copies a cached tree for an attempt that gets no view of it.

use super::Cache;
use super::parallel::in_parallel;
use super::spares::KnownCopy;
use super::stack::Stack;
use super::viewing::is_large;
use crate::unpack::{Temporary, make_links_and_modes, set_mode};
use crate::{BlobError, times};
use muster_model::artifacts::tree::EntryKind;
use muster_model::artifacts::tree::names::on_disk;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use tokio_util::sync::CancellationToken;

impl Cache {
    /// The directory `to` appears when it is complete. `user`: as for [`Cache::place_for`]. Blocks.
    pub(super) fn copy(
        &self,
        stack: &Stack,
        to: &Path,
        user: Option<String>,
        stop: &CancellationToken,
    ) -> Result<(), BlobError> {
        let listing = stack.listing();
        let user = user.filter(|_| is_large(&listing.tree));
        let spare = match &user {
            Some(user) => self.pruned_spare(stack, user, to)?,
            None => None,
        };
        let (temporary, is_there) = match spare {
            Some(spare) => spare,
            None => (Temporary::beside(to)?, vec![false; listing.tree.entries.len()]),
        };
        complete(stack, &temporary.0, &is_there, stop)?;
        let known = user.and_then(|user| KnownCopy::of(stack, &temporary.0, user));
        temporary.keep_as(to)?;
        if let Some(known) = known {
            self.lend(to.to_owned(), known);
        }
        Ok(())
    }

    /// An earlier copy beside `to`, and for each entry of the tree whether it is there.
    fn pruned_spare(
        &self,
        stack: &Stack,
        user: &str,
        to: &Path,
    ) -> Result<Option<(Temporary, Vec<bool>)>, BlobError> {
        let temporary = Temporary::beside(to)?;
        let made = temporary.0.metadata().map_err(BlobError::file("read", &temporary.0))?;
        let Some(spare) = self.take_spare(stack, user, &temporary.0) else { return Ok(None) };
        let reset = std::fs::set_permissions(&temporary.0, made.permissions());
        match reset.and_then(|()| spare.prune(&temporary.0, stack.listing())) {
            Ok(is_there) => Ok(Some((temporary, is_there))),
            Err(error) => {
                tracing::debug!(%error, "cannot use the copy of an earlier attempt");
                super::entry::remove(&temporary.0);
                Ok(None)
            }
        }
    }
}

/// Creates the entries that are not there, and sets all that a task may have changed of directories.
fn complete(
    stack: &Stack,
    root: &Path,
    is_there: &[bool],
    stop: &CancellationToken,
) -> Result<(), BlobError> {
    let listing = stack.listing();
    let mut files = Vec::new();
    for shown in listing.shown().filter(|shown| !is_there[shown.at]) {
        match shown.entry.kind {
            EntryKind::Dir => {
                let path = root.join(on_disk(&shown.entry.path));
                std::fs::DirBuilder::new()
                    .mode(0o700)
                    .create(&path)
                    .map_err(BlobError::file("make", &path))?;
            }
            EntryKind::File { .. } => files.push(shown.entry),
            EntryKind::Symlink { .. } => {}
        }
    }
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
    for shown in listing.shown().filter(|shown| !is_there[shown.at] || shown.entry.kind == EntryKind::Dir) {
        if let Some(modified) = shown.modified {
            times::set(&root.join(on_disk(&shown.entry.path)), modified);
        }
    }
    Ok(())
}
