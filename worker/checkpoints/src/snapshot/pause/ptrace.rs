//! The kernel's interface for tracing a thread. A request for a thread that was killed fails without an effect, and
//! [`event`] then reports its end, so the requests return no errors.

use std::io;

/// The stops of a call have this in place of a signal.
const CALL_STOP: i32 = libc::SIGTRAP | 0x80;

/// A system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Call {
    pub number: libc::c_long,
    pub arguments: [u64; 6],
}

impl Call {
    /// The call in which a thread waits. `None` if it runs, or waits outside of a call.
    pub fn of(thread: i32) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{thread}/syscall")).ok()?;
        let mut fields = text.split_ascii_whitespace();
        let number = fields.next()?.parse().ok()?;
        let mut arguments = [0; 6];
        for argument in &mut arguments {
            *argument = u64::from_str_radix(fields.next()?.trim_start_matches("0x"), 16).ok()?;
        }
        Some(Self { number, arguments })
    }
}

/// Why a traced thread does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// By [`interrupt`].
    Interrupted,
    /// It is about to get this signal.
    Signal(i32),
    /// A signal has suspended its process.
    Suspended,
    /// It enters or leaves a call, after [`run_to_call`].
    Call,
    Ended,
}

pub(super) fn seize(thread: i32) -> io::Result<()> {
    if request(libc::PTRACE_SEIZE as _, thread, 0) { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(super) fn interrupt(thread: i32) {
    request(libc::PTRACE_INTERRUPT as _, thread, 0);
}

/// Lets a stopped thread go for good, with a signal unless that is 0.
pub(super) fn detach(thread: i32, signal: i32) {
    request(libc::PTRACE_DETACH as _, thread, signal);
}

/// Lets a stopped thread run until it enters or leaves a call, with a signal unless that is 0.
pub(super) fn run_to_call(thread: i32, signal: i32) {
    request(libc::PTRACE_SYSCALL as _, thread, signal);
}

/// Prepares a stopped thread for calls that its program has not made. If the tracer dies during one, the program would
/// get the result of the wrong call, and could send bytes twice. So the kernel kills it then.
pub(super) fn take_over(thread: i32) {
    request(libc::PTRACE_SETOPTIONS as _, thread, libc::PTRACE_O_TRACESYSGOOD | libc::PTRACE_O_EXITKILL);
}

fn request(request: libc::c_long, thread: i32, data: i32) -> bool {
    let (thread, data) = (libc::c_long::from(thread), libc::c_long::from(data));
    // SAFETY: these requests take no pointers.
    unsafe { libc::syscall(libc::SYS_ptrace, request, thread, 0_usize, data) == 0 }
}

/// `None` while the thread runs. The report stays with the kernel, which delivers the signal if the tracer dies.
pub(super) fn event(thread: i32) -> Option<Event> {
    let Ok(info) = wait(thread, libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT) else {
        return Some(Event::Ended);
    };
    // SAFETY: the kernel has filled in these fields, or they are zero.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    match (info.si_code, status >> 8, status & 0xff) {
        _ if pid == 0 => None,
        (libc::CLD_EXITED | libc::CLD_KILLED | libc::CLD_DUMPED, ..) => Some(Event::Ended),
        (_, 0, CALL_STOP) => Some(Event::Call),
        (_, 0, signal) => Some(Event::Signal(signal)),
        (_, _, libc::SIGTRAP) => Some(Event::Interrupted),
        _ => Some(Event::Suspended),
    }
}

/// Passes the end of a thread on to its parent.
pub(super) fn reap(thread: i32) {
    let _ = wait(thread, libc::WEXITED);
}

fn wait(thread: i32, how: i32) -> io::Result<libc::siginfo_t> {
    let how = how | libc::WNOHANG | libc::__WALL;
    // SAFETY: all zeros are a valid `siginfo_t`, which the kernel fills in.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        let has_failed = libc::waitid(libc::P_PID, thread.unsigned_abs(), &raw mut info, how) != 0;
        if has_failed { Err(io::Error::last_os_error()) } else { Ok(info) }
    }
}

/// The registers of a thread that has stopped at the end of a call.
#[cfg(target_arch = "x86_64")]
#[derive(Clone, Copy)]
pub(super) struct CallEnd(libc::user_regs_struct);

#[cfg(target_arch = "x86_64")]
impl CallEnd {
    /// The code segment of 64-bit programs. Others number their calls differently.
    const CODE_64: u64 = 0x33;
    /// The length of the instruction `syscall`, bytes.
    const INSTRUCTION: u64 = 2;

    /// `None` if the thread was computing.
    pub fn of(thread: i32) -> Option<Self> {
        // SAFETY: all zeros are valid registers. The request uses exactly this structure.
        let (is_read, registers) = unsafe {
            let mut registers: libc::user_regs_struct = std::mem::zeroed();
            (libc::ptrace(libc::PTRACE_GETREGS, thread, 0_usize, &raw mut registers) == 0, registers)
        };
        (is_read && registers.orig_rax.cast_signed() >= 0 && registers.cs == Self::CODE_64)
            .then_some(Self(registers))
    }

    pub fn call(&self) -> Call {
        let libc::user_regs_struct { orig_rax, rdi, rsi, rdx, r10, r8, r9, .. } = self.0;
        Call { number: orig_rax.cast_signed(), arguments: [rdi, rsi, rdx, r10, r8, r9] }
    }

    /// Below 0, the number of an error.
    pub fn result(&self) -> i64 {
        self.0.rax.cast_signed()
    }

    /// Lets the thread go on as if its call had this result.
    pub fn set_result(&self, thread: i32, result: i64) {
        Self::set(thread, &libc::user_regs_struct { rax: result.cast_unsigned(), ..self.0 });
    }

    /// Lets the thread go on with another call at the same place.
    pub fn set_call(&self, thread: i32, call: &Call) {
        let [rdi, rsi, rdx, r10, r8, r9] = call.arguments;
        let rip = self.0.rip - Self::INSTRUCTION;
        let rax = call.number.cast_unsigned();
        Self::set(thread, &libc::user_regs_struct { rip, rax, rdi, rsi, rdx, r10, r8, r9, ..self.0 });
    }

    fn set(thread: i32, registers: &libc::user_regs_struct) {
        // SAFETY: the request reads exactly this structure.
        unsafe { libc::ptrace(libc::PTRACE_SETREGS, thread, 0_usize, std::ptr::from_ref(registers)) };
    }
}

/// Other processors have lost the first argument of a call at its end, so it can be neither repeated nor finished.
#[cfg(not(target_arch = "x86_64"))]
#[derive(Clone, Copy)]
pub(super) enum CallEnd {}

#[cfg(not(target_arch = "x86_64"))]
impl CallEnd {
    pub fn of(_: i32) -> Option<Self> {
        None
    }

    pub fn call(&self) -> Call {
        match *self {}
    }

    pub fn result(&self) -> i64 {
        match *self {}
    }

    pub fn set_result(&self, _: i32, _: i64) {}

    pub fn set_call(&self, _: i32, _: &Call) {}
}

impl std::fmt::Debug for CallEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} = {}", self.call(), self.result())
    }
}
