//! File helpers for cgroup directories, with errors that name the path.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use thiserror::Error;

/// Errors of a cgroup.
#[derive(Debug, Error)]
pub enum CgroupError {
    /// A file or directory of a controller could not be used.
    #[error("{what} {path}")]
    File {
        /// The failed operation: `cannot open`, `cannot write` …
        what: &'static str,
        path: PathBuf,
        /// The error of the kernel.
        source: io::Error,
    },
    /// Processes survive SIGKILL, usually because they are in uninterruptible sleep.
    #[error("{count} processes in {path} survive SIGKILL (the first is {first})")]
    Unkillable {
        /// Directory of the cgroup.
        path: PathBuf,
        /// Number of these processes.
        count: usize,
        /// The ID of one of them.
        first: i32,
    },
    /// The machine has no usable hierarchy of this kind.
    #[error("{0}")]
    Unavailable(&'static str),
}

impl CgroupError {
    pub(super) fn file(what: &'static str, path: &Path, source: io::Error) -> Self {
        Self::File { what, path: path.to_owned(), source }
    }
}

/// Creates a directory, unless it exists.
pub(super) fn make_dir(path: &Path) -> Result<(), CgroupError> {
    match std::fs::create_dir(path) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => {
            Err(CgroupError::file("cannot create", path, e))
        }
        _ => Ok(()),
    }
}

/// Writes a value in one write, as control files require.
pub(super) fn write(path: &Path, value: &str) -> Result<(), CgroupError> {
    OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|mut f| f.write_all(value.as_bytes()))
        .map_err(|e| CgroupError::file("cannot write", path, e))
}

pub(super) fn open(path: &Path, writing: bool) -> Result<File, CgroupError> {
    OpenOptions::new()
        .read(!writing)
        .write(writing)
        .open(path)
        .map_err(|e| CgroupError::file("cannot open", path, e))
}

pub(super) fn open_dir(path: &Path) -> Result<OwnedFd, CgroupError> {
    use rustix::fs::{Mode, OFlags};
    rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|e| CgroupError::file("cannot open", path, e.into()))
}

/// Reads a complete control file from its start through an open descriptor.
pub(super) fn read_again(file: impl AsFd) -> io::Result<String> {
    let mut text = Vec::new();
    let mut buffer = [0u8; 4096];
    loop {
        match rustix::io::pread(&file, &mut buffer, text.len() as u64) {
            Ok(0) => break,
            Ok(n) => text.extend_from_slice(&buffer[..n]),
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// The number after `key` in a file with lines of the form `key number`. 0 if the key is missing.
pub(super) fn keyed(text: &str, key: &str) -> u64 {
    text.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix(' ')?.trim().parse().ok()).unwrap_or(0)
}

/// Memory in bytes that ended processes may leave in a group that is used again.
const LEFT_MAX: u64 = 1 << 20;

/// Whether ended processes have left memory in the group at `dir`: files in `/dev/shm` or another file
/// system in memory. The kernel charges them to the group until they are deleted, so the next processes
/// in the group would have less memory. Cached files of a disk do not count, because the kernel drops
/// them when the group needs memory. `usage` is the file with the total, which is cheaper to read.
pub(super) fn holds_memory(dir: &Path, usage: &str) -> bool {
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).unwrap_or_default();
    let total: u64 = read(usage).trim().parse().unwrap_or(0);
    total > LEFT_MAX && keyed(&read("memory.stat"), "shmem") > LEFT_MAX
}

/// Eight hexadecimal digits that identify a worker's directory, so that two workers on one machine
/// never share cgroups.
pub(super) fn short_hash(dir: &Path) -> String {
    let whole = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    blake3::hash(whole.as_os_str().as_encoded_bytes()).to_hex()[..8].to_owned()
}

/// The numbered cgroup directories (`g0`, `g1` …) below `base`.
pub(super) fn numbered(base: &Path) -> Vec<(u32, PathBuf)> {
    let Ok(entries) = std::fs::read_dir(base) else { return Vec::new() };
    let mut all: Vec<_> = entries
        .flatten()
        .filter_map(|e| Some((e.file_name().to_str()?.strip_prefix('g')?.parse().ok()?, e.path())))
        .collect();
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_flat_keyed_file_is_parsed() {
        let text = "oom_kill_disable 0\nunder_oom 0\noom_kill 12\n";
        assert_eq!(keyed(text, "oom_kill"), 12);
        assert_eq!(keyed(text, "absent"), 0);
    }

    #[test]
    fn cgroup_holds_memory_of_files_in_memory_only() {
        let dir = tempfile::tempdir().expect("dir");
        let holds = |total: u64, stat: &str| {
            std::fs::write(dir.path().join("memory.current"), format!("{total}\n")).expect("total");
            std::fs::write(dir.path().join("memory.stat"), stat).expect("parts");
            holds_memory(dir.path(), "memory.current")
        };
        assert!(holds(64 << 20, "anon 0\nfile 67108864\nshmem 67108864\nshmem_thp 0\n"));
        assert!(!holds(64 << 20, "anon 0\nfile 67108864\nshmem 0\nshmem_thp 0\n"), "cached files");
        assert!(!holds(4096, ""));
        assert!(!holds_memory(&dir.path().join("absent"), "memory.current"), "without a memory controller");
    }
}
