//! Finds out between two scans, from the stamps of a few directories, that files have come or gone. What it misses,
//! the next regular scan finds. Everything here blocks.

use super::watcher::Watcher;
use muster_host::file_clock::changed_at;
use muster_model::artifacts::tree::times::Modified;
use std::cmp::Reverse;
use std::path::PathBuf;

/// Maximum number of directories apart from the folder itself.
const DIRS_MAX: usize = 16;

/// The glances since one scan.
pub(super) struct Glances {
    dirs: Vec<PathBuf>,
    /// Their stamps at the scan, each from before its entries were read, and at the last glance.
    listed: Vec<Option<Modified>>,
    seen: Vec<Option<Modified>>,
}

impl Glances {
    /// Chooses the directories that have changed last.
    pub fn new(watcher: &Watcher) -> Self {
        let top = &watcher.place.path;
        let listing = &watcher.listing;
        let mut newest: Vec<_> = listing.scan.tree.iter().filter(|(_, node)| node.is_dir()).collect();
        newest.sort_unstable_by_key(|(_, node)| Reverse(node.changed));
        let mut dirs = vec![top.clone()];
        let mut listed = vec![listing.scan.top.as_ref().map(|node| node.changed)];
        for (path, node) in newest.into_iter().take(DIRS_MAX) {
            dirs.push(listing.place(top, path));
            listed.push(Some(node.changed));
        }
        Self { dirs, seen: listed.clone(), listed }
    }

    /// Whether they have changed since the scan, but not since the last glance. The caller has the rights of the task.
    pub fn have_changed_and_rest(&mut self) -> bool {
        let stamps: Vec<_> =
            self.dirs.iter().map(|dir| dir.metadata().ok().map(|found| changed_at(&found))).collect();
        let is_news = stamps == self.seen && stamps != self.listed;
        self.seen = stamps;
        is_news
    }
}
