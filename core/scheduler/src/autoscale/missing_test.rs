//! Tests of what pools order after evictions and useless machines, with a real state, view and scheduler. The
//! provider lists a machine when its worker joins.

use super::provider_test::instance;
use super::{Decision, GroupSeen, Machine, MachineState, Situation, decide, kind};
use crate::group::group_test::GroupRig;
use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::queues::queue::{ALL_QUEUES, QueueSetting};
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, PoolSpec};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::order_pause::MACHINE_LASTS_MS;
use muster_model::workers::worker::{Incarnation, WorkerSpec, WorkerState};
use muster_state::test_state::{TestJob, worker_spec};
use std::collections::{BTreeMap, BTreeSet};

const MINUTE: u64 = 60_000;
const SPOT: &str = "spot";
const FALLBACK: &str = "ondemand";

struct PoolRig {
    rig: GroupRig,
}

fn machine(name: &str, pool: &str, gpus: usize) -> WorkerSpec {
    let labels = [("zone".to_owned(), pool.to_owned())].into();
    WorkerSpec { pool: pool.to_owned(), labels, ..worker_spec(name, 8, gpus) }
}

fn task(gpus: u32) -> TestJob {
    TestJob::new().task(&[]).gpus(gpus)
}

impl PoolRig {
    /// A spot pool and a dearer one with these maxima. Their machines have 8 GPUs.
    fn new(spot_max: u32, fallback_max: u32) -> Self {
        let pool = |name: &str, max, usd: u64| {
            let template = Some(Box::new(machine("template", name, 8)));
            let micro_usd_per_hour = Some(usd * 1_000_000);
            let spot = name == SPOT;
            (
                name.to_owned(),
                PoolSpec { max, spot, micro_usd_per_hour, template, driven: true, ..PoolSpec::default() },
            )
        };
        let pools = [pool(SPOT, spot_max, 10), pool(FALLBACK, fallback_max, 30)].into();
        let mut rig = GroupRig::new(&[]);
        rig.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
        Self { rig }
    }

    /// The jobs have run for an hour on so many spot machines.
    fn running(mut self, machines: usize, jobs: &[TestJob]) -> Self {
        (0..machines).for_each(|_| self.join(SPOT, 8));
        for job in jobs {
            self.rig.submit(job);
            assert!(!self.rig.cycle().is_empty());
        }
        self.wanted();
        self.rig.test.tick += 60 * MINUTE;
        self
    }

    fn join(&mut self, pool: &str, gpus: usize) {
        let name = format!("w{}", self.rig.test.state.workers().count() + 1);
        self.join_as(machine(&name, pool, gpus));
    }

    fn join_as(&mut self, spec: WorkerSpec) {
        self.rig.test.tick += 1_000;
        let incarnation = Incarnation("a".to_owned());
        self.rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        self.rig.elect();
    }

    fn notice(&mut self, worker: u64) {
        self.rig.test.tick += 1_000;
        let source = NoticeSource::Aws;
        let in_ms = Some(2 * MINUTE);
        let notice =
            Notice { source, kind: NoticeKind::Preemption, in_ms, detail: String::new(), drill: false };
        self.rig.apply(Command::Notice {
            request: None,
            worker: WorkerId(worker),
            incarnation: None,
            notice,
        });
    }

    fn retry(&mut self) {
        let request = self.rig.test.request();
        self.rig.apply(Command::RetryPool { request, pool: SPOT.to_owned() });
    }

    fn decision(&self) -> Decision {
        let view = &self.rig.view;
        let now = Tick(self.rig.test.tick);
        let workers = || self.rig.test.state.workers();
        let machines = workers().map(|worker| Machine {
            id: worker.id,
            kind: kind(&worker.spec),
            spec: &worker.spec,
            gpus_out: Vec::new(),
            reservations: 0,
            owner: None,
            is_broken: false,
            state: if worker.state == WorkerState::Ready {
                MachineState::Ready
            } else {
                MachineState::Leaving
            },
            leaves: false,
            idle_since: view.tokens_of(worker.id).next().is_none().then_some(now),
            gpus_idle_since: None,
            at_risk_ms: 0,
            free_at: None,
            joined: worker.joined.tick,
            image: None,
        });
        let group = |pool: &str| {
            let here = workers().filter(|worker| worker.spec.pool == pool);
            let instances = here.map(|it| instance(&it.spec.name, Some(it.id.0), it.joined.tick)).collect();
            (pool.to_owned(), GroupSeen { at: now, max: 99, instances, ..GroupSeen::default() })
        };
        let (waiting, kept) = view.waiting(|_, _| None);
        decide(&Situation {
            now,
            fleet: &view.fleet,
            scales: &view.scales,
            machines: machines.collect(),
            waiting,
            kept,
            groups: [group(SPOT), group(FALLBACK)].into(),
            boots: BTreeMap::new(),
            joined: BTreeSet::new(),
            completed: BTreeMap::new(),
            troubles: BTreeMap::new(),
            savings: Default::default(),
        })
    }

