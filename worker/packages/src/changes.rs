//! Notices changes of an environment, which a task without isolation can write to. A large one has too many
//! files to look at before each task, so the kernel reports whether that is needed.

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::fs::Metadata;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use walkdir::{DirEntry, WalkDir};

/// By default, all programs of a user share 128 instances of inotify.
const WATCHED_MAX: usize = 8;
/// The kernel does not report a write through the hard link of an environment that is not watched.
const TRUSTED_FOR: Duration = Duration::from_secs(60);

/// The environments that were compared last.
#[derive(Debug, Default)]
pub struct Changes(Mutex<Vec<Watched>>);

#[derive(Debug)]
struct Watched {
    root: PathBuf,
    events: OwnedFd,
    /// When it was found unchanged. `None` after any event since then.
    intact: Option<Instant>,
}

impl Watched {
    /// Whether there were events. Those that exceed the buffer count again in the next call.
    fn take_events(&self) -> bool {
        rustix::io::read(&self.events, &mut [0_u8; 8_192][..]).is_ok()
    }
}

impl Changes {
    /// Whether `root` still has this [`digest`]. With isolation, only a build can write to its files.
    pub fn is_intact(&self, root: &Path, expected: &str, is_isolated: bool) -> bool {
        let mut all = self.0.lock();
        // Environments share files, so a write to one can change all.
        if all.iter().filter(|it| it.take_events()).count() > 0 {
            for watched in all.iter_mut() {
                watched.intact = None;
            }
        }
        if all.iter().any(|it| {
            it.root == root && it.intact.is_some_and(|at| is_isolated || at.elapsed() < TRUSTED_FOR)
        }) {
            return true;
        }
        drop(all);
        // The watch comes first, so no change falls between the two.
        let events = watch(root);
        let is_intact = digest(root) == expected;
        let intact = is_intact.then(Instant::now);
        let mut all = self.0.lock();
        all.retain(|it| it.root != root);
        all.extend(events.map(|events| Watched { root: root.to_owned(), events, intact }));
        if all.len() > WATCHED_MAX {
            all.remove(0);
        }
        is_intact
    }

    /// Compares each environment again before its next use, because a build had the files that they share.
    pub fn distrust(&self) {
        for watched in self.0.lock().iter_mut() {
            watched.intact = None;
        }
    }
}

/// `None` at a limit of the kernel.
fn watch(root: &Path) -> Option<OwnedFd> {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
    let reads = WatchFlags::ACCESS | WatchFlags::OPEN | WatchFlags::CLOSE_NOWRITE;
    for dir in walk(root).filter(|entry| entry.file_type().is_dir()) {
        inotify::add_watch(&events, dir.path(), WatchFlags::ALL_EVENTS.difference(reads)).ok()?;
    }
    Some(events)
}

/// A digest of names, inodes, sizes and times of modification, in any order. It lacks the time of change,
/// which each new hard link sets.
#[derive(Debug, Default)]
pub struct Digest(u128);

impl Digest {
    pub fn add(&mut self, path: &Path, found: &Metadata) {
        let mut hash = blake3::Hasher::new();
        hash.update(path.as_os_str().as_encoded_bytes());
        if !found.is_dir() {
            hash.update(Self::stamp(found).as_flattened());
        }
        let mut part = [0; 16];
        hash.finalize_xof().fill(&mut part);
        self.0 = self.0.wrapping_add(u128::from_le_bytes(part));
    }

    pub fn stamp(file: &Metadata) -> [[u8; 8]; 4] {
        [
            file.ino().to_le_bytes(),
            file.len().to_le_bytes(),
            file.mtime().to_le_bytes(),
            file.mtime_nsec().to_le_bytes(),
        ]
    }

    pub fn finish(self) -> String {
        format!("{:032x}", self.0)
    }
}

pub fn digest(root: &Path) -> String {
    let mut digest = Digest::default();
    for entry in walk(root) {
        // A file that has just been removed is missing in the digest.
        if let Ok(found) = entry.metadata() {
            digest.add(entry.path(), &found);
        }
    }
    digest.finish()
}

/// Python and numba add their caches during normal use.
fn walk(root: &Path) -> impl Iterator<Item = DirEntry> {
    WalkDir::new(root).into_iter().filter_entry(|entry| entry.file_name() != "__pycache__").flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_that_are_written_in_place_have_changed() {
        let (top, changes) = (tempfile::tempdir().unwrap(), Changes::default());
        let (root, dir) = (top.path(), top.path().join("a/b"));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("c.py"), "").unwrap();
        let built = digest(root);
        assert!(changes.is_intact(root, &built, false));
        std::fs::create_dir(dir.join("__pycache__")).unwrap();
        assert!(changes.is_intact(root, &built, false));
        std::fs::read(dir.join("c.py")).unwrap();
        assert!(changes.is_intact(root, "not compared after a read", false));
        std::fs::write(dir.join("c.py"), "X = 1").unwrap();
        assert!(!changes.is_intact(root, &built, false));
        assert!(!Changes::default().is_intact(root, &built, false), "after a restart");
    }

    #[test]
    fn packages_have_changed_after_a_write_through_another_environment() {
        let changes = Changes::default();
        let [one, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::write(one.path().join("a.py"), "").unwrap();
        let built = digest(one.path());
        std::fs::hard_link(one.path().join("a.py"), other.path().join("a.py")).unwrap();
        assert!(changes.is_intact(one.path(), &built, false), "a new link is no change");
        assert!(changes.is_intact(other.path(), &digest(other.path()), false));
        std::fs::write(other.path().join("a.py"), "X = 1").unwrap();
        assert!(!changes.is_intact(one.path(), &built, false));
    }
}
