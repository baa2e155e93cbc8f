//! What ends a command before its job does: a signal, or an output that is no longer read.

use crate::failure::NO_CODE;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigHandler, Signal, raise, signal as set_handler};
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};
use tokio::time::Instant;

/// Interval of the check whether the output is still read.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// An equal signal so soon after another one is the same: `timeout` sends each signal to the program, and
/// then to its process group.
const REPEATED: Duration = Duration::from_millis(200);

/// Why a command ends early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interrupt {
    Signal(Signal),
    /// The reader of stdout or stderr has ended, as in `| head -1`.
    ClosedOutput,
}

impl Interrupt {
    /// Whether a user may still wait for the last output of the job.
    #[must_use]
    pub fn is_watched(self) -> bool {
        matches!(self, Self::Signal(Signal::SIGINT | Signal::SIGTERM))
    }

    /// The reason for messages.
    #[must_use]
    pub fn reason(self) -> String {
        match self {
            Self::Signal(signal) => signal.as_str().to_owned(),
            Self::ClosedOutput => "its output is no longer read".to_owned(),
        }
    }

    /// Ends this process by the signal itself, because a shell ends a loop only then, and `$?` is the
    /// same as without Muster. Returns the exit code in case the process survives.
    pub fn end_process(self) -> u8 {
        let signal = match self {
            Self::Signal(signal) => signal,
            Self::ClosedOutput => Signal::SIGPIPE,
        };
        // SAFETY: the default action is no handler of this program, so no code of it runs.
        if unsafe { set_handler(signal, SigHandler::SigDfl) }.is_ok() {
            let _ = raise(signal);
        }
        u8::try_from(128 + signal as i32).unwrap_or(NO_CODE)
    }
}

/// Receives the signals that end a command. From its creation on, they no longer end the process.
pub struct Interrupts {
    streams: [(Signal, Option<Stream>); 3],
    last: Option<(Interrupt, Instant)>,
}

impl Interrupts {
    /// Signals that are ignored, as after `nohup`, stay ignored.
    #[must_use]
    pub fn listen() -> Self {
        let stream = |name: Signal| {
            let kind = SignalKind::from_raw(name as i32);
            (name, if is_ignored(name) { None } else { signal(kind).ok() })
        };
        let streams = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].map(stream);
        Self { streams, last: None }
    }

    /// Waits for the next signal.
    pub async fn signal(&mut self) -> Interrupt {
        let [interrupt, terminate, hangup] = &mut self.streams;
        loop {
            let signal = tokio::select! {
                signal = received(interrupt) => signal,
                signal = received(terminate) => signal,
                signal = received(hangup) => signal,
            };
            let last = self.last.replace((signal, Instant::now()));
            if last.is_none_or(|(last, at)| last != signal || at.elapsed() >= REPEATED) {
                return signal;
            }
        }
    }

    /// Waits for the next signal, or until the output is no longer read.
    pub async fn next(&mut self) -> Interrupt {
        tokio::select! {
            signal = self.signal() => signal,
            () = output_closed() => Interrupt::ClosedOutput,
        }
    }
}

async fn received((name, stream): &mut (Signal, Option<Stream>)) -> Interrupt {
    if let Some(stream) = stream
        && stream.recv().await.is_some()
    {
        return Interrupt::Signal(*name);
    }
    std::future::pending().await
}

/// Whether this process ignores a signal, as it does with SIGHUP after `nohup`.
#[must_use]
pub fn is_ignored(signal: Signal) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the current one. An action of zeros is a valid
    // value, so it can also be read if the call fails.
    unsafe {
        libc::sigaction(signal as i32, std::ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Waits until the reader of stdout or stderr has ended, also if nothing is written. Only pipes and
/// sockets have readers.
async fn output_closed() {
    let (stdout, stderr) = (std::io::stdout(), std::io::stderr());
    let outputs = [stdout.as_fd(), stderr.as_fd()].map(|output| Some(output).filter(|fd| has_reader(*fd)));
    if outputs.iter().all(Option::is_none) {
        return std::future::pending().await;
    }
    while !outputs.into_iter().flatten().any(is_closed) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn has_reader(output: BorrowedFd<'_>) -> bool {
    let kind =
        output.try_clone_to_owned().and_then(|fd| File::from(fd).metadata()).map(|meta| meta.file_type());
    kind.is_ok_and(|kind| kind.is_fifo() || kind.is_socket())
}

fn is_closed(output: BorrowedFd<'_>) -> bool {
    let mut polled = [PollFd::new(output, PollFlags::empty())];
    let gone = PollFlags::POLLERR | PollFlags::POLLHUP;
    poll(&mut polled, PollTimeout::ZERO).is_ok()
        && polled[0].revents().is_some_and(|events| events.intersects(gone))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn signal_that_timeout_sends_twice_counts_once() {
        let mut interrupts = Interrupts::listen();
        raise(Signal::SIGTERM).expect("raised");
        assert_eq!(interrupts.signal().await, Interrupt::Signal(Signal::SIGTERM));
        raise(Signal::SIGTERM).expect("raised");
        let second = tokio::time::timeout(REPEATED / 2, interrupts.signal()).await;
        assert!(second.is_err(), "{second:?}");
        raise(Signal::SIGINT).expect("raised");
        assert_eq!(interrupts.signal().await, Interrupt::Signal(Signal::SIGINT), "another signal");
    }

    #[test]
    fn closed_output_is_detected_without_writing() {
        let (reader, writer) = std::io::pipe().unwrap();
        assert!(has_reader(writer.as_fd()));
        assert!(!is_closed(writer.as_fd()));
        drop(reader);
        assert!(is_closed(writer.as_fd()));
        assert!(!has_reader(File::open("/dev/null").unwrap().as_fd()));
    }

    #[test]
    fn interrupt_by_a_closed_terminal_is_not_watched() {
        assert!(Interrupt::Signal(Signal::SIGINT).is_watched());
        assert!(!Interrupt::Signal(Signal::SIGHUP).is_watched());
        assert!(!Interrupt::ClosedOutput.is_watched());
    }
}
