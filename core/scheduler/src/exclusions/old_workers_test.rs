//! Plans and explanations for a worker of the last release that joins after the cluster version has risen.

use super::owners_test::{planned, view_of};
use crate::explain::explain;
use crate::queues::waiting::READS_NO_PACKS;
use muster_model::command::Command;
use muster_model::compat::new_settings::NEW_WORKER;
use muster_model::compat::version::LAST_RELEASE;
use muster_model::ids::{JobId, TaskNo};
use muster_model::time::Tick;
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_state::test_state::{TestJob, TestState, at, stored, worker_spec};

/// Worker 1 is new, and worker 2 is old.
fn with_late_worker() -> TestState {
    let mut test = TestState::new();
    test.register("w1", 0, "a", &[]);
    let spec = Box::new(WorkerSpec { version: LAST_RELEASE.to_owned(), ..worker_spec("w2", 8, 0) });
    test.apply(Command::Register { spec, incarnation: Incarnation("a".to_owned()), held: Vec::new() });
    test
}

fn whole_worker() -> TestJob {
    TestJob::new().task(&[]).cpus(8_000)
}

#[test]
fn old_worker_gets_a_job_only_until_that_has_a_checkpoint() {
    let mut test = with_late_worker();
    test.submit(&whole_worker().array(2, None));
    let token = test.place(at(1, 0, 0), &[]).expect("placed");
    test.start(1, token, at(1, 0, 0));
    assert_eq!(planned(&test), [(1, 2)]);

    assert!(test.save(1, token, 0, at(1, 0, 0), stored(1, 1)));
    assert_eq!(planned(&test), []);
    let job = test.state.job(JobId(1)).expect("a job");
    let explained = format!("{:?}", explain(&test.state, job, TaskNo(0), Some(1), Tick(test.tick)).blockers);
    assert!(explained.contains("too old to read packs"), "{explained}");

    // An equal request does not wait behind it.
    test.submit(&whole_worker());
    assert_eq!(planned(&test), [(2, 2)]);
}

#[test]
fn old_worker_gets_no_rank_of_a_gang() {
    let mut test = with_late_worker();
    test.submit(&whole_worker().workers(2, 2));
    assert_eq!(planned(&test), []);
}

#[test]
fn old_worker_is_marked_for_the_autoscaler() {
    let test = with_late_worker();
    let view = view_of(&test);
    let marks: Vec<_> = test.state.workers().map(|worker| view.reservations_of(worker)).collect();
    assert_eq!(marks, [0, READS_NO_PACKS]);
}

#[test]
fn old_worker_does_not_speak_for_an_equal_new_one() {
    for versions in [[LAST_RELEASE, "0.7.0"], ["0.7.0", LAST_RELEASE]] {
        let mut test = TestState::new();
        for (name, version) in ["w1", "w2"].into_iter().zip(versions) {
            let spec = Box::new(WorkerSpec { version: version.to_owned(), ..worker_spec(name, 8, 0) });
            let incarnation = Incarnation("a".to_owned());
            test.apply(Command::Register { spec, incarnation, held: Vec::new() });
        }
        test.submit(&whole_worker().array(2, None).constraint(NEW_WORKER));
        assert_eq!(planned(&test), [(1, if versions[0] == LAST_RELEASE { 2 } else { 1 })]);
    }
}
