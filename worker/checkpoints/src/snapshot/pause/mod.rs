//! Pauses the writers of a file that never rests, in a way that changes none of their results.
//!
//! SIGSTOP would reach a parent's `waitpid` and a handler for SIGCONT, and it outlasts an agent that dies. So a
//! thread of the agent traces the writers instead ([`tracer`]). The kernel lets them go when that thread ends, for any
//! reason, and a task that was suspended stays so.
//!
//! To a system call, a stop is like a signal. A thread that waits in a call which that would end is left alone. One
//! that runs may be in such a call too, and nothing shows it before the stop. Its call is repeated if it has failed,
//! and finished if it has moved only a part of its bytes ([`transfer`], [`tracee`]).

#[cfg(all(test, target_arch = "x86_64"))]
mod pause_test;
#[cfg(target_os = "linux")]
mod ptrace;
#[cfg(target_os = "linux")]
mod tracee;
#[cfg(target_os = "linux")]
mod tracer;
#[cfg(target_os = "linux")]
mod transfer;

use muster_host::attempt_processes::AttemptProcesses;
use parking_lot::{Mutex, RecursiveRwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often an agent of this process has ended. `muster dev` has several.
static AGENT_ENDS: AtomicU64 = AtomicU64::new(0);
/// Each tracer holds this for reading.
static TRACING: RecursiveRwLock<()> = RecursiveRwLock::new(());
/// An ending agent waits this long for the tracers, which poll every 10 ms.
const ENDING_MAX: Duration = Duration::from_secs(1);

/// Lets go of the threads that still finish a call after a pause, before the agent ends. The kernel would kill them
/// with their tracer. Blocks.
pub fn release_traced_threads() {
    AGENT_ENDS.fetch_add(1, Ordering::Relaxed);
    drop(TRACING.try_write_for(ENDING_MAX));
}

/// Writers that do not run. They go on at [`Pause::end`] or at the deadline, also if the disk hangs.
#[derive(Debug)]
pub(super) struct Pause {
    release: Sender<()>,
    released: Receiver<Release>,
    thread: JoinHandle<()>,
    /// No thread was left alone.
    pub is_whole: bool,
}

/// The end of a pause.
#[derive(Debug)]
struct Release {
    at: Instant,
    /// The tracer stays, to finish a call. That can take as long as the reader of a pipe likes.
    is_tracing: bool,
}

/// Makes the pauses of one attempt.
#[derive(Debug, Default)]
pub(super) struct Pauser {
    /// A tracer holds this while it pauses, and while it lets threads go. So a thread whose call an earlier pause has
    /// cut does not run untraced during a later one.
    turn: Arc<Mutex<()>>,
}

impl Pauser {
    /// Pauses the `writers` among the processes of an attempt, and what they start meanwhile. `None` if the kernel
    /// refuses, as it does for another user's process or beside a debugger.
    #[cfg(target_os = "linux")]
    pub fn begin(&self, attempt: &AttemptProcesses, writers: Vec<i32>, deadline: Instant) -> Option<Pause> {
        let (release, release_order) = channel::<()>();
        let (report_stop, stopped) = channel();
        let (report_release, released) = channel();
        let attempt = attempt.clone();
        let turns = self.turn.clone();
        let trace = move || {
            let agent_ends = AGENT_ENDS.load(Ordering::Relaxed);
            let _tracing = TRACING.read();
            let turn = turns.lock();
            let mut tracer = tracer::Tracer::default();
            let is_whole = tracer.stop_all(&attempt, writers, deadline);
            if report_stop.send(is_whole).is_ok() && is_whole.is_some() {
                // The sender never sends. It is dropped at the end of the pause.
                let _ = release_order.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            }
            let is_tracing = tracer.release();
            drop(turn);
            let _ = report_release.send(Release { at: Instant::now(), is_tracing });
            if is_tracing {
                tracer.finish_calls(&turns, agent_ends);
            }
        };
        let thread = std::thread::Builder::new().name("snapshot-pause".into()).spawn(trace).ok()?;
        let is_whole = stopped.recv().ok()??;
        Some(Pause { release, released, thread, is_whole })
    }

    /// Other systems have only clients.
    #[cfg(not(target_os = "linux"))]
    pub fn begin(&self, _: &AttemptProcesses, _: Vec<i32>, _: Instant) -> Option<Pause> {
        None
    }
}

impl Pause {
    /// Lets the writers go on. Returns since when they do.
    pub fn end(self) -> Instant {
        drop(self.release);
        // A tracer that has panicked has let them go too.
        let release = self.released.recv().unwrap_or(Release { at: Instant::now(), is_tracing: false });
        if !release.is_tracing {
            let _ = self.thread.join();
        }
        release.at
    }
}
