//! Tests of scaling decisions for small fleets. Each compares the complete decision.

use super::*;
use crate::queues::waiting::READS_NO_PACKS;
use crate::{Kept, ReservationSet, Waiting};
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::gang::Gang;
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, PoolScale, PoolSpec, PoolTiming};
use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources};
use muster_model::workers::worker::{Device, WorkerSpec};
use muster_state::Unit;
use proptest::prelude::*;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const MIN: u64 = 60_000;
pub(super) const NOW: Tick = Tick(1_000 * MIN);

fn machine(pool: &str, gpus: usize) -> WorkerSpec {
    let device = |n| Device {
        uuid: format!("{pool}-{n}"),
        model: "H100".into(),
        memory: 80 << 30,
        ..Device::default()
    };
    WorkerSpec {
        pool: pool.into(),
        cpu_milli: 96_000,
        memory: 1 << 40,
        disk: 1 << 40,
        devices: (0..gpus).map(device).collect(),
        ..WorkerSpec::default()
    }
}

pub(crate) fn gpus(count: u32) -> Resources {
    let gpus = GpuRequest { amount: GpuAmount::Whole(count), ..GpuRequest::default() };
    Resources { gpus: Some(gpus), ..Resources::default() }
}

/// A fleet with its existing workers and waiting tasks.
#[derive(Default)]
pub(crate) struct Scene {
    pub fleet: Fleet,
    pub scales: BTreeMap<String, PoolScale>,
    pub groups: BTreeMap<String, GroupSeen>,
    pub workers: Vec<(WorkerSpec, MachineState, Option<Tick>)>,
    /// For a worker: when it is free, and how much work is at risk.
    busy: BTreeMap<u64, (Option<Tick>, u64)>,
    /// For a worker: since when its GPUs are idle.
    pub gpus_idle: BTreeMap<u64, Tick>,
    /// For a worker: its quarantined GPUs.
    out: BTreeMap<u64, Vec<u16>>,
    /// The reservations of all workers, and those that do not admit the waiting tasks.
    reservations: ReservationSet,
    refused_by: ReservationSet,
    /// The user that owns all workers, and that of the waiting tasks.
    owner: Option<&'static str>,
    user: Option<&'static str>,
    images: BTreeMap<u64, String>,
    waiting: Vec<(Resources, u64, Option<u64>)>,
    pub gangs: Vec<(Resources, Gang, u64)>,
    /// Pools in which a machine joined.
    pub joined: BTreeSet<String>,
    pub troubles: BTreeMap<String, Trouble>,
    pub now: Option<Tick>,
    pub savings: Savings<'static>,
}

impl Scene {
    pub fn pool(mut self, name: &str, gpus: usize, (min, max): (u32, u32), usd: u64) -> Self {
        let spec = PoolSpec {
            min,
            max,
            micro_usd_per_hour: Some(usd * 1_000_000),
            template: Some(Box::new(machine(name, gpus))),
            ..PoolSpec::default()
        };
        self.fleet.pools.insert(name.into(), spec);
        self
    }

    pub fn driven(mut self, name: &str, group: GroupSeen) -> Self {
        self.fleet.pools.get_mut(name).expect("a pool").driven = true;
        self.groups.insert(name.into(), group);
        self
    }

    /// Adds a worker that is idle since then. `None` for a busy worker.
    pub fn worker(mut self, pool: &str, gpus: usize, idle_since: Option<Tick>) -> Self {
        self.workers.push((machine(pool, gpus), MachineState::Ready, idle_since));
        self
    }

    pub fn waits(mut self, resources: Resources, count: u64, run_ms: Option<u64>) -> Self {
        self.waiting.push((resources, count, run_ms));
        self
    }

