//! Tests of headroom and consolidation.

use super::decide_test::{MIN, NOW, Scene, gpus, pairs};
use super::provider_test::instance;
use super::*;
use crate::{BusyMachines, MovableTask, MoveTerms, Replacement};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::time::Tick;
use muster_model::workers::fleet::{PoolSavings, PoolScale, PoolSpec};

/// The pools `large` with 8 GPUs and `small` with one, at the same price for each GPU.
fn scene(savings: PoolSavings) -> Scene {
    let group = GroupSeen { at: NOW, max: 99, ..GroupSeen::default() };
    let mut scene = Scene::default().pool("large", 8, (0, 9), 24).pool("small", 1, (0, 9), 3);
    scene.savings.pools = ["large", "small"].map(|pool| (pool.to_owned(), savings)).into();
    scene.driven("large", group.clone()).driven("small", group)
}

fn join(mut scene: Scene, pool: &str, idle_since: Option<Tick>) -> Scene {
    let id = scene.workers.len() as u64 + 1;
    let group = scene.groups.get_mut(pool).expect("a pool");
    group.instances.push(instance(&format!("i-{id}"), Some(id), Tick(0)));
    scene.worker(pool, if pool == "large" { 8 } else { 1 }, idle_since)
}

fn spec<'a>(scene: &'a mut Scene, pool: &str) -> &'a mut PoolSpec {
    scene.fleet.pools.get_mut(pool).expect("a pool")
}

/// A large machine with this number of tasks, each with one GPU, that have run for five minutes.
fn busy(tasks: usize) -> Scene {
    let savings = PoolSavings { consolidate_after_ms: Some(5 * MIN), ..PoolSavings::default() };
    let mut scene = join(scene(savings), "large", None);
    let task = |token: usize| MovableTask {
        token: Token(token as u64),
        started: Tick(NOW.0 - 5 * MIN),
        resources: Box::leak(Box::new(gpus(1))),
        constraints: &[],
        seats: 1,
        save_in_ms: 0,
        terms: None,
    };
    let tasks = Ok((1..=tasks).map(task).collect());
    scene.savings.busy.push(BusyMachines { workers: vec![WorkerId(1)], tasks });
    scene.workers[0].0.name = "a".to_owned();
    scene
}

#[test]
fn machine_is_replaced_when_cheaper_ones_for_all_its_tasks_have_joined() {
    let scene = busy(2);
    let decision = scene.decide();
    assert_eq!(decision.pools[1].reason, "2 x 1xH100: to replace machines that cost more");
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 2)]));
    assert_eq!(decision.pools[0].not_consolidated, ["a: the cheaper machines are not ready yet"]);
    let scene = join(scene, "small", Some(Tick(0)));
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 2)]), "the idle machine stays");
    assert!(scene.decide().pools[1].reason.ends_with("; machines for tasks that move here: 1"));
    let scene = join(scene, "small", Some(Tick(0)));
    let large = &scene.decide().pools[0];
    let tokens = vec![Token(1), Token(2)];
    let replacement =
        Replacement { workers: vec![WorkerId(1)], tokens, pool: "small".to_owned(), machines: 2 };
    assert_eq!(large.replacements, [replacement]);
    assert!(large.not_consolidated.is_empty());
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 2)]), "it stays until its tasks have moved");
}

#[test]
fn machines_that_are_ordered_for_the_min_also_take_the_tasks_that_move() {
    for (min, machines) in [(1, 2), (2, 2), (3, 3)] {
        let mut scene = busy(2);
        spec(&mut scene, "small").min = min;
        assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", machines)]), "min {min}");
    }
    // One machine is idle, one boots, and three are ordered.
    let mut scene = join(busy(3), "small", Some(Tick(0)));
    let small = scene.groups.get_mut("small").expect("a pool");
    small.instances.push(instance("i-booting", None, NOW));
    small.desired = 2;
    scene.scales.insert("small".into(), PoolScale { desired: 2, generation: 1, ..PoolScale::default() });
    spec(&mut scene, "small").min = 5;
    assert_eq!(scene.decide().pools[1].reason, "below the min of 5; machines for tasks that move here: 3");
}

