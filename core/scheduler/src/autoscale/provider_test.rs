//! Tests of scaling decisions with the reports of providers: instances that boot, wait in a queue,
//! never join or cannot be created, and the limits of the provider's group.

use super::decide_test::{MIN, NOW, Scene, gang, gpus, pairs};
use super::*;
use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::workers::fleet::PoolScale;
use muster_model::workers::offer::Offer;
use muster_model::workers::resources::Resources;
use muster_model::workers::worker::WorkerSpec;

pub(super) fn instance(id: &str, worker: Option<u64>, since: Tick) -> InstanceSeen {
    let worker = worker.map(WorkerId);
    InstanceSeen {
        id: id.into(),
        worker,
        since,
        queued: None,
        lost: None,
        removed: false,
        booting: worker.is_none(),
        held: false,
        going: false,
        halt: None,
        protected: false,
        image: None,
    }
}

#[test]
fn desired_capacity_stays_without_provider_data() {
    let old = GroupSeen { at: Tick(NOW.0 - GROUP_STALE_MS - 1), desired: 1, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 20).driven("a", old).worker("a", 8, Some(Tick(0)));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 7, ..PoolScale::default() });
    scene = scene.waits(gpus(8), 5, None);
    let decision = scene.decide();
    let pool = &decision.pools[0];
    assert_eq!((pool.desired, pool.chosen.len(), pool.scale.clone()), (1, 0, None));
    assert!(pool.hold.as_deref().is_some_and(|hold| hold.starts_with("size unchanged")), "{:?}", pool.hold);
    scene.groups.clear();
    assert_eq!(scene.decide().pools[0].desired, 1);
}

#[test]
fn instance_that_never_joins_moves_demand_to_another_pool() {
    let group = GroupSeen {
        at: NOW,
        desired: 1,
        max: 9,
        instances: vec![instance("i-1", None, Tick(NOW.0 - 16 * MIN))],
        ..GroupSeen::default()
    };
    let mut scene =
        Scene::default().pool("cheap", 8, (0, 9), 10).pool("dear", 8, (0, 9), 20).driven("cheap", group);
    let grown = Some(Tick(NOW.0 - 16 * MIN));
    scene
        .scales
        .insert("cheap".into(), PoolScale { desired: 1, generation: 3, grown, ..PoolScale::default() });
    scene = scene.waits(gpus(8), 1, None);
    let decision = scene.decide();
    let (cheap, dear) = (&decision.pools[0], &decision.pools[1]);
    assert_eq!((cheap.stuck.clone(), cheap.desired, dear.desired), (vec!["i-1".to_owned()], 0, 1));
    let scale = cheap.scale.clone().expect("it changed");
    assert_eq!((scale.failures, scale.retry_at), (1, NOW.plus(RETRY_FIRST_MS)));

    // The instance still exists a second later. That is the same failure.
    scene.apply(&decision);
    let again = scene.decide();
    assert_eq!((again.pools[0].stuck.clone(), again.pools[0].scale.clone()), (vec!["i-1".to_owned()], None));
}

#[test]
fn instance_that_never_joins_counts_as_one_failure() {
    let late = vec![instance("i-1", None, Tick(NOW.0 - 16 * MIN))];
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances: late, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    let grown = Some(Tick(NOW.0 - 16 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 7, grown, ..PoolScale::default() });
    let first = scene.decide();
    assert_eq!(first.pools[0].scale.as_ref().map(|scale| scale.failures), Some(1));
    scene.apply(&first);
    scene.now = Some(NOW.plus(1_000));
    let again = scene.decide();
    assert_eq!((again.pools[0].scale.clone(), again.pools[0].stuck.clone()), (None, vec!["i-1".to_owned()]));
}

