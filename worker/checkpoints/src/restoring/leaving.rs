//! Moves the saves of an ended attempt, and the checkpoint that it got, to the stash. No file is read.

use super::stash::{FileVersion, IndexStash, LeftFile};
use crate::folder::place::{Start, mark_stashed};
use crate::listing::open_below;
use crate::saver::{Saver, Whose};
use crate::savers::Savers;
use crate::snapshot::scan::scan;
use muster_grading::names::{name_of, parent_of};
use muster_model::ids::{IndexRef, Token};
use rustix::fs::{AtFlags, OFlags, linkat, unlinkat};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a resume waits for the files of an earlier attempt. The log can end an attempt before its worker does.
const LEAVE_WITHIN: Duration = Duration::from_secs(2);

impl Saver {
    pub(super) fn may_have_saves(&self) -> bool {
        self.has_restored.load(Relaxed) || self.summary().has_saves
    }
}

impl Savers {
    /// Whether [`Self::stash_saves`] has anything to do.
    #[must_use]
    pub fn has_saves(&self, token: Token) -> bool {
        self.get(token).is_some_and(|saver| saver.may_have_saves())
    }

    /// Keeps the saves of an ended attempt for the next one. A file that `is_kept` for the user also stays in
    /// its place. Blocks.
    pub fn stash_saves(&self, token: Token, is_kept: &dyn Fn(&Path) -> bool) {
        let Some(saver) = self.get(token) else { return };
        let stashed = folders_of(&saver.whose).and_then(|folders| {
            mark_stashed(&saver.whose.root)?;
            folders.iter().filter(|folder| folder.is_dir()).try_for_each(|folder| {
                self.stash.get_or_create(saver.whose.at)?.add_folder(&saver.whose, folder, is_kept)
            })
        });
        if let Err(error) = stashed {
            tracing::debug!(%token, %error, "cannot keep the saves of an attempt; the next one downloads them");
        }
        saver.stashed.cancel();
    }

    /// The stash of the attempt `token`, with the files of the attempts before it.
    pub(crate) async fn stash_for(&self, at: IndexRef, token: Token) -> Option<Arc<IndexStash>> {
        for saver in self.of_index(at) {
            saver.has_restored.fetch_or(saver.whose.token == token, Relaxed);
            if saver.whose.token < token && saver.may_have_saves() {
                let _ = tokio::time::timeout(LEAVE_WITHIN, saver.stashed.cancelled()).await;
            }
        }
        self.stash.get(at)
    }
}

/// The directories in which an attempt has files of checkpoints.
pub(super) fn folders_of(whose: &Whose) -> io::Result<Vec<PathBuf>> {
    if whose.spec.dir.is_none() {
        return Ok(vec![whose.dir.clone(), whose.root.join("resume"), whose.root.join(crate::RESUME_ALL)]);
    }
    let place = Start::read(&whose.root)?.place;
    Ok(if place.is_shared { Vec::new() } else { vec![place.path] })
}

impl IndexStash {
    fn add_folder(&self, whose: &Whose, folder: &Path, is_kept: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        // No link of the task is followed: the next attempt becomes the owner of these files.
        let how = OFlags::RDONLY | OFlags::DIRECTORY;
        let below = folder.strip_prefix(&whose.root).map_err(io::Error::other)?;
        let below: PathBuf = below.components().collect();
        let top = open_below(File::open(&whose.root)?.as_fd(), &below.to_string_lossy(), how)?;
        // The kernel makes no link out of a view.
        let open_on_disk = || Ok((File::open(&whose.root)?, File::open(&self.dir)?));
        let (root, stash) = muster_host::views::beneath(&whose.root, open_on_disk)?;
        let on_disk = open_below(root.as_fd(), &below.to_string_lossy(), how)?;
        for (path, node) in scan(folder)?.tree {
            let Some(stamp) = node.stamp() else { continue };
            let parent = open_below(top.as_fd(), parent_of(&path), how)?;
            // All names of a file share one place.
            let name = format!("{}-{}", whose.token, stamp.ino);
            let place = self.dir.join(&name);
            let is_new = place.symlink_metadata().is_err();
            if is_new {
                let link = || -> io::Result<()> {
                    let dir = open_below(on_disk.as_fd(), parent_of(&path), how)?;
                    Ok(linkat(&dir, name_of(&path), &stash, &name, AtFlags::empty())?)
                };
                match link() {
                    // It is a file of the workdir, which the cache has.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    linked => linked?,
                }
                self.bytes.fetch_add(stamp.size, Relaxed);
            }
            let origin = folder.join(&path);
            // A name that vanished later would look like a use of the file by the next attempt.
            if !is_kept(&origin) {
                // In a read-only directory the name stays, and the file is copied later.
                let _ = unlinkat(&parent, name_of(&path), AtFlags::empty());
            }
            let version = FileVersion { size: stamp.size, modified: stamp.modified };
            self.left.lock().entry(version).or_default().push(LeftFile { origin, place });
        }
        Ok(())
    }
}
