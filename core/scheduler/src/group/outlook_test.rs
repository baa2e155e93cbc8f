//! Tests of what a waiting group causes: machines, estimates, reasons and warnings.

use super::group_test::{GroupRig, pair, single, starved_rivals, training};
use crate::autoscale::{Machine, MachineState, Situation, decide};
use crate::forecast::{Estimate, Forecast, NoEstimate, RunTimes, Snapshot};
use crate::{Reasons, explain, request_warnings};
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueSetting};
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, PoolSpec};
use muster_model::workers::worker::Incarnation;
use muster_state::Job;
use muster_state::test_state::{TestJob, at, worker_spec};
use std::collections::{BTreeMap, BTreeSet};

const HOUR: u64 = 3_600_000;

impl GroupRig {
    fn job(&self, id: u64) -> &Job {
        self.test.state.job(JobId(id)).expect("there")
    }

    /// Sets the only pool. Its machines have one GPU, and it adds one at a time.
    fn set_pool(&mut self, name: &str, max: u32) {
        let template = Some(Box::new(worker_spec("new", 8, 1)));
        let mut pool = PoolSpec { max, template, ..PoolSpec::default() };
        pool.timing.step_max = 1;
        let fleet = Fleet { pools: [(name.to_owned(), pool)].into(), ..Fleet::default() };
        self.apply(Command::SetFleet { fleet: Box::new(fleet) });
    }

    /// The desired capacity of the pool if all workers have been idle for a day, and tasks take a second.
    pub(super) fn desired(&self) -> u32 {
        let machines = self.test.state.workers().map(|worker| Machine {
            id: worker.id,
            kind: 1,
            spec: &worker.spec,
            gpus_out: Vec::new(),
            reservations: 0,
            owner: None,
            is_broken: false,
            state: MachineState::Ready,
            leaves: false,
            idle_since: Some(Tick(0)),
            gpus_idle_since: None,
            at_risk_ms: 0,
            free_at: None,
            joined: Tick(0),
            image: None,
        });
        let (waiting, kept) = self.view.waiting(|_, _| Some(1_000));
        let situation = Situation {
            now: Tick(24 * HOUR),
            fleet: &self.view.fleet,
            scales: &self.view.scales,
            machines: machines.collect(),
            waiting,
            kept,
            groups: BTreeMap::new(),
            boots: BTreeMap::new(),
            joined: BTreeSet::new(),
            completed: BTreeMap::new(),
            troubles: BTreeMap::new(),
            savings: Default::default(),
        };
        decide(&situation).pools[0].desired
    }

    pub(super) fn estimate(&self, job: u64, task: u32) -> Result<Estimate, NoEstimate> {
        let state = &self.test.state;
        let forecast = Forecast::of(&mut Snapshot::of(state, &RunTimes::default(), Tick(self.test.tick)));
        forecast.estimate(state, self.job(job), TaskNo(task), None)
    }

    pub(super) fn reason(&self, job: u64) -> String {
        Reasons::new(&self.test.state, Tick(self.test.tick)).of_job(self.job(job)).expect("it waits")
    }
}

#[test]
fn group_gets_all_its_machines_or_none() {
    // The existing worker is in the pool `default`.
    for (workers, pool, max, desired) in [
        (0, "cloud", 3, 3),
        (0, "cloud", 2, 0),
        (1, "cloud", 9, 2),
        (1, "default", 9, 3),
        (1, "default", 2, 0),
    ] {
        let mut rig = GroupRig::new(&vec![1; workers]);
        rig.set_pool(pool, max);
        rig.submit(&training(3));
        assert_eq!(rig.desired(), desired, "{workers} workers, pool {pool} of {max}");
    }
}

#[test]
fn group_gets_no_machine_beyond_its_quota_or_before_it_is_ready() {
    let mut rig = GroupRig::new(&[]);
    rig.set_pool("cloud", 20);
    rig.set("default", QueueSetting::UserLimit(Counted::Gpus, Some(5_000)));
    rig.submit(&training(3));
    rig.submit(&training(3));
    rig.submit(&single(1).task(&[]).when("true").group(&[0, 1], None, &[]));
    assert_eq!(rig.desired(), 3);
    assert_eq!(rig.reason(3), "the group g0 waits for its task t1: the `when:` condition is being evaluated");
}

