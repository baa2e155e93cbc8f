//! Ends the process when an essential thread or task panics, so that another member takes over.

/// Guard held by an essential thread or task for its whole life. It aborts the process on a panic.
/// Without the abort, a member whose leader thread died would keep the leadership by its
/// heartbeats, but would renew no lease and place no task. A process that ends is replaced within
/// one election.
pub struct Vital(pub &'static str);

impl Drop for Vital {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                what = self.0,
                "an essential part of this member panicked; the process exits; restart it"
            );
            std::process::abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    const CHILD: &str = "MUSTER_VITAL_CHILD";

    /// Runs in a child process. A thread that holds a [`Vital`] panics; the main thread would
    /// continue.
    fn child(what: String) {
        let thread = std::thread::spawn(move || {
            let _vital = Vital("a thread of a test");
            assert_eq!(what, "ends well", "a panic on purpose");
        });
        let _ = thread.join();
    }

    #[test]
    fn vital_panic_aborts_the_process_and_normal_exit_does_not() {
        if let Ok(what) = std::env::var(CHILD) {
            return child(what);
        }
        let this = "util::abort_on_panic::tests::vital_panic_aborts_the_process_and_normal_exit_does_not";
        let run = |what: &str| {
            let mut command = Command::new(std::env::current_exe().expect("this binary"));
            command.args(["--exact", this]).env(CHILD, what);
            command.output().expect("start").status
        };
        assert_eq!(run("panics").signal(), Some(libc::SIGABRT));
        assert!(run("ends well").success());
    }
}
