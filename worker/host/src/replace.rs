//! Replaces a small file as a whole, so that a reader has the old content or the new one. It is not synced.

use std::{fs, io, path::Path};

/// # Errors
/// Errors of the file system.
pub fn replace(file: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let fresh = file.with_extension("new");
    fs::write(&fresh, content).and_then(|()| fs::rename(&fresh, file))
}
