//! The baseline for dispatch: threads that start a program and wait for its end, and nothing else.

use anyhow::{Result, bail};
use std::ffi::CString;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

/// Threads of the bare loop.
pub const THREADS: usize = 2;

/// Results of the baseline.
#[derive(Debug, Clone, Copy)]
pub struct Bare {
    pub seconds: f64,
    /// CPU time of the children and of the threads that start them, ms.
    pub cpu_ms: f64,
}

/// Starts `command` `count` times with `posix_spawn`. Each of the `threads` threads starts one
/// program at a time and waits for it. Spaces separate its words.
///
/// # Errors
/// A program could not be started.
pub fn spawn_and_wait(command: &str, count: u32, threads: usize) -> Result<Bare> {
    let words = command.split(' ').map(CString::new).collect::<Result<Vec<_>, _>>()?;
    let before = cpu_ms();
    let started = Instant::now();
    let next = AtomicU32::new(0);
    let failed = AtomicU32::new(0);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while next.fetch_add(1, Ordering::Relaxed) < count {
                    if !one(&words) {
                        failed.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let seconds = started.elapsed().as_secs_f64();
    match failed.into_inner() {
        0 => Ok(Bare { seconds, cpu_ms: cpu_ms() - before }),
        n => bail!("{n} of {count} spawns of {} failed", words[0].to_string_lossy()),
    }
}

fn one(words: &[CString]) -> bool {
    let Some(program) = words.first() else { return false };
    let argv: Vec<_> = words.iter().map(|word| word.as_ptr().cast_mut()).chain([ptr::null_mut()]).collect();
    let envp = [ptr::null_mut()];
    let mut pid = 0;
    let mut status = 0;
    // SAFETY: all pointers refer to live, null-terminated data. The child belongs to this thread
    // and is waited for once.
    unsafe {
        libc::posix_spawnp(
            &raw mut pid,
            program.as_ptr(),
            ptr::null(),
            ptr::null(),
            argv.as_ptr(),
            envp.as_ptr(),
        ) == 0
            && libc::waitpid(pid, &raw mut status, 0) == pid
            && status == 0
    }
}

/// CPU time of this process and of the children that it waited for, ms.
fn cpu_ms() -> f64 {
    use nix::sys::resource::{UsageWho, getrusage};
    use nix::sys::time::TimeValLike;
    [UsageWho::RUSAGE_SELF, UsageWho::RUSAGE_CHILDREN]
        .into_iter()
        .filter_map(|who| getrusage(who).ok())
        .map(|usage| {
            (usage.user_time().num_microseconds() + usage.system_time().num_microseconds()) as f64 / 1000.0
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_loop_starts_every_child_and_waits_for_it() {
        assert!(spawn_and_wait("/bin/true", 20, 2).is_ok_and(|bare| bare.seconds > 0.0 && bare.cpu_ms > 0.0));
    }
}
