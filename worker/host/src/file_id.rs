//! The identity of a file, to recognize a path that now names another one. A worker's directory can
//! be deleted and created again while processes of the old one still run.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// No other file has the same identity while the file is open or a socket is bound to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// The identity of an open file.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn of(file: &File) -> io::Result<Self> {
        Ok(Self::from(&file.metadata()?))
    }

    /// The identity of the file at `path`.
    ///
    /// # Errors
    /// There is none, or errors of the file system.
    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(Self::from(&std::fs::symlink_metadata(path)?))
    }
}

impl From<&Metadata> for FileId {
    fn from(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// Whether another process has created its own file at the `path` of an open file. False if the path
/// names no file.
#[must_use]
pub fn is_replaced(file: &File, path: &Path) -> bool {
    matches!((FileId::of(file), FileId::at(path)), (Ok(ours), Ok(found)) if ours != found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_id_differs_after_a_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let file = File::create(&path).unwrap();
        assert!(!is_replaced(&file, &path));
        std::fs::remove_file(&path).unwrap();
        assert!(!is_replaced(&file, &path) && FileId::at(&path).is_err());
        File::create(&path).unwrap();
        assert!(is_replaced(&file, &path));
    }
}
