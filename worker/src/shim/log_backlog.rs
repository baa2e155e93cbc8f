//! Keeps the files of a log until the store has their output. A task that prints faster than its agent uploads
//! then waits in `write`, and loses nothing.
//!
//! The agent writes its progress into a file beside the log. Without progress, the store or the agent is down.
//! The shim then stops waiting and drops output, until that file changes again.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// How long a task waits for an upload that makes no progress. It covers a restart of the agent, and one part
/// of a log at 1 Mbit/s.
pub const PATIENCE_MS: u64 = 60_000;
/// The offset for a log that is not stored whole, so that its task never waits.
pub const ALL: u64 = u64::MAX;

/// Lets the shim remove the output before `offset` from the log at `path`.
///
/// # Errors
/// Errors of the file system.
pub fn release(path: &Path, offset: u64) -> io::Result<()> {
    open(path, File::options().write(true).create(true).truncate(false))?
        .write_all_at(&offset.to_le_bytes(), 0)
}

/// The last offset of [`release`]. Without a readable one, nothing is released.
#[must_use]
pub fn released(path: &Path) -> u64 {
    let mut bytes = [0; 8];
    let read = open(path, File::options().read(true)).and_then(|file| file.read_exact_at(&mut bytes, 0));
    read.map_or(0, |()| u64::from_le_bytes(bytes))
}

/// The task can replace the file with a link or a pipe.
fn open(log: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options
        .mode(0o600)
        .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
        .open(log.with_added_extension("released"))
}

/// The wait of one stream for its upload.
#[derive(Debug, Default)]
pub struct UploadWait {
    /// The offset that was released at the last look.
    released: u64,
    /// Since when the stream has waited with that offset, ms.
    since_ms: Option<u64>,
}

impl UploadWait {
    /// Whether the output before `offset` may be removed.
    pub fn is_over(&mut self, released: u64, offset: u64, now_ms: u64) -> bool {
        if released != self.released {
            *self = Self { released, since_ms: None };
        }
        released >= offset || now_ms.saturating_sub(*self.since_ms.get_or_insert(now_ms)) >= PATIENCE_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_waits_for_a_slow_upload_and_only_once_for_an_outage() {
        const T: u64 = PATIENCE_MS;
        let mut wait = UploadWait::default();
        for (released, offset, now_ms, expected) in [
            (0, 10, 0, false),
            (5, 10, T - 1, false),
            (5, 10, T, false),
            (10, 10, T, true),
            // The store fails.
            (10, 20, 5 * T, false),
            (10, 20, 6 * T, true),
            (10, 30, 6 * T, true),
            // It is back.
            (35, 40, 7 * T, false),
            (ALL, 40, 7 * T, true),
        ] {
            assert_eq!(wait.is_over(released, offset, now_ms), expected, "{released} {offset} {now_ms}");
        }
    }
}
