//! `DIR/ballast`: reserved disk space of a worker.
//!
//! Tasks write to the same disk as the worker, and may fill it. The worker and its shim then still
//! have to write small records: the journal, the ends of tasks and the last output. Such a write
//! takes its space from the ballast, in small parts, so that tasks get hardly any of it. The
//! ballast is completed when the disk has space again.

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const NAME: &str = "ballast";
/// Size of the ballast on a large disk.
const BYTES: u64 = 4 << 20;
/// The ballast is at most this fraction of the disk: 1/64.
const SHARE: u64 = 64;
/// How much a write takes that has found no space.
const PART: u64 = 256 << 10;
/// With less free space than this multiple of the ballast, the disk counts as full.
const FULL_BELOW: u64 = 4;
/// A full disk has space again from this multiple on, so that small changes do not matter.
const FREE_FROM: u64 = 5;

/// The sizes that follow from a file system.
struct Space {
    /// The size of the complete ballast.
    ballast: u64,
    available: u64,
}

impl Space {
    fn of(dir: &Path) -> io::Result<Self> {
        let disk = statvfs(dir)?;
        let ballast = (disk.f_blocks.saturating_mul(disk.f_frsize) / SHARE).min(BYTES);
        // File systems without a limit report 0 files.
        let takes_files = disk.f_files == 0 || disk.f_favail > 0;
        let available = if takes_files { disk.f_bavail.saturating_mul(disk.f_frsize) } else { 0 };
        Ok(Self { ballast, available })
    }

    fn is_full(&self, was_full: bool) -> bool {
        let times = if was_full { FREE_FROM } else { FULL_BELOW };
        self.available < times * self.ballast
    }
}

/// Whether the disk of the worker's directory `dir` has no space for new tasks. `was_full` is the last
/// answer.
#[must_use]
pub fn is_disk_full(dir: &Path, was_full: bool) -> bool {
    Space::of(dir).is_ok_and(|space| space.is_full(was_full))
}

/// Allocates the missing part of the ballast, if the disk has space for it.
///
/// # Errors
/// Errors of the file system.
pub fn complete(dir: &Path) -> io::Result<()> {
    let space = Space::of(dir)?;
    let path = dir.join(NAME);
    let missing = space.ballast.saturating_sub(std::fs::metadata(&path).map_or(0, |file| file.len()));
    // The disk must not become full by the ballast.
    if missing == 0 || space.available < FULL_BELOW * space.ballast + missing {
        return Ok(());
    }
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(&path)?;
    // A file length alone reserves nothing.
    match fallocate(&file, FallocateFlags::empty(), 0, space.ballast) {
        Err(rustix::io::Errno::OPNOTSUPP) => {
            io::copy(&mut io::repeat(1).take(missing), &mut file)?;
            Ok(())
        }
        allocated => Ok(allocated?),
    }
}

/// Runs `write`, and repeats it with space from the ballast of `dir` while the disk is full. A
/// failed `write` must leave nothing that disturbs the next one.
///
/// # Errors
/// The last error of `write`.
pub fn with_space<T>(dir: &Path, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match write() {
            Err(error) if is_no_space(error.kind()) && release(dir) => {}
            done => return done,
        }
    }
}

/// The directory of the worker whose shim uses `dir`. A shim for a single attempt uses
/// `DIR/shims/TOKEN`.
#[must_use]
pub fn worker_dir(dir: &Path) -> &Path {
    match dir.parent() {
        Some(shims) if shims.ends_with("shims") => shims.parent().unwrap_or(dir),
        _ => dir,
    }
}

/// Whether an error means that the disk or the quota of the user is full.
#[must_use]
pub fn is_no_space(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Makes a part of the ballast available. Returns false if there is none.
pub fn release(dir: &Path) -> bool {
    let shorten = || -> io::Result<bool> {
        let file = OpenOptions::new().write(true).open(dir.join(NAME))?;
        let length = file.metadata()?.len();
        file.set_len(length.saturating_sub(PART))?;
        Ok(length > 0)
    };
    shorten().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn length(dir: &Path) -> u64 {
        std::fs::metadata(dir.join(NAME)).map_or(0, |file| file.len())
    }

    #[test]
    fn ballast_gives_space_to_writes_until_it_is_used_up() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(NAME), vec![1; 3 * PART as usize]).unwrap();
        let mut failures = 2;
        let mut write = || {
            failures -= 1;
            if failures < 0 { Ok(7) } else { Err(io::Error::from(io::ErrorKind::StorageFull)) }
        };
        assert_eq!(with_space(dir.path(), &mut write).unwrap(), 7);
        assert_eq!(length(dir.path()), PART);
        let full = || -> io::Result<()> { Err(io::ErrorKind::StorageFull.into()) };
        assert_eq!(with_space(dir.path(), full).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(length(dir.path()), 0);
    }

    #[test]
    fn ballast_is_not_used_for_other_errors() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(NAME), "x").unwrap();
        let denied = || -> io::Result<()> { Err(io::ErrorKind::PermissionDenied.into()) };
        assert!(with_space(dir.path(), denied).is_err());
        assert_eq!(length(dir.path()), 1);
    }

    #[test]
    fn ballast_of_a_shim_is_that_of_its_worker() {
        for (dir, expected) in [("/w", "/w"), ("/w/shims/7", "/w"), ("/shims", "/shims")] {
            assert_eq!(worker_dir(Path::new(dir)), Path::new(expected), "{dir}");
        }
    }

    #[test]
    fn ballast_is_completed_only_if_the_disk_has_space() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::of(dir.path()).unwrap();
        complete(dir.path()).unwrap();
        let has_space = space.available >= 5 * space.ballast;
        assert_eq!(length(dir.path()), if has_space { space.ballast } else { 0 });
        for (available, was_full, full) in [
            (0, false, true),
            (15 << 20, false, true),
            (16 << 20, false, false),
            (16 << 20, true, true),
            (20 << 20, true, false),
        ] {
            assert_eq!(Space { ballast: BYTES, available }.is_full(was_full), full, "{available}");
        }
    }
}
