//! The first process of a sandbox. It sets up the mounts, and then adopts and reaps the processes whose
//! parent has ended, as init does on a machine. The kernel ends all others with it.
//!
//! It is a copy of the shim, in which another thread may have held the lock of the allocator. It
//! therefore allocates nothing and only makes system calls.

use std::ffi::{c_int, c_long, c_uint};
use std::os::fd::RawFd;
use std::ptr;

use crate::perform::perform;
use crate::steps::Step;

/// How long the processes that have left their cgroup may take to end, in rounds of 50 ms.
const ROUNDS: u32 = 20;
const ROUND_NS: c_long = 50_000_000;

/// The result of the setup, the first message of the process.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ready {
    /// The error number. 0 if the sandbox is ready.
    pub error: c_int,
    /// The step that failed.
    pub step: c_uint,
}

/// The end of an adopted process, a message each.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Adopted {
    /// As `wait4` returns it.
    pub status: c_int,
    pub usage: libc::rusage,
}

/// Runs the first process. `out` is the pipe for its messages.
///
/// # Safety
/// The caller must be a new process with its own mount and PID namespaces.
pub(crate) unsafe fn run(steps: &[Step], out: RawFd) -> ! {
    // SAFETY: the process has one thread, and all pointers are valid for their calls.
    unsafe {
        // The attempt must not outlive its shim.
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
        libc::prctl(libc::PR_SET_NAME, c"muster-sandbox".as_ptr());
        close_others(out);
        libc::umask(0);
        let mut awaited: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut awaited);
        libc::sigaddset(&mut awaited, libc::SIGCHLD);
        libc::sigaddset(&mut awaited, libc::SIGTERM);
        libc::sigprocmask(libc::SIG_SETMASK, &awaited, ptr::null_mut());
        let ready = match perform(steps) {
            Ok(()) => Ready::default(),
            Err((step, error)) => Ready { error: error.max(1), step: step as c_uint },
        };
        give_up_rights();
        // Without a reader, the shim has ended before this process could follow it.
        let written = libc::write(out, (&raw const ready).cast(), size_of::<Ready>());
        if written < 0 || ready.error != 0 {
            libc::_exit(1);
        }
        // Messages that do not fit are dropped, so that ended processes never wait for the shim.
        libc::fcntl(out, libc::F_SETFL, libc::O_WRONLY | libc::O_NONBLOCK);
        adopt(&awaited, out)
    }
}

/// Reaps processes until the shim ends this one with SIGTERM.
unsafe fn adopt(awaited: &libc::sigset_t, out: RawFd) -> ! {
    // SAFETY: as for `run`.
    unsafe {
        let signals = libc::signalfd(-1, awaited, libc::SFD_CLOEXEC);
        let mut rounds = None;
        loop {
            let mut ended = Adopted { status: 0, usage: std::mem::zeroed() };
            let pid = libc::wait4(-1, &mut ended.status, libc::WNOHANG, &mut ended.usage);
            if pid > 0 {
                libc::write(out, (&raw const ended).cast(), size_of::<Adopted>());
                continue;
            }
            let signal = match &mut rounds {
                None if signals >= 0 && loses_reader(out, signals) => libc::_exit(1),
                None => libc::sigwaitinfo(awaited, ptr::null_mut()),
                Some(0) => libc::_exit(0),
                // No process is left.
                Some(_) if pid < 0 => libc::_exit(0),
                Some(rounds) => {
                    *rounds -= 1;
                    let round = libc::timespec { tv_sec: 0, tv_nsec: ROUND_NS };
                    libc::sigtimedwait(awaited, ptr::null_mut(), &round)
                }
            };
            if signal == libc::SIGTERM && rounds.is_none() {
                rounds = Some(ROUNDS);
            }
        }
    }
}

/// Waits until `signals` is readable or the pipe `out` has no reader, and tells whether it has none.
///
/// The kernel sends no signal for a shim that had ended before this process first ran. The first message does not
/// always show that, because the later sandboxes of a burst hold copies of the reader for a moment.
fn loses_reader(out: RawFd, signals: RawFd) -> bool {
    let mut watched = [
        libc::pollfd { fd: out, events: 0, revents: 0 },
        libc::pollfd { fd: signals, events: libc::POLLIN, revents: 0 },
    ];
    // SAFETY: the kernel uses only the two entries.
    unsafe { libc::poll(watched.as_mut_ptr(), 2, -1) };
    watched[0].revents & libc::POLLERR != 0
}

/// Closes all descriptors except `kept`, such as the sockets and the locks of the shim.
unsafe fn close_others(kept: RawFd) {
    let kept = c_long::from(kept);
    let (first, flags): (c_long, c_long) = (0, 0);
    // SAFETY: no code of this process uses the others.
    unsafe {
        if kept > 0 {
            libc::syscall(libc::SYS_close_range, first, kept - 1, flags);
        }
        libc::syscall(libc::SYS_close_range, kept + 1, c_long::from(c_uint::MAX), flags);
    }
}

/// Gives up all capabilities. The user stays root, so that the attempt cannot send signals.
pub(crate) unsafe fn give_up_rights() {
    // `_LINUX_CAPABILITY_VERSION_3`, and process 0, which is this one.
    let mut header = [0x2008_0522u32, 0];
    let none = [0u32; 6];
    // SAFETY: the kernel uses only these two arrays.
    unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), none.as_ptr()) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::pipe::{PipeFlags, pipe_with};
    use std::os::fd::AsRawFd;

    #[test]
    fn first_process_notices_a_reader_that_leaves_after_its_message() {
        let (reader, out) = pipe_with(PipeFlags::CLOEXEC).unwrap();
        let (signals, sender) = pipe_with(PipeFlags::CLOEXEC).unwrap();
        rustix::io::write(&out, b"ready").unwrap();
        rustix::io::write(&sender, b"x").unwrap();
        assert!(!loses_reader(out.as_raw_fd(), signals.as_raw_fd()));
        rustix::io::read(&signals, &mut [0u8; 1][..]).unwrap();
        drop(reader);
        assert!(loses_reader(out.as_raw_fd(), signals.as_raw_fd()));
    }
}