    /// Applies a decision. Returns the desired machines of the spot pool and of the other one.
    fn wanted(&mut self) -> [u32; 2] {
        let pools = self.decision().pools;
        for decided in &pools {
            let Some(scale) = decided.scale.clone() else { continue };
            let based_on = self.rig.view.scales.get(&decided.pool).map_or(0, |known| known.generation);
            self.rig.apply(Command::Scale { pool: decided.pool.clone(), based_on, scale });
        }
        [pools[1].desired, pools[0].desired]
    }

    /// The same, after a check that it holds during the stop, after it, and for a new leader.
    fn wanted_throughout(&mut self) -> [u32; 2] {
        let at_once = self.wanted();
        assert_eq!(self.wanted(), at_once, "in the next decision");
        assert!(!self.rig.obey().is_empty());
        assert_eq!(self.wanted(), at_once, "after the stop");
        self.rig.elect();
        assert_eq!(self.wanted(), at_once, "for a new leader");
        at_once
    }

    fn spot_warnings(&self) -> String {
        self.decision().pools[1].warnings.concat()
    }
}

#[test]
fn notice_orders_one_machine_for_each_that_goes() {
    let beside = TestJob::new().task(&[]).cpus(500);
    let group = task(8).workers(3, 3).task(&[]).gpus(8).group(&[0, 1], None, &[]);
    for (what, machines, jobs, notices) in [
        ("a gang", 4, vec![task(8).workers(4, 4)], vec![2]),
        ("two notices", 4, vec![task(8).workers(4, 4)], vec![1, 3]),
        ("an elastic gang at its minimum", 4, vec![task(8).workers(4, 6)], vec![2]),
        ("an array of gangs", 4, vec![task(8).workers(2, 2).array(2, None)], vec![1, 4]),
        ("gangs that share machines", 3, vec![task(4).workers(3, 3), task(4).workers(3, 3)], vec![2]),
        ("a gang beside other tasks", 3, vec![task(4).workers(3, 3), task(4).array(3, None)], vec![2]),
        ("an array", 2, vec![task(1).array(16, None)], vec![1]),
        ("a task beside full GPUs", 1, vec![task(8), beside], vec![1]),
        ("a gang in a group", 4, vec![group], vec![2]),
    ] {
        let mut pools = PoolRig::new(16, 16).running(machines, &jobs);
        notices.into_iter().for_each(|worker| pools.notice(worker));
        assert_eq!(pools.wanted_throughout(), [machines as u32, 0], "{what}");
    }
}

#[test]
fn notice_orders_nothing_for_an_elastic_gang_that_keeps_its_minimum() {
    let mut pools = PoolRig::new(16, 16).running(4, &[task(8).workers(2, 4)]);
    pools.notice(2);
    assert_eq!(pools.wanted_throughout(), [3, 0]);
}

#[test]
fn notice_near_max_orders_the_missing_machine_where_there_is_room() {
    let gang = || task(8).workers(3, 3);
    for (spot_max, fallback_max, job, wanted) in [
        (4, 0, gang(), [3, 0]),
        (3, 9, gang(), [2, 1]),
        (3, 0, gang(), [2, 0]),
        (4, 9, gang().require("zone"), [3, 0]),
        (3, 9, gang().require("zone"), [2, 3]),
    ] {
        let mut pools = PoolRig::new(spot_max, fallback_max).running(3, &[job]);
        pools.notice(2);
        assert_eq!(pools.wanted_throughout(), wanted, "{spot_max} {fallback_max}");
    }
}

#[test]
fn notice_for_a_gang_ends_with_its_start_on_the_fallback_machine() {
    let mut pools = PoolRig::new(3, 9).running(3, &[task(8).workers(3, 3)]);
    pools.notice(2);
    assert_eq!(pools.wanted_throughout(), [2, 1]);
    pools.join(FALLBACK, 8);
    assert_eq!(pools.rig.cycle(), [1]);
    assert_eq!(pools.wanted(), [2, 1]);
}