    pub fn decide(&self) -> Decision {
        let machines = (1..).zip(&self.workers).map(|(id, (spec, state, idle_since))| Machine {
            id: WorkerId(id),
            kind: kind(spec),
            spec,
            gpus_out: self.out.get(&id).cloned().unwrap_or_default(),
            reservations: self.reservations,
            owner: self.owner,
            is_broken: self.out.get(&id).is_some_and(|out| out.len() == spec.devices.len()),
            state: *state,
            leaves: false,
            idle_since: *idle_since,
            gpus_idle_since: self.gpus_idle.get(&id).copied(),
            at_risk_ms: self.busy.get(&id).map_or(0, |busy| busy.1),
            free_at: self.busy.get(&id).and_then(|busy| busy.0),
            joined: Tick(id),
            image: self.images.get(&id).map(String::as_str),
        });
        let mut all: Vec<Waiting<'_>> = Vec::new();
        for (n, (resources, count, run_ms)) in (1..).zip(&self.waiting) {
            all.push(waiting(n, resources, None, *count, *run_ms));
        }
        for (n, (resources, gang, count)) in (101..).zip(&self.gangs) {
            all.push(waiting(n, resources, Some(gang), *count, None));
        }
        for waiting in &mut all {
            waiting.refused_by = self.refused_by;
            waiting.user = self.user;
        }
        decide(&Situation {
            now: self.now.unwrap_or(NOW),
            fleet: &self.fleet,
            scales: &self.scales,
            machines: machines.collect(),
            waiting: all,
            kept: Kept::default(),
            groups: self.groups.clone(),
            boots: BTreeMap::new(),
            joined: self.joined.clone(),
            completed: BTreeMap::new(),
            troubles: self.troubles.clone(),
            savings: self.savings.clone(),
        })
    }

    pub fn wanted(&self) -> Vec<(String, u32)> {
        self.decide().pools.into_iter().map(|pool| (pool.pool, pool.desired)).collect()
    }

    /// Stores a decision as if it were applied.
    pub fn apply(&mut self, decision: &Decision) {
        for pool in &decision.pools {
            if let Some(scale) = &pool.scale {
                let generation = self.scales.get(&pool.pool).map_or(1, |scale| scale.generation + 1);
                self.scales.insert(pool.pool.clone(), PoolScale { generation, ..scale.clone() });
            }
        }
    }
}

fn waiting<'a>(
    n: u64,
    resources: &'a Resources,
    gang: Option<&'a Gang>,
    count: u64,
    run_ms: Option<u64>,
) -> Waiting<'a> {
    let (job, task, constraints) = (JobId(n), TaskNo(0), Cow::Owned(Vec::new()));
    Waiting {
        job,
        task,
        resources,
        constraints,
        avoids_spot: false,
        gang,
        count,
        run_ms,
        since: NOW,
        refused_by: 0,
        user: None,
        unit: Unit::Index(IndexRef::new(job, task, 0)),
        places: Vec::new(),
    }
}

pub(super) fn gang(ranks: u32) -> Gang {
    Gang { min: ranks, max: ranks, ..Gang::default() }
}

pub(super) fn pairs(wanted: &[(&str, u32)]) -> Vec<(String, u32)> {
    wanted.iter().map(|(pool, n)| ((*pool).to_owned(), *n)).collect()
}

#[test]
fn worker_that_reads_no_packs_is_replaced_and_adds_no_machine() {
    for (reservations, idle_since, wanted) in
        [(0, Tick(0), 1), (READS_NO_PACKS, NOW, 1), (READS_NO_PACKS, Tick(0), 0)]
    {
        let scene = Scene { reservations, ..Scene::default() }.pool("a", 8, (0, 9), 10);
        let scene = scene.worker("a", 8, Some(idle_since)).waits(gpus(8), 1, None);
        assert_eq!(scene.wanted(), pairs(&[("a", wanted)]));
    }
}

#[test]
fn scale_out_orders_all_instances_of_a_gang() {
    let mut scene = Scene::default().pool("h100", 8, (0, 64), 20);
    scene.gangs.push((gpus(8), gang(2), 1));
    let decision = scene.decide();
    assert_eq!((decision.pools[0].desired, decision.pools[0].reason.as_str()), (2, "2 x 8xH100: 1 job"));
    assert_eq!((decision.pools[0].jobs.clone(), decision.unmet), (vec![JobId(101)], vec![]));
}

