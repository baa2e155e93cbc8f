//! Tests of plans: which index is placed on which worker. The view is updated with the state's own
//! deltas.

use crate::workers::avoided::AVOID_MS;
use crate::{Policy, View, plan};
use muster_model::command::{Command, Placement, Target};
use muster_model::ids::{TaskNo, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::placement::{Seat, Share};
use muster_model::time::Tick;
use muster_model::workers::breaker::FAST_MS;
use muster_model::workers::resources::{GpuAmount, GpuLink};
use muster_model::workers::worker::{Incarnation, Link, LinkClass, WorkerSpec};
use muster_state::test_state::{TestJob, TestState, at, whole, worker_spec};
use std::collections::BTreeSet;

/// Job, index, worker and devices of the planned placements.
fn planned(test: &TestState) -> Vec<(u64, u32, u64, Vec<u16>)> {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|w| view.set_connected(w.id, true));
    let flat = |p: Placement| {
        let Seat { worker, devices } = p.seats[0].clone();
        (p.at.job.0, p.at.index, worker.0, devices.into_iter().map(|share| share.device).collect())
    };
    plan(&mut view, Tick(test.tick), &Policy::default()).placements.into_iter().map(flat).collect()
}

#[test]
fn plan_orders_by_priority_then_age() {
    let mut test = TestState::with_worker(0);
    for priority in [50, 90, 50] {
        test.submit(&TestJob::new().task(&[]).cpus(3_000).priority(priority));
    }
    assert_eq!(planned(&test), [(2, 0, 1, vec![]), (1, 0, 1, vec![])]);
}

#[test]
fn plan_prefers_the_fullest_worker_and_keeps_gpus_free() {
    let mut test = TestState::with_worker(2);
    test.register("w2", 0, "a", &[]);
    test.register("w3", 0, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]).cpus(1_000));
    test.place_on(3, at(job, 0, 0), &[]).expect("placed");
    test.submit(&TestJob::new().task(&[]).cpus(2_000));
    test.submit(&TestJob::new().task(&[]).gpus(2));
    assert_eq!(planned(&test), [(2, 0, 3, vec![]), (3, 0, 1, vec![0, 1])]);
}

#[test]
fn plan_prefers_other_workers_after_two_failures() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]).cpus(8_000).retry(5, 0));
    for expected in [1, 1, 2] {
        assert_eq!(planned(&test), [(job, 0, expected, vec![])]);
        let token = test.place_on(expected, at(job, 0, 0), &[]).expect("placed");
        test.end_rank(expected, token, 0, at(job, 0, 0), Outcome::Exit(1));
    }
    // Without room elsewhere, the worker is still used.
    let other = test.submit(&TestJob::new().task(&[]).cpus(8_000));
    test.place_on(2, at(other, 0, 0), &[]).expect("placed");
    assert_eq!(planned(&test), [(job, 0, 1, vec![])]);
}

/// Index, workers by rank, and whether a port is set, of the planned placements.
fn seats(view: &mut View) -> Vec<(u32, Vec<u64>, bool)> {
    let flat = |p: Placement| (p.at.index, p.seats.iter().map(|s| s.worker.0).collect(), p.port > 0);
    plan(view, view.tick, &Policy::default()).placements.into_iter().map(flat).collect()
}

fn view_of(test: &TestState) -> View {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|w| view.set_connected(w.id, true));
    view
}

#[test]
fn plan_passes_a_held_job_until_its_release() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).cpus(1_000));
    let mut view = view_of(&test);
    let request = test.request();
    let held = test.apply(Command::Hold { request, target: whole(job) });
    view.learn(test.state.delta(&held.changes));
    assert!(seats(&mut view).is_empty());
    let request = test.request();
    let released = test.apply(Command::Release { request, target: whole(job) });
    view.learn(test.state.delta(&released.changes));
    assert_eq!(seats(&mut view), [(0, vec![1], false)]);
}