#[test]
fn instance_of_a_lost_worker_is_not_terminated_at_once() {
    let old = Tick(NOW.0 - 60 * MIN);
    let cut_off = InstanceSeen { lost: Some(Tick(NOW.0 - MIN)), ..instance("i-1", None, old) };
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances: vec![cut_off], ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group).waits(gpus(8), 1, None);
    scene.scales.insert("a".into(), PoolScale { desired: 0, generation: 7, ..PoolScale::default() });
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.desired, pool.booting, pool.stuck, pool.hold), (1, 0, vec![], None));
    scene.now = Some(NOW.plus(15 * MIN));
    scene.groups.get_mut("a").expect("a group").at = NOW.plus(15 * MIN);
    assert_eq!(scene.decide().pools[0].stuck, ["i-1"]);
}

#[test]
fn worker_that_leaves_later_is_no_failed_scale_out() {
    let instances = (1..5).map(|n| instance(&format!("i-{n}"), Some(n), Tick(0))).collect();
    let group = GroupSeen { at: NOW, desired: 4, max: 9, instances, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    for _ in 0..4 {
        scene = scene.worker("a", 8, None);
        let spec = &mut scene.workers.last_mut().expect("one").0;
        spec.labels.insert("instance_id".into(), format!("i-{}", spec.labels.len()));
    }
    let grown = Some(Tick(NOW.0 - 60 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 5, generation: 7, grown, ..PoolScale::default() });
    let pool = scene.waits(gpus(8), 1, None).decide().pools.remove(0);
    assert_eq!((pool.hold, pool.desired), (None, 5));
    assert_eq!(pool.scale.map_or(0, |scale| scale.failures), 0);
}

#[test]
fn provider_without_capacity_moves_demand_to_another_pool() {
    let group = GroupSeen { at: NOW, desired: 2, max: 9, ..GroupSeen::default() };
    let mut scene =
        Scene::default().pool("spot", 8, (0, 9), 10).pool("up", 8, (0, 9), 20).driven("spot", group);
    let grown = Some(Tick(NOW.0 - 16 * MIN));
    scene.scales.insert(
        "spot".into(),
        PoolScale { desired: 2, generation: 3, grown, failures: 2, ..PoolScale::default() },
    );
    let decision = scene.waits(gpus(8), 2, None).decide();
    assert_eq!((decision.pools[0].desired, decision.pools[1].desired), (0, 2));
    assert_eq!(
        decision.pools[0].scale.as_ref().map(|scale| scale.retry_at),
        Some(NOW.plus(4 * RETRY_FIRST_MS))
    );
}

#[test]
fn machines_of_workers_that_match_no_instance_do_not_count_as_booting() {
    let group = GroupSeen {
        at: NOW,
        desired: 1,
        max: 9,
        instances: vec![instance("i-1", None, NOW)],
        unlisted: 1,
        guests: 1,
        ..GroupSeen::default()
    };
    let scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group).worker("a", 8, None);
    let decision = scene.waits(gpus(8), 1, None).decide();
    assert_eq!((decision.pools[0].current, decision.pools[0].booting, decision.pools[0].desired), (1, 0, 2));
}

#[test]
fn instance_is_kept_while_a_worker_that_matches_none_may_use_it() {
    let old = Tick(NOW.0 - 16 * MIN);
    let instances = vec![instance("i-1", None, old), instance("i-2", None, old)];
    let group = GroupSeen { at: NOW, desired: 2, max: 9, instances, ..GroupSeen::default() };
    let none_there = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    assert_eq!(none_there.decide().pools[0].stuck, ["i-1", "i-2"]);
    let mut scene = none_there.worker("a", 8, None);
    let group = scene.groups.get_mut("a").expect("a group");
    (group.unlisted, group.guests) = (1, 1);
    let decision = scene.decide();
    assert_eq!((decision.pools[0].stuck.len(), decision.pools[0].booting), (0, 0));
    // It may still run if it is lost.
    scene.workers.clear();
    assert_eq!(scene.decide().pools[0].stuck, [""; 0]);
}