#[test]
fn scale_out_orders_nothing_for_a_gang_that_does_not_fit() {
    let mut scene = Scene::default().pool("a", 8, (0, 3), 1).pool("b", 8, (0, 3), 1);
    scene.gangs.push((gpus(8), gang(4), 1));
    let decision = scene.decide();
    assert_eq!(decision.pools.iter().map(|pool| pool.desired).sum::<u32>(), 0);
    let unmet = &decision.unmet[0];
    assert_eq!((unmet.job, unmet.count), (JobId(101), 1));
    assert!(
        unmet.reason.contains(r#"pool "a": a gang needs 4 workers, but the pool's `max` is 3"#),
        "{}",
        unmet.reason
    );
}

#[test]
fn scale_out_uses_idle_and_booting_instances_for_gangs() {
    let mut scene = Scene::default().pool("h100", 8, (0, 64), 20).worker("h100", 8, Some(NOW));
    scene.gangs.push((gpus(8), gang(4), 1));
    let decision = scene.decide();
    assert_eq!(decision.pools[0].desired, 4);
    scene.apply(&decision);
    let again = scene.decide();
    assert_eq!(
        (again.pools[0].desired, again.pools[0].booting, again.pools[0].scale.clone()),
        (4, 3, None),
        "not twice"
    );
}

#[test]
fn scale_out_counts_a_reserved_worker_only_for_tasks_that_may_use_it() {
    for (refused_by, added) in [(0b01, 1), (0b10, 0)] {
        let scene = || {
            let scene = Scene { reservations: 0b01, refused_by, ..Scene::default() };
            scene.pool("h100", 8, (0, 64), 20).worker("h100", 8, Some(NOW))
        };
        assert_eq!(scene().waits(gpus(8), 1, None).wanted(), pairs(&[("h100", 1 + added)]));
        let mut with_gang = scene();
        with_gang.gangs.push((gpus(8), gang(2), 1));
        assert_eq!(with_gang.wanted(), pairs(&[("h100", 2 + added)]));
    }
}

#[test]
fn scale_out_counts_the_worker_of_a_user_only_for_that_user() {
    for (user, added) in [("ann", 0), ("bob", 1)] {
        let scene = Scene { owner: Some("ann"), user: Some(user), ..Scene::default() };
        let scene = scene.pool("h100", 8, (0, 64), 20).worker("h100", 8, Some(NOW));
        assert_eq!(scene.waits(gpus(8), 1, None).wanted(), pairs(&[("h100", 1 + added)]), "{user}");
    }
}

#[test]
fn scale_out_prefers_the_lowest_cost_per_task() {
    // 20 tasks with one GPU: two instances of eight GPUs (20 USD) and one of four GPUs (8 USD each,
    // or 2 per GPU), or only instances of four.
    let scene =
        Scene::default().pool("four", 4, (0, 2), 8).pool("eight", 8, (0, 9), 20).waits(gpus(1), 20, None);
    assert_eq!(scene.wanted(), pairs(&[("eight", 2), ("four", 2)]));
    let remainder =
        Scene::default().pool("one", 1, (0, 9), 4).pool("eight", 8, (0, 9), 20).waits(gpus(1), 10, None);
    assert_eq!(remainder.wanted(), pairs(&[("eight", 1), ("one", 2)]));
}

/// An idle worker whose GPUs are quarantined as listed, in a pool of at most three machines with
/// eight GPUs.
fn partly_quarantined(out: &[u16]) -> Scene {
    let mut scene = Scene::default().pool("a", 8, (0, 3), 20).worker("a", 8, Some(NOW));
    scene.out.insert(1, out.to_vec());
    scene
}

#[test]
fn quarantined_gpus_are_no_capacity_for_waiting_tasks() {
    let fraction = GpuRequest { amount: GpuAmount::Fraction(500), ..GpuRequest::default() };
    let half = Resources { gpus: Some(fraction), ..Resources::default() };
    for (out, resources, count, wanted) in [
        (&[][..], gpus(8), 1, 1),
        (&[3], gpus(8), 1, 2),
        (&[3], gpus(7), 1, 1),
        (&[3], gpus(1), 7, 1),
        (&[3], gpus(1), 8, 2),
        (&[0, 1, 2, 3, 4, 5, 6], half.clone(), 2, 1),
        (&[0, 1, 2, 3, 4, 5, 6], half, 3, 2),
    ] {
        let scene = partly_quarantined(out).waits(resources, count, None);
        assert_eq!(scene.wanted(), pairs(&[("a", wanted)]), "{out:?} {count}");
    }
    // The same for a gang, and for a busy worker that is free soon.
    let mut scene = partly_quarantined(&[7]).worker("a", 8, Some(NOW));
    scene.gangs.push((gpus(8), gang(2), 1));
    assert_eq!(scene.wanted(), pairs(&[("a", 3)]));
    let mut scene = partly_quarantined(&[7]).waits(gpus(8), 1, None);
    (scene.workers[0].2, scene.busy) = (None, BTreeMap::from([(1, (Some(NOW.plus(MIN)), 0))]));
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
}

#[test]
fn quarantined_mig_instances_are_no_capacity_for_waiting_tasks() {
    let mut scene = partly_quarantined(&[0]);
    let template = scene.fleet.pools.get_mut("a").and_then(|pool| pool.template.as_deref_mut());
    let specs = [&mut scene.workers[0].0, template.expect("a template")];
    specs.into_iter().flat_map(|spec| &mut spec.devices).for_each(|d| d.mig = Some("1g.10gb".into()));
    let request = GpuRequest { amount: GpuAmount::Mig("1g.10gb".into(), 1), ..GpuRequest::default() };
    let one = Resources { gpus: Some(request), ..Resources::default() };
    let scene = scene.waits(one, 8, None);
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
}

#[test]
fn scale_in_removes_workers_with_quarantined_gpus_first() {
    let long_ago = Some(Tick(0));
    let mut scene = Scene::default().pool("a", 8, (1, 3), 20);
    scene = scene.worker("a", 8, long_ago).worker("a", 8, long_ago).worker("a", 8, long_ago);
    scene.out.insert(3, vec![5]);
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.chosen, pool.desired), (vec![WorkerId(3), WorkerId(1)], 1));
    // A task needs a whole worker, so one without a quarantined GPU stays.
    let pool = scene.waits(gpus(8), 1, None).decide().pools.remove(0);
    assert_eq!((pool.chosen, pool.desired), (vec![WorkerId(3), WorkerId(1)], 1));
    assert_eq!(pool.reason, "scale-in after 300 s of idle time; quarantined GPUs: 1");
}

