//! Uses the copy of an ended attempt again, on a worker that cannot mount views. A file stays if it has the inode,
//! the size and both times that it had before that attempt started. Only this agent knows these, so no copy outlasts it.

use super::listing::Listing;
use super::parallel::in_parallel;
use super::stack::Stack;
use super::{Cache, Slot};
use crate::memory::FileSystem;
use muster_host::file_clock::{FileClock, changed_at, modified_at};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::EntryKind;
use muster_model::artifacts::tree::names::{on_disk, stored};
use muster_model::artifacts::tree::times::Modified;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of copies that wait for an attempt. Each has its list in memory.
const SPARES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    modified: Modified,
    changed: Modified,
}

impl Stamp {
    fn of(found: &Metadata) -> Self {
        Self {
            inode: found.ino(),
            size: found.len(),
            modified: modified_at(found),
            changed: changed_at(found),
        }
    }
}

/// A copy as it was before its attempt started.
#[derive(Debug)]
pub(super) struct KnownCopy {
    /// Whose attempts may get it.
    user: String,
    /// The lowest layer of its tree, which its edits have too.
    base: BlobId,
    listing: Arc<Listing>,
    /// One for each entry. Only files have one.
    stamps: Vec<Option<Stamp>>,
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Those that attempts have, with their places.
    lent: Vec<(PathBuf, KnownCopy)>,
    /// Those in the cache, with the IDs of their slots, the oldest first.
    spare: Vec<(BlobId, KnownCopy)>,
}

impl KnownCopy {
    /// Reads the stamps of a new copy, and waits until a change would get another one. `None` if that takes long,
    /// or if a change can leave them as they are. Blocks.
    pub fn of(stack: &Stack, dir: &Path, user: String) -> Option<Self> {
        if !matches!(FileSystem::of(&fs::File::open(dir).ok()?), FileSystem::Local | FileSystem::Overlay) {
            return None;
        }
        let listing = stack.listing().clone();
        let stamps = in_parallel(&listing.tree.entries, |entry| -> io::Result<Option<Stamp>> {
            if !matches!(entry.kind, EntryKind::File { .. }) || listing.find(&entry.path).is_none() {
                return Ok(None);
            }
            Ok(Some(Stamp::of(&dir.join(on_disk(&entry.path)).symlink_metadata()?)))
        });
        let stamps = stamps.ok()?;
        let clock = FileClock::like(stamps.iter().flatten().map(|stamp| stamp.changed).max()?);
        if clock.is_coarse() {
            return None;
        }
        std::thread::sleep(clock.trusted_after());
        Some(Self { user, base: stack.base(), listing, stamps })
    }

    /// Removes from this copy in `root` all but the directories and the unchanged files of `wanted`. Returns for each
    /// entry of `wanted` whether it is there. Blocks.
    pub fn prune(&self, root: &Path, wanted: &Listing) -> io::Result<Vec<bool>> {
        let mut is_there = vec![false; wanted.tree.entries.len()];
        let mut open = vec![PathBuf::new()];
        while let Some(dir) = open.pop() {
            for found in fs::read_dir(root.join(&dir))? {
                let found = found?;
                let (path, metadata) = (dir.join(found.file_name()), found.metadata()?);
                match self.place_in(wanted, &stored(&path), &metadata) {
                    Some(at) => {
                        is_there[at] = true;
                        open.extend(metadata.is_dir().then_some(path));
                    }
                    None if metadata.is_dir() => fs::remove_dir_all(found.path())?,
                    None => fs::remove_file(found.path())?,
                }
            }
        }
        Ok(is_there)
    }

    /// The place among the entries of `wanted` of an entry that can stay.
    fn place_in(&self, wanted: &Listing, path: &str, found: &Metadata) -> Option<usize> {
        let new = wanted.find(path)?;
        if found.is_dir() {
            // The worker must be able to write there.
            return (new.entry.kind == EntryKind::Dir && found.mode() & 0o700 == 0o700).then_some(new.at);
        }
        let old = self.listing.find(path)?;
        let is_same = old.entry == new.entry && old.modified == new.modified;
        (is_same && self.stamps[old.at] == Some(Stamp::of(found))).then_some(new.at)
    }
}

impl Cache {
    /// Records that an attempt has this copy at `place`.
    pub(super) fn lend(&self, place: PathBuf, copy: KnownCopy) {
        let lent = &mut self.state.lock().copies.lent;
        // Some attempts are removed without `take_back`.
        lent.retain(|(other, _)| *other != place && other.exists());
        lent.push((place, copy));
    }

    /// Takes the copies out of the directory of an attempt, before it is removed. None of its processes may live.
    /// They count for the limit, and are the first to go. Blocks.
    pub fn take_back(&self, root: &Path) {
        let mut own: Vec<_> =
            self.state.lock().copies.lent.extract_if(.., |(place, _)| place.starts_with(root)).collect();
        // The task may have replaced a directory by a link, and its files may be kept for its user.
        let is_own = |dir: &Path| dir.symlink_metadata().is_ok_and(|found| found.is_dir());
        own.retain(|(place, _)| place.ancestors().take_while(|dir| *dir != root).all(is_own));
        // Stored outputs and saves can be far larger than the tree, whose size alone is counted.
        own.retain(|(place, copy)| copy.prune(place, &copy.listing).is_ok());
        if own.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        for (place, copy) in own {
            let id = BlobId(rand::random());
            if fs::rename(&place, self.top(id)).is_ok() {
                state.slots.insert(id, Slot { bytes: copy.listing.tree.size(), ..Slot::default() });
                state.copies.spare.push((id, copy));
            }
        }
        while state.copies.spare.len() > SPARES_MAX {
            let (id, _) = state.copies.spare.remove(0);
            if Self::discard(&self.top(id)).is_ok() {
                state.slots.remove(&id);
            }
        }
        drop(state);
        self.apply_limit();
    }

    /// Moves the newest copy that suits an attempt of `user` to the empty directory `to`.
    pub(super) fn take_spare(&self, stack: &Stack, user: &str, to: &Path) -> Option<KnownCopy> {
        let state = &mut *self.state.lock();
        state.copies.spare.retain(|(id, _)| state.slots.contains_key(id));
        let at = state.copies.spare.iter().rposition(|(_, it)| it.user == user && it.base == stack.base())?;
        let (id, copy) = state.copies.spare.remove(at);
        fs::rename(self.top(id), to).ok()?;
        state.slots.remove(&id);
        Some(copy)
    }
}