#[test]
fn instance_of_a_removed_worker_is_terminated_at_once_and_replaced() {
    let instances = vec![InstanceSeen { removed: true, ..instance("i-1", None, NOW) }];
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (1, 9), 10).driven("a", group);
    let grown = Some(Tick(NOW.0 - 5 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 7, grown, ..PoolScale::default() });
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.stuck, pool.booting, pool.desired), (vec!["i-1".to_owned()], 1, 1));
    assert_eq!((pool.unconfirmed, pool.scale, pool.hold), (1, None, None), "no failure, and one is ordered");
    // Its machine counts for the maximum until it has ended.
    scene.fleet.pools.get_mut("a").expect("a pool").max = 1;
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.stuck.len(), pool.desired, pool.scale.map(|scale| scale.failures)), (1, 0, Some(0)));
}

#[test]
fn machine_of_a_lost_worker_is_no_order() {
    let cut_off = InstanceSeen { lost: Some(NOW), ..instance("i-1", None, Tick(0)) };
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances: vec![cut_off], ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    let grown = Some(Tick(NOW.0 - 6 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 7, grown, ..PoolScale::default() });
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.booting, pool.desired, pool.reason.as_str()), (0, 0, "the current size is sufficient"));
}

#[test]
fn paused_pool_tells_when_it_orders_machines_again() {
    let refused = Some(Refusal { at: NOW, reason: "no capacity".into() });
    let group = GroupSeen { at: NOW, desired: 2, max: 9, refused, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group).waits(gpus(8), 2, None);
    let grown = Some(Tick(NOW.0 - 5_000));
    scene.scales.insert("a".into(), PoolScale { desired: 2, generation: 7, grown, ..PoolScale::default() });
    let first = scene.decide();
    assert_eq!(first.pools[0].retry_at, Some(NOW.plus(RETRY_FIRST_MS)));
    scene.apply(&first);
    scene.now = Some(NOW.plus(RETRY_FIRST_MS));
    assert_eq!(scene.decide().pools[0].retry_at, None);
}

/// The cheap pool has two of three machines for the gang, and no capacity for the third one.
#[test]
fn machines_of_a_gang_that_moved_to_another_pool_are_removed_at_once() {
    let instances: Vec<_> = (1..3).map(|n| instance(&format!("i-{n}"), Some(n), NOW)).collect();
    let refused = Some(Refusal { at: NOW, reason: "no capacity".into() });
    let cheap = GroupSeen { at: NOW, desired: 3, max: 9, instances, refused, ..GroupSeen::default() };
    let dear = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("cheap", 8, (0, 9), 10).pool("dear", 8, (0, 9), 20);
    scene = scene.driven("cheap", cheap).driven("dear", dear);
    scene = scene.worker("cheap", 8, Some(Tick(1_000))).worker("cheap", 8, Some(Tick(1_000)));
    scene.gangs.push((gpus(8), gang(3), 1));
    let grown = Some(Tick(NOW.0 - MIN));
    scene
        .scales
        .insert("cheap".into(), PoolScale { desired: 3, generation: 7, grown, ..PoolScale::default() });
    let first = scene.decide();
    assert_eq!((first.pools[0].chosen.len(), first.pools[1].desired), (0, 3));
    scene.apply(&first);
    assert!(scene.decide().pools[0].chosen.is_empty(), "the provider has not confirmed the others yet");
    let booting = (3..6).map(|n| instance(&format!("i-{n}"), None, NOW)).collect();
    let group = scene.groups.get_mut("dear").expect("a group");
    (group.desired, group.instances) = (3, booting);
    assert_eq!(scene.decide().pools[0].chosen, [WorkerId(1), WorkerId(2)]);
}

