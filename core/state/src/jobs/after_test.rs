//! Jobs that wait for other jobs, and batch jobs on several workers.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::Command;
use muster_model::ids::JobId;
use muster_model::jobs::after::{AfterWhen, Condition};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;

fn on(job: u64, when: AfterWhen) -> Condition {
    Condition::Job { job: JobId(job), index: None, when, delay_ms: 0 }
}

fn submit(test: &mut TestState, job: TestJob, groups: &[&[Condition]]) -> u64 {
    test.submit(&job.after(groups.iter().map(|group| group.to_vec()).collect()))
}

fn one() -> TestJob {
    TestJob::new().task(&[])
}

fn waits(test: &TestState, job: u64) -> bool {
    test.state.job(JobId(job)).unwrap().waits_for_others()
}

#[test]
fn after_opens_or_cancels_a_job_when_the_other_one_ends() {
    for (code, expected) in [
        (0, ["pending", "cancelled", "pending", "pending"]),
        (1, ["cancelled", "pending", "pending", "cancelled"]),
    ] {
        let mut test = TestState::with_worker(0);
        let first = test.submit(&one());
        let kinds = [AfterWhen::Succeeded, AfterWhen::Failed, AfterWhen::Finished];
        let mut jobs = kinds.map(|when| submit(&mut test, one(), &[&[on(first, when)]])).to_vec();
        jobs.push(submit(&mut test, one(), &[&[on(jobs[0], AfterWhen::Succeeded)]]));
        assert_eq!(test.place(at(jobs[0], 0, 0), &[]), None);
        test.run(at(first, 0, 0), Outcome::Exit(code));
        assert_eq!(jobs.iter().map(|job| test.job_state(*job)).collect::<Vec<_>>(), expected);
        assert!(jobs[..3].iter().all(|job| !waits(&test, *job)));
        assert_eq!(waits(&test, jobs[3]), code == 0);
    }
}

#[test]
fn after_needs_one_condition_of_each_group_and_its_time() {
    let mut test = TestState::with_worker(0);
    let (a, b) = (test.submit(&one()), test.submit(&one()));
    let either = [on(a, AfterWhen::Succeeded), on(b, AfterWhen::Succeeded)];
    let job = submit(&mut test, one(), &[&either, &[Condition::Delay(60_000)]]);
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(a) });
    assert_eq!(
        test.state.awaited(test.state.job(JobId(job)).unwrap()).unwrap(),
        "waits for job 2 to succeed"
    );
    test.run(at(b, 0, 0), Outcome::Exit(0));
    assert!(waits(&test, job) && test.state.full_delta().wake >= Some(Tick(60_000)));
    test.tick += 60_000;
    test.apply(Command::Settle);
    assert!(!waits(&test, job));
}

#[test]
fn after_singleton_runs_jobs_of_one_name_in_turn() {
    let mut test = TestState::with_worker(0);
    let jobs = [(); 3].map(|()| submit(&mut test, one(), &[&[Condition::Singleton]]));
    let other = submit(&mut test, one().named("other"), &[&[Condition::Singleton]]);
    assert_eq!((jobs.map(|job| waits(&test, job)), waits(&test, other)), ([false, true, true], false));
    test.run(at(jobs[0], 0, 0), Outcome::Exit(1));
    assert_eq!(jobs.map(|job| waits(&test, job)), [false, false, true]);
}

#[test]
fn after_can_wait_for_indices() {
    let mut test = TestState::with_worker(0);
    let first = test.submit(&one().array(2, None));
    let same = submit(&mut test, one().array(2, None), &[&[on(first, AfterWhen::SameIndex)]]);
    let index = Condition::Job { job: JobId(first), index: Some(1), when: AfterWhen::Succeeded, delay_ms: 0 };
    let single = submit(&mut test, one(), &[&[index]]);
    test.run(at(first, 0, 1), Outcome::Exit(0));
    assert!(waits(&test, same) && !waits(&test, single));
    test.run(at(first, 0, 0), Outcome::Exit(1));
    assert_eq!(
        [0, 1].map(|i| test.index_state(at(same, 0, i))),
        [IndexState::Cancelled, IndexState::Pending]
    );
}

#[test]
fn batch_job_ends_with_its_script_on_the_first_worker() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let index = at(test.submit(&one().workers(2, 2).batch(false)), 0, 0);
    let token = test.gang(index, &[1, 2]).expect("placed");
    assert_eq!(test.end_rank(1, token, 0, index, Outcome::Exit(0)), None);
    assert_eq!(test.end_rank(2, token, 1, index, Outcome::Signal(15)), Some(Cause::Exit(0)));
    assert_eq!(test.index_state(index), IndexState::Succeeded);
}

#[test]
fn batch_job_without_requeue_fails_at_an_eviction() {
    for (no_requeue, expected) in [(false, IndexState::Pending), (true, IndexState::Failed)] {
        let mut test = TestState::with_worker(0);
        let index = at(test.submit(&one().batch(no_requeue)), 0, 0);
        let token = test.place(index, &[]).expect("placed");
        test.start(1, token, index);
        test.end(token, index, Outcome::Evicted);
        assert_eq!(test.index_state(index), expected);
    }
}
