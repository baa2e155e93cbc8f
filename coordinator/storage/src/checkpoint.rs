//! [`Checkpoint`]: a point-in-time copy of a database in its own directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory with a complete database. It is removed with the last handle.
#[derive(Debug, Clone)]
pub struct Checkpoint(Arc<Dir>);

impl Checkpoint {
    /// Takes ownership of a directory, which is removed with the last handle.
    #[must_use]
    pub fn adopt(path: PathBuf) -> Self {
        Self(Arc::new(Dir(path)))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.0
    }
}

#[derive(Debug)]
struct Dir(PathBuf);

impl Drop for Dir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(
                path = %self.0.display(), %error,
                "cannot remove the directory of a snapshot; remove it manually to free disk space"
            );
        }
    }
}