#[test]
fn tasks_without_gpus_do_not_keep_an_expensive_machine() {
    let instances = vec![instance("i-1", Some(1), Tick(0))];
    let gpu = GroupSeen { at: NOW, desired: 1, max: 9, instances, ..GroupSeen::default() };
    let cpu = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("cpu", 0, (0, 9), 1).pool("gpu", 8, (0, 9), 20);
    // A small task runs on it, and another one waits.
    scene = scene.driven("cpu", cpu).driven("gpu", gpu).worker("gpu", 8, None);
    scene = scene.waits(Resources { cpu_milli: 1_000, ..Resources::default() }, 1, None);
    let spared = |scene: &Scene| scene.decide().spared.workers;
    scene.gpus_idle.insert(1, Tick(NOW.0 - 4 * MIN));
    assert_eq!(spared(&scene), []);
    scene.gpus_idle.insert(1, Tick(NOW.0 - 5 * MIN));
    assert_eq!(spared(&scene), [(WorkerId(1), 20_000_000)]);
    assert_eq!(scene.wanted(), pairs(&[("cpu", 1), ("gpu", 1)]));
    // As soon as the small task has ended, the machine is removed.
    scene.workers[0].2 = Some(NOW);
    assert_eq!(scene.wanted(), pairs(&[("cpu", 1), ("gpu", 0)]));
    // Without capacity in the cheaper pool, the machine runs the task.
    let scale = PoolScale { generation: 3, failures: 1, retry_at: NOW.plus(MIN), ..PoolScale::default() };
    scene.scales.insert("cpu".into(), scale);
    assert_eq!(scene.wanted(), pairs(&[("cpu", 0), ("gpu", 1)]));
}

/// A pool whose workers had less memory than its template.
fn small() -> Scene {
    let group = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 4), 10).driven("a", group);
    let template = scene.fleet.pools["a"].template.clone().expect("a template");
    let worker = WorkerSpec { memory: 31 << 30, ..(*template).clone() };
    scene.fleet.offers.insert("a".into(), Offer::after(&template, None, &worker, NOW));
    scene
}

#[test]
fn machines_that_are_smaller_than_the_template_are_not_ordered_for_tasks_that_need_more() {
    let needs = |gib: u64| Resources { memory: gib << 30, ..gpus(8) };
    let less = "31 GiB of memory instead of 1 TiB";
    let decision = small().waits(needs(32), 1, None).decide();
    assert_eq!(decision.pools[0].desired, 0);
    assert_eq!(decision.unmet[0].reason, format!("pool \"a\": its machines have {less}"));
    let warning = format!(
        "its machines have {less}, so tasks that need more get none; correct `template`, or the machines"
    );
    let next = "next try a day after the last one has joined, or now with `muster pool retry a`";
    assert_eq!(decision.pools[0].warnings, [format!("{warning}; {next}")]);
    assert_eq!(small().decide().pools[0].warnings, [warning]);
    assert_eq!(small().waits(needs(31), 3, None).wanted(), pairs(&[("a", 3)]));
    // A stored offer without a pause waits for a day. Then one machine shows whether the template is right again.
    let mut later = small().waits(needs(32), 3, None);
    later.now = Some(NOW.plus(24 * 60 * MIN));
    later.groups.get_mut("a").expect("a group").at = NOW.plus(24 * 60 * MIN);
    assert_eq!(later.wanted(), pairs(&[("a", 1)]));
}