#[test]
fn plan_places_fractions_on_the_fullest_device() {
    let mut test = TestState::new();
    let mut spec = worker_spec("w1", 8, 4);
    spec.devices[0].mig = Some("1g.10gb".to_owned());
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    let job = test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Fraction(600)).array(2, None));
    let share = Share { device: 2, milli: 600, memory: 0 };
    let seat = Seat { worker: WorkerId(1), devices: vec![share] };
    test.grant(Placement::single(at(job, 0, 1), seat)).expect("placed");
    test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Fraction(400)).array(2, None));
    test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Mig("1g.10gb".to_owned(), 1)));
    test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Mig("7g.80gb".to_owned(), 1)));
    // 600 does not fit next to 600. 400 fills the rest next to 600, and the next 400 uses the first
    // free device.
    assert_eq!(
        planned(&test),
        [(1, 0, 1, vec![1]), (2, 0, 1, vec![1]), (2, 1, 1, vec![2]), (3, 0, 1, vec![0])]
    );
}

#[test]
fn plan_places_gangs_completely() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.register("w3", 0, "a", &[]);
    test.submit(&TestJob::new().task(&[]).workers(2, 2).cpus(8_000).array(2, None));
    let mut view = view_of(&test);
    assert_eq!(seats(&mut view), [(0, vec![1, 2], true)], "for the second there is one worker left");

    test.submit(&TestJob::new().task(&[]).workers(1, 3).cpus(3_000).priority(90));
    let planned = seats(&mut view_of(&test));
    assert_eq!(planned, [(0, vec![1, 2, 3], true)], "as many as fit, and then no room for two whole ones");
}

#[test]
fn plan_is_deterministic_with_distinct_gang_ports() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.submit(&TestJob::new().task(&[]).workers(2, 2).cpus(100).array(40, None));
    let mut view = view_of(&test);
    let first = plan(&mut view, Tick(5), &Policy::default()).placements;
    let ports: BTreeSet<u16> = first.iter().map(|p| p.port).collect();
    assert_eq!((first.len(), ports.len()), (40, 40));
    assert_eq!(plan(&mut view, Tick(5), &Policy::default()).placements, first);
    assert_ne!(plan(&mut view, Tick(6), &Policy::default()).placements[0].port, first[0].port);
    assert!(first.into_iter().all(|placement| test.grant(placement).is_some()), "apply takes all of it");
}

#[test]
fn constraints_can_use_driver_and_cuda_version() {
    let mut test = TestState::with_worker(0);
    let incarnation = Incarnation("a".to_owned());
    let spec = WorkerSpec { cuda: (12, 4), driver: "550.54".to_owned(), ..worker_spec("w2", 8, 0) };
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    let task = TestJob::new().task(&[]).constraint("worker.cuda >= '12.3'");
    test.submit(&task.constraint("worker.driver >= '550.9'"));
    assert_eq!(planned(&test), [(1, 0, 2, vec![])]);
}

#[test]
fn stored_version_constraints_hold_for_every_worker() {
    for text in [
        "!has(worker.labels.muster_without_secrets)",
        "worker of version 0.3.0",
        "worker of version 0.4.0",
        "worker of version 0.5.0",
        "worker of version 0.6.0",
    ] {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).constraint(text));
        test.submit(&TestJob::new().task(&[]).workers(1, 1).constraint(text));
        assert_eq!(planned(&test), [(1, 0, 1, vec![]), (2, 0, 1, vec![])], "{text}");
    }
}

#[test]
fn new_setting_keeps_a_task_from_workers_of_the_last_release() {
    use muster_model::compat::{new_settings::NEW_WORKER, version::LAST_RELEASE};
    let takes = |version: &str| {
        let spec =
            muster_model::workers::worker::WorkerSpec { version: version.to_owned(), ..Default::default() };
        let value = muster_expr::expr_facts::WorkerValue::new(&crate::workers::facts::facts_of(&spec));
        crate::workers::facts::satisfies(
            &mut muster_expr::expr::Expressions::default(),
            NEW_WORKER,
            &spec,
            &value,
        )
    };
    assert_eq!([LAST_RELEASE, env!("CARGO_PKG_VERSION"), ""].map(takes), [false, true, true]);
}

#[test]
fn plan_waits_for_linked_devices() {
    let mut test = TestState::new();
    let mut spec = worker_spec("w1", 8, 4);
    for (n, device) in spec.devices.iter_mut().enumerate() {
        device.numa = Some(n as u16 / 2);
    }
    spec.devices[1].links = vec![Link { peer: 3, class: LinkClass::Nvlink, lanes: 4 }];
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    test.submit(&TestJob::new().task(&[]).gpus(2).link(GpuLink::Nvlink).priority(90));
    test.submit(&TestJob::new().task(&[]).gpus(2).link(GpuLink::SameNuma));
    assert_eq!(planned(&test), [(1, 0, 1, vec![1, 3])], "what is left is on two nodes");
}