#[test]
fn group_estimate_ends_the_coordinator_with_the_replicas() {
    let mut rig = GroupRig::new(&[2]);
    rig.submit(&single(1).task(&[]).gpus(1).timeout(HOUR).task(&[0]).group(&[0, 1], Some(1), &[1]));
    rig.cycle();
    rig.submit(&training(2));
    rig.submit(&training(3));
    let start = rig.estimate(2, 0).expect("an estimate");
    assert!((HOUR / 20..2 * HOUR).contains(&start.earliest.0), "{start:?}");
    assert_eq!(rig.estimate(2, 1), Ok(start));
    assert_eq!(rig.estimate(1, 2).map(|it| it.expected), Ok(start.expected));
    assert_eq!(rig.estimate(3, 0), Err(NoEstimate::TooLarge));
}

#[test]
fn group_estimate_stops_the_whole_group_with_a_needed_victim() {
    let mut rig = GroupRig::new(&[2]);
    rig.set(ALL_QUEUES, QueueSetting::Preemption(Some(true)));
    rig.submit(&single(1).task(&[]).gpus(1).group(&[0, 1], None, &[]));
    rig.cycle();
    rig.submit(&single(1).forever().priority(90));
    rig.submit(&single(1).priority(10));
    let start = rig.estimate(3, 0).expect("the group leaves both GPUs");
    assert!(start.expected < Tick(HOUR), "{start:?}");
}

#[test]
fn group_explanation_names_what_the_whole_lacks() {
    let mut rig = GroupRig::new(&[2]);
    rig.submit(&single(1));
    rig.submit(&training(2));
    rig.submit(&training(1));
    rig.cycle();
    assert_eq!(
        rig.reason(2),
        "the group g0 starts as a whole, and has no room for 1 of 2 indices of its task t1"
    );
    let hub = explain(&rig.test.state, rig.job(2), TaskNo(0), None, Tick(rig.test.tick));
    assert_eq!((hub.fitting, hub.smallest_change), (0, None));
    assert_eq!(hub.blockers[1].holders, [JobId(1)]);
    assert_eq!(rig.reason(3), "the group g0 would fit, but the free resources are reserved for job 2");
    rig.set("default", QueueSetting::UserLimit(Counted::Gpus, Some(2_000)));
    assert!(rig.reason(2).ends_with("; the group g0 needs 2 GPUs"), "{}", rig.reason(2));
}

#[test]
fn group_or_task_above_its_quota_learns_why_it_cannot_preempt() {
    let mut rig = GroupRig::new(&[4]);
    rig.set(ALL_QUEUES, QueueSetting::Preemption(Some(true)));
    rig.set("team", QueueSetting::Nominal(Counted::Gpus, Some(2_000)));
    rig.submit(&single(4));
    rig.cycle();
    for (id, job, has_note) in [(2, training(3), true), (3, single(3), true), (4, training(2), false)] {
        rig.submit(&job.queue("team"));
        let notes =
            explain(&rig.test.state, rig.job(id), TaskNo(0), None, Tick(rig.test.tick)).notes.concat();
        assert_eq!(notes.contains("GPUs, but the quota of queue team has 2 left"), has_note, "{notes}");
    }
}

#[test]
fn group_reason_names_the_workers_that_are_out_of_service() {
    let mut rig = GroupRig::new(&[1, 1]);
    let request = rig.test.request();
    rig.apply(Command::Drain {
        request,
        worker: WorkerId(2),
        deadline_ms: None,
        reason: "kernel".to_owned(),
    });
    rig.submit(&training(2));
    assert!(rig.reason(1).contains("even when empty; w2 is drain"), "{}", rig.reason(1));
}