/// A pool whose instance waits in the provider's queue since then.
fn queued(since: Tick) -> Scene {
    let waits = InstanceSeen { queued: Some(since), ..instance("7", None, NOW) };
    let queue = Some("Priority".to_owned());
    let group =
        GroupSeen { at: NOW, desired: 1, max: 9, instances: vec![waits], queue, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("slurm", 8, (0, 9), 10).driven("slurm", group);
    let scale = PoolScale { desired: 1, generation: 3, grown: Some(since), ..PoolScale::default() };
    scene.scales.insert("slurm".into(), scale);
    scene
}

#[test]
fn queued_instance_is_never_late() {
    let pool = queued(Tick(NOW.0 - 600 * MIN)).waits(gpus(8), 1, None).decide().pools.remove(0);
    assert_eq!((pool.desired, pool.booting, pool.stuck, pool.scale, pool.hold), (1, 1, vec![], None, None));
    assert_eq!(pool.reason, "machines starting: 1; waiting in the provider's queue: 1 (Priority)");
    // More work gets more instances in the queue.
    let more = queued(Tick(NOW.0 - 600 * MIN)).waits(gpus(8), 3, None);
    assert_eq!(more.wanted(), pairs(&[("slurm", 3)]));
    // Without work, the instance is no longer needed.
    assert_eq!(queued(Tick(NOW.0 - 600 * MIN)).wanted(), pairs(&[("slurm", 0)]));
}

#[test]
fn queued_instance_keeps_its_place_while_another_pool_takes_its_work() {
    let short = queued(Tick(NOW.0 - 10 * MIN)).pool("cloud", 8, (0, 9), 90).waits(gpus(8), 1, None);
    assert_eq!(short.wanted(), pairs(&[("cloud", 0), ("slurm", 1)]));
    let long = queued(Tick(NOW.0 - 16 * MIN)).pool("cloud", 8, (0, 9), 90).waits(gpus(8), 1, None);
    assert_eq!(long.wanted(), pairs(&[("cloud", 1), ("slurm", 1)]));
    let mut gangs = queued(Tick(NOW.0 - 16 * MIN)).pool("cloud", 8, (0, 9), 90);
    gangs.gangs.push((gpus(8), gang(2), 1));
    assert_eq!(gangs.wanted(), pairs(&[("cloud", 2), ("slurm", 1)]));
}

#[test]
fn refused_instances_move_demand_to_another_pool_at_once() {
    let refused = Some(Refusal { at: NOW, reason: "ZONE_RESOURCE_POOL_EXHAUSTED".into() });
    let group = GroupSeen { at: NOW, desired: 2, max: 9, refused, ..GroupSeen::default() };
    let mut scene =
        Scene::default().pool("spot", 8, (0, 9), 10).pool("up", 8, (0, 9), 20).driven("spot", group);
    let asked =
        |ago| PoolScale { desired: 2, generation: 3, grown: Some(Tick(NOW.0 - ago)), ..PoolScale::default() };
    scene.scales.insert("spot".into(), asked(5_000));
    let mut scene = scene.waits(gpus(8), 2, None);
    let decision = scene.decide();
    let spot = &decision.pools[0];
    assert_eq!((spot.desired, decision.pools[1].desired), (0, 2));
    let expected = "the provider cannot create machines: ZONE_RESOURCE_POOL_EXHAUSTED; failed scale-outs: 1";
    assert_eq!(spot.hold.as_deref(), Some(expected));
    assert_eq!(spot.scale.as_ref().map(|scale| scale.retry_at), Some(NOW.plus(RETRY_FIRST_MS)));
    // The reason stays visible until the next attempt.
    scene.apply(&decision);
    scene.now = Some(NOW.plus(30_000));
    assert_eq!(scene.decide().pools[0].hold.as_deref(), Some(expected));

    // The provider was asked again after its report.
    scene.now = None;
    scene.scales.clear();
    scene.scales.insert("spot".into(), asked(0));
    assert_eq!(scene.wanted(), pairs(&[("spot", 2), ("up", 0)]));
}

/// A new leader has the stored failures, but not the provider's reason.
#[test]
fn failed_scale_out_without_a_known_reason_names_both_causes() {
    let group = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("spot", 8, (0, 9), 10).driven("spot", group);
    let failed = PoolScale { failures: 2, retry_at: NOW.plus(30_000), ..PoolScale::default() };
    scene.scales.insert("spot".into(), failed);
    let decision = scene.waits(gpus(8), 2, None).decide();
    let expected = "new machines were not created or did not join; failed scale-outs: 2";
    assert_eq!(decision.pools[0].hold.as_deref(), Some(expected));
}

/// The provider itself tries to replace an instance that was reclaimed. The last scale-out was long
/// ago.
#[test]
fn refused_replacement_moves_demand_to_another_pool() {
    let refused = Some(Refusal { at: NOW, reason: "no capacity".into() });
    let instances = vec![instance("i-1", Some(1), Tick(0))];
    let group = GroupSeen { at: NOW, desired: 2, max: 9, instances, refused, ..GroupSeen::default() };
    let mut scene =
        Scene::default().pool("spot", 8, (0, 9), 10).pool("up", 8, (0, 9), 20).driven("spot", group);
    scene = scene.worker("spot", 8, None).waits(gpus(8), 1, None);
    scene.workers[0].0.labels.insert("instance_id".into(), "i-1".into());
    let scale = PoolScale { desired: 2, generation: 3, grown: Some(Tick(MIN)), ..PoolScale::default() };
    scene.scales.insert("spot".into(), scale);
    assert_eq!(scene.wanted(), pairs(&[("spot", 1), ("up", 1)]));
}

#[test]
fn scale_in_keeps_the_minimum_of_the_providers_group() {
    let long_ago = Some(Tick(0));
    let instances = (1..4).map(|n| instance(&format!("i-{n}"), Some(n), Tick(0))).collect();
    let group = GroupSeen { at: NOW, desired: 3, min: 2, max: 9, instances, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    for n in 1..4 {
        scene = scene.worker("a", 8, long_ago);
        scene.workers[n - 1].0.labels.insert("instance_id".into(), format!("i-{n}"));
    }
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.chosen, pool.desired), (vec![WorkerId(1)], 2));
    // The pool's own maximum is lower: no instance below the group's minimum can be terminated.
    scene.fleet.pools.get_mut("a").expect("a pool").max = 1;
    assert_eq!(scene.decide().pools[0].chosen, [WorkerId(1)]);
}

