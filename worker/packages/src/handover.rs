//! Takes the files of a build from its user, so that neither that user nor a task can change them afterwards.

use muster_blobs::DiskUse;
use std::collections::HashSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;
use walkdir::WalkDir;

#[derive(Debug, Default)]
pub struct Handover {
    /// The user of the build. `None` for that of the worker.
    builder: Option<u32>,
    /// The inodes that the builder has owned. The downloads and the environment have links to the same ones.
    taken: HashSet<u64>,
}

impl Handover {
    pub fn of(builder: Option<u32>) -> Self {
        Self { builder, taken: HashSet::new() }
    }

    /// Takes all below `top`, which the builder cannot replace. `mode` returns the new mode of a file.
    pub fn take(&mut self, top: &Path, mode: impl Fn(u32) -> u32) -> io::Result<()> {
        // A directory comes before its entries, so the builder cannot replace them any more.
        for entry in WalkDir::new(top).follow_root_links(false) {
            let path = entry?.into_path();
            let found = path.symlink_metadata()?;
            if self.builder == Some(found.uid()) || (self.builder.is_some() && found.is_dir()) {
                lchown(&path, Some(0), Some(0))?;
                self.taken.insert(found.ino());
            } else if self.builder.is_some() && !self.taken.contains(&found.ino()) {
                // A hard link to a file of another user. The next build would become its owner.
                fs::remove_file(&path)?;
                continue;
            }
            let wanted = if found.is_dir() { 0o755 } else { mode(found.mode()) };
            if !found.is_symlink() && found.mode() & 0o7777 != wanted {
                fs::set_permissions(&path, Permissions::from_mode(wanted))?;
            }
        }
        Ok(())
    }
}

/// Adds a file or a directory to the size of its entry of the cache.
pub fn count(size: &mut DiskUse, found: &Metadata) {
    if found.is_file() && found.nlink() > 1 {
        size.linked.insert(found.ino(), found.blocks() * 512);
    } else {
        size.own += found.blocks() * 512;
    }
}
