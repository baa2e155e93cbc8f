//! The lock of a shim's directory. One shim serves a directory.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};

use super::socket;
use super::start::ShimError;
use muster_host::file_id::FileId;

/// Lock file, locked while a shim serves the directory.
pub const NAME: &str = "shim.lock";

/// How long a new shim waits for one that is ending or has lost its socket. A shim without an agent
/// restores its socket within a second.
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(10);

/// A locked directory. The kernel releases the lock when the shim ends.
#[derive(Debug)]
pub struct Lock {
    dir: PathBuf,
    file: File,
}

impl Lock {
    /// Locks `dir`. Waits for a shim that is ending.
    ///
    /// # Errors
    /// Another shim serves the directory, or errors of the file system.
    pub fn take(dir: &Path) -> Result<Self, ShimError> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true).mode(0o600);
        let file = options.open(dir.join(NAME)).map_err(ShimError::at("cannot open the lock"))?;
        let until = Instant::now() + PATIENCE;
        loop {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(Self { dir: dir.to_owned(), file }),
                Err(rustix::io::Errno::WOULDBLOCK) => {}
                Err(error) => return Err(ShimError::at("cannot lock")(error.into())),
            }
            if socket::connect(dir).is_ok() {
                return Err(ShimError::Taken(dir.to_owned()));
            }
            if Instant::now() > until {
                return Err(ShimError::Silent(dir.to_owned()));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// The locked directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the directory was deleted. Another shim may then serve a new one at the same path.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        match (FileId::of(&self.file), FileId::at(&self.dir.join(NAME))) {
            (Ok(ours), Ok(found)) => ours != found,
            (_, Err(error)) => error.kind() == io::ErrorKind::NotFound,
            (Err(_), _) => false,
        }
    }
}