#[test]
fn booting_instances_of_the_minimum_are_kept_after_the_cooldown() {
    let instances = vec![instance("i-1", None, Tick(NOW.0 - 6 * MIN))];
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (1, 9), 10).driven("a", group);
    let grown = Some(Tick(NOW.0 - 6 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 7, grown, ..PoolScale::default() });
    assert_eq!(scene.wanted(), pairs(&[("a", 1)]));
}

#[test]
fn provider_that_does_not_answer_moves_demand_to_another_pool() {
    let old = GroupSeen { at: Tick(NOW.0 - 3 * MIN), max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).pool("b", 8, (0, 9), 30).driven("a", old);
    let ordered =
        |ago| PoolScale { desired: 1, generation: 3, grown: Some(Tick(NOW.0 - ago)), ..PoolScale::default() };
    scene.scales.insert("a".into(), ordered(3 * MIN));
    scene = scene.waits(gpus(8), 1, None);
    let decision = scene.decide();
    assert_eq!((decision.pools[0].unconfirmed, decision.pools[1].desired), (1, 0));
    assert_eq!(decision.pools[0].reason, "machines ordered, not confirmed by the provider: 1");
    // All requests have failed for more than a minute, since the begin of the first one.
    for (ago, elsewhere) in [(MIN, 0), (MIN + 1, 1)] {
        let trouble = Trouble { since: Tick(NOW.0 - ago), reason: "failed: no answer".into(), hint: "" };
        scene.troubles.insert("a".into(), trouble);
        assert_eq!(scene.wanted(), pairs(&[("a", 1), ("b", elsewhere)]));
    }
    // Without a known failure, the boot timeout applies.
    scene.troubles.clear();
    scene.scales.insert("a".into(), ordered(16 * MIN));
    assert_eq!(scene.wanted(), pairs(&[("a", 1), ("b", 1)]));
}

