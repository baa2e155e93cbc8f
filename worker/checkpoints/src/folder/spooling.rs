//! Copies many small files into spools on several threads. Out of scope: what follows from a failure, which the
//! caller meets again when it holds that file by itself. Everything here blocks.

use super::place::Place;
use crate::snapshot::held::{CopyDirectory, HeldFile, open_original};
use crate::snapshot::scan::Node;
use crate::snapshot::spool::SpoolWriter;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

/// Fewer files are not worth a thread.
pub(super) const FILES_MIN: usize = 256;
/// The program needs cores too. Each thread has two files open.
const THREADS_MAX: usize = 4;

/// A small file as the listing has it.
pub(super) struct SmallFile<'a> {
    /// Its position among the caller's entries.
    pub at: usize,
    pub place: PathBuf,
    pub node: &'a Node,
}

impl SmallFile<'_> {
    fn copy(&self, directory: &CopyDirectory, spool: &mut Option<SpoolWriter>) -> Option<HeldFile> {
        let file = open_original(&self.place).ok()?;
        let is_listed = || {
            let now = file.metadata().ok().and_then(|found| Node::of(&self.place, &found));
            now.is_some_and(|now| now.has_same_content(self.node))
        };
        // The first check keeps the bytes of any other file out of the spool.
        let stamp = self.node.stamp().filter(|_| is_listed())?;
        directory.copy_small(spool, &file, stamp).ok().filter(|_| is_listed())
    }
}

pub(super) fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX)
}

/// The copies with their positions, in order. Each thread fills its own spools with consecutive files, and all stop
/// at the first failure. The caller has the rights of the task.
pub(super) fn copy_all(
    place: &Place,
    directory: &CopyDirectory,
    files: &[SmallFile<'_>],
    threads: usize,
) -> Vec<(usize, HeldFile)> {
    let has_failed = AtomicBool::new(false);
    let copy_share = |share: &[SmallFile<'_>]| {
        let mut spool = None;
        let mut copies = Vec::with_capacity(share.len());
        for file in share.iter().take_while(|_| !has_failed.load(Ordering::Relaxed)) {
            match file.copy(directory, &mut spool) {
                Some(copy) => copies.push((file.at, copy)),
                None => has_failed.store(true, Ordering::Relaxed),
            }
        }
        copies
    };
    let mut shares = files.chunks(files.len().div_ceil(threads).max(1));
    let own = shares.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let copy_share = &copy_share;
        let mut others = Vec::new();
        for share in shares {
            let work = move || place.with_rights(|| copy_share(share));
            // Without room for a thread, its share is left to the caller.
            others.extend(std::thread::Builder::new().spawn_scoped(scope, work).ok());
        }
        let mut copies = copy_share(own);
        for other in others {
            copies.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        copies
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_copy_each_file_in_order_but_no_changed_one() {
        let top = tempfile::tempdir().unwrap();
        let place = Place { path: top.path().to_owned(), is_shared: false, ranks: 1, user: None };
        let mut directory = CopyDirectory::new(top.path());
        directory.prepare(top.path());
        let path = |at: usize| top.path().join(at.to_string());
        let mut nodes = Vec::new();
        for at in 0..FILES_MIN {
            std::fs::write(path(at), at.to_string()).unwrap();
            nodes.push(Node::at(&path(at)).unwrap());
        }
        let files: Vec<_> =
            nodes.iter().enumerate().map(|(at, node)| SmallFile { at, place: path(at), node }).collect();

        let copies = copy_all(&place, &directory, &files, 3);
        assert!(copies.iter().map(|(at, _)| *at).eq(0..FILES_MIN));
        for (at, copy) in &copies {
            assert_eq!(copy.spooled().unwrap().read().unwrap(), at.to_string().into_bytes());
        }
        assert_eq!(std::fs::read_dir(top.path().join(".muster-held")).unwrap().count(), 3);

        std::fs::write(path(100), "another version").unwrap();
        assert!(copy_all(&place, &directory, &files, 3).iter().all(|(at, _)| *at != 100));
    }
}
