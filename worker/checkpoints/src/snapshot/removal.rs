//! Removes the copies that no snapshot needs any more. Out of scope: making them.
//!
//! One removal can take a millisecond, as on ext4 with `discard`. With 100,000 files, that would delay the next scan
//! or the end of the attempt for minutes, so a thread removes the small ones.

use rustix::fs::AtFlags;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};

/// The disk space of the smallest file, bytes.
const BLOCK: u64 = 4 << 10;
/// A larger copy is removed at once, because the next one may need its space, bytes.
const SMALL_MAX: u64 = 1 << 20;
/// Maximum disk space of the copies that wait for the thread, bytes.
const WAITING_MAX: u64 = 1 << 30;

#[derive(Debug)]
struct UnusedCopy {
    name: String,
    bytes: u64,
}

/// The open directory with the copies. Its thread ends after the last of them.
#[derive(Debug)]
pub(super) struct OpenDirectory {
    pub fd: OwnedFd,
    unused: Sender<UnusedCopy>,
    waiting_bytes: Arc<AtomicU64>,
}

impl OpenDirectory {
    pub fn new(fd: OwnedFd) -> io::Result<Self> {
        let (unused, queue) = channel::<UnusedCopy>();
        let waiting_bytes = Arc::new(AtomicU64::new(0));
        let waiting = waiting_bytes.clone();
        let dir = fd.try_clone()?;
        std::thread::Builder::new().name("remove-copies".to_owned()).spawn(move || {
            for copy in queue {
                unlink(&dir, &copy.name);
                waiting.fetch_sub(copy.bytes, Ordering::Relaxed);
            }
        })?;
        Ok(Self { fd, unused, waiting_bytes })
    }

    pub fn remove(&self, name: &str, size: u64) {
        if size <= SMALL_MAX && self.waiting_bytes.load(Ordering::Relaxed) < WAITING_MAX {
            let bytes = size.max(BLOCK);
            self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
            if self.unused.send(UnusedCopy { name: name.to_owned(), bytes }).is_ok() {
                return;
            }
        }
        unlink(&self.fd, name);
    }

    /// Whether hundreds of copies may still wait for the thread.
    pub fn has_backlog(&self) -> bool {
        self.waiting_bytes.load(Ordering::Relaxed) > SMALL_MAX
    }
}

fn unlink(dir: &OwnedFd, name: &str) {
    // The directory of the attempt is removed later in any case.
    let _ = rustix::fs::unlinkat(dir, name, AtFlags::empty());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_of_small_copies_is_left_to_the_thread_up_to_a_limit() {
        let top = tempfile::tempdir().unwrap();
        let (unused, queue) = channel();
        let fd = std::fs::File::open(top.path()).unwrap().into();
        let dir = OpenDirectory { fd, unused, waiting_bytes: Arc::new(AtomicU64::new(WAITING_MAX - 1)) };
        for (name, size, waits) in [("large", SMALL_MAX + 1, false), ("small", 1, true), ("beyond", 1, false)]
        {
            std::fs::write(top.path().join(name), "").unwrap();
            dir.remove(name, size);
            assert_eq!((top.path().join(name).exists(), queue.try_recv().is_ok()), (waits, waits), "{name}");
        }
    }
}