#[test]
fn worker_without_a_usable_gpu_does_not_count_for_the_minimum() {
    let mut scene = Scene::default().pool("a", 1, (1, 2), 20).worker("a", 1, Some(Tick(0)));
    scene.out.insert(1, vec![0]);
    let first = scene.decide();
    assert_eq!((first.pools[0].desired, first.pools[0].chosen.len()), (2, 0));
    scene.apply(&first);
    // The ordered machine is kept until it joins, even after the cooldown.
    scene.now = Some(NOW.plus(6 * MIN));
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
    let pool = scene.worker("a", 1, Some(Tick(0))).decide().pools.remove(0);
    assert_eq!((pool.chosen, pool.desired), (vec![WorkerId(1)], 1));
}

#[test]
fn unmet_demand_is_reported_with_its_reason() {
    let scene = Scene::default().pool("four", 4, (0, 2), 8).waits(gpus(8), 1, None);
    let decision = scene.decide();
    let reason = "no pool has suitable workers".to_owned();
    assert_eq!(
        decision.unmet,
        [Unmet { job: JobId(1), task: TaskNo(0), name: String::new(), count: 1, reason }]
    );
}

#[test]
fn scale_out_respects_price_limit_and_quotas() {
    let mut scene = Scene::default().pool("a", 8, (0, 9), 20).waits(gpus(8), 5, None);
    scene.fleet.limits.micro_usd_per_hour = Some(45_000_000);
    let decision = scene.decide();
    assert_eq!((decision.pools[0].desired, decision.unmet[0].count), (2, 3));
    assert!(decision.unmet[0].reason.contains("max_usd_per_hour"), "{:?}", decision.unmet);
    scene.fleet.limits.micro_usd_per_hour = None;
    scene.fleet.limits.quotas.insert("eu".into(), 24);
    scene.fleet.pools.get_mut("a").expect("a pool").quota = Some("eu".into());
    assert_eq!(scene.wanted(), pairs(&[("a", 3)]));
}