#[test]
fn group_reason_names_a_replacement_without_room_and_a_restart() {
    let mut rig = GroupRig::new(&[2]);
    rig.submit(&pair());
    rig.submit(&single(1));
    rig.cycle();
    rig.end(at(1, 1, 0), Outcome::Exit(1));
    assert_eq!(rig.cycle(), [2]);
    rig.test.tick += HOUR;
    assert_eq!(rig.reason(1), "a replacement of t1 waits: other tasks use the resources");
    assert!(matches!(rig.estimate(1, 1), Err(NoEstimate::Holder(holder)) if holder.job == JobId(2)));
    rig.end(at(2, 0, 0), Outcome::Exit(0));
    assert_eq!(rig.cycle(), [1]);
    rig.end(at(1, 0, 0), Outcome::Fenced);
    assert_eq!(rig.reason(1), "the group g0 restarts when all its attempts have stopped");
}

#[test]
fn group_estimate_names_a_silent_peer_instead_of_an_unrelated_holder() {
    let mut rig = GroupRig::new(&[2, 2]);
    let job = single(1).lease(600_000).task(&[]).gpus(1).retry(2, 30_000);
    rig.submit(&job.group(&[0, 1], Some(0), &[1]));
    rig.submit(&single(1));
    rig.cycle();
    rig.end(at(1, 1, 0), Outcome::Exit(1));
    assert!(rig.estimate(1, 1).is_ok());
    let worker = rig.test.state.attempt_of(at(1, 0, 0)).expect("live").first_worker();
    rig.apply(Command::LoseWorker { worker, incarnation: Incarnation("a".to_owned()) });
    assert_eq!(rig.estimate(1, 1), Err(NoEstimate::SilentPeer(TaskNo(0))));
}

#[test]
fn deadlock_warning_names_the_time_and_the_task_without_a_checkpoint() {
    let warning = |rig: &GroupRig| {
        let found = explain(&rig.test.state, rig.job(1), TaskNo(1), None, Tick(rig.test.tick));
        found.notes.into_iter().find(|note| note.contains("deadlock"))
    };
    let rest = "the group g0 may be restarted to end a deadlock with another group that waits for \
                replacements; task t0 has no checkpoint and would lose its work";
    let mut rig = GroupRig::new(&[4]);
    rig.submit(&pair());
    rig.submit(&pair());
    rig.cycle();
    rig.end(at(1, 1, 0), Outcome::Exit(1));
    assert_eq!(warning(&rig), None);
    rig.test.tick += 10_000;
    rig.end(at(2, 1, 0), Outcome::Exit(1));
    assert_eq!(warning(&rig), Some(format!("in 30 min at the earliest, {rest}")));
    rig = rig.preemptible();
    assert_eq!(warning(&rig), Some(format!("in 1 min at the earliest, {rest}")));
    rig.test.tick += HOUR;
    assert_eq!(warning(&rig), Some(format!("in 1 min at the earliest, {rest}")));
    rig.set("default", QueueSetting::UserLimit(Counted::Gpus, Some(2_000)));
    rig.wait_out_deadlock();
    assert_eq!(warning(&rig), Some(format!("from now on, {rest}")));
}

#[test]
fn deadlock_leaves_both_groups_without_an_estimate() {
    let rig = starved_rivals(&[pair(), pair()]);
    assert_eq!([1, 2].map(|job| rig.estimate(job, 1)), [Err(NoEstimate::Deadlock); 2]);
    let with_other_work = starved_rivals(&[pair(), pair(), single(1)]);
    assert_ne!(with_other_work.estimate(1, 1), Err(NoEstimate::Deadlock));
}

#[test]
fn group_that_the_cluster_cannot_hold_gets_a_warning() {
    let mut rig = GroupRig::new(&[3, 3]);
    let warnings = |rig: &GroupRig, job: TestJob| -> String {
        let all = request_warnings(&rig.test.state, &job.bytes().decode().expect("a job"), |_| true);
        all.into_iter().map(|warning| warning.message).collect()
    };
    assert!(
        warnings(&rig, training(7)).contains("needs 7 GPUs at the same time, but this cluster has at most 6")
    );
    assert!(
        warnings(&rig, single(2).array(3, None).group(&[0], None, &[])).contains("at most 2 of 3 indices")
    );
    rig.set_pool("cloud", 1);
    assert_eq!(warnings(&rig, training(7)), "");
}
