//! `attempts/TOKEN/.muster-results`: what a restarted agent needs to know about the results of an attempt. An attempt
//! without results has no such directory. Nothing is synced, because no attempt survives a reboot.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const DIRECTORY: &str = ".muster-results";

#[derive(Debug, Clone, Copy)]
pub(super) enum Record {
    /// The declared outputs that the workdir had when it was placed.
    Shipped,
    /// The files that have come back.
    Restored,
    /// The debts of earlier attempts that no capture has seen paid.
    Debts,
    /// The objects of the last upload, or else of the restored results.
    Objects,
}

/// Creates the directory, unless it exists.
pub(super) fn directory(root: &Path) -> io::Result<PathBuf> {
    let path = root.join(DIRECTORY);
    match std::fs::DirBuilder::new().mode(0o700).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(path),
    }
}

impl Record {
    fn name(self) -> &'static str {
        match self {
            Self::Shipped => "shipped",
            Self::Restored => "restored",
            Self::Debts => "debts",
            Self::Objects => "objects",
        }
    }

    /// An empty record is not written, so a missing one is empty.
    pub fn read<T: DeserializeOwned + Default>(self, root: &Path) -> io::Result<T> {
        match std::fs::read(root.join(DIRECTORY).join(self.name())) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            Err(error) => Err(error),
        }
    }

    pub fn write(self, root: &Path, value: &impl Serialize) -> io::Result<()> {
        muster_host::replace::replace(&directory(root)?.join(self.name()), serde_json::to_vec(value)?)
    }

    pub fn remove(self, root: &Path) -> io::Result<()> {
        match std::fs::remove_file(root.join(DIRECTORY).join(self.name())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
