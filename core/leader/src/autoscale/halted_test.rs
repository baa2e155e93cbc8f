//! Tests of machines that stop and stay in their group. The provider is that of `cycle_test.rs`.

use super::cycle_test::{Cloud, POOL};
use crate::Input;
use muster_model::workers::fleet::PoolSavings;
use muster_model::workers::resources::GpuAmount;
use muster_scheduler::autoscale::{InstancePhase, Order};
use muster_state::test_state::TestJob;

/// A pool that needs one worker. Its first machine has joined, and then entered this phase.
fn halted(max: u32, phase: InstancePhase, delete_stopped: bool) -> Cloud {
    let mut cloud = Cloud::new(1, max);
    cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
    halt(&mut cloud, phase, delete_stopped);
    cloud
}

/// The first machine enters this phase, and more than the boot timeout passes.
fn halt(cloud: &mut Cloud, phase: InstancePhase, delete_stopped: bool) {
    let mut fleet = cloud.rig.leader.scaling.configured.clone().expect("configured");
    fleet.savings.insert(POOL.to_owned(), PoolSavings { delete_stopped, ..PoolSavings::default() });
    cloud.rig.step(Input::Fleet(Box::new(fleet)));
    let machine = cloud.machines.get_mut("i-1").expect("there");
    machine.phase = phase;
    machine.worker = machine.worker.map(|(id, _)| (id, false));
    (0..1_200).for_each(|_| cloud.second());
}

#[test]
fn suspended_machine_is_deleted_only_after_its_leases() {
    let mut cloud = Cloud::new(1, 1);
    let job = cloud.rig.test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Whole(8)).lease(1_800_000));
    let state = Box::new(cloud.rig.test.state.full_delta());
    cloud.rig.step(Input::Delta(state));
    cloud.until("it runs", |cloud| cloud.live(job, 0).is_some());
    (0..10).for_each(|_| cloud.second());
    let token = cloud.live(job, 0);

    halt(&mut cloud, InstancePhase::Suspended, true);

    assert_eq!(cloud.live(job, 0), token);
    assert_eq!(cloud.record, [Order::SetDesired(1)]);
    cloud.until("its deletion", |cloud| !cloud.machines.contains_key("i-1"));
    assert_ne!(cloud.live(job, 0), token);
}

#[test]
fn stopped_machine_is_replaced_within_max_and_deleted_only_on_request() {
    for (max, phase, deletes, expected) in [
        (2, InstancePhase::Stopped, false, &["i-1", "i-2"][..]),
        (1, InstancePhase::Stopped, false, &["i-1"]),
        (1, InstancePhase::Stopped, true, &["i-2"]),
        (2, InstancePhase::Suspended, false, &["i-1", "i-2"]),
        (2, InstancePhase::Suspended, true, &["i-2"]),
        (2, InstancePhase::Unknown, true, &["i-1", "i-2"]),
    ] {
        let cloud = halted(max, phase, deletes);
        let ids: Vec<&str> = cloud.machines.keys().map(String::as_str).collect();
        assert_eq!(ids, expected, "{max} {phase:?} {deletes}: {:?}", cloud.record);
    }
}

#[test]
fn stopped_machine_is_kept_and_named_by_the_next_leader() {
    let mut cloud = halted(2, InstancePhase::Stopped, false);
    cloud.rig.leader.scaling = cloud.rig.leader.scaling.next_term();
    (0..1_200).for_each(|_| cloud.second());
    assert!(cloud.machines.contains_key("i-1"), "{:?}", cloud.record);
    let warnings = &cloud.rig.signals.as_ref().expect("signals").decision.pools[0].warnings;
    assert!(warnings[0].starts_with("machine i-1 is stopped; it counts"), "{warnings:?}");
}