#[test]
fn scale_out_waits_for_workers_that_are_free_soon() {
    let mut scene =
        Scene::default().pool("a", 8, (0, 9), 20).worker("a", 8, None).waits(gpus(8), 1, Some(30 * MIN));
    scene.busy.insert(1, (Some(NOW.plus(2 * MIN)), 0));
    assert_eq!(scene.wanted(), pairs(&[("a", 1)]));
    scene.busy.insert(1, (Some(NOW.plus(20 * MIN)), 0));
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
    scene.fleet.pools.get_mut("a").expect("a pool").timing.patience_ms = 30 * MIN;
    assert_eq!(scene.wanted(), pairs(&[("a", 1)]), "worth a wait of half an hour");
    // It is unknown when the worker is free.
    scene.busy.insert(1, (None, 0));
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
}

#[test]
fn reason_of_an_unchanged_pool_tells_where_waiting_tasks_can_start() {
    let scene = Scene::default().pool("a", 8, (0, 9), 20).worker("a", 8, Some(NOW));
    assert_eq!(scene.decide().pools[0].reason, "the current size is sufficient");
    let scene = scene.waits(gpus(8), 1, None);
    let expected = "waiting tasks can start on existing workers within 3 min";
    assert_eq!(scene.decide().pools[0].reason, expected);
    let scene = scene.pool("b", 8, (0, 9), 10).waits(gpus(8), 1, None);
    let expected = "existing workers or other pools can take the waiting tasks";
    assert_eq!(scene.decide().pools[0].reason, expected);
}

#[test]
fn scale_out_counts_consecutive_short_tasks() {
    // Booting takes 3 min: enough for 18 consecutive tasks of 10 s on each of 8 GPUs.
    let scene = Scene::default().pool("a", 8, (0, 99), 20);
    assert_eq!(scene.waits(gpus(1), 288, Some(10_000)).wanted(), pairs(&[("a", 2)]));
}

#[test]
fn desired_capacity_stays_between_min_and_max() {
    let scene = Scene::default().pool("a", 8, (2, 3), 20);
    assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
    assert_eq!(scene.waits(gpus(8), 9, None).wanted(), pairs(&[("a", 3)]));
}

#[test]
fn scale_in_removes_only_workers_idle_for_the_cooldown() {
    let long_ago = Some(Tick(NOW.0 - 6 * MIN));
    let mut scene = Scene::default().pool("a", 8, (0, 9), 20);
    scene = scene
        .worker("a", 8, long_ago)
        .worker("a", 8, Some(Tick(NOW.0 - MIN)))
        .worker("a", 8, None)
        .worker("a", 8, long_ago);
    let decision = scene.decide();
    assert_eq!(
        (decision.pools[0].chosen.clone(), decision.pools[0].desired),
        (vec![WorkerId(1), WorkerId(4)], 2)
    );
    // Two tasks wait, so two of the three idle workers stay: those that joined last.
    let needed = scene.waits(gpus(8), 2, None).decide();
    assert_eq!((needed.pools[0].chosen.clone(), needed.pools[0].desired), (vec![WorkerId(1)], 3));
}

