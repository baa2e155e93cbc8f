//! Lets one thread go on after a pause, with the result that its call would have had without the pause.
//!
//! The thread itself moves the rest of a cut transfer, with its own rights and descriptors. It makes one more call for
//! each buffer, and then gets the registers of the first call back, with the sum as the result.
//!
//! ```text
//! LeftAlone ─┐ stop, transfer is cut             enters the call
//! Interrupted ┴──────────────────────► Entering ─────────────────► Moving
//!             │ any other stop            ▲  │ handled signal        │ leaves the call
//!             ▼                           └──┼─── bytes are left ────┤
//!          detached ◄────────────────────────┴─── all, end or error ─┘
//! ```

use super::ptrace::{self, CallEnd, Event};
use super::transfer::Transfer;
use muster_host::processes::{field, status};

/// The kernel's `ERESTARTNOHAND`: it repeats the call, unless a signal with a handler has ended it.
const RESTART: i64 = -514;
/// The results of a call that was interrupted before it had moved anything: `EINTR`, and the kernel's own.
const INTERRUPTIONS: [i64; 5] = [-(libc::EINTR as i64), -512, -513, RESTART, -516];

/// A traced thread.
#[derive(Debug)]
pub(super) struct Tracee {
    pub thread: i32,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    LeftAlone,
    Interrupted,
    Entering(Box<CutCall>),
    Moving(Box<CutCall>),
}

/// A transfer that a stop has cut.
#[derive(Debug)]
struct CutCall {
    end: CallEnd,
    transfer: Transfer,
    /// The bytes that it has moved so far.
    moved: u64,
    /// The call returns these, because the agent ends.
    is_given_up: bool,
}

impl Tracee {
    /// For a thread that was just seized.
    pub fn new(thread: i32) -> Self {
        Self { thread, phase: Phase::LeftAlone }
    }

    pub fn interrupt(&mut self) {
        ptrace::interrupt(self.thread);
        self.phase = Phase::Interrupted;
    }

    /// Ends the wait for the rest of a transfer. The program gets the true count, as after a signal.
    pub fn give_up(&mut self) {
        if let Phase::Moving(cut) = &mut self.phase {
            cut.is_given_up = true;
            ptrace::interrupt(self.thread);
        }
    }

    /// Whether it will stop again, and then needs its tracer.
    pub fn is_awaited(&self) -> bool {
        !matches!(self.phase, Phase::LeftAlone)
    }

    /// Lets the thread go on if it has stopped. Returns whether it is still traced.
    pub fn advance(&mut self) -> bool {
        let thread = self.thread;
        let Some(event) = ptrace::event(thread) else { return true };
        let next = match (std::mem::replace(&mut self.phase, Phase::LeftAlone), event) {
            (_, Event::Ended) => {
                ptrace::reap(thread);
                None
            }
            (Phase::LeftAlone | Phase::Interrupted, event) => on_first_stop(thread, event),
            (Phase::Entering(cut), event) => on_entering(thread, cut, event),
            (Phase::Moving(cut), _) => on_moved(thread, cut),
        };
        next.map(|phase| self.phase = phase).is_some()
    }
}

fn on_first_stop(thread: i32, event: Event) -> Option<Phase> {
    let signal = signal_of(event);
    if let Some(end) = CallEnd::of(thread).filter(|_| event != Event::Suspended) {
        // `close` has done its work in spite of the error.
        if end.result() == -i64::from(libc::EINTR) && end.call().number != libc::SYS_close {
            end.set_result(thread, RESTART);
        } else if let Some(cut) = CutCall::of(thread, end)
            && !cuts_calls(thread, event)
        {
            ptrace::take_over(thread);
            return move_rest(thread, Box::new(cut), signal);
        }
    }
    ptrace::detach(thread, signal);
    None
}

fn on_entering(thread: i32, cut: Box<CutCall>, event: Event) -> Option<Phase> {
    if cuts_calls(thread, event) {
        cut.give_back(thread, signal_of(event));
        return None;
    }
    ptrace::run_to_call(thread, signal_of(event));
    Some(if event == Event::Call { Phase::Moving(cut) } else { Phase::Entering(cut) })
}

fn on_moved(thread: i32, mut cut: Box<CutCall>) -> Option<Phase> {
    match CallEnd::of(thread).map(|end| end.result()) {
        Some(moved) if moved > 0 => cut.moved += moved.unsigned_abs(),
        // The next stop shows the signal.
        Some(error) if INTERRUPTIONS.contains(&error) => {}
        // A call that meets the end of its input or an error returns what it has moved until then.
        _ => {
            cut.give_back(thread, 0);
            return None;
        }
    }
    move_rest(thread, cut, 0)
}

fn move_rest(thread: i32, cut: Box<CutCall>, signal: i32) -> Option<Phase> {
    let rest = if cut.is_given_up { None } else { cut.transfer.rest(cut.moved) };
    let Some(call) = rest else {
        cut.give_back(thread, signal);
        return None;
    };
    cut.end.set_call(thread, &call);
    ptrace::run_to_call(thread, signal);
    Some(Phase::Entering(cut))
}

impl CutCall {
    fn of(thread: i32, end: CallEnd) -> Option<Self> {
        let moved = u64::try_from(end.result()).ok().filter(|moved| *moved > 0)?;
        Some(Self { end, transfer: Transfer::cut(thread, &end.call(), moved)?, moved, is_given_up: false })
    }

    /// Returns from the call of the program, and lets the thread go.
    fn give_back(&self, thread: i32, signal: i32) {
        self.end.set_result(thread, self.moved.cast_signed());
        ptrace::detach(thread, signal);
    }
}

/// The signal that the thread must still get. 0 for none.
fn signal_of(event: Event) -> i32 {
    if let Event::Signal(signal) = event { signal } else { 0 }
}

/// Whether the event would cut a call without any pause too: a suspension, or a signal with a handler.
fn cuts_calls(thread: i32, event: Event) -> bool {
    let Event::Signal(signal) = event else { return event == Event::Suspended };
    let status = status(thread);
    let handled = field(&status, "SigCgt:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
    // A handler must never run with the registers of another call.
    handled.is_none_or(|mask| mask >> (signal - 1) & 1 == 1)
}