#[test]
fn plan_respects_constraints_and_skips_disconnected_workers() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.submit(&TestJob::new().task(&[]).constraint("worker.name == 'w2'"));
    assert_eq!(planned(&test), [(1, 0, 2, vec![])]);

    let mut view = View::default();
    view.learn(test.state.full_delta());
    view.set_connected(WorkerId(1), true);
    assert_eq!(plan(&mut view, Tick(0), &Policy::default()).placements, []);
}

#[test]
fn quarantined_device_counts_as_used_until_it_returns() {
    let mut test = TestState::with_worker(3);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1));
    test.place(at(job, 0, 0), &[0]).expect("placed");
    test.submit(&TestJob::new().task(&[]).gpus(1));
    test.submit(&TestJob::new().task(&[]).gpus(1));
    let mut view = View::default();
    view.learn(test.state.full_delta());
    view.set_connected(WorkerId(1), true);
    let devices = |view: &mut View| -> Vec<u16> {
        let plan = plan(view, Tick(0), &Policy::default());
        plan.placements.iter().map(|p| p.seats[0].devices[0].device).collect()
    };
    assert_eq!(devices(&mut view), [1, 2]);

    // One device in use, and a free one.
    for number in [0, 1] {
        let (request, uuid) = (test.request(), format!("w1-{number}"));
        let taken = test.apply(Command::QuarantineDevice { request, uuid, reason: String::new() });
        view.learn(test.state.delta(&taken.changes));
    }
    assert_eq!(devices(&mut view), [2]);
    // A new view gives the same result.
    assert_eq!(planned(&test).len(), 1);

    for number in [0, 1] {
        let (request, uuid) = (test.request(), format!("w1-{number}"));
        let back = test.apply(Command::ReturnDevice { request, uuid, reason: String::new() });
        view.learn(test.state.delta(&back.changes));
    }
    assert_eq!(devices(&mut view), [1, 2]);
}

/// Task and index of the planned placements.
fn offered(view: &mut View) -> Vec<(u32, u32)> {
    let flat = |p: Placement| (p.at.task.0, p.at.index);
    plan(view, view.tick, &Policy::default()).placements.into_iter().map(flat).collect()
}

#[test]
fn proposed_placement_is_planned_again_only_after_rejection() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[]).array(2, None).task(&[]));
    let mut view = View::default();
    view.learn(test.state.full_delta());
    view.set_connected(WorkerId(1), true);
    assert_eq!(offered(&mut view), [(0, 0), (1, 0), (1, 1), (2, 0)]);

    let proposed = [at(job, 0, 0), at(job, 1, 1), at(job, 2, 0)];
    let proposed = proposed.map(|at| Placement::single(at, Seat::whole(WorkerId(1), &[])));
    view.take(&proposed);
    assert_eq!(offered(&mut view), [(1, 0)]);

    // One of them was placed anyway.
    test.place(at(job, 2, 0), &[]).expect("placed");
    view.learn(test.state.full_delta());
    view.take(&proposed);
    view.give_back(&proposed);
    assert_eq!(offered(&mut view), [(0, 0), (1, 0), (1, 1)]);
}

#[test]
fn delayed_index_is_planned_when_due_unless_held() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(3, None).retry(2, 1_000).task(&[]).retry(2, 500));
    test.run(at(job, 0, 1), Outcome::Exit(1));
    test.run(at(job, 1, 0), Outcome::Exit(1));
    let mut view = View::default();
    view.learn(test.state.full_delta());
    view.set_connected(WorkerId(1), true);
    assert_eq!(offered(&mut view), [(0, 0), (0, 2)]);
    assert_eq!(view.next_wake(), Some(Tick(500)));

    let request = test.request();
    let target = Target { task: Some(TaskNo(1)), ..whole(job) };
    let held = test.apply(Command::Hold { request, target });
    view.learn(test.state.delta(&held.changes));
    assert!(!view.wake(Tick(999)));
    assert!(view.wake(Tick(1_000)));
    assert_eq!(offered(&mut view), [(0, 0), (0, 1), (0, 2)]);
}

