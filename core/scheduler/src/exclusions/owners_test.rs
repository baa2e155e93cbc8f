//! Plans and explanations for workers that belong to their first user.

use crate::view::View;
use crate::{Policy, plan};
use muster_model::ids::{JobId, WorkerId};
use muster_model::time::Tick;
use muster_state::test_state::{TestJob, TestState, at};

fn with_workers(count: u32) -> TestState {
    let mut test = TestState::new();
    for number in 1..=count {
        test.register_with_isolation(&format!("w{number}"), "a", "cgroup2 none not root");
    }
    test
}

pub(super) fn view_of(test: &TestState) -> View {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    view
}

/// The job and the worker of each planned seat. The plan must preempt nothing.
pub(super) fn planned(test: &TestState) -> Vec<(u64, u64)> {
    let plan = plan(&mut view_of(test), Tick(test.tick), &Policy::default());
    assert_eq!(plan.preemptions, []);
    let seats =
        plan.placements.iter().flat_map(|it| it.seats.iter().map(move |seat| (it.at.job.0, seat.worker.0)));
    let mut seats: Vec<(u64, u64)> = seats.collect();
    seats.sort_unstable();
    seats
}

fn small() -> TestJob {
    TestJob::new().task(&[]).cpus(1_000)
}

#[test]
fn owners_of_one_cycle_get_different_workers() {
    let mut test = with_workers(2);
    for user in ["ann", "bob", "eve", "ann"] {
        test.submit_as(user, &small());
    }
    assert_eq!(planned(&test), [(1, 1), (2, 2), (4, 1)]);
}

#[test]
fn owners_keep_their_workers_while_arrays_of_two_queues_take_turns() {
    let mut test = with_workers(2);
    test.submit_as("ann", &small().array(12, None).queue("a"));
    test.submit_as("bob", &small().array(12, None).queue("b"));
    let mut seats = planned(&test);
    assert_eq!(seats.len(), 16);
    seats.dedup();
    assert_eq!(seats.len(), 2, "{seats:?}");
}

#[test]
fn owner_keeps_gangs_and_groups_of_others_from_the_worker() {
    let gang = small().workers(2, 2);
    let group = TestJob::new().task(&[]).cpus(7_000).task(&[]).cpus(7_000).group(&[0, 1], None, &[]);
    for unit in [gang, group] {
        let mut test = with_workers(3);
        test.submit_as("ann", &small());
        test.submit_as("bob", &unit);
        assert_eq!(planned(&test), [(1, 1), (2, 2), (2, 3)]);
        test.place(at(1, 0, 0), &[]).expect("placed");
        assert_eq!(planned(&test), [(2, 2), (2, 3)]);
    }
}

#[test]
fn owner_does_not_wait_behind_an_equal_request_of_another_user() {
    let mut test = with_workers(1);
    let first = test.submit_as("ann", &small());
    test.place(at(first, 0, 0), &[]).expect("placed");
    test.submit_as("bob", &small().priority(90));
    let own = test.submit_as("ann", &small());
    assert_eq!(planned(&test), [(own, 1)]);
}

#[test]
fn owner_is_not_preempted_for_another_user() {
    let mut test = with_workers(1);
    let first = test.submit_as("ann", &TestJob::new().task(&[]).cpus(8_000).priority(10));
    let token = test.place(at(first, 0, 0), &[]).expect("placed");
    test.start(1, token, at(first, 0, 0));
    test.tick += 3_600_000;
    test.submit_as("bob", &small().priority(90));
    assert_eq!(planned(&test), []);
}

#[test]
fn owner_is_in_the_demand_for_machines_only_if_a_worker_has_one() {
    let mut test = with_workers(1);
    let first = test.submit_as("ann", &small());
    let second = test.submit_as("bob", &small());
    let users = |view: &View| -> Vec<(JobId, Option<String>)> {
        view.waiting(|_, _| None).0.iter().map(|it| (it.job, it.user.map(str::to_owned))).collect()
    };
    assert_eq!(users(&view_of(&test)), [(JobId(first), None), (JobId(second), None)]);
    test.place(at(first, 0, 0), &[]).expect("placed");
    let view = view_of(&test);
    assert_eq!(view.owners[&WorkerId(1)], "ann");
    assert_eq!(users(&view), [(JobId(second), Some("bob".to_owned()))]);
}
