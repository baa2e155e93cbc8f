//! Tests of queues in the state: settings, submissions, and quotas at every placement.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::{Command, Placement, Request};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::jobs::placement::Seat;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueFault, QueueSetting};
use muster_model::reply::{Rejection, Reply};
use std::collections::BTreeSet;

fn change(test: &mut TestState, change: QueueChange) -> Reply {
    let request = test.request();
    test.apply(Command::ChangeQueue { request, change: Box::new(change) }).reply
}

fn set(test: &mut TestState, queue: &str, settings: &[QueueSetting]) -> Reply {
    change(test, QueueChange::Set { queue: queue.to_owned(), settings: settings.to_vec() })
}

/// Why a job cannot be submitted.
fn refused(test: &mut TestState, job: &TestJob) -> Option<QueueFault> {
    let request = Request { id: "new".to_owned(), user: "ann".to_owned() };
    let submit = Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None };
    match test.apply(submit).reply {
        Reply::Rejected(Rejection::Queue(fault)) => Some(fault),
        Reply::Submitted { .. } => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn queue_refuses_jobs_that_it_does_not_take() {
    let mut test = TestState::with_worker(4);
    let gpus = QueueSetting::UserLimit(Counted::Gpus, Some(2_000));
    let settings = [QueueSetting::Priorities(Some((10, 40))), QueueSetting::LeaseMax(Some(60_000)), gpus];
    assert_eq!(set(&mut test, "lab", &settings), Reply::Done);
    let queue = || "lab".to_owned();
    let job = || TestJob::new().task(&[]).queue("lab").priority(40);
    assert_eq!(
        refused(&mut test, &job().priority(50)),
        Some(QueueFault::Priority { queue: queue(), priority: 50, low: 10, high: 40 })
    );
    assert_eq!(
        refused(&mut test, &job().lease(90_000)),
        Some(QueueFault::Lease { queue: queue(), lease_ms: 90_000, max_ms: 60_000 })
    );
    let limit = "at most 2 GPUs of each user".to_owned();
    assert_eq!(
        refused(&mut test, &job().gpus(3)),
        Some(QueueFault::TooLarge {
            queue: queue(),
            task: "t0".to_owned(),
            asked: "3 GPUs".to_owned(),
            limit
        })
    );
    let only_bob = QueueSetting::Submitters(BTreeSet::from(["bob".to_owned()]));
    set(&mut test, "lab", &[only_bob]);
    let fault = QueueFault::Submitter { queue: queue(), user: "ann".to_owned() };
    assert_eq!(refused(&mut test, &job()), Some(fault));
    set(&mut test, "lab", &[QueueSetting::Submitters(BTreeSet::new()), QueueSetting::UserJobs(Some(0))]);
    let fault = QueueFault::UserJobs { queue: queue(), user: "ann".to_owned(), jobs: 0, limit: 0 };
    assert_eq!(refused(&mut test, &job()), Some(fault));
    set(&mut test, ALL_QUEUES, &[QueueSetting::Create(Some(false))]);
    assert_eq!(refused(&mut test, &job().queue("new")), Some(QueueFault::NotCreated("new".to_owned())));
    assert_eq!(refused(&mut test, &job().queue("default")), None);
}

#[test]
fn user_jobs_counts_the_unfinished_jobs_of_a_queue_and_those_below_it() {
    let mut test = TestState::with_worker(0);
    assert_eq!(set(&mut test, "lab", &[QueueSetting::UserJobs(Some(2))]), Reply::Done);
    assert_eq!(set(&mut test, "team", &[QueueSetting::Parent("lab".to_owned())]), Reply::Done);
    let job = |queue: &str| TestJob::new().task(&[]).queue(queue);
    test.submit(&job("default"));
    test.submit(&job("lab"));
    let failed = test.submit(&job("team"));
    let full = QueueFault::UserJobs { queue: "lab".to_owned(), user: "ann".to_owned(), jobs: 2, limit: 2 };
    assert_eq!(refused(&mut test, &job("team")), Some(full));
    assert_eq!(test.state.unfinished_jobs_of("lab", "bob"), 0);

    test.run(at(failed, 0, 0), Outcome::Exit(1));
    assert_eq!(test.state.unfinished_jobs("team"), 0);
    assert_eq!(refused(&mut test, &job("team")), None);
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(failed) });
    assert_eq!((test.state.unfinished_jobs("team"), test.state.unfinished_jobs_of("lab", "ann")), (2, 3));
}

