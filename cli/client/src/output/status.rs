//! A line on stderr that is rewritten while a command waits. Only for people, so nothing is written if
//! stderr is not a terminal.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

/// Moves the cursor to the beginning of the line, and erases the line.
const ERASE: &str = "\r\x1b[K";

/// Whether the line is on the screen. A process has one terminal.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// The line. It is erased when this value is dropped.
#[derive(Debug, Default)]
pub struct StatusLine;

impl StatusLine {
    /// Replaces the text of the line.
    pub fn show(&self, text: &str) {
        let stderr = std::io::stderr();
        if stderr.is_terminal() {
            IS_SHOWN.store(true, Ordering::Relaxed);
            let mut stderr = stderr.lock();
            let _ = super::open_line::end(&mut stderr)
                .and_then(|()| write!(stderr, "{ERASE}{text}"))
                .and_then(|()| stderr.flush());
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        let _ = erase(&mut std::io::stderr().lock());
    }
}

/// Erases the line if it is on the screen, so that a message can take its place.
pub(super) fn erase(stderr: &mut impl Write) -> std::io::Result<()> {
    erase_if(&IS_SHOWN, stderr)
}

fn erase_if(is_shown: &AtomicBool, stderr: &mut impl Write) -> std::io::Result<()> {
    if is_shown.swap(false, Ordering::Relaxed) { write!(stderr, "{ERASE}") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_is_erased_once() {
        let (is_shown, mut written) = (AtomicBool::new(true), Vec::new());
        erase_if(&is_shown, &mut written).unwrap();
        erase_if(&is_shown, &mut written).unwrap();
        assert_eq!(written, ERASE.as_bytes());
    }
}