#[test]
fn scale_in_order_is_idle_then_least_work_at_risk() {
    let mut scene = Scene::default().pool("a", 8, (1, 1), 20);
    let long_ago = Some(Tick(NOW.0 - 60 * MIN));
    scene = scene.worker("a", 8, long_ago).worker("a", 8, long_ago).worker("a", 8, None).worker("a", 8, None);
    for (id, image) in [(1, "new"), (2, "old"), (3, "new"), (4, "old")] {
        scene.images.insert(id, image.into());
    }
    // Workers are numbered in the order in which they joined. The first worker with the old image
    // joined before the first one with the new image.
    scene.images.insert(1, "new".into());
    scene.busy.extend([(3, (None, 900)), (4, (None, 100))]);
    let decision = scene.decide();
    assert_eq!(
        decision.pools[0].chosen,
        [WorkerId(1), WorkerId(2), WorkerId(4)],
        "one stays: it has most to lose"
    );
}

#[test]
fn booting_instances_are_limited_to_a_lower_max() {
    let mut scene = Scene::default().pool("a", 8, (0, 2), 10).worker("a", 8, None);
    let grown = Some(NOW);
    scene.scales.insert("a".into(), PoolScale { desired: 5, generation: 7, grown, ..PoolScale::default() });
    let pool = scene.decide().pools.remove(0);
    assert_eq!((pool.booting, pool.desired), (1, 2));
}

#[test]
fn scale_in_without_driver_is_recorded_once() {
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).worker("a", 8, Some(Tick(0)));
    let first = scene.decide();
    assert_eq!(first.pools[0].chosen, [WorkerId(1)]);
    scene.apply(&first);
    scene.now = Some(NOW.plus(1_000));
    let again = scene.decide();
    assert_eq!((again.pools[0].chosen.clone(), again.pools[0].scale.clone()), (vec![WorkerId(1)], None));
}

#[test]
fn desired_capacity_drops_unneeded_orders_after_the_cooldown() {
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10);
    let scale =
        |ago| PoolScale { desired: 3, generation: 3, grown: Some(Tick(NOW.0 - ago)), ..PoolScale::default() };
    scene.scales.insert("a".into(), scale(MIN));
    assert_eq!(scene.wanted(), pairs(&[("a", 3)]));
    scene.scales.insert("a".into(), scale(6 * MIN));
    assert_eq!(scene.wanted(), pairs(&[("a", 0)]));
}

#[test]
fn scale_out_step_and_cooldown_do_not_split_gangs() {
    let mut scene = Scene::default().pool("a", 8, (0, 99), 10).waits(gpus(8), 50, None);
    let timing = PoolTiming { step_max: 10, scale_out_cooldown_ms: MIN, ..PoolTiming::default() };
    scene.fleet.pools.get_mut("a").expect("a pool").timing = timing;
    let decision = scene.decide();
    assert_eq!(decision.pools[0].desired, 10);
    scene.apply(&decision);
    scene.now = Some(NOW.plus(MIN / 2));
    assert_eq!(scene.wanted(), pairs(&[("a", 10)]));
    scene.now = Some(NOW.plus(MIN));
    assert_eq!(scene.wanted(), pairs(&[("a", 20)]));
    scene.waiting.clear();
    scene.scales.clear();
    scene.gangs.push((gpus(8), gang(16), 1));
    assert_eq!(scene.wanted(), pairs(&[("a", 16)]));
}

#[test]
fn scale_out_for_a_gang_uses_labels_of_the_template() {
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10).worker("a", 8, Some(NOW));
    let together = Gang { require: Some("rack".into()), ..gang(2) };
    scene.gangs.push((gpus(8), together, 1));
    assert_eq!(scene.decide().unmet.len(), 1, "the rack of new machines is unknown");
    let template =
        scene.fleet.pools.get_mut("a").and_then(|pool| pool.template.as_mut()).expect("a template");
    template.labels.insert("rack".into(), "r1".into());
    assert_eq!(scene.wanted(), pairs(&[("a", 3)]), "the one that is there is elsewhere");
}

