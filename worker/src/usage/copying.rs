//! What the sources that append to the metrics file of an attempt have in common. Everything here blocks.
//!
//! The progress of a source is a file in the directory of the attempt. Its lock orders the callers, and the next
//! agent continues from it.

use rustix::fs::{FlockOperation, flock};
use serde::{Serialize, de::DeserializeOwned};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const PROGRESS_BYTES_MAX: u64 = 16 << 20;

/// Appends the new values of all sources of the attempt in `root`.
pub fn copy(root: &Path, is_last: bool) {
    super::tensorboard::copy(root, is_last);
    super::printed::copy(root, is_last);
}

/// Opens a regular file. The task may have replaced it with a link or a pipe.
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("not a regular file")) }
}

/// Opens the metrics file at the start of a line. `None` while the task is writing a line of its own.
pub fn open_metrics(path: &Path, is_last: bool) -> io::Result<Option<File>> {
    let mut out = open(path, File::options().read(true).append(true).create(true))?;
    let mut end = *b"\n";
    out.read_at(&mut end, out.metadata()?.len().saturating_sub(1))?;
    match end {
        [b'\n'] => {}
        [last] if is_last || last == b'}' => out.write_all(b"\n")?,
        _ => return Ok(None),
    }
    Ok(Some(out))
}

fn load<P: DeserializeOwned>(file: &File) -> Option<(Vec<u8>, P)> {
    let mut bytes = Vec::new();
    file.take(PROGRESS_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let progress = serde_json::from_slice(&bytes).ok()?;
    Some((bytes, progress))
}

/// The progress in this file. `None` if the attempt does not have the source.
pub fn progress<P: DeserializeOwned>(path: &Path) -> Option<P> {
    Some(load::<P>(&open(path, File::options().read(true)).ok()?)?.1)
}

/// Changes the progress in this file, if the attempt has the source.
pub fn update<P: Serialize + DeserializeOwned>(path: &Path, change: impl FnOnce(&mut P)) {
    let Ok(file) = open(path, File::options().read(true).write(true)) else { return };
    let _ = rustix::io::retry_on_intr(|| flock(&file, FlockOperation::LockExclusive));
    let Some((old, mut progress)) = load::<P>(&file) else { return };
    change(&mut progress);
    let Ok(mut new) = serde_json::to_vec(&progress) else { return };
    // With the padding, one write replaces the whole content.
    new.resize(new.len().max(old.len()), b' ');
    if new != old
        && let Err(error) = file.write_all_at(&new, 0)
    {
        tracing::warn!(%error, "cannot record how far metrics are copied; values may repeat");
    }
}