/// A task that only moves with `--moves on`, and restarts within 2 minutes.
fn judged(gain_ms: u64, save_in_ms: u64) -> Scene {
    let mut scene = busy(1);
    let task = &mut scene.savings.busy[0].tasks.as_mut().expect("movable")[0];
    let common: &TaskCommon = Box::leak(Box::default());
    task.terms = Some(MoveTerms { common, restart_ms: 2 * MIN, kept_price: 0, gain_ms });
    task.save_in_ms = save_in_ms;
    spec(&mut scene, "small").micro_usd_per_hour = Some(12_000_000);
    scene
}

#[test]
fn move_is_ordered_only_if_it_saves_more_than_it_costs() {
    // It saves 12 USD an hour, and costs 12 USD an hour for two boots and a restart: 8 minutes. The way back from
    // a spot machine costs 24 USD an hour for a boot and a restart: 10 minutes more.
    for (is_spot, minutes, machines) in [(false, 8, 0), (false, 9, 1), (true, 18, 0), (true, 19, 1)] {
        let mut scene = judged(minutes * MIN, 0);
        spec(&mut scene, "small").spot = is_spot;
        assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", machines)]), "{is_spot}, {minutes}");
    }
}

#[test]
fn cheaper_machine_is_ordered_two_boots_before_the_next_save() {
    assert_eq!(judged(60 * MIN, 6 * MIN + 1).wanted(), pairs(&[("large", 1), ("small", 0)]));
    assert_eq!(judged(60 * MIN, 6 * MIN).wanted(), pairs(&[("large", 1), ("small", 1)]));
}

#[test]
fn task_does_not_move_to_another_gpu_model_for_its_price() {
    let mut scene = judged(60 * MIN, 0);
    spec(&mut scene, "small").template.as_mut().expect("given").devices[0].model = "L4".to_owned();
    let expected = ["a: the cheaper machines have another GPU model, or less GPU memory"];
    assert_eq!(scene.decide().pools[0].not_consolidated, expected);
}

#[test]
fn part_of_the_cheaper_machines_is_not_kept_after_a_failed_order() {
    let mut scene = join(busy(2), "small", Some(Tick(0)));
    let failed =
        PoolScale { desired: 1, generation: 1, failures: 1, retry_at: NOW.plus(MIN), ..PoolScale::default() };
    scene.scales.insert("small".into(), failed);
    assert_eq!(scene.decide().pools[0].stranded, [Token(1), Token(2)]);
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 0)]));
}

#[test]
fn replaced_machine_is_removed_without_a_cooldown() {
    let mut scene = join(scene(PoolSavings::default()), "large", Some(NOW));
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 0)]));
    scene.savings.replaced.insert(WorkerId(1));
    assert_eq!(scene.wanted(), pairs(&[("large", 0), ("small", 0)]));
    assert_eq!(scene.decide().pools[0].reason, "tasks have moved to cheaper machines");
}

#[test]
fn tasks_stay_if_a_setting_or_a_limit_forbids_the_move() {
    type Change = fn(&mut Scene);
    let changes: [(Change, &str); 10] = [
        (|scene| scene.savings.pools.clear(), ""),
        (|scene| scene.now = Some(Tick(NOW.0 - 1)), "`consolidate_after`"),
        (|scene| spec(scene, "large").min = 1, "`min`"),
        (|scene| spec(scene, "large").micro_usd_per_hour = None, "no price"),
        (|scene| spec(scene, "small").max = 1, "cannot add"),
        (|scene| spec(scene, "small").micro_usd_per_hour = None, "cost at least 10 % less"),
        (|scene| spec(scene, "small").micro_usd_per_hour = Some(11_000_000), "would not save"),
        (|scene| spec(scene, "small").template.as_mut().expect("given").devices.clear(), "do not fit"),
        (|scene| scene.fleet.limits.micro_usd_per_hour = Some(27_000_000), "cannot add"),
        (|scene| scene.savings.busy[0].tasks = Err("a gang"), "a: a gang"),
    ];
    for (n, (change, why)) in changes.into_iter().enumerate() {
        let mut scene = busy(2);
        change(&mut scene);
        assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 0)]), "change {n}");
        let said = scene.decide().pools[0].not_consolidated.concat();
        assert!(said.contains(why) && said.is_empty() == why.is_empty(), "change {n}: {said}");
    }
    assert_eq!(busy(8).wanted(), pairs(&[("large", 1), ("small", 0)]), "a full machine");
}

