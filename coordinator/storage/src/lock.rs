//! The lock of a data directory. It is taken before anything in the directory is read or repaired,
//! and held until the last database in it is closed.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::error::StorageError;

const NAME: &str = "lock";

/// A locked directory. The kernel releases the lock when the process ends, even after a crash.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

impl DirLock {
    /// Locks `dir`, which must exist, and writes the process ID to its file `lock`.
    ///
    /// # Errors
    /// The directory is in use, or disk errors.
    pub fn take(dir: &Path) -> Result<Arc<Self>, StorageError> {
        let path = dir.join(NAME);
        let io = |error| StorageError::Io { path: path.clone(), error };
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create(true).truncate(false).open(&path).map_err(io)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => {
                let mut text = String::new();
                // A process that has just taken the lock may not have written its ID yet.
                let _ = file.read_to_string(&mut text);
                let holder = Holder(text.trim().parse().ok());
                return Err(StorageError::Locked { path: dir.to_owned(), holder });
            }
            Err(error) => return Err(lock_error(path.clone(), error)),
        }
        file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).map_err(io)?;
        Ok(Arc::new(Self { _file: file }))
    }

    /// Whether a process has locked `dir`. It changes no file.
    #[must_use]
    pub fn is_held(dir: &Path) -> bool {
        let tried =
            File::open(dir.join(NAME)).map(|file| flock(&file, FlockOperation::NonBlockingLockShared));
        matches!(tried, Ok(Err(Errno::WOULDBLOCK)))
    }

    /// The path of the lock file of `dir`.
    #[must_use]
    pub fn path(dir: &Path) -> PathBuf {
        dir.join(NAME)
    }
}

/// Why the file at `path` cannot be locked, although no process holds it.
fn lock_error(path: PathBuf, error: Errno) -> StorageError {
    match error {
        // Lustre with `noflock` returns the first, and NFS without its lock service the last.
        Errno::NOSYS | Errno::OPNOTSUPP | Errno::NOLCK => StorageError::NoLocks { path, error: error.into() },
        _ => StorageError::Io { path, error: error.into() },
    }
}

/// ID of the process that has locked a directory. `None` if unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Holder(pub Option<u32>);

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(pid) if pid == std::process::id() => write!(f, "this process, {pid}"),
            Some(pid) => write!(f, "process {pid}"),
            None => write!(f, "another process"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn dir_lock_names_a_file_system_without_locks() {
        let names_locks = |error| lock_error("lock".into(), error).hint().contains("mounted with locks");
        assert_eq!([Errno::NOSYS, Errno::NOLCK, Errno::IO].map(names_locks), [true, true, false]);
    }

    #[test]
    fn dir_lock_names_its_holder_and_is_released_at_its_exit() {
        let dir = tempfile::tempdir().expect("dir");
        let held = DirLock::take(dir.path()).expect("free");
        let error = DirLock::take(dir.path()).expect_err("held");
        let own = std::process::id();
        assert!(error.to_string().ends_with(&format!("is in use by this process, {own}")), "{error}");
        drop(held);

        // Another process holds the lock through its own descriptor while it lives.
        let path = DirLock::path(dir.path());
        let mut other = Command::new("flock")
            .args([path.as_os_str(), "sh".as_ref(), "-c".as_ref()])
            .arg(format!("echo $$ > {}; echo held; exec cat", path.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("flock of util-linux");
        let mut line = [0; 5];
        other.stdout.take().expect("piped").read_exact(&mut line).expect("it holds");
        let error = DirLock::take(dir.path()).expect_err("held");
        let StorageError::Locked { holder: Holder(Some(pid)), .. } = error else { panic!("{error}") };
        assert_ne!(pid, own);
        assert!(error.to_string().ends_with(&format!("is in use by process {pid}")), "{error}");
        assert!(error.hint().contains("another data directory"));
        drop(other.stdin.take());
        other.wait().expect("it ends");
        DirLock::take(dir.path()).expect("free again");
    }
}
