//! The first command of a cluster, and the rise of its version.

use super::{Answer, Apply};
use muster_model::compat::version::ClusterVersion;
use muster_model::queues::PreemptionMode;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSpec};
use muster_model::reply::Reply;
use std::sync::Arc;

impl Apply<'_> {
    /// Preemption is a stored setting, because it stays off in a cluster that 0.1.0 has created.
    pub(super) fn bootstrap(&mut self, version: ClusterVersion) -> Answer {
        if !self.state.is_blank() {
            return Ok(Reply::Done);
        }
        self.state.set_version(version);
        let settings = vec![self.state.default_preemption()];
        self.change_queue(&QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings })
    }

    /// The last release has stored its default as `on` for all queues, exactly as the same choice of an admin.
    /// That becomes today's default, because a wrong `on` destroys work and a wrong `auto` only delays some.
    pub(crate) fn renew_default_preemption(&mut self) {
        let all = self.state.queues.specs().get(ALL_QUEUES);
        let Some(all) = all.filter(|all| all.preemption == Some(PreemptionMode::On)) else { return };
        let renewed = QueueSpec { preemption: Some(PreemptionMode::Auto), ..QueueSpec::clone(all) };
        self.state.queues.put(ALL_QUEUES.to_owned(), Some(Arc::new(renewed)));
    }

    pub(super) fn raise_version(&mut self, version: ClusterVersion) -> Reply {
        let from = self.state.version();
        if version > from {
            self.state.set_version(version);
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
    use muster_model::queues::namespaces::NamespaceSpec;
    use muster_model::queues::queue::QueueSetting;

    fn set(test: &mut TestState, queue: &str, setting: QueueSetting) {
        let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings: vec![setting] });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
    }

    fn preemption(test: &TestState) -> Option<PreemptionMode> {
        test.state.queue_settings().specs().get(ALL_QUEUES)?.preemption
    }

    #[test]
    fn bootstrap_sets_version_and_defaults_only_once() {
        let mut test = TestState::new();
        assert_eq!((test.state.is_blank(), test.state.version()), (true, CURRENT));
        test.apply(Command::Bootstrap { version: BASELINE });
        assert_eq!((test.state.version(), preemption(&test)), (BASELINE, Some(PreemptionMode::On)));

        set(&mut test, ALL_QUEUES, QueueSetting::Preemption(Some(false)));
        test.apply(Command::Bootstrap { version: CURRENT });
        assert_eq!((test.state.version(), preemption(&test)), (BASELINE, Some(PreemptionMode::Off)));
    }

    #[test]
    fn rise_renews_the_default_of_preemption_and_keeps_other_choices() {
        for (of_all, expected) in [
            (None, PreemptionMode::Auto),
            (Some(QueueSetting::Preemption(Some(false))), PreemptionMode::Off),
            (Some(QueueSetting::PreemptionIfSaved), PreemptionMode::Saved),
        ] {
            let mut test = TestState::new();
            test.apply(Command::Bootstrap { version: BASELINE });
            set(&mut test, "night", QueueSetting::Preemption(Some(true)));
            if let Some(setting) = of_all {
                set(&mut test, ALL_QUEUES, setting);
            }
            test.apply(Command::SetVersion { version: CURRENT });
            let specs = test.state.queue_settings().specs();
            assert_eq!(["day", "night"].map(|queue| specs.preemption(queue)), [expected, PreemptionMode::On]);
        }
    }

    #[test]
    fn rise_keeps_priorities_within_namespaces() {
        let crosses = |state: &crate::State| {
            ["vision", "closed"].map(|name| state.queue_settings().specs().namespaces.preempts_across(name))
        };
        let mut test = TestState::new();
        test.apply(Command::Bootstrap { version: BASELINE });
        let closed = NamespaceSpec { preempts_only_within: true, ..NamespaceSpec::default() };
        test.state.put_namespace("closed".to_owned(), closed);
        let rows = test.state.keys().into_iter().filter_map(|key| Some((key.clone(), test.state.row(&key)?)));
        let mut restored = crate::State::restore(rows).unwrap();
        assert_eq!([crosses(&test.state), crosses(&restored)], [[true, false]; 2]);
        restored.migrate(9, muster_model::time::Wall(1_000));
        assert_eq!(crosses(&restored), [false, false]);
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
