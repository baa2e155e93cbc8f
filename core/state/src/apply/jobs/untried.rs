//! Attempts that never started for a reason that shows nothing about their task, and that no other
//! worker would have: its worker had a full disk, or its agent or shim had ended.

use crate::apply::workers::worker_disk::is_refused;
use muster_model::jobs::attempt::Cause;
use muster_model::version::{ClusterVersion, WORKER_CRASHES_FAIL_NO_TASK};
use muster_model::workers::health::{is_agent_restart, lacks_shim};

/// Whether nothing was tried, so that the end is a failure neither of the task nor of the worker.
pub(crate) fn is_untried(cause: &Cause, version: ClusterVersion) -> bool {
    let by_agent = matches!(cause, Cause::Launch(reason) if is_agent_restart(reason));
    is_refused(cause, version) || (version >= WORKER_CRASHES_FAIL_NO_TASK && by_agent)
}

/// Whether the worker had no shim. This is a failure of the worker, but never one of the task.
pub(crate) fn is_without_shim(cause: &Cause, version: ClusterVersion) -> bool {
    version >= WORKER_CRASHES_FAIL_NO_TASK && lacks_shim(cause)
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::command::Command;
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::job::IndexState;
    use muster_model::version::CURRENT;
    use muster_model::workers::health::{AGENT_RESTARTED, ENDED_BEFORE, NO_SHIM};

    #[test]
    fn worker_crash_before_the_start_never_fails_the_task() {
        for reason in [AGENT_RESTARTED, ENDED_BEFORE, NO_SHIM] {
            let mut test = TestState::with_worker(0);
            test.apply(Command::SetVersion { version: CURRENT });
            let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
            for _ in 0..10 {
                test.run(index, Outcome::Launch(format!("{reason}: x")));
                assert_eq!(test.index_state(index), IndexState::Pending, "{reason}");
                test.tick += 60_000;
            }
            // Failures of the task itself are counted apart from these.
            for _ in 0..2 {
                test.run(index, Outcome::Launch("no such program".to_owned()));
                assert_eq!(test.index_state(index), IndexState::Pending, "{reason}");
                test.tick += 60_000;
            }
            test.run(index, Outcome::Launch("no such program".to_owned()));
            assert_eq!(test.index_state(index), IndexState::Failed, "{reason}");
        }
    }
}
