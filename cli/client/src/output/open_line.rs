//! Whether the output of a task ended within a line. A message on the same terminal, or in the same file,
//! then begins on a new line.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The state of this process's stdout and stderr.
static LINES: OpenLines = OpenLines([AtomicBool::new(false), AtomicBool::new(false)]);

/// Whether stdout and stderr have an unfinished line.
struct OpenLines([AtomicBool; 2]);

impl OpenLines {
    /// The streams that change together with this one.
    fn of(&self, to_stderr: bool, are_one: bool) -> &[AtomicBool] {
        let stream = usize::from(to_stderr);
        if are_one { &self.0 } else { &self.0[stream..=stream] }
    }

    fn printed(&self, to_stderr: bool, are_one: bool, bytes: &[u8]) {
        if let Some(last) = bytes.last() {
            self.of(to_stderr, are_one).iter().for_each(|open| open.store(*last != b'\n', Ordering::Relaxed));
        }
    }

    /// Whether a message on stderr needs a line break before it. It is printed now.
    fn end(&self, are_one: bool) -> bool {
        let was_open = self.0[1].load(Ordering::Relaxed);
        self.of(true, are_one).iter().for_each(|open| open.store(false, Ordering::Relaxed));
        was_open
    }
}

/// Called after output of a task was written to stdout or stderr.
pub fn printed(to_stderr: bool, bytes: &[u8]) {
    LINES.printed(to_stderr, are_one(), bytes);
}

/// Whether the last output of a task on this stream is an unfinished line, and no message has ended it.
pub fn is_open(on_stderr: bool) -> bool {
    LINES.0[usize::from(on_stderr)].load(Ordering::Relaxed)
}

/// Ends the unfinished line, so that a message can follow.
pub(super) fn end(stderr: &mut impl Write) -> std::io::Result<()> {
    if LINES.end(are_one()) { stderr.write_all(b"\n") } else { Ok(()) }
}

/// Whether stdout and stderr are the same terminal, pipe or file.
fn are_one() -> bool {
    static ARE_ONE: OnceLock<bool> = OnceLock::new();
    *ARE_ONE.get_or_init(|| {
        let stdout = file_of(std::io::stdout());
        stdout.is_some() && stdout == file_of(std::io::stderr())
    })
}

/// The device and inode of a stream.
fn file_of(stream: impl AsFd) -> Option<(u64, u64)> {
    let file = File::from(stream.as_fd().try_clone_to_owned().ok()?);
    let meta = file.metadata().ok()?;
    Some((meta.dev(), meta.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_after_an_unfinished_line_begins_on_a_new_one() {
        for (to_stderr, are_one, text, expected) in [
            (false, true, "y", true),
            (false, true, "50%\r", true),
            (false, true, "y\n", false),
            (false, false, "y", false),
            (true, false, "y", true),
        ] {
            let lines = OpenLines([AtomicBool::new(false), AtomicBool::new(false)]);
            lines.printed(to_stderr, are_one, text.as_bytes());
            assert_eq!(lines.end(are_one), expected, "{text:?} {to_stderr} {are_one}");
            assert!(!lines.end(are_one), "only once");
        }
    }
}
