//! Launch failures that the machine causes. Others are a wrong program name or directory of the user,
//! or a store that no worker reaches.
//!
//! These lists decide which failures open a circuit breaker or fail a task, which is a part of the
//! replicated state. So they may change only together with a new cluster version: otherwise members
//! with different programs would apply the same log entry differently.

use crate::jobs::attempt::Cause;

/// Beginnings of the reasons that name a missing resource of the machine.
const BEGINNINGS: [&str; 3] = ["cgroup: ", "the worker cannot write ", NO_SHIM];
/// Numbers of Linux errors that do not depend on the command: I/O error, no free processes, memory or
/// descriptors, full disk, read-only file system.
const ERRORS: [u32; 7] = [5, 11, 12, 23, 24, 28, 30];

/// Whether the reason of a launch failure shows a fault of the machine.
#[must_use]
pub fn is_machine_fault(reason: &str) -> bool {
    BEGINNINGS.iter().any(|beginning| reason.starts_with(beginning))
        || ERRORS.iter().any(|number| reason.contains(&format!("(os error {number})")))
}

/// Why a task waits whose files could not be read from the store. The reasons of such launches
/// begin with one of these.
pub const STORE_SILENT: &str = "its files cannot be read: the store does not answer";
pub const STORE_DENIES: &str = "its files cannot be read: the store denies access";
/// The same text of workers of the first cluster version.
const STORE_UNREACHABLE: &str = "the store cannot be reached";

/// Why the attempt could not read its files from the store. `None` for any other cause.
#[must_use]
pub fn store_outage(cause: &Cause) -> Option<&'static str> {
    let Cause::Launch(reason) = cause else { return None };
    [STORE_SILENT, STORE_DENIES, STORE_UNREACHABLE]
        .into_iter()
        .find(|text| reason.strip_prefix(text).is_some_and(|rest| rest.starts_with(": ")))
}

/// Why a worker starts no task: its disk has no space for it. The reasons of such launches begin with
/// this text.
pub const DISK_FULL: &str = "the disk of the worker is full";

/// Whether a worker refused to start the attempt because of its disk.
#[must_use]
pub fn lacks_disk(cause: &Cause) -> bool {
    matches!(cause, Cause::Launch(reason) if reason.starts_with(DISK_FULL))
}

/// Why a worker did not start an attempt: its agent was replaced before. The reasons of such
/// launches begin with this text.
pub const AGENT_RESTARTED: &str = "the agent of the worker restarted";
/// Why a worker does not start an attempt again. A member that no longer led may have ended it.
pub const ENDED_BEFORE: &str = "the worker has already ended the attempt";

/// Whether the reason of a launch failure is the end of an agent, or of the attempt itself. It
/// shows nothing about the task or the machine.
#[must_use]
pub fn is_agent_restart(reason: &str) -> bool {
    reason.starts_with(AGENT_RESTARTED) || reason.starts_with(ENDED_BEFORE)
}

/// Why an attempt was not started: its worker has no shim. The reasons of such launches begin with
/// this text.
pub const NO_SHIM: &str = "cannot start the shim";

/// Whether the worker had no shim that could start the attempt.
#[must_use]
pub fn lacks_shim(cause: &Cause) -> bool {
    matches!(cause, Cause::Launch(reason) if reason.starts_with(NO_SHIM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_outage_is_recognised_by_the_reason_of_the_launch() {
        for (reason, expected) in [
            ("its files cannot be read: the store does not answer: timeout", Some(STORE_SILENT)),
            ("its files cannot be read: the store denies access: 403", Some(STORE_DENIES)),
            ("the store cannot be reached: timeout", Some(STORE_UNREACHABLE)),
            ("cannot download the workdir: the store has no blobs/ab", None),
        ] {
            assert_eq!(store_outage(&Cause::Launch(reason.to_owned())), expected, "{reason}");
        }
        assert_eq!(store_outage(&Cause::Lost), None);
    }

    #[test]
    fn launch_failure_blames_the_machine_only_for_its_own_faults() {
        for (reason, expected) in [
            ("cgroup: Permission denied (os error 13)", true),
            ("the worker cannot write the working directory: x", true),
            ("fork: Resource temporarily unavailable (os error 11)", true),
            ("working directory /data: Input/output error (os error 5)", true),
            ("working directory /data: No such file or directory (os error 2)", false),
            ("program \"pyhton\" not found", false),
            ("the program in the `#!` line of \"run.sh\" was not found", false),
            ("the store cannot be reached: timeout", false),
        ] {
            assert_eq!(is_machine_fault(reason), expected, "{reason}");
        }
    }
}