#[test]
fn quota_is_checked_for_each_placement() {
    let mut test = TestState::with_worker(4);
    let quota =
        [QueueSetting::Nominal(Counted::Gpus, Some(1_000)), QueueSetting::Borrow(Counted::Gpus, Some(1_000))];
    set(&mut test, "lab", &quota);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).array(3, None).queue("lab"));
    let place = |index: u32| Placement::single(at(job, 0, index), Seat::whole(WorkerId(1), &[index as u16]));
    let reply = test.apply(Command::ApplyPlan { placements: (0..3).map(place).collect() }).reply;
    let Reply::Placed { accepted, refused: 1 } = reply else { panic!("{reply:?}") };
    test.end(accepted[0].0, at(job, 0, 0), Outcome::Exit(0)).expect("ended");
    assert!(test.grant(place(2)).is_some(), "the quota is free again");

    // Less than what runs is refused, and so is the removal of a queue with jobs.
    let in_use =
        QueueFault::InUse { queue: "lab".to_owned(), in_use: "2 GPUs".to_owned(), limit: "1 GPU".to_owned() };
    let less = set(&mut test, "lab", &[QueueSetting::Borrow(Counted::Gpus, Some(0))]);
    assert_eq!(less, Reply::Rejected(Rejection::Queue(in_use)));
    let has_jobs = QueueFault::HasJobs { queue: "lab".to_owned(), jobs: 1 };
    let removed = change(&mut test, QueueChange::Delete { queue: "lab".to_owned() });
    assert_eq!(removed, Reply::Rejected(Rejection::Queue(has_jobs)));
}

#[test]
fn job_above_a_new_limit_can_get_another_priority() {
    let mut test = TestState::with_worker(4);
    let job = test.submit(&TestJob::new().task(&[]).gpus(4).queue("lab"));
    assert_eq!(set(&mut test, "lab", &[QueueSetting::Borrow(Counted::Gpus, Some(2_000))]), Reply::Done);
    let change = Box::new(JobChange::Update(JobUpdate { priority: Some(80), ..JobUpdate::default() }));
    let request = test.request();
    let reply = test.apply(Command::ChangeJob { request, target: whole(job), change }).reply;
    assert_eq!(reply, Reply::Changed { indices: 1 });
}

#[test]
fn past_use_is_booked_with_each_change() {
    let mut test = TestState::with_worker(2);
    let job = test.submit(&TestJob::new().task(&[]).cpus(2_000).gpus(1));
    let token = test.place(at(job, 0, 0), &[0]).expect("placed");
    test.tick = 60_000;
    test.end(token, at(job, 0, 0), Outcome::Exit(0)).expect("ended");
    let past = test.state.queue_settings().past()["default"];
    assert_eq!((past.cpu, past.gpu), (2_000 * 60_000, 1_000 * 60_000));

    // An hour of a GPU matters for a while, and a minute does not.
    test.retire(muster_model::time::Tick(0));
    assert!(test.state.queue_settings().past().is_empty());
    assert!(test.state.job(JobId(job)).is_some());
}

#[test]
fn queue_sets_the_lease_of_tasks_without_one() {
    let mut test = TestState::with_worker(0);
    set(&mut test, "lab", &[QueueSetting::Lease(Some(600_000)), QueueSetting::LeaseMax(Some(900_000))]);
    set(&mut test, "short", &[QueueSetting::LeaseMax(Some(30_000))]);
    let task = || TestJob::new().task(&[]);
    for (job, lease_ms) in [
        (task().queue("lab"), 600_000),
        (task().queue("lab").lease(20_000), 20_000),
        // That of the pool is longer than the maximum.
        (task().queue("short"), 30_000),
    ] {
        let job = test.submit(&job);
        test.place(at(job, 0, 0), &[]).expect("placed");
        let attempt = test.state.attempt_of(at(job, 0, 0)).expect("lives");
        assert_eq!(attempt.lease_ms, lease_ms);
    }
}
