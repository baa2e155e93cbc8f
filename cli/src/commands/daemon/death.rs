//! A deliberate crash for `muster drill kill-leader`. The process ends without notice to any other
//! process, stays away for a while and starts again with the same arguments. It keeps its process
//! ID, so a supervisor sees no exit, and none is needed for the restart.
//!
//! Threads, memory, connections, the listener and locks are lost, as after SIGKILL. Files keep the
//! state that the kernel has, and shims continue, because they are separate processes.

use muster_client::failure::{Failure, REFUSED};
use muster_host::own_program;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

/// First argument of a process that is dead for a while.
pub const VERB: &str = "drill-dead";

/// Ends the current program like a crash. Returns only if the system refuses, and then nothing
/// has changed.
#[must_use]
pub fn die(away: Duration) -> Failure {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_else(|| "muster".into());
    let error = Command::new(own_program::running())
        .arg0(name)
        .arg(VERB)
        .arg(away.as_millis().to_string())
        .args(args)
        .exec();
    Failure::new("IO", format!("cannot crash this process for a drill: {error}"))
}

/// Sleeps for the given time and starts the original program again. `args` are the arguments after
/// [`VERB`].
pub fn stay_dead(name: OsString, mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let away =
        args.next().and_then(|ms| ms.to_str()?.parse().ok()).map_or(Duration::ZERO, Duration::from_millis);
    super::systemd::pause(away);
    let error = Command::new(own_program::running()).arg0(name).args(args).exec();
    muster_client::output::talk(&format!("error: cannot restart this process after a drill: {error}"));
    ExitCode::from(REFUSED)
}
