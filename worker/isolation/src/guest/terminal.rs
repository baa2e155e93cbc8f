//! Terminals: that of a process in an attempt, and that of the user.

use super::protocol::Size;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::termios::{OptionalActions, Termios, Winsize, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;

/// Creates a terminal. Returns the side of the guest and that of the process.
pub(super) fn open(size: Size) -> io::Result<(File, File)> {
    let pair = nix::pty::openpty(None, None)?;
    fcntl_setfd(&pair.master, FdFlags::CLOEXEC)?;
    fcntl_setfd(&pair.slave, FdFlags::CLOEXEC)?;
    resize(&pair.master, size);
    Ok((pair.master.into(), pair.slave.into()))
}

/// Sets the size. The kernel tells the processes.
pub(super) fn resize(terminal: impl AsFd, size: Size) {
    let _ = tcsetwinsize(
        terminal,
        Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 },
    );
}

/// The size of the user's terminal. 24 rows of 80 columns if it has none.
#[must_use]
pub fn size() -> Size {
    let known = tcgetwinsize(io::stdin()).or_else(|_| tcgetwinsize(io::stdout())).ok();
    let known = known.filter(|size| size.ws_row > 0);
    known.map_or(Size { rows: 24, columns: 80 }, |size| Size { rows: size.ws_row, columns: size.ws_col })
}

/// While this exists, the user's terminal passes each key on, also Ctrl-C, and shows none.
#[derive(Debug)]
pub struct Raw(Termios);

impl Raw {
    /// `None` if the input is no terminal.
    #[must_use]
    pub fn begin() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