#[test]
fn preemption_of_a_gang_orders_only_the_machine_that_it_loses() {
    let mut pools =
        PoolRig::new(16, 0).running(3, &[task(4).workers(3, 3), task(4).array(3, None).priority(90)]);
    pools.rig.set(ALL_QUEUES, QueueSetting::Preemption(Some(true)));
    pools.rig.submit(&task(4).priority(90));
    pools.rig.cycle();
    assert_eq!(pools.wanted(), [4, 0]);
    assert_eq!(pools.rig.obey(), [1]);
    assert_eq!(pools.rig.cycle(), [3]);
    assert_eq!(pools.wanted(), [4, 0]);
}

/// The next spot machine joins, starts the task and is reclaimed a minute later.
fn reclaim_early(pools: &mut PoolRig) {
    pools.join(SPOT, 8);
    assert_eq!(pools.rig.cycle(), [1]);
    pools.wanted();
    pools.rig.test.tick += MINUTE;
    pools.notice(pools.rig.test.state.workers().count() as u64);
}

#[test]
fn early_reclaim_turns_to_the_fallback_pool_also_for_a_new_leader() {
    let mut pools = PoolRig::new(9, 9);
    pools.rig.submit(&task(8));
    assert_eq!(pools.wanted(), [1, 0]);
    reclaim_early(&mut pools);
    assert_eq!(pools.wanted_throughout(), [0, 1]);
    let next =
        "failed scale-outs: 1; next try at 1970-01-01T00:01:00.000Z, or now with `muster pool retry spot`";
    let expected = format!("new machines were reclaimed within 10 min, so other pools come first; {next}");
    assert_eq!(pools.spot_warnings(), expected);
    pools.retry();
    pools.rig.submit(&task(8));
    assert_eq!(pools.wanted(), [1, 1]);
}

#[test]
fn early_reclaims_do_not_stop_the_only_pool_and_heal_when_a_machine_lasts() {
    let mut pools = PoolRig::new(9, 0);
    pools.rig.submit(&task(8));
    let pause_ms = |pools: &PoolRig| pools.rig.view.scales[SPOT].reclaims.map(|pause| pause.for_ms);
    assert_eq!(pools.wanted(), [1, 0]);
    for minutes in [1, 4, 16, 60] {
        reclaim_early(&mut pools);
        assert_eq!(pools.wanted_throughout(), [1, 0]);
        assert_eq!(pause_ms(&pools), Some(minutes * MINUTE));
    }
    pools.join(SPOT, 8);
    assert_eq!(pools.rig.cycle(), [1]);
    pools.rig.test.tick += MACHINE_LASTS_MS;
    assert_eq!(pools.wanted(), [1, 0]);
    assert_eq!((pause_ms(&pools), pools.spot_warnings()), (None, String::new()));
}

#[test]
fn small_machine_is_followed_by_one_more_after_a_pause_or_a_retry() {
    let unlabelled = WorkerSpec { labels: BTreeMap::new(), ..machine("bad", SPOT, 8) };
    let in_zone = task(8).constraint("worker.labels.zone == 'spot'");
    for (bad, job) in [(machine("bad", SPOT, 7), task(8)), (unlabelled, in_zone)] {
        let mut pools = PoolRig::new(9, 0);
        pools.join_as(bad.clone());
        pools.rig.submit(&job.array(3, None));
        assert_eq!(pools.wanted(), [1, 0]);
        assert!(pools.spot_warnings().ends_with("or now with `muster pool retry spot`"));
        pools.rig.test.tick += MINUTE;
        assert_eq!([pools.wanted(), pools.wanted()], [[2, 0]; 2]);
        pools.join_as(WorkerSpec { name: "also-bad".to_owned(), ..bad });
        pools.rig.test.tick += MINUTE;
        assert_eq!(pools.wanted(), [2, 0], "the second pause is longer");
        pools.retry();
        assert_eq!(pools.wanted(), [3, 0]);
        pools.join(SPOT, 8);
        assert_eq!((pools.wanted(), pools.spot_warnings()), ([5, 0], String::new()));
    }
}

#[test]
fn small_machines_delay_no_task_that_fits_them() {
    let mut pools = PoolRig::new(9, 0);
    pools.join(SPOT, 7);
    pools.rig.test.tick += 60 * MINUTE;
    pools.rig.submit(&task(7).array(5, None));
    assert_eq!(pools.wanted(), [5, 0]);
}
