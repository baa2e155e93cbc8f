//! Hands a new process its two outputs without a copy of the shim's other descriptors.
//!
//! The shim has about seven descriptors for each attempt. Copying them into a child and closing them
//! at the exec costs 70 µs with 64 attempts. A child therefore starts with the shim's own table
//! (`CLONE_FILES`), and `close_range` then copies only its beginning, which has the outputs.

use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};

/// Two descriptors with low numbers, which are the outputs of a child while it starts.
pub(super) struct Outputs {
    low: [File; 2],
    /// What they are at other times.
    null: File,
}

impl Outputs {
    /// Takes the lowest free numbers. `None` if `close_range` does not work here.
    pub fn reserve() -> Option<Self> {
        // SAFETY: no descriptor has this number, so nothing is closed.
        if unsafe { libc::syscall(libc::SYS_close_range, u32::MAX, u32::MAX, 0u32) } < 0 {
            return None;
        }
        let open = || File::open("/dev/null").ok();
        Some(Self { low: [open()?, open()?], null: open()? })
    }

    /// Makes both descriptors copies of `sources`, and returns them. `None` after an error.
    pub fn set(&self, sources: [RawFd; 2]) -> Option<[RawFd; 2]> {
        // SAFETY: replaces descriptors that this value owns, and which stay open.
        let copy = |at: usize| unsafe { libc::dup3(sources[at], self.low[at].as_raw_fd(), libc::O_CLOEXEC) };
        let (stdout, stderr) = (copy(0), copy(1));
        (stdout >= 0 && stderr >= 0).then_some([stdout, stderr])
    }

    /// Closes the copies, so that the readers see the end of the child's output.
    pub fn clear(&self) {
        self.set([self.null.as_raw_fd(); 2]);
    }
}