#[test]
fn scale_out_for_segments_stops_if_machines_join_other_cliques() {
    let mut scene = Scene::default().pool("a", 8, (0, 9), 10);
    scene.fleet.pools.get_mut("a").expect("a pool").template = None;
    scene.gangs.push((gpus(8), Gang { segment: 2, ..gang(2) }, 1));
    for number in 0..2 {
        scene = scene.worker("a", 8, Some(NOW));
        scene.workers[number].0.labels.insert("nvlink_clique".into(), number.to_string());
        assert_eq!(scene.wanted(), pairs(&[("a", 2)]));
    }
    assert!(scene.decide().unmet[0].reason.contains("too many NVLink cliques"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    /// Limits hold, busy workers are only chosen above the maximum, and the decisions become
    /// stable.
    #[test]
    fn desired_capacity_respects_limits_and_becomes_stable(
        pools in prop::collection::vec((1_usize..9, 0_u32..3, 0_u32..12, 1_u64..40), 1..5),
        workers in prop::collection::vec((0_usize..5, prop::bool::ANY, 0_u64..20), 0..12),
        tasks in prop::collection::vec((1_u32..9, 1_u64..20, prop::option::of(1_u64..90)), 0..6),
        gangs in prop::collection::vec((1_u32..9, 2_u32..6, 1_u64..3), 0..3),
    ) {
        let mut scene = Scene::default();
        let names: Vec<String> = (0..pools.len()).map(|n| format!("p{n}")).collect();
        for (name, (gpus, min, more, usd)) in names.iter().zip(&pools) {
            scene = scene.pool(name, *gpus, (*min, min + more), *usd);
        }
        for (pool, is_idle, minutes) in &workers {
            let n = pool % pools.len();
            scene = scene.worker(&names[n], pools[n].0, is_idle.then_some(Tick(NOW.0 - minutes * MIN)));
        }
        for (count, n, run) in &tasks {
            scene = scene.waits(gpus(*count), *n, run.map(|minutes| minutes * MIN));
        }
        scene.gangs = gangs.iter().map(|(count, ranks, n)| (gpus(*count), gang(*ranks), *n)).collect();
        let first = scene.decide();
        for pool in &first.pools {
            let spec = &scene.fleet.pools[&pool.pool];
            prop_assert!(pool.desired <= spec.max.max(pool.current), "{pool:?}");
            prop_assert!(pool.desired >= spec.min, "{pool:?}");
            let busy = pool.chosen.iter().filter(|id| scene.workers[id.0 as usize - 1].2.is_none()).count();
            let excess = pool.current.saturating_sub(spec.max) as usize;
            prop_assert!(busy <= excess, "{pool:?}");
        }
        // A decision that was applied is not made again. An instance that was ordered for one task
        // may be assigned to another one that is earlier in the queue, as will happen when it
        // joins. So it may take several decisions until all tasks have an instance, but then
        // nothing changes any more.
        let mut last = first;
        for round in 0.. {
            prop_assert!(round < 40, "it does not come to rest: {last:?}");
            scene.apply(&last);
            for id in last.pools.iter().flat_map(|pool| &pool.chosen) {
                scene.workers[id.0 as usize - 1].1 = MachineState::Leaving;
            }
            last = scene.decide();
            if last.pools.iter().all(|pool| pool.scale.is_none() && pool.chosen.is_empty()) {
                break;
            }
        }
    }

    /// One gang in an empty pool gets all its instances or none.
    #[test]
    fn scale_out_never_orders_a_part_of_a_gang(ranks in 2_u32..20, max in 0_u32..20) {
        let mut scene = Scene::default().pool("a", 8, (0, max), 10);
        scene.gangs.push((gpus(8), gang(ranks), 1));
        let wanted = scene.decide().pools[0].desired;
        prop_assert_eq!(wanted, if ranks <= max { ranks } else { 0 });
    }
}
