//! Notices whether any process opens a file of a resumed checkpoint, with inotify.
//!
//! Access times would not do: mounts with `noatime`, read-only mounts of containers and copies that share their
//! blocks leave them alone. Whatever is not certain counts as opened.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A user has 128 instances and at least 8,192 watches, and tasks may run as the user of the worker. Attempts
/// beyond these limits are not observed.
static INSTANCES: Semaphore = Semaphore::const_new(32);
const DIRECTORIES_MAX: usize = 128;

/// The directories of one checkpoint, under observation.
#[derive(Debug)]
pub(super) struct Opens {
    events: OwnedFd,
    tops: Vec<PathBuf>,
    links: u64,
    _turn: SemaphorePermit<'static>,
}

impl Opens {
    /// Observes those of the directories that exist. `None` if that is not possible.
    pub fn watch(mut tops: Vec<PathBuf>) -> Option<Self> {
        tops.retain(|top| top.is_dir());
        let turn = INSTANCES.try_acquire().ok()?;
        let mut dirs = Vec::new();
        for entry in tops.iter().flat_map(walkdir::WalkDir::new) {
            let entry = entry.ok()?;
            if entry.file_type().is_dir() {
                dirs.push(entry.into_path());
            } else if entry.path_is_symlink() && !leads_inside(&entry, &tops) {
                // The files behind it are not observed.
                return None;
            }
        }
        if dirs.is_empty() || dirs.len() > DIRECTORIES_MAX {
            return None;
        }
        let links = links(&tops);
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        let kinds =
            WatchFlags::OPEN | WatchFlags::MOVED_FROM | WatchFlags::MOVE_SELF | WatchFlags::DONT_FOLLOW;
        for dir in &dirs {
            inotify::add_watch(&events, dir.as_path(), kinds).ok()?;
        }
        Some(Self { events, tops, links, _turn: turn })
    }

    /// Reads the new events. Returns whether a file may have been opened; a listing of a directory is not that.
    pub fn take_events(&self) -> bool {
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        let mut is_opened = false;
        loop {
            match reader.next() {
                Ok(event) => is_opened |= event.events() != ReadFlags::OPEN | ReadFlags::ISDIR,
                Err(error) => return is_opened || error != rustix::io::Errno::AGAIN,
            }
        }
    }

    /// Whether a file was linked to another place or removed. An open through a new link causes no event.
    pub fn has_moved(&self) -> bool {
        links(&self.tops) != self.links
    }
}

fn leads_inside(link: &walkdir::DirEntry, tops: &[PathBuf]) -> bool {
    let Ok(target) = link.path().canonicalize() else { return false };
    tops.iter().any(|top| top.canonicalize().is_ok_and(|top| target.starts_with(top)))
}

/// The sum of the link counts of all files.
fn links(tops: &[PathBuf]) -> u64 {
    let files = tops.iter().flat_map(walkdir::WalkDir::new).flatten().filter(|it| it.file_type().is_file());
    files.filter_map(|file| file.metadata().ok()).map(|found| found.nlink()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    #[test]
    fn checkpoint_is_opened_by_a_read_a_link_or_a_move_but_not_by_a_listing() {
        let is_opened = |program: fn(&Path, &Path)| {
            let top = tempfile::tempdir().unwrap();
            let (resume, other) = (top.path().join("resume"), top.path().join("other"));
            fs::create_dir_all(resume.join("shards")).unwrap();
            fs::write(resume.join("shards/0"), "weights").unwrap();
            let opens = Opens::watch(vec![resume.clone(), top.path().join("none")]).expect("inotify");
            program(&resume, &other);
            opens.take_events() || opens.has_moved()
        };
        assert!(!is_opened(|resume, _| assert_eq!(fs::read_dir(resume.join("shards")).unwrap().count(), 1)));
        assert!(!is_opened(|resume, _| assert!(resume.join("shards/0").is_file())));
        assert!(is_opened(|resume, _| drop(fs::File::open(resume.join("shards/0")).unwrap())));
        assert!(is_opened(|resume, other| fs::hard_link(resume.join("shards/0"), other).unwrap()));
        assert!(is_opened(|resume, other| fs::rename(resume.join("shards"), other).unwrap()));
        assert!(is_opened(|resume, other| fs::rename(resume, other).unwrap()));
    }
}