#[test]
fn plan_respects_max_running_of_an_array() {
    let mut test = TestState::with_worker(0);
    test.submit(&TestJob::new().task(&[]).array(1_000_000, Some(3)));
    assert_eq!(planned(&test).iter().map(|p| p.1).collect::<Vec<_>>(), [0, 1, 2]);
}

/// Worker 2 is busy. Indices 0 and 1 have failed on worker 1.
#[test]
fn failed_index_waits_for_another_worker_and_blocks_no_others() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let holder = test.submit(&TestJob::new().task(&[]).cpus(8_000));
    test.place_on(2, at(holder, 0, 0), &[]).expect("placed");
    let job = test.submit(&TestJob::new().task(&[]).cpus(1_000).array(4, Some(2)));
    let mut view = view_of(&test);
    for index in [0, 1] {
        view.avoid(at(job, 0, index), WorkerId(1), Tick(0));
    }
    assert_eq!(seats(&mut view), [(2, vec![1], false), (3, vec![1], false)]);

    assert!(!view.wake(Tick(AVOID_MS - 1)));
    assert!(view.wake(Tick(AVOID_MS)));
    assert_eq!(seats(&mut view), [(0, vec![1], false), (1, vec![1], false)]);
}

/// Worker 2 is busy. Index 0 has failed on worker 1 after 20 s.
#[test]
fn failed_index_returns_to_a_worker_where_its_task_succeeds() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    let holder = test.submit(&TestJob::new().task(&[]).cpus(8_000));
    test.place_on(2, at(holder, 0, 0), &[]).expect("placed");
    let job = test.submit(&TestJob::new().task(&[]).array(2, None));
    let mut view = view_of(&test);
    view.avoid(at(job, 0, 0), WorkerId(1), Tick(2 * FAST_MS));
    // Neither another task nor an attempt from long before the failure shows anything.
    view.trust(at(holder, 0, 0), WorkerId(1), Tick(2 * FAST_MS));
    view.trust(at(job, 0, 1), WorkerId(1), Tick(FAST_MS - 1));
    assert_eq!(seats(&mut view), [(1, vec![1], false)]);

    view.trust(at(job, 0, 1), WorkerId(1), Tick(FAST_MS));
    assert_eq!(seats(&mut view), [(0, vec![1], false), (1, vec![1], false)]);
}

#[test]
fn failed_index_avoids_each_worker_where_it_failed() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.register("w3", 0, "a", &[]);
    let job = test.submit(&TestJob::new().task(&[]));
    let mut view = view_of(&test);
    for next in [1, 2, 3] {
        assert_eq!(seats(&mut view), [(0, vec![next], false)]);
        view.avoid(at(job, 0, 0), WorkerId(next), Tick(0));
    }
    assert_eq!(seats(&mut view), [(0, vec![1], false)], "it has failed on all workers");
}

#[test]
fn failed_index_stays_if_no_other_worker_could_run_it() {
    let mut test = TestState::with_worker(1);
    test.register("w2", 1, "a", &[]);
    let (request, uuid) = (test.request(), "w2-0".to_owned());
    test.apply(Command::QuarantineDevice { request, uuid, reason: String::new() });
    for (job, workers) in [
        (TestJob::new().task(&[]).constraint("worker.name == 'w1'"), vec![1]),
        (TestJob::new().task(&[]).gpus(1), vec![1]),
        (TestJob::new().task(&[]).workers(2, 2), vec![1, 2]),
    ] {
        let id = test.submit(&job);
        let mut view = view_of(&test);
        view.avoid(at(id, 0, 0), WorkerId(1), Tick(0));
        let is_gang = workers.len() > 1;
        assert_eq!(seats(&mut view), [(0, workers, is_gang)]);
        let request = test.request();
        test.apply(Command::Hold { request, target: whole(id) });
    }

    let job = test.submit(&TestJob::new().task(&[]));
    let mut view = view_of(&test);
    view.avoid(at(job, 0, 0), WorkerId(1), Tick(0));
    view.set_connected(WorkerId(2), false);
    assert_eq!(seats(&mut view), [(0, vec![1], false)]);
}
