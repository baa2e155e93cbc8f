//! The file into which a backup is written before it gets its name. It is locked, so that two commands with the
//! same name never check or publish each other's data.

use muster_client::failure::Failure;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// An unfinished backup. It is removed when it is dropped.
#[derive(Debug)]
pub struct Partial {
    path: PathBuf,
    file: File,
}

impl Partial {
    /// Creates the file, in place of one that an interrupted command has left.
    ///
    /// # Errors
    /// Another command writes it, or it cannot be created.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::AlreadyExists => {
                Failure::new("EXISTS", format!("another backup is being written to {}", path.display()))
                    .hint("wait for that command, or choose another name")
            }
            _ => Failure::io("create", path, &error),
        };
        match File::options().write(true).open(path) {
            Ok(left) => drop(Self::lock(path, left).map_err(failed)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
        let created = File::options().write(true).create_new(true).mode(0o600).open(path);
        created.and_then(|file| Self::lock(path, file)).map_err(failed)
    }

    /// A file system without locks is accepted. The locked byte is far behind the data, because on a share of
    /// Windows a lock would also keep the check from reading.
    fn lock(path: &Path, file: File) -> io::Result<Self> {
        let byte =
            libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 1 << 62, l_len: 1, l_pid: 0 };
        let is_held =
            matches!(fcntl(&file, FcntlArg::F_OFD_SETLK(&byte)), Err(Errno::EAGAIN | Errno::EACCES));
        // Another command may have replaced the file before the lock.
        if is_held || !is_at(&file, path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Ok(Self { path: path.to_owned(), file })
    }

    /// # Errors
    /// Errors of the disk.
    pub fn clear(&mut self) -> Result<(), Failure> {
        let cleared = self.file.set_len(0).and_then(|()| self.file.rewind());
        cleared.map_err(|error| Failure::io("write", &self.path, &error))
    }

    /// # Errors
    /// Errors of the disk.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).map_err(|error| Failure::io("write", &self.path, &error))
    }

    /// # Errors
    /// Errors of the disk.
    pub fn sync(&self) -> Result<(), Failure> {
        self.file.sync_all().map_err(|error| Failure::io("sync", &self.path, &error))
    }

    /// Gives the backup its name, durably.
    ///
    /// # Errors
    /// The name is taken, or errors of the disk.
    pub fn place(self, file: &Path) -> Result<(), Failure> {
        // Another backup with the same name may exist by now. Unlike a rename, a link does not overwrite it.
        fs::hard_link(&self.path, file).map_err(|error| {
            let failure = Failure::io("create", file, &error);
            if error.kind() == io::ErrorKind::AlreadyExists {
                failure.hint("another backup has just got this name; repeat the command in a second")
            } else {
                failure
            }
        })?;
        drop(self);
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| Failure::io("sync", dir, &error))
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let identity = |found: io::Result<fs::Metadata>| found.ok().map(|found| (found.dev(), found.ino()));
    identity(file.metadata()) == identity(fs::metadata(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_backup_of_a_running_command_is_kept_and_that_of_an_ended_one_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (path, file) = (dir.path().join("b.partial"), dir.path().join("b"));
        fs::write(&path, "interrupted").unwrap();
        let mut first = Partial::create(&path).unwrap();
        first.write(b"broken off").unwrap();
        first.clear().unwrap();
        first.write(b"first").unwrap();
        assert_eq!(Partial::create(&path).unwrap_err().code, "EXISTS");
        first.place(&file).unwrap();
        assert_eq!((fs::read_to_string(&file).unwrap().as_str(), path.exists()), ("first", false));
    }

    #[test]
    fn backup_whose_name_is_taken_leaves_no_partial_file() {
        let dir = tempfile::tempdir().unwrap();
        let (path, file) = (dir.path().join("b.partial"), dir.path().join("b"));
        fs::write(&file, "first").unwrap();
        assert!(Partial::create(&path).unwrap().place(&file).unwrap_err().hint.is_some());
        assert_eq!((fs::read_to_string(&file).unwrap().as_str(), path.exists()), ("first", false));
    }
}
