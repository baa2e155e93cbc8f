//! Stops all threads of some processes, and lets them go. One thread of the agent does both, because the kernel ties
//! a traced thread to its tracer.

use super::ptrace::{self, Call};
use super::tracee::Tracee;
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::processes::{field, parent, status};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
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
    // One of these after an earlier pause.
    libc::SYS_restart_syscall,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_poll,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_select,
];
/// Calls that begin again with their whole timeout. Only on x86-64 can they be repeated.
const EPOLL: &[libc::c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_pwait,
];
/// Calls that wait until a new child has executed its program.
const SPAWNING: &[libc::c_long] = &[
    libc::SYS_clone,
    libc::SYS_clone3,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_vfork,
];
/// A call of `epoll` with at most this timeout can begin again unnoticed, ms.
const BRIEF_MS: u64 = 100;
/// The first and the longest time between two polls of the traced threads.
const EVERY: Duration = Duration::from_micros(100);
const EVERY_MAX: Duration = Duration::from_millis(10);
/// Threads that are left alone can start others without end, so the threads are listed at most this often.
const ROUNDS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Tracer {
    /// In the order in which they are let go.
    tracees: VecDeque<Tracee>,
    /// All threads that were found, also those that are not traced.
    found: BTreeSet<i32>,
    has_left_alone: bool,
}

impl Tracer {
    /// Stops the threads of the `writers`. Returns whether that are all of them, and `None` if the kernel refuses.
    pub fn stop_all(
        &mut self,
        attempt: &AttemptProcesses,
        writers: Vec<i32>,
        deadline: Instant,
    ) -> Option<bool> {
        let earlier = attempt.visible().all;
        let mut pids = BTreeSet::from_iter(writers);
        for round in 0..ROUNDS_MAX {
            // Until it stops, a thread can start another one, or a child that inherits its files.
            if round > 0 {
                let new = attempt.visible().all.into_iter().filter(|pid| !earlier.contains(pid));
                let children: Vec<i32> = new.filter(|pid| pids.contains(&parent(*pid))).collect();
                pids.extend(children);
            }
            let new: Vec<i32> =
                pids.iter().flat_map(|pid| threads(*pid)).filter(|it| self.found.insert(*it)).collect();
            if new.is_empty() {
                return Some(!self.has_left_alone);
            }
            // The first thread of a process is the last: once it is traced, signals that the program ignores wake the others.
            new.into_iter().rev().try_for_each(|thread| self.stop(thread)).ok()?;
            if !self.await_stops(deadline) {
                break;
            }
        }
        Some(false)
    }

    fn stop(&mut self, thread: i32) -> io::Result<()> {
        let is_interrupted = match state(thread) {
            Some(b'R' | b'D') => true,
            Some(b'S') => Call::of(thread).is_none_or(|call| goes_on(&call)),
            None | Some(b'Z' | b'X') => return Ok(()),
            // It is suspended, and may be continued at any time.
            Some(_) => {
                self.has_left_alone = true;
                return Ok(());
            }
        };
        // A thread that is left alone is traced too. A signal that the program ignores wakes a thread while its
        // process is traced, and the call must then be repaired.
        match ptrace::seize(thread) {
            Ok(()) => {
                let mut tracee = Tracee::new(thread);
                if is_interrupted {
                    tracee.interrupt();
                }
                self.tracees.push_front(tracee);
            }
            Err(_) if matches!(state(thread), None | Some(b'Z' | b'X')) => return Ok(()),
            Err(_) if is_traced_by_agent(thread) => self.has_left_alone = true,
            Err(error) => return Err(error),
        }
        self.has_left_alone |= !is_interrupted;
        Ok(())
    }

    /// Waits until the interrupted threads stand still. Returns whether all do.
    fn await_stops(&self, deadline: Instant) -> bool {
        let mut moving: Vec<&Tracee> = self.tracees.iter().filter(|it| it.is_awaited()).collect();
        loop {
            moving.retain(|tracee| !stands_still(tracee.thread));
            if moving.is_empty() || Instant::now() >= deadline {
                return moving.is_empty();
            }
            std::thread::sleep(EVERY);
        }
    }

    /// Lets the stopped threads go on. Returns whether some are still needed: they finish a call, or have yet to stop.
    pub fn release(&mut self) -> bool {
        // Before and after the others go, because they can take the signal that has woken such a thread.
        self.interrupt_woken();
        self.tracees.retain_mut(Tracee::advance);
        self.interrupt_woken();
        self.tracees.iter().any(|tracee| tracee.is_awaited() && state(tracee.thread) != Some(b'Z'))
    }

    /// A thread that was left alone and now runs may have been woken by a signal that the program ignores.
    fn interrupt_woken(&mut self) {
        let left_alone = self.tracees.iter_mut().filter(|tracee| !tracee.is_awaited());
        left_alone
            .filter(|tracee| matches!(state(tracee.thread), Some(b'R' | b't')))
            .for_each(Tracee::interrupt);
    }

    /// Stays until no thread is needed any more. It lets threads go only in its turn. `agent_ends`: their
    /// number before the pause.
    pub fn finish_calls(&mut self, turns: &Mutex<()>, agent_ends: u64) {
        let mut every = EVERY;
        loop {
            let turn = turns.lock();
            if super::AGENT_ENDS.load(Ordering::Relaxed) != agent_ends {
                self.tracees.iter_mut().for_each(Tracee::give_up);
            }
            if !self.release() {
                return;
            }
            drop(turn);
            std::thread::sleep(every);
            every = (every + every / 4).min(EVERY_MAX);
        }
    }
}

fn threads(pid: i32) -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The letter in `/proc/PID/stat`. `None` if the thread has ended.
fn state(thread: i32) -> Option<u8> {
    let stat = std::fs::read(format!("/proc/{thread}/task/{thread}/stat")).ok()?;
    stat.get(stat.iter().rposition(|byte| *byte == b')')? + 2).copied()
}

fn stands_still(thread: i32) -> bool {
    if ptrace::event(thread).is_some() {
        return true;
    }
    match state(thread) {
        // It cannot stop before its new child goes on, and that may be paused too.
        Some(b'D') => Call::of(thread).is_some_and(|call| SPAWNING.contains(&call.number)),
        state => matches!(state, None | Some(b'Z' | b'X')),
    }
}

/// Whether a waiting call goes on after an interruption.
fn goes_on(call: &Call) -> bool {
    RESTARTING.contains(&call.number) || (EPOLL.contains(&call.number) && call.arguments[3] <= BRIEF_MS)
}

/// Whether the tracer of an earlier pause still has the thread.
fn is_traced_by_agent(thread: i32) -> bool {
    field(&status(thread), "TracerPid:")
        .is_some_and(|tracer| Path::new("/proc/self/task").join(tracer).exists())
}
