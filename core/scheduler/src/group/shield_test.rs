//! Tests of the default of preemption: a priority destroys no work unasked, whatever unit waits or runs.

use super::group_test::{GroupRig, single};
use muster_model::access::grants::AccessChange;
use muster_model::access::owner::SharingChange;
use muster_model::command::{Command, ReportKind, Request};
use muster_model::compat::version::CURRENT;
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::queues::namespaces::NamespaceSpec;
use muster_model::queues::queue::{Counted, QueueSetting};
use muster_state::test_state::{TestJob, at, stored, whole};

const NONE: [u64; 0] = [];

/// A new cluster with two workers of one GPU each, on which this job has run for a minute.
fn running(job: TestJob) -> GroupRig {
    let mut rig = GroupRig::new(&[]);
    rig.apply(Command::Bootstrap { version: CURRENT });
    for name in ["w1", "w2"] {
        rig.test.register(name, 1, "a", &[]);
    }
    rig.elect();
    rig.run(&[job]);
    rig
}

fn array() -> TestJob {
    single(1).array(2, None)
}

fn gang() -> TestJob {
    single(1).workers(2, 2)
}

fn peers() -> TestJob {
    single(1).task(&[]).gpus(1).group(&[0, 1], None, &[])
}

impl GroupRig {
    fn save_index(&mut self, task: u32, index: u32) {
        self.report(at(1, task, index), &ReportKind::Saved(stored(1, 1)));
    }

    fn next_victims(&mut self) -> Vec<u64> {
        self.cycle();
        self.obey()
    }

    fn set_priority_as(&mut self, user: &str, priority: u8) {
        let update = JobUpdate { priority: Some(priority), ..JobUpdate::default() };
        let request = Request { user: user.to_owned(), ..self.test.request() };
        let change = Box::new(JobChange::Update(update));
        self.apply(Command::ChangeJob { request, target: whole(1), change });
    }

    fn preempt_across(&mut self, name: &str) {
        let spec = NamespaceSpec { preempts_across: true, ..NamespaceSpec::default() };
        let change = Box::new(SharingChange::SetNamespace { name: name.to_owned(), spec });
        let request = self.test.request();
        self.apply(Command::ChangeSharing { request, change });
    }
}

#[test]
fn priority_stops_no_unsaved_unit_unless_its_owner_or_its_queue_allows_that() {
    let units: [fn() -> TestJob; 3] = [array, gang, peers];
    for (holder, waiting) in units.into_iter().flat_map(|holder| units.map(|waiting| (holder, waiting))) {
        let mut rig = running(holder().priority(50));
        assert_eq!(rig.victims_of(&waiting().priority(100)), NONE);
        let reasons = rig.reasons(2, 0);
        assert!(reasons.contains("its priority does not preempt job 1"), "{reasons}");
        assert!(rig.reasons(1, 0).contains("no checkpoint"), "{}", rig.reasons(1, 0));
        rig.set("default", QueueSetting::Preemption(Some(true)));
        assert!(rig.next_victims().contains(&1));

        let mut rig = running(holder().priority(49));
        assert!(rig.victims_of(&waiting().priority(50)).contains(&1));
    }
}

#[test]
fn priority_stops_a_unit_once_all_of_it_can_resume() {
    let mut rig = running(peers().priority(50));
    rig.save_index(1, 0);
    assert_eq!(rig.victims_of(&single(1).priority(51)), NONE);
    rig.save_index(0, 0);
    assert_eq!(rig.next_victims(), [1, 1]);

    let mut rig = running(gang().priority(50));
    assert_eq!(rig.victims_of(&single(1).priority(51)), NONE);
    rig.save_index(0, 0);
    assert_eq!(rig.next_victims(), [1]);

    let mut rig = running(array().priority(50));
    rig.save_index(0, 1);
    assert_eq!(rig.victims_of(&array().priority(51)), [1]);
    assert!(rig.test.state.attempt_of(at(1, 0, 0)).is_some(), "the unsaved index runs on");
}

#[test]
fn priority_stops_no_batch_job_that_must_not_restart() {
    let mut rig = running(array().batch(true).priority(50));
    rig.save_index(0, 0);
    assert_eq!(rig.victims_of(&single(1).priority(90)), NONE);
    assert!(rig.reasons(2, 0).contains("`--no-requeue`"), "{}", rig.reasons(2, 0));
}

#[test]
fn only_the_owner_gives_up_unsaved_work_with_a_low_priority() {
    let mut rig = running(gang().priority(50));
    rig.set_priority_as("bob", 10);
    assert_eq!(rig.victims_of(&single(1).priority(50)), NONE);
    rig.set_priority_as("bob", 5);
    assert_eq!(rig.next_victims(), NONE);
    rig.set_priority_as("ann", 10);
    rig.set_priority_as("bob", 20);
    assert_eq!(rig.next_victims(), [1]);
}

#[test]
fn log_refuses_a_preemption_that_was_planned_before_its_victim_got_a_shield() {
    let mut rig = running(gang().priority(10));
    rig.submit(&single(1).priority(90));
    let tokens = rig.test.state.live().map(|attempt| attempt.token).collect();
    rig.set_priority_as("ann", 50);
    rig.apply(Command::Preempt { at: at(2, 0, 0), tokens });
    assert_eq!(rig.obey(), NONE);
}

#[test]
fn priority_crosses_namespaces_only_if_both_allow_it_but_a_quota_always() {
    let with_speech = |job: TestJob| {
        let mut rig = running(job);
        let change = AccessChange::SetNamespace { queue: "far".to_owned(), namespace: "speech".to_owned() };
        let request = rig.test.request();
        rig.apply(Command::ChangeAccess { request, change: Box::new(change) });
        rig
    };
    let mut rig = with_speech(gang().priority(10));
    assert_eq!(rig.victims_of(&single(1).queue("far").priority(90)), NONE);
    assert!(rig.reasons(2, 0).contains("`--preempt-across on`"), "{}", rig.reasons(2, 0));
    rig.preempt_across("speech");
    assert_eq!(rig.next_victims(), NONE);
    rig.preempt_across("default");
    assert_eq!(rig.next_victims(), [1]);

    let mut rig = with_speech(gang().priority(90));
    rig.set("far", QueueSetting::Nominal(Counted::Gpus, Some(1_000)));
    assert_eq!(rig.victims_of(&single(1).queue("far").priority(50)), [1]);
}
