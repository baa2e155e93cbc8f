//! Copies small files that the program can write at any time, such as `history.json`. A copy is
//! whole: the file did not change meanwhile, and no process was writing it. If there is no such
//! moment, the last whole version counts.

use std::fs::{DirEntry, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// The directory for the last whole versions, inside the checkpoint directory.
pub const WHOLE_COPIES: &str = ".muster-whole";
/// How long to wait for a moment in which a file is whole. Programs rewrite small files in some
/// milliseconds.
pub const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(20);
/// The times of files are this much behind the clock: a tick of the kernel.
const TICK: Duration = Duration::from_millis(10);
/// A program that is rewriting a file writes something within this time.
const QUIET: Duration = Duration::from_secs(10);
/// Larger versions are not kept, bytes.
const KEPT_MAX: u64 = 64 << 20;

/// Copies the file `path` of the checkpoint directory `dir` to `to`, and tries again until `end`
/// while it is being written. Returns the file that was copied, or `None` if no version of it was
/// whole. Blocks.
///
/// # Errors
/// Errors of the file system, also if the file has been removed.
pub fn copy(dir: &Path, path: &str, to: &Path, end: Instant) -> io::Result<Option<Metadata>> {
    let (from, last) = (dir.join(path), dir.join(WHOLE_COPIES).join(path));
    let before = last.metadata().ok();
    let (mut size, mut is_rewritten) = (0, false);
    loop {
        let found = from.metadata()?;
        let is_emptied = found.len() == 0 && before.as_ref().is_some_and(|before| before.len() > 0);
        if !is_emptied && !is_being_written(&from, &found) {
            std::fs::copy(&from, to)?;
            if is_same(&found, &from.metadata()?) && to.metadata()?.len() == found.len() {
                keep(to, &last, found.len());
                return Ok(Some(found));
            }
        }
        is_rewritten |= found.len() < size;
        size = found.len();
        if Instant::now() >= end {
            break;
        }
        std::thread::sleep(PAUSE);
    }
    if before.is_some() {
        std::fs::copy(&last, to)?;
        return Ok(before);
    }
    if is_rewritten {
        // The last try may have left a copy.
        let _ = std::fs::remove_file(to);
        return Ok(None);
    }
    // It only grows, like a log, which has no end.
    std::fs::copy(&from, to)?;
    from.metadata().map(Some)
}

fn is_same(a: &Metadata, b: &Metadata) -> bool {
    let stamp = |found: &Metadata| (found.ino(), found.len(), found.mtime(), found.mtime_nsec());
    stamp(a) == stamp(b)
}

/// Keeps a whole copy for the next checkpoints.
fn keep(copy: &Path, last: &Path, size: u64) {
    // Without it, a later checkpoint may lack the file.
    let _ = std::fs::remove_file(last);
    if size <= KEPT_MAX
        && let Some(parent) = last.parent()
        && std::fs::create_dir_all(parent).is_ok()
    {
        let _ = std::fs::hard_link(copy, last);
    }
}

/// Whether the file has just changed, or is open for writing and has changed lately.
fn is_being_written(path: &Path, found: &Metadata) -> bool {
    let age = found.modified().ok().and_then(|modified| SystemTime::now().duration_since(modified).ok());
    // The clock may have been set back.
    let age = age.unwrap_or(TICK);
    age < TICK || (age < QUIET && is_open(path))
}

/// Whether a process has the file open for writing. One that only appends leaves it whole.
pub fn is_open(path: &Path) -> bool {
    // Links in /proc have the real path.
    let Ok(real) = path.canonicalize() else { return false };
    let is_writer = |process: &Path, link: &DirEntry| {
        muster_host::task_paths::opened_below(&link.path(), &real).is_some() && writes(process, link)
    };
    // Processes of other users have no readable list.
    std::fs::read_dir("/proc").into_iter().flatten().flatten().any(|process| {
        let process = process.path();
        let mut links = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        links.any(|link| is_writer(&process, &link))
    })
}

/// Whether the descriptor `link` of a process can write, and not only append.
pub fn writes(process: &Path, link: &DirEntry) -> bool {
    // The permissions of the link are those of the descriptor.
    link.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0)
        && !appends(&process.join("fdinfo").join(link.file_name()))
}

/// Whether a descriptor can only append, by its file in `/proc/PID/fdinfo`.
fn appends(info: &Path) -> bool {
    let info = std::fs::read_to_string(info).unwrap_or_default();
    let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|flags| i32::from_str_radix(flags.trim(), 8).ok());
    flags.is_some_and(|flags| flags & libc::O_APPEND != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::Write;

    #[test]
    fn torn_file_is_replaced_by_its_last_whole_version() {
        let top = tempfile::tempdir().unwrap();
        let (dir, name) = (top.path(), "history.json");
        let copied = || {
            let to = dir.join("copy");
            let _ = std::fs::remove_file(&to);
            let copied = copy(dir, name, &to, Instant::now() + PAUSE * 5).unwrap();
            copied.map(|_| std::fs::read_to_string(to).unwrap())
        };
        std::fs::write(dir.join(name), "[1, 2]").unwrap();
        assert_eq!(copied().unwrap(), "[1, 2]");
        // The program has emptied it, and is writing it again.
        let mut file = File::create(dir.join(name)).unwrap();
        assert_eq!(copied().unwrap(), "[1, 2]");
        file.write_all(b"[1, ").unwrap();
        assert_eq!(copied().unwrap(), "[1, 2]");
        file.write_all(b"2, 3]").unwrap();
        drop(file);
        assert_eq!(copied().unwrap(), "[1, 2, 3]");
        // It stays empty after the program has closed it.
        File::create(dir.join(name)).unwrap();
        assert_eq!(copied().unwrap(), "[1, 2, 3]");
    }

    #[test]
    fn log_that_is_always_open_is_copied_as_it_is() {
        let top = tempfile::tempdir().unwrap();
        let to = top.path().join("copy");
        for (name, is_appended) in [("appended", true), ("redirected", false)] {
            let path = top.path().join(name);
            let mut log =
                File::options().create_new(true).write(true).append(is_appended).open(&path).unwrap();
            log.write_all(b"a line\n").unwrap();
            assert_eq!(is_open(&path), !is_appended);
            assert!(copy(top.path(), name, &to, Instant::now() + PAUSE * 5).unwrap().is_some());
            assert_eq!(std::fs::read_to_string(&to).unwrap(), "a line\n");
        }
    }
}
