//! Tests of the capacity that is reserved for evicted attempts.

use crate::{Policy, View, plan};
use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_state::test_state::{TestJob, TestState, at};

/// Job and workers of the planned placements.
fn planned(test: &TestState) -> Vec<(u64, Vec<u64>)> {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|w| view.set_connected(w.id, true));
    let plan = plan(&mut view, test.state.tick(), &Policy::default());
    plan.placements.iter().map(|p| (p.at.job.0, p.seats.iter().map(|s| s.worker.0).collect())).collect()
}

fn notice(test: &mut TestState, worker: u64) {
    let notice = Notice {
        source: NoticeSource::Operator,
        kind: NoticeKind::Preemption,
        in_ms: Some(30_000),
        detail: String::new(),
        drill: false,
    };
    let request = Some(test.request());
    test.apply(Command::Notice { request, worker: WorkerId(worker), incarnation: None, notice });
}

/// Two workers with one GPU each. Job 1 has this priority and runs on the first worker.
fn running(priority: u8) -> TestState {
    let mut test = TestState::with_worker(1);
    test.register("w2", 1, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).priority(priority));
    test.place_on(1, at(job, 0, 0), &[0]).expect("placed");
    test
}

#[test]
fn reserved_gpu_is_not_used_by_later_tasks() {
    for (priority, waits) in [(40, false), (50, false), (60, true)] {
        let mut test = running(50);
        let other = test.submit(&TestJob::new().task(&[]).gpus(1).priority(priority));
        assert_eq!(planned(&test), [(other, vec![2])], "nothing goes yet");
        notice(&mut test, 1);
        let expected: Vec<(u64, Vec<u64>)> = if waits { vec![(other, vec![2])] } else { vec![] };
        assert_eq!(planned(&test), expected, "priority {priority}");
    }
}

#[test]
fn reserved_gpu_does_not_delay_other_requests() {
    let mut test = running(50);
    let other = test.submit(&TestJob::new().task(&[]).cpus(2_000).priority(10));
    notice(&mut test, 1);
    assert_eq!(planned(&test), [(other, vec![2])]);
}

#[test]
fn cancelled_attempt_reserves_no_capacity() {
    let mut test = running(50);
    let other = test.submit(&TestJob::new().task(&[]).gpus(1).priority(10));
    notice(&mut test, 1);
    let request = test.request();
    test.apply(Command::Cancel { request, target: muster_state::test_state::whole(1) });
    assert_eq!(planned(&test), [(other, vec![2])]);
}

#[test]
fn reserved_capacity_of_a_gang_includes_its_own_workers() {
    let mut test = TestState::with_worker(0);
    ["w2", "w3", "w4"].into_iter().for_each(|name| {
        test.register(name, 0, "a", &[]);
    });
    let gang = test.submit(&TestJob::new().task(&[]).cpus(8_000).workers(2, 2).priority(50));
    test.gang(at(gang, 0, 0), &[1, 2]).expect("placed");
    let other = test.submit(&TestJob::new().task(&[]).cpus(8_000).array(3, None).priority(10));
    assert_eq!(planned(&test), [(other, vec![3]), (other, vec![4])]);
    notice(&mut test, 1);
    // The gang already holds w2. One of the other two workers is reserved for it.
    assert_eq!(planned(&test).len(), 1, "{:?}", planned(&test));
}
