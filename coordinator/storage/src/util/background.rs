//! Runs background work on a thread with low CPU and I/O priority.
//!
//! The work must not take a lock that other threads wait for: a holder with low priority would
//! delay them all.

use std::io;

/// The lowest priority of `nice`.
const NICE: libc::c_int = 19;
/// Arguments of `ioprio_set`: a single thread as the target, and the lowest level of the class
/// "best effort".
const IO_OF_THREAD: libc::c_int = 1;
const IO_LAST: libc::c_int = 2 << 13 | 7;

/// Runs `work` on a low-priority thread.
///
/// # Errors
/// The thread cannot be started.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || {
        lower_priority();
        work();
    })?;
    Ok(())
}

/// Runs `work` on a low-priority thread and returns its result.
///
/// # Errors
/// The thread cannot be started, `work` fails, or `work` panics.
pub async fn run<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    spawn(name, move || drop(done.send(work())))?;
    result.await.map_err(|_| io::Error::other(format!("the thread {name} ended by a panic")))?
}

/// Lowers the priority of the calling thread. Errors are ignored: without the lower priority, the
/// work is still correct.
fn lower_priority() {
    // SAFETY: both calls take numbers and change only the calling thread (0 is the caller).
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, NICE);
        libc::syscall(libc::SYS_ioprio_set, IO_OF_THREAD, 0, IO_LAST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nice() -> libc::c_int {
        // SAFETY: the call takes numbers and changes nothing.
        unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
    }

    #[tokio::test]
    async fn background_thread_has_low_priority_and_reports_its_panic() {
        let before = nice();
        assert_eq!(run("quiet", || Ok(nice())).await.expect("runs"), NICE);
        assert_eq!(nice(), before, "the caller goes on as it was");
        let error = run::<()>("quiet", || panic!("on purpose")).await.expect_err("a panic");
        assert!(error.to_string().contains("thread quiet"), "{error}");
    }
}
