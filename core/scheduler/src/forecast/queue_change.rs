//! The running jobs that the scheduler preempts because the settings of queues change.

use super::snapshot::Snapshot;
use crate::plan::{Policy, plan};
use muster_model::ids::{JobId, Token};
use muster_model::queues::Specs;
use muster_model::queues::queue::{ALL_QUEUES, QueueSpec};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Snapshot {
    /// The jobs with tasks that a cycle preempts with these settings, and not with the current ones: at once,
    /// or after their minimal run time.
    #[must_use]
    pub fn preempted_with(mut self, after: &Specs) -> BTreeSet<JobId> {
        if !(after.has_preemption() || after.has_slices()) {
            return BTreeSet::new();
        }
        self.build_view();
        if self.waiting == 0 && self.view.elastic.small.is_empty() {
            return BTreeSet::new();
        }
        let mut jobs = BTreeSet::new();
        // Both are needed: a task that has just started is a cheaper victim than the one that stops at once.
        for is_later in [false, true] {
            let (old, new) = (self.victims(&self.view.specs, is_later), self.victims(after, is_later));
            let added = new.difference(&old).filter_map(|token| self.view.live.get(token));
            jobs.extend(added.map(|live| live.attempt.at.job));
        }
        jobs
    }

    /// The attempts that a cycle preempts with these settings. `is_later`: as if all attempts had started,
    /// and had run for their minimal time.
    fn victims(&self, specs: &Specs, is_later: bool) -> BTreeSet<Token> {
        let mut view = self.view.clone();
        view.specs = specs.clone();
        view.slices.is_on = specs.has_slices();
        if is_later {
            for queue in specs.keys().map(String::as_str).chain([ALL_QUEUES]) {
                let mut spec =
                    specs.get(queue).map_or_else(QueueSpec::default, |spec| QueueSpec::clone(spec));
                spec.min_run_ms = Some(0);
                view.specs.put(queue.to_owned(), Some(Arc::new(spec)));
            }
            for live in view.live.values_mut().map(Arc::make_mut) {
                live.attempt.started = live.attempt.started.or(Some(live.attempt.placed));
            }
        }
        let preemptions = plan(&mut view, self.now, &Policy::default()).preemptions;
        preemptions.into_iter().flat_map(|preemption| preemption.tokens).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forecast::RunTimes;
    use muster_model::command::Command;
    use muster_model::queues::after_change;
    use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};
    use muster_model::time::Tick;
    use muster_state::test_state::{TestJob, TestState, at};

    const QUOTA: QueueSetting = QueueSetting::Nominal(Counted::Gpus, Some(1_000));
    const ON: QueueSetting = QueueSetting::Preemption(Some(true));

    fn change(queue: &str, setting: QueueSetting) -> QueueChange {
        QueueChange::Set { queue: queue.to_owned(), settings: vec![setting] }
    }

    /// Job 1 of queue `c` has the only GPU, and job 2 of queue `b` waits.
    fn cluster(changes: Vec<QueueChange>) -> TestState {
        let mut test = TestState::with_worker(1);
        for change in changes {
            let request = test.request();
            test.apply(Command::ChangeQueue { request, change: Box::new(change) });
        }
        let index = at(test.submit(&TestJob::new().task(&[]).gpus(1).queue("c")), 0, 0);
        let token = test.place_on(1, index, &[0]).expect("placed");
        test.start(1, token, index);
        test.submit(&TestJob::new().task(&[]).gpus(1).queue("b"));
        test
    }

    fn preempted(test: &TestState, change: &QueueChange, now: u64) -> Vec<u64> {
        let queues = test.state.queue_settings();
        let after = after_change(queues.specs(), queues.uses(), change, |_| 0).expect("valid");
        let snapshot = Snapshot::of(&test.state, &RunTimes::default(), Tick(now));
        snapshot.preempted_with(&after).into_iter().map(|job| job.0).collect()
    }

    #[test]
    fn quota_of_another_queue_preempts_the_borrower() {
        let test = cluster(vec![change(ALL_QUEUES, ON)]);
        assert_eq!(preempted(&test, &change("b", QUOTA), 60_000), [1]);
        assert_eq!(preempted(&test, &change("b", QUOTA), 0), [1], "after its minimal run time");
        assert!(preempted(&test, &change("a", QUOTA), 60_000).is_empty(), "no task of this queue waits");
    }

    #[test]
    fn switching_preemption_on_preempts_the_borrower() {
        let test = cluster(vec![change("b", QUOTA)]);
        assert_eq!(preempted(&test, &change("c", ON), 60_000), [1]);
        assert!(preempted(&test, &change("b", ON), 60_000).is_empty(), "it stays off for the borrower");
    }

    #[test]
    fn pending_preemption_is_only_named_if_the_change_makes_it_happen_at_once() {
        let test = cluster(vec![change(ALL_QUEUES, ON), change("b", QUOTA)]);
        assert_eq!(preempted(&test, &change("c", QueueSetting::MinRun(Some(1_000))), 10_000), [1]);
        assert!(preempted(&test, &change("a", QUOTA), 10_000).is_empty());
    }
}
