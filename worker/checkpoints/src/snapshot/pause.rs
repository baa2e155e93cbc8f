//! Pauses the writers of a file that never rests, in a way that they cannot notice.
//!
//! SIGSTOP would reach a parent's `waitpid` and a handler for SIGCONT, and it outlasts an agent that dies. So a
//! thread of the agent traces the writers instead. The kernel lets them go when that thread ends, for any reason, and
//! a task that was suspended stays so. A thread that waits in a call which an interruption would end is left alone.

use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Instant;

/// Writers that do not run. They go on at [`Pause::end`] or at the deadline, also if the disk hangs.
#[derive(Debug)]
pub(super) struct Pause {
    release: Sender<()>,
    thread: JoinHandle<Instant>,
    /// No thread was left alone.
    pub is_whole: bool,
}

impl Pause {
    /// `None` if the kernel refuses, as it does for another user's process or beside a debugger.
    pub fn begin(pids: Vec<i32>, deadline: Instant) -> Option<Self> {
        let (release, released) = channel::<()>();
        let (report, reported) = channel();
        let trace = move || {
            let is_whole = tracer::stop_all(&pids, deadline);
            if report.send(is_whole).is_ok() && is_whole.is_some() {
                // The sender never sends. It is dropped at the end of the pause.
                let _ = released.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            }
            Instant::now()
        };
        let thread = std::thread::Builder::new().name("snapshot-pause".into()).spawn(trace).ok()?;
        let is_whole = reported.recv().ok()??;
        Some(Self { release, thread, is_whole })
    }

    /// Lets the writers go on. Returns since when they do.
    pub fn end(self) -> Instant {
        drop(self.release);
        self.thread.join().unwrap_or_else(|_| Instant::now())
    }
}

/// Other systems have only clients.
#[cfg(not(target_os = "linux"))]
mod tracer {
    pub fn stop_all(_: &[i32], _: std::time::Instant) -> Option<bool> {
        None
    }
}

#[cfg(target_os = "linux")]
mod tracer {
    use std::collections::BTreeSet;
    use std::time::{Duration, Instant};

    /// Calls that go on by themselves after an interruption, with the time that they had left.
    const RESTARTING: &[libc::c_long] = &[
        libc::SYS_nanosleep,
        libc::SYS_clock_nanosleep,
        libc::SYS_futex,
        libc::SYS_ppoll,
        libc::SYS_pselect6,
        libc::SYS_wait4,
        libc::SYS_waitid,
        libc::SYS_fsync,
        libc::SYS_fdatasync,
        libc::SYS_msync,
        libc::SYS_pwrite64,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_poll,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_select,
    ];
    /// A call of `epoll` with at most this timeout can begin again unnoticed, ms.
    const BRIEF_MS: u64 = 100;
    const EVERY: Duration = Duration::from_micros(100);

    /// Stops the threads of these processes, until the calling thread ends. Returns whether that are all of them.
    pub fn stop_all(pids: &[i32], deadline: Instant) -> Option<bool> {
        let mut is_whole = true;
        let mut stopping = BTreeSet::new();
        for thread in pids.iter().flat_map(|pid| threads(*pid)) {
            if !can_stop(thread) {
                is_whole = false;
            } else if request(libc::PTRACE_SEIZE as _, thread) && request(libc::PTRACE_INTERRUPT as _, thread)
            {
                stopping.insert(thread);
            } else if std::io::Error::last_os_error().raw_os_error() != Some(libc::ESRCH) {
                settle(stopping, deadline);
                return None;
            }
        }
        Some(settle(stopping, deadline) && is_whole)
    }

    /// Waits until the threads have stopped. Returns whether all have.
    fn settle(mut stopping: BTreeSet<i32>, deadline: Instant) -> bool {
        loop {
            stopping.retain(|thread| {
                let has_stopped = has_stopped(*thread);
                if has_stopped {
                    restart_call(*thread);
                }
                !has_stopped
            });
            if stopping.is_empty() || Instant::now() >= deadline {
                return stopping.is_empty();
            }
            std::thread::sleep(EVERY);
        }
    }

    fn threads(pid: i32) -> impl Iterator<Item = i32> {
        let entries = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
    }

    /// Whether a thread computes, waits for a disk, or is in a call that goes on afterwards.
    fn can_stop(thread: i32) -> bool {
        let status = std::fs::read(format!("/proc/{thread}/stat")).unwrap_or_default();
        let state = status.iter().rposition(|byte| *byte == b')').and_then(|at| status.get(at + 2));
        if state != Some(&b'S') {
            return matches!(state, Some(b'R' | b'D'));
        }
        let call = std::fs::read_to_string(format!("/proc/{thread}/syscall")).unwrap_or_default();
        let mut fields = call.split_ascii_whitespace();
        let number = fields.next().unwrap_or_default();
        let timeout = fields.nth(3).and_then(|it| u64::from_str_radix(it.trim_start_matches("0x"), 16).ok());
        let is_brief = timeout.is_some_and(|ms| ms <= BRIEF_MS);
        number == "running"
            || number.parse().is_ok_and(|it| RESTARTING.contains(&it) || (is_epoll(it) && is_brief))
    }

    fn request(request: libc::c_long, thread: i32) -> bool {
        // SAFETY: these requests take no pointers.
        unsafe { libc::syscall(libc::SYS_ptrace, request, libc::c_long::from(thread), 0_usize, 0_usize) == 0 }
    }

    /// The report stays with the kernel, which then delivers a signal that has caused the stop.
    fn has_stopped(thread: i32) -> bool {
        let how = libc::WSTOPPED | libc::WEXITED | libc::WNOHANG | libc::WNOWAIT | libc::__WALL;
        // SAFETY: all zeros are a valid `siginfo_t`, which the kernel fills in.
        unsafe {
            let mut info: libc::siginfo_t = std::mem::zeroed();
            libc::waitid(libc::P_PID, thread.unsigned_abs(), &raw mut info, how) != 0 || info.si_pid() != 0
        }
    }

    #[cfg(target_arch = "x86_64")]
    fn is_epoll(number: libc::c_long) -> bool {
        matches!(number, libc::SYS_epoll_wait | libc::SYS_epoll_pwait)
    }

    /// Lets the kernel repeat a call that the stop has ended with `EINTR`. A signal with a handler still ends it.
    #[cfg(target_arch = "x86_64")]
    fn restart_call(thread: i32) {
        /// The kernel's `ERESTARTNOHAND`.
        const RESTART: i64 = -514;
        // SAFETY: all zeros are valid registers. Both requests use exactly this structure.
        unsafe {
            let mut registers: libc::user_regs_struct = std::mem::zeroed();
            let is_read = libc::ptrace(libc::PTRACE_GETREGS, thread, 0_usize, &raw mut registers) == 0;
            let call = registers.orig_rax.cast_signed();
            // `close` has done its work in spite of the error.
            if is_read
                && call >= 0
                && call != libc::SYS_close
                && registers.rax.cast_signed() == -i64::from(libc::EINTR)
            {
                registers.rax = RESTART.cast_unsigned();
                libc::ptrace(libc::PTRACE_SETREGS, thread, 0_usize, &raw const registers);
            }
        }
    }

    /// Other processors have lost the first argument of a call by then, so it cannot be repeated.
    #[cfg(not(target_arch = "x86_64"))]
    fn is_epoll(_: libc::c_long) -> bool {
        false
    }

    #[cfg(not(target_arch = "x86_64"))]
    fn restart_call(_: i32) {}
}