#[test]
fn stopped_machine_that_is_started_again_is_kept_until_its_worker_joins() {
    for phase in [InstancePhase::Stopped, InstancePhase::Suspended] {
        let mut cloud = halted(1, phase, false);
        cloud.machines.get_mut("i-1").expect("there").phase = InstancePhase::InService;
        (0..1_200).for_each(|_| cloud.second());
        assert!(cloud.machines.contains_key("i-1"), "{phase:?}: {:?}", cloud.record);
        let warnings = &cloud.rig.signals.as_ref().expect("signals").decision.pools[0].warnings;
        assert!(warnings.iter().any(|it| it.starts_with("machine i-1 was started again")), "{warnings:?}");
        assert_eq!(cloud.rig.test.state.scales()[POOL].failures, 0);

        // In this phase, the provider of the test lets its worker join.
        cloud.machines.get_mut("i-1").expect("there").phase = InstancePhase::Booting;
        cloud.until("it is in use", |cloud| !cloud.rig.leader.scaling.halted[POOL].contains("i-1"));
    }
}

#[test]
fn stopped_machine_that_never_joined_is_deleted_as_one_failure() {
    let mut cloud = Cloud::new(1, 4);
    cloud.until("a machine", |cloud| cloud.made == 1);
    cloud.machines.get_mut("i-1").expect("there").phase = InstancePhase::Stopped;
    (0..40).for_each(|_| cloud.second());
    assert_eq!(cloud.record, [Order::SetDesired(1), Order::Terminate("i-1".to_owned())]);
    assert_eq!(cloud.rig.test.state.scales()[POOL].failures, 1);
    cloud.until("another one", |cloud| cloud.made == 2);
}

#[test]
fn stopped_machine_is_named_at_the_max() {
    let cloud = halted(1, InstancePhase::Stopped, false);
    let hold = &cloud.rig.signals.as_ref().expect("signals").decision.pools[0].hold;
    assert!(hold.as_ref().is_some_and(|it| it.contains("unknown state: i-1;")), "{hold:?}");
}

#[test]
fn desired_capacity_stays_when_a_lost_worker_returns() {
    for replacement in [InstancePhase::Booting, InstancePhase::InService] {
        let mut cloud = Cloud::new(1, 2);
        cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
        cloud.machines.get_mut("i-1").expect("there").worker = None;
        cloud.until("a replacement", |cloud| {
            cloud.machines.get("i-2").is_some_and(|it| it.phase == replacement)
        });
        (0..10).for_each(|_| cloud.second());
        cloud.record.clear();

        cloud.join("i-1");
        (0..20).for_each(|_| cloud.second());

        assert!(!cloud.record.contains(&Order::SetDesired(1)), "{replacement:?}: {:?}", cloud.record);
    }
}

#[test]
fn desired_capacity_that_the_provider_ignores_has_a_warning() {
    let is_warned = |cloud: &Cloud| {
        let pools = cloud.rig.signals.iter().flat_map(|signals| &signals.decision.pools);
        pools.flat_map(|pool| &pool.warnings).any(|it| it.contains("capacity 1, but still reports 0"))
    };
    let mut cloud = Cloud::new(1, 1);
    let took = cloud.until("a warning", |cloud| {
        cloud.desired = 0;
        cloud.machines.clear();
        is_warned(cloud)
    });
    assert!((24..90).contains(&took), "{took}");
    cloud.until("its end", |cloud| !is_warned(cloud));
}

#[test]
fn stopped_machine_that_is_started_again_is_kept_by_the_next_leader() {
    for phase in [InstancePhase::Booting, InstancePhase::InService] {
        let mut cloud = Cloud::new(1, 2);
        cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
        halt(&mut cloud, InstancePhase::Stopped, false);
        cloud.duds = true;

        cloud.machines.get_mut("i-1").expect("there").phase = phase;
        cloud.rig.leader.scaling = cloud.rig.leader.scaling.next_term();
        (0..1_200).for_each(|_| cloud.second());

        assert!(cloud.machines.contains_key("i-1"), "{phase:?}: {:?}", cloud.record);
        assert_eq!(cloud.rig.test.state.scales()[POOL].stopped, ["i-1"]);
        cloud.join("i-1");
        cloud.until("it is in use", |cloud| cloud.rig.test.state.scales()[POOL].stopped.is_empty());
    }
}
