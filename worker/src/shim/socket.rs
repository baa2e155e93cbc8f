//! The shim's socket `DIR/shim.sock`, for processes of the same user only.
//!
//! A socket address holds 107 bytes of path, and a worker's directory may be longer. Both sides
//! therefore use `/proc/self/fd/N/shim.sock`, where `N` is a descriptor of the directory.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use super::lock::Lock;
use muster_host::file_id::FileId;

/// Name of the socket in the directory.
pub const NAME: &str = "shim.sock";

fn through(dir: &Path) -> io::Result<(OwnedFd, PathBuf)> {
    let fd = rustix::fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let path = PathBuf::from(format!("/proc/self/fd/{}/{NAME}", fd.as_raw_fd()));
    Ok((fd, path))
}

/// The listening socket of the shim that has locked the directory.
#[derive(Debug)]
pub struct Socket {
    lock: Lock,
    listener: UnixListener,
    /// The file that this shim has created.
    file: FileId,
}

/// Whether the next agent finds the shim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The socket is in the directory.
    Socket,
    /// Another process has deleted or replaced the socket.
    NoSocket,
    /// The directory was deleted. No agent can connect any more.
    NoDirectory,
}

impl Socket {
    /// Listens in the locked directory, and replaces the socket of a dead shim.
    ///
    /// # Errors
    /// Errors of `bind` and `chmod`.
    pub fn listen(lock: Lock) -> io::Result<Self> {
        let (listener, file) = bind(lock.dir())?;
        Ok(Self { lock, listener, file })
    }

    /// Accepts a connection without waiting.
    ///
    /// # Errors
    /// There is none, or errors of `accept`.
    pub fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept()?.0)
    }

    /// What an agent finds in the directory.
    #[must_use]
    pub fn found(&self) -> Found {
        if self.lock.is_deleted() {
            Found::NoDirectory
        } else if FileId::at(&self.lock.dir().join(NAME)).is_ok_and(|found| found == self.file) {
            Found::Socket
        } else {
            Found::NoSocket
        }
    }

    /// Creates the socket again. The caller must watch the new descriptor.
    ///
    /// # Errors
    /// Errors of `bind` and `chmod`.
    pub fn restore(&mut self) -> io::Result<()> {
        (self.listener, self.file) = bind(self.lock.dir())?;
        Ok(())
    }

    /// Removes the socket at the end of the shim. The socket of another shim, which serves a new
    /// directory at the same path, stays.
    pub fn remove(&self) {
        if self.found() == Found::Socket {
            let _ = std::fs::remove_file(self.lock.dir().join(NAME));
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

fn bind(dir: &Path) -> io::Result<(UnixListener, FileId)> {
    use std::os::unix::fs::PermissionsExt;
    let (_fd, path) = through(dir)?;
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok((listener, FileId::at(&path)?))
}

/// Connects to the shim that serves `dir`.
///
/// # Errors
/// `NotFound` or `ConnectionRefused` if there is no shim.
pub fn connect(dir: &Path) -> io::Result<UnixStream> {
    let (_fd, path) = through(dir)?;
    UnixStream::connect(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_host::peer::trusted;

    fn listen(dir: &Path) -> Socket {
        Socket::listen(Lock::take(dir).unwrap()).unwrap()
    }

    #[test]
    fn socket_works_with_a_path_over_108_bytes() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("x".repeat(200));
        std::fs::create_dir(&dir).unwrap();
        let socket = listen(&dir);
        let client = connect(&dir).unwrap();
        let server = socket.accept().unwrap();
        assert!(trusted(&server) && trusted(&client));
    }

    #[test]
    fn socket_of_a_dead_shim_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(connect(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
        drop(listen(dir.path()));
        assert_eq!(connect(dir.path()).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let _socket = listen(dir.path());
        assert!(connect(dir.path()).is_ok());
    }

    #[test]
    fn socket_that_was_deleted_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let mut socket = listen(dir.path());
        assert_eq!(socket.found(), Found::Socket);
        std::fs::remove_file(dir.path().join(NAME)).unwrap();
        assert_eq!(socket.found(), Found::NoSocket);
        socket.restore().unwrap();
        assert_eq!(socket.found(), Found::Socket);
        assert!(connect(dir.path()).is_ok());
        socket.remove();
        assert_eq!(connect(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn socket_of_a_new_directory_is_not_removed_by_the_old_shim() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("worker");
        std::fs::create_dir(&dir).unwrap();
        let old = listen(&dir);
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(old.found(), Found::NoDirectory);
        std::fs::create_dir(&dir).unwrap();
        let new = listen(&dir);
        assert_eq!((old.found(), new.found()), (Found::NoDirectory, Found::Socket));
        old.remove();
        assert!(connect(&dir).is_ok());
    }
}