/// The provider describes its group, but orders time out.
#[test]
fn order_that_fails_for_long_is_withdrawn() {
    let group = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).pool("b", 8, (0, 9), 30).driven("a", group);
    let grown = Some(Tick(NOW.0 - 2 * MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 1, generation: 3, grown, ..PoolScale::default() });
    scene = scene.waits(gpus(8), 1, None);
    assert_eq!(scene.wanted(), pairs(&[("a", 1), ("b", 0)]));
    let trouble = Trouble { since: Tick(NOW.0 - 2 * MIN), reason: "failed: no answer".into(), hint: "" };
    scene.troubles.insert("a".into(), trouble);
    let decision = scene.decide();
    assert_eq!((decision.pools[0].desired, decision.pools[1].desired), (0, 1));
    let expected = "the provider failed: no answer; failed scale-outs: 1";
    assert_eq!(decision.pools[0].hold.as_deref(), Some(expected));
}

#[test]
fn machines_that_still_run_count_for_the_maximum() {
    let instances = (1..5).map(|n| instance(&format!("i-{n}"), Some(n), Tick(0))).collect();
    let group = GroupSeen { at: NOW, desired: 4, max: 9, instances, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 4), 10).driven("a", group).waits(gpus(8), 2, None);
    for n in 1..5 {
        scene = scene.worker("a", 8, None);
        scene.workers[n - 1].0.labels.insert("instance_id".into(), format!("i-{n}"));
    }
    let grown = Some(Tick(NOW.0 - MIN));
    scene.scales.insert("a".into(), PoolScale { desired: 4, generation: 3, grown, ..PoolScale::default() });
    // A worker has a preemption notice.
    scene.workers[3].1 = MachineState::Leaving;
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.current, pool.booting, pool.desired), (3, 0, 3));
    let expected = "max of 4 reached; machines that take no tasks: 1";
    assert_eq!(pool.hold.as_deref(), Some(expected));
    // The provider terminates the machine itself, and does not count it any more.
    scene.groups.get_mut("a").expect("a group").instances[3].going = true;
    assert_eq!(scene.wanted(), pairs(&[("a", 4)]));
}

#[test]
fn worker_without_an_instance_id_is_not_removed() {
    let instances = vec![instance("i-1", None, Tick(0))];
    let group = GroupSeen { at: NOW, desired: 1, max: 9, instances, ..GroupSeen::default() };
    let mut scene =
        Scene::default().pool("a", 8, (0, 9), 10).driven("a", group).worker("a", 8, Some(Tick(0)));
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.chosen, pool.desired), (vec![], 1));
    scene.workers[0].0.labels.insert("instance_id".into(), "i-1".into());
    scene.groups.get_mut("a").expect("a group").instances[0].worker = Some(WorkerId(1));
    assert_eq!(scene.decide().pools[0].chosen, [WorkerId(1)]);
}

#[test]
fn joining_machine_ends_the_delay_after_failures() {
    let group = GroupSeen { at: NOW, max: 9, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group).waits(gpus(8), 1, None);
    let scale = PoolScale { generation: 3, failures: 2, retry_at: NOW.plus(MIN), ..PoolScale::default() };
    scene.scales.insert("a".into(), scale);
    assert_eq!(scene.wanted(), pairs(&[("a", 0)]));
    scene.joined.insert("a".into());
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.desired, pool.scale.map(|scale| scale.failures)), (1, Some(0)));
}

#[test]
fn warnings_of_the_provider_are_part_of_the_decision() {
    let warnings = vec!["AWS balances the zones".to_owned()];
    let group = GroupSeen { at: NOW, max: 9, warnings: warnings.clone(), ..GroupSeen::default() };
    let scene = Scene::default().pool("a", 8, (0, 9), 10).driven("a", group);
    assert_eq!(scene.decide().pools[0].warnings, warnings);
}
