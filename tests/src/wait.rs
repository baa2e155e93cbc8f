//! Waiting for a state.

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fmt::Debug;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Repeats `probe` until it returns `Ok`, for at most `limit`. The pause between two calls grows from 20 to
/// 250 ms, because most probes start a program and would take the processor from the cluster.
///
/// # Panics
/// The state is not reached; the message contains `what` and the last `Err`.
pub fn until<T, E: Debug>(what: &str, limit: Duration, mut probe: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(seen) if start.elapsed() > limit => {
                panic!("waited {limit:?} for {what}; last seen: {seen:?}")
            }
            Err(_) => std::thread::sleep((start.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}

/// Stops a child process and waits for that. Its threads work on until one of them has taken the signal.
///
/// # Panics
/// The process has ended, or is no child.
pub fn freeze(child: Pid) {
    kill(child, Signal::SIGSTOP).expect("stop a process");
    assert_eq!(waitpid(child, Some(WaitPidFlag::WUNTRACED)), Ok(WaitStatus::Stopped(child, Signal::SIGSTOP)));
}
