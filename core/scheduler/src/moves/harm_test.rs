//! Tests that a move for room harms neither the task that moves nor a third one.

use crate::elastic::site::{Site, quota, task};
use muster_model::command::Command;
use muster_model::cost::accounting::price::PRICE_LABEL;
use muster_model::fabric::{FabricTree, HostPath};
use muster_model::jobs::attempt::{Outcome, StopReason::MakeRoom};
use muster_model::queues::queue::{Counted, QueueSetting};
use muster_model::training::moves::{MoveFailure, MoveStep};
use muster_model::workers::worker::WorkerSpec;
use muster_state::test_state::{TestJob, at, stored};
use std::sync::Arc;

fn on(worker: &str, job: TestJob) -> TestJob {
    job.constraint(&format!("worker.name == '{worker}'"))
}

/// Job 1 of the queue `a` has one of the two GPUs of w1, and could move to the only one of w2.
fn with_mover(mover: &TestJob, change: impl FnOnce(&mut WorkerSpec)) -> Site {
    let mut site = Site::new(1, 2);
    site.set("a", [QueueSetting::Moves(Some(true))]);
    site.run(mover);
    site.add_worker(1, change);
    site
}

#[test]
fn move_needs_the_same_model_at_no_higher_price() {
    type Change = fn(&mut WorkerSpec);
    let changes: [(Change, usize); 3] = [
        (|_| (), 1),
        (|spec| spec.devices[0].model = "A100-80GB".into(), 0),
        (|spec| spec.labels.extend([(PRICE_LABEL.into(), "20".into())]), 0),
    ];
    for (change, moves) in changes {
        let mut site = with_mover(&task("a", 1), change);
        site.run(&task("b", 2));
        assert_eq!(site.stops.len(), moves);
    }
}

#[test]
fn move_takes_a_model_that_the_task_prefers() {
    for (models, moves) in [(["H200", "H100"], 1), (["H100", "H200"], 0)] {
        let mover = task("a", 1).models(&models);
        let mut site = with_mover(&mover, |spec| spec.devices[0].model = "H200".into());
        site.run(&task("b", 2));
        assert_eq!(site.stops.len(), moves);
    }
}

#[test]
fn move_does_not_spread_a_gang_in_the_tree() {
    for (leaf_of_target, moves) in [("near", 1), ("far", 0)] {
        let mut site = Site::new(2, 2);
        site.set("a", [QueueSetting::Moves(Some(true))]);
        site.run(&task("a", 1).workers(2, 2));
        site.add_worker(1, |_| ());
        let hosts = [("w1", "near"), ("w2", "near"), ("w3", leaf_of_target)]
            .map(|(host, leaf)| HostPath { host: host.into(), path: vec!["spine".into(), leaf.into()] });
        let request = site.test.request();
        site.apply(Command::SetFabric { request, tree: Arc::new(FabricTree::from_hosts(hosts).unwrap()) });
        site.run(&task("b", 2));
        assert_eq!(site.stops.len(), moves);
    }
}

#[test]
fn move_must_cost_less_than_it_brings_into_use() {
    for (short, moves) in [(task("b", 2).timeout(400), 0), (task("b", 2).timeout(400).array(9, None), 1)] {
        let mut site = with_mover(&task("a", 1), |_| ());
        site.run(&short);
        assert_eq!(site.stops.len(), moves);
        assert_eq!(site.explained(2).contains("would cost more GPU time"), moves == 0);
    }
}

#[test]
fn moving_task_keeps_its_quota() {
    let mut site = with_mover(&task("a", 1), |_| ());
    site.set(
        "a",
        [quota(1), QueueSetting::Borrow(Counted::Gpus, Some(0)), QueueSetting::Preemption(Some(false))],
    );
    site.add_worker(1, |_| ());
    site.run(&on("w3", task("b", 1)));
    site.test.submit(&on("w3", task("a", 1).priority(90)));
    site.run(&task("b", 2));
    assert_eq!(site.stops, [(1, MakeRoom)]);
}

#[test]
fn move_ends_when_its_room_is_reserved() {
    for has_cycle in [true, false] {
        let mut site = with_mover(&task("a", 1), |_| ());
        site.test.submit(&task("b", 2));
        site.cycle();
        site.reserve("w1", false);
        if has_cycle {
            assert!(matches!(site.cycle().moves[..], [MoveStep::GiveUp { why: MoveFailure::Needless, .. }]));
        }
        site.save_all();
        site.settle();
        assert_eq!(site.stops, []);
    }
}

#[test]
fn reserved_target_is_the_reason_although_another_task_may_not_move() {
    let mut site = with_mover(&task("a", 1), |_| ());
    site.add_worker(2, |_| ());
    site.run(&on("w3", task("b", 1)));
    site.reserve("w2", false);
    site.reserve("w3", false);
    site.run(&task("b", 2).timeout(600_000));
    assert!(site.explained(3).contains("not reserved"), "{}", site.explained(3));
}

#[test]
fn guests_use_both_ends_of_a_move_until_its_save() {
    let mut site = with_mover(&task("a", 1), |_| ());
    site.test.submit(&task("b", 2));
    site.cycle();
    site.test.submit(&task("b", 1).timeout(600_000));
    let short = site.test.submit(&task("b", 1).timeout(5_000).array(2, None));
    site.cycle();
    assert_eq!((site.sizes(), site.cycle().moves), (vec![1, 0, 0, 2], Vec::new()));
    // A save that comes too early passes.
    site.save_all();
    site.end_stopping();
    assert_eq!((site.stops.len(), site.test.state.live_moves().count()), (0, 1));
    for index in 0..2 {
        let guest = site.test.state.attempt_of(at(short, 0, index)).expect("live").clone();
        site.test.end_rank(guest.first_worker().0, guest.token.0, 0, guest.at, Outcome::Exit(0));
    }
    site.settle();
    assert_eq!((site.workers_of(1), site.workers_of(2)), (vec![2], vec![1]));
}

#[test]
fn move_passes_an_older_unit_without_a_known_start_once() {
    let mut site = Site::new(0, 0);
    site.set("a", [QueueSetting::Moves(Some(true))]);
    for _ in 0..3 {
        site.add_worker(2, |_| ());
        let name = format!("w{}", site.test.state.workers().count());
        let index = at(site.test.submit(&task("a", 1)), 0, 0);
        let worker = site.test.state.worker_named(&name).expect("added").id.0;
        site.test.place_on(worker, index, &[0]);
    }
    site.run(&task("b", 2).workers(2, 2));
    let smaller = site.run(&task("b", 2));
    assert_eq!((site.stops.len(), site.workers_of(smaller).len()), (1, 1));
}

#[test]
fn move_follows_a_requested_save_from_before_a_failover() {
    let mut site = with_mover(&task("a", 1).saves_on_signal(), |_| ());
    site.test.submit(&task("b", 2));
    site.wait(10_000);
    site.cycle();
    // The program saves at once. The commit follows after 5 s, of which ticks count only one.
    site.wait(1_000);
    site.test.wall.0 += 4_000;
    let mut saved = stored(99, 1);
    saved.mark.lag_ms = 4_900;
    let token = site.test.state.attempt_of(at(1, 0, 0)).expect("live").token;
    site.test.save(1, token.0, 0, at(1, 0, 0), saved);
    assert_eq!(site.test.state.attempt(token).expect("live").stop, Some(MakeRoom));
}