#[test]
fn workers_that_stay_for_the_same_reason_share_a_line() {
    let mut scene = busy(8);
    for (id, name) in (2..).zip(["b", "c", "d", "e", "f"]) {
        scene = join(scene, "large", None);
        scene.workers.last_mut().expect("it has joined").0.name = name.to_owned();
        scene.savings.busy.push(BusyMachines { workers: vec![WorkerId(id)], tasks: Err("a task is a gang") });
    }
    let expected =
        ["b, c, d and 2 more: a task is a gang", "a: cheaper machines for all tasks would not save 10 %"];
    assert_eq!(scene.decide().pools[0].not_consolidated, expected);
}

#[test]
fn tasks_do_not_move_within_the_cooldown_after_a_scale_out() {
    let mut scene = join(busy(1), "small", Some(Tick(0)));
    let grown = Some(Tick(NOW.0 - MIN));
    scene
        .scales
        .insert("large".into(), PoolScale { desired: 1, generation: 1, grown, ..PoolScale::default() });
    assert_eq!(scene.wanted(), pairs(&[("large", 1), ("small", 0)]), "no machine idles until its end");
    let expected = ["a: the last scale-out was within `scale_in_cooldown`"];
    assert_eq!(scene.decide().pools[0].not_consolidated, expected);
}

#[test]
fn headroom_follows_the_recent_starts_in_the_smallest_machines() {
    let mut scene = scene(PoolSavings { headroom_milli: 1_000, ..PoolSavings::default() });
    assert_eq!(scene.wanted(), pairs(&[("large", 0), ("small", 0)]));
    // 40 starts in half an hour are 4 during a boot: two GPUs are ordered, and up to four stay.
    let like = spec(&mut scene, "large").template.clone().expect("a template");
    scene.savings.starts.advance(NOW);
    (0..40).for_each(|_| scene.savings.starts.add(&like));
    assert_eq!(scene.decide().pools[1].reason, "2 x 1xH100: headroom");
    for pool in ["large", "small", "small", "small", "small", "small"] {
        scene = join(scene, pool, Some(Tick(0)));
    }
    assert_eq!(scene.wanted(), pairs(&[("large", 0), ("small", 4)]));
    let small = &scene.decide().pools[1];
    assert_eq!(small.reason, "scale-in after 300 s of idle time; machines for headroom: 4");
    assert_eq!(small.headroom, 4);
    scene.savings.starts.advance(NOW.plus(180 * MIN));
    assert_eq!(scene.wanted(), pairs(&[("large", 0), ("small", 0)]));
}

#[test]
fn headroom_is_named_beside_the_jobs_as_far_as_it_is_ordered() {
    let savings = PoolSavings { headroom_milli: 1_000, ..PoolSavings::default() };
    let mut scene = scene(savings).waits(gpus(1), 1, None);
    let like = spec(&mut scene, "small").template.clone().expect("a template");
    (0..40).for_each(|_| scene.savings.starts.add(&like));
    assert_eq!(scene.decide().pools[1].reason, "3 x 1xH100: 1 job; machines for headroom: 2");
    spec(&mut scene, "small").timing.step_max = 2;
    assert_eq!(scene.decide().pools[1].reason, "2 x 1xH100: 1 job; machines for headroom: 1");
}
