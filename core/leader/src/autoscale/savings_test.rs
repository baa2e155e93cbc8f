//! Tests of headroom and consolidation with a leader and a real state.

use crate::leader_test::Rig;
use crate::{Input, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{Attempt, Outcome, StopReason};
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::workers::fleet::{Fleet, PoolSavings, PoolSpec};
use muster_model::workers::worker::{INSTANCE_LABEL, Incarnation, WorkerSpec};
use muster_scheduler::autoscale::{GroupReport, InstancePhase, InstanceReport};
use muster_state::test_state::{TestJob, at, stored, worker_spec};

/// Names and GPUs. Each pool has at most one machine with its name, and these are the workers 2 and 3.
const POOLS: [(&str, usize); 2] = [("large", 8), ("small", 1)];

fn machine((pool, gpus): (&str, usize)) -> WorkerSpec {
    WorkerSpec { pool: pool.to_owned(), ..worker_spec(pool, 8, gpus) }
}

fn join(rig: &mut Rig, pool: usize) {
    let mut spec = machine(POOLS[pool]);
    spec.labels.insert(INSTANCE_LABEL.to_owned(), spec.name.clone());
    let incarnation = Incarnation("x".to_owned());
    rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    rig.open_of(pool as u64 + 2, pool as u64 + 2, "x");
}

fn seconds(rig: &mut Rig, count: u64) {
    for _ in 0..count {
        rig.now += 1_000;
        rig.test.tick = rig.now;
        rig.beat(1, &[]);
        for (pool, _) in POOLS {
            let mut report = GroupReport { max: 9, ..GroupReport::default() };
            if let Some(worker) = rig.test.state.worker_named(pool).map(|worker| worker.id) {
                let held: Vec<u64> = rig.test.state.tokens_of(worker).iter().map(|token| token.0).collect();
                rig.beat(worker.0, &held);
                let (id, phase) = (pool.to_owned(), InstancePhase::InService);
                report.instances.push(InstanceReport { id, phase, protected: true, image: None });
                report.desired = 1;
            }
            rig.step(Input::Group { pool: pool.to_owned(), report });
        }
    }
}

/// Job 1 runs on one GPU of the large machine.
fn running(savings: PoolSavings) -> Rig {
    let mut rig = Rig::new();
    rig.open_of(1, 1, "a");
    let (request, settings) = (rig.test.request(), vec![QueueSetting::Preemption(Some(true))]);
    let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
    rig.apply(Command::ChangeQueue { request, change });
    join(&mut rig, 0);
    let mut fleet = Fleet::default();
    for pool @ (name, gpus) in POOLS {
        let (template, micro_usd_per_hour) = (Some(Box::new(machine(pool))), Some(gpus as u64 * 3_000_000));
        let spec = PoolSpec { max: 9, driven: true, template, micro_usd_per_hour, ..PoolSpec::default() };
        fleet.pools.insert(name.to_owned(), spec);
        fleet.savings.insert(name.to_owned(), savings);
    }
    rig.step(Input::Fleet(Box::new(fleet)));
    seconds(&mut rig, 5);
    rig.test.submit(&TestJob::new().task(&[]).gpus(1).saves_on_signal());
    let state = Box::new(rig.test.state.full_delta());
    rig.step(Input::Delta(state));
    seconds(&mut rig, 5);
    report(&mut rig, ReportKind::Running);
    rig
}

fn attempt(rig: &Rig) -> &Attempt {
    rig.test.state.attempt_of(at(1, 0, 0)).expect("it is placed")
}

fn report(rig: &mut Rig, kind: ReportKind) {
    let reports = vec![Report { token: attempt(rig).token, rank: 0, at: at(1, 0, 0), kind }];
    rig.step(Input::Reports { session: SessionId(2), reports });
}

fn desired(rig: &Rig) -> Vec<u32> {
    rig.signals.as_ref().expect("signals").decision.pools.iter().map(|pool| pool.desired).collect()
}

#[test]
fn task_moves_to_a_cheaper_machine_once_it_has_a_checkpoint() {
    let mut rig = running(PoolSavings { consolidate_after_ms: Some(60_000), ..PoolSavings::default() });
    join(&mut rig, 1);
    seconds(&mut rig, 90);
    assert_eq!((attempt(&rig).first_worker(), attempt(&rig).stop), (WorkerId(2), None));
    let large = &rig.signals.as_ref().expect("signals").decision.pools[0];
    assert!(large.not_consolidated[0].starts_with("large: a task has no complete checkpoint"));
    report(&mut rig, ReportKind::Saved(stored(1, 1)));
    seconds(&mut rig, 6);
    assert_eq!((attempt(&rig).stop, desired(&rig)), (None, vec![1, 1]), "it is asked for a save first");
    report(&mut rig, ReportKind::Saved(stored(2, 2)));
    assert_eq!(attempt(&rig).stop, Some(StopReason::Consolidate));
    let outcome = Outcome::Evicted;
    report(&mut rig, ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() });
    seconds(&mut rig, 2);
    assert_eq!((attempt(&rig).first_worker(), desired(&rig)), (WorkerId(3), vec![0, 1]));
}

#[test]
fn start_of_a_task_orders_headroom() {
    let mut rig = running(PoolSavings { headroom_milli: 4_000, ..PoolSavings::default() });
    seconds(&mut rig, 2);
    assert_eq!(desired(&rig), [1, 1]);
}
