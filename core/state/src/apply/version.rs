//! The first command of a cluster, and the rise of its version.

use super::{Answer, Apply};
use muster_model::compat::version::ClusterVersion;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::reply::Reply;

impl Apply<'_> {
    /// Preemption is a stored setting, because it stays off in a cluster that 0.1.0 has created.
    pub(super) fn bootstrap(&mut self, version: ClusterVersion) -> Answer {
        if !self.state.is_blank() {
            return Ok(Reply::Done);
        }
        *self.state.version.edit() = Some(version);
        let settings = vec![QueueSetting::Preemption(Some(true))];
        self.change_queue(&QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings })
    }

    pub(super) fn raise_version(&mut self, version: ClusterVersion) -> Reply {
        let from = self.state.version();
        if version > from {
            *self.state.version.edit() = Some(version);
            self.fill_gaps(from);
        }
        Reply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::command::Command;
    use muster_model::compat::version::{BASELINE, CURRENT};

    fn preemption(test: &TestState) -> Option<bool> {
        test.state.queue_settings().specs().get(ALL_QUEUES)?.preemption
    }

    #[test]
    fn bootstrap_sets_version_and_defaults_only_once() {
        let mut test = TestState::new();
        assert_eq!((test.state.is_blank(), test.state.version()), (true, CURRENT));
        test.apply(Command::Bootstrap { version: BASELINE });
        assert_eq!((test.state.version(), preemption(&test)), (BASELINE, Some(true)));

        let settings = vec![QueueSetting::Preemption(Some(false))];
        let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
        test.apply(Command::Bootstrap { version: CURRENT });
        assert_eq!((test.state.version(), preemption(&test)), (BASELINE, Some(false)));
    }

    #[test]
    fn cluster_version_only_rises() {
        let mut test = TestState::new();
        test.apply(Command::Bootstrap { version: BASELINE });
        for version in [CURRENT, BASELINE] {
            test.apply(Command::SetVersion { version });
            assert_eq!(test.state.version(), CURRENT);
        }
    }
}
