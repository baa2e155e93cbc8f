//! Tests that no work stops for nothing: what protects a unit, which attempts make room for one, and how long
//! it can keep others waiting.

use super::group_test::{GroupRig, pair, single, starved_rivals};
use crate::forecast::NoEstimate;
use crate::{explain, request_warnings};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::{Command, ReportKind};
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueSetting};
use muster_model::time::{Stamp, Tick};
use muster_model::training::group::{PROTECTED_STARVED_MS, STARVED_MS};
use muster_model::workers::fleet::{Fleet, PoolScale, PoolSpec};
use muster_model::workers::repair::{Repair, RepairFault, RepairPhase, RepairRecord};
use muster_model::workers::resources::GpuAmount;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, stored, worker_spec};
use std::sync::Arc;

const NONE: [u64; 0] = [];

impl GroupRig {
    /// Workers with these racks and this number of GPUs each.
    fn with_racks(racks: &str, gpus: usize) -> Self {
        let mut rig = Self::new(&[]);
        for (number, rack) in (1..).zip(racks.chars()) {
            let mut spec = worker_spec(&format!("w{number}"), 64, gpus);
            spec.labels.insert("rack".to_owned(), rack.to_string());
            let incarnation = Incarnation("a".to_owned());
            rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        }
        rig.elect();
        rig.preemptible()
    }

    /// Starts these jobs, and lets their minimal run time pass.
    pub(super) fn run(&mut self, jobs: &[TestJob]) {
        for job in jobs {
            self.submit(job);
            assert!(!self.cycle().is_empty());
        }
        self.test.tick += 60_000;
    }

    /// The jobs of the attempts that stop for this one.
    pub(super) fn victims_of(&mut self, job: &TestJob) -> Vec<u64> {
        self.submit(job);
        self.cycle();
        self.obey()
    }

    pub(super) fn reasons(&self, job: u64, task: u32) -> String {
        let job = self.test.state.job(JobId(job)).expect("there");
        let found = explain(&self.test.state, job, TaskNo(task), None, Tick(self.test.tick));
        found.blockers.into_iter().map(|it| it.reason).chain(found.notes).collect::<Vec<_>>().join("\n")
    }
}

/// Two tasks with one GPU each that need each other.
fn peers() -> TestJob {
    single(1).task(&[]).gpus(1).group(&[0, 1], None, &[])
}

#[test]
fn preemption_if_saved_needs_a_checkpoint_of_each_attempt_that_stops() {
    let mut rig = GroupRig::new(&[1, 1]);
    rig.set(ALL_QUEUES, QueueSetting::PreemptionIfSaved);
    rig.run(&[peers()]);
    rig.report(at(1, 1, 0), &ReportKind::Saved(stored(1, 1)));
    assert_eq!(rig.victims_of(&single(1).priority(90)), NONE);
    assert!(rig.reasons(2, 0).contains("protects tasks without a checkpoint"), "{}", rig.reasons(2, 0));
    rig.report(at(1, 0, 0), &ReportKind::Saved(stored(1, 2)));
    assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![1, 1]));
}

#[test]
fn preemption_counts_the_unsaved_work_of_all_peers() {
    let mut rig = GroupRig::new(&[1, 1, 1]).preemptible();
    rig.run(&[peers()]);
    rig.test.tick += 3_600_000;
    rig.run(&[single(1)]);
    rig.report(at(1, 1, 0), &ReportKind::Saved(stored(1, 1)));
    assert_eq!(rig.victims_of(&single(1).priority(90)), [2]);
}

#[test]
fn quota_of_a_group_protects_its_replica_without_gpus() {
    let mut rig = GroupRig::new(&[2]).preemptible();
    rig.set("lab", QueueSetting::Nominal(Counted::Gpus, Some(2_000)));
    rig.run(&[single(2).task(&[]).cpus(6_000).queue("lab").group(&[0, 1], Some(0), &[1])]);
    assert_eq!(rig.victims_of(&TestJob::new().task(&[]).cpus(4_000).priority(90)), NONE);
}

#[test]
fn queue_loses_only_one_group_if_that_returns_what_it_has_borrowed() {
    let mut rig = GroupRig::new(&[4]).preemptible();
    rig.set("lab", QueueSetting::Nominal(Counted::Gpus, Some(2_000)));
    rig.run(&[peers().queue("lab"), peers().queue("lab")]);
    assert_eq!(rig.victims_of(&single(3).priority(90)), NONE);
    assert_eq!(rig.victims_of(&single(2).priority(95)), [2, 2]);
}

#[test]
fn preemption_uses_the_room_that_the_peers_of_a_victim_leave() {
    for urgent in [single(1).workers(2, 2), peers()] {
        let mut rig = GroupRig::new(&[1, 1, 1]).preemptible();
        rig.run(&[peers(), single(1)]);
        assert_eq!(rig.victims_of(&urgent.priority(90)), [1, 1]);
        assert_eq!(rig.cycle().first(), Some(&3));
    }
}

#[test]
fn unit_that_requires_a_rack_evicts_only_in_that_rack() {
    let gang = || single(4).workers(2, 2).require("rack");
    for urgent in [gang(), gang().task(&[]).group(&[0, 1], None, &[])] {
        let mut rig = GroupRig::with_racks("abab", 4);
        rig.run(&[TestJob::new().task(&[]).amount(GpuAmount::Fraction(500)).array(32, None)]);
        assert_eq!(rig.victims_of(&urgent.priority(90)).len(), 16);
        assert_eq!(rig.cycle().first(), Some(&2));
    }
}

#[test]
fn preemption_stops_no_further_attempt_for_a_reservation() {
    let mut rig = GroupRig::new(&[2, 1]).preemptible();
    rig.set("safe", QueueSetting::Preemption(Some(false)));
    rig.run(&[
        single(1).queue("safe").constraint("worker.name == \"w2\""),
        single(1).priority(10).array(2, None),
    ]);
    rig.submit(&single(1).workers(2, 2).priority(90));
    rig.cycle();
    assert_eq!(rig.victims_of(&single(1).priority(50)), [2]);
    assert_eq!(rig.cycle(), [4]);
}

#[test]
fn elastic_gang_evicts_only_for_its_least_size() {
    let mut rig = GroupRig::with_racks("aaaa", 1);
    rig.run(&[single(1).array(4, None)]);
    assert_eq!(rig.victims_of(&single(1).workers(2, 4).priority(90)).len(), 2);
}

#[test]
fn explain_names_the_rack_that_is_too_small_or_too_busy() {
    let mut rig = GroupRig::with_racks("aabb", 1);
    rig.run(&[1, 3].map(|number| single(1).constraint(&format!("worker.name == \"w{number}\""))));
    let gang = |ranks| single(1).workers(ranks, ranks).require("rack");
    for job in [gang(3), gang(2), gang(3).task(&[]).group(&[0, 1], None, &[])] {
        rig.submit(&job);
    }
    let too_small = "needs 3 workers with the same `rack`, but the largest rack has 2";
    for (job, reason) in [(3, too_small), (4, "at most 1 of one rack can take it now"), (5, too_small)] {
        assert!(rig.reasons(job, 0).contains(reason), "{}", rig.reasons(job, 0));
    }
}

#[test]
fn unit_that_fits_no_rack_gets_a_warning_and_blames_no_other_work() {
    let mut rig = GroupRig::with_racks("aaabbb", 1);
    rig.run(&[single(1).array(6, None)]);
    let gang = |ranks| single(1).workers(ranks, ranks).require("rack");
    for (job, warning) in [
        (gang(4), "needs 4 workers with the same `rack`, but the largest rack has 3"),
        (gang(2).require("row"), "needs 2 workers with the same `row`, but no worker has that label"),
        (gang(2).array(3, None).group(&[0], None, &[]), "can hold at most 2 of 3 indices"),
    ] {
        let warnings = request_warnings(&rig.test.state, &job.bytes().decode().expect("a job"), |_| true);
        assert!(warnings.iter().any(|it| it.message.contains(warning)), "{warnings:?}");
        let number = rig.test.submit(&job);
        assert_eq!(rig.estimate(number, 0), Err(NoEstimate::TooLarge), "{warning}");
    }
    assert!(
        request_warnings(&rig.test.state, &gang(3).bytes().decode().expect("a job"), |_| true).is_empty()
    );
}

/// Two replicas with a time limit have both workers, and a gang has reserved these.
fn replicas_before_a_gang() -> GroupRig {
    let mut rig = GroupRig::new(&[1, 1]);
    rig.submit(&single(1).timeout(60_000).retry(100, 1).array(2, None).group(&[0], None, &[0]));
    rig.cycle();
    rig.submit(&single(1).workers(2, 2).queue("other"));
    assert_eq!(rig.cycle(), NONE);
    rig
}

#[test]
fn replacement_after_a_timeout_passes_no_reservation() {
    let mut rig = replicas_before_a_gang();
    for (index, started) in [(0, vec![]), (1, vec![2])] {
        let token = rig.test.state.attempt_of(at(1, 0, index)).expect("live").token;
        rig.apply(Command::Stop { tokens: vec![token], reason: StopReason::Timeout });
        rig.obey();
        assert_eq!(rig.cycle(), started);
    }
}

#[test]
fn reservation_lasts_while_the_last_awaited_attempt_stops() {
    let mut rig = replicas_before_a_gang().preemptible();
    for index in 0..2 {
        rig.obey();
        let token = rig.test.state.attempt_of(at(1, 0, index)).expect("live").token;
        rig.apply(Command::Stop { tokens: vec![token], reason: StopReason::Timeout });
        assert_eq!([rig.cycle(), rig.cycle()], [NONE; 2]);
    }
    rig.obey();
    assert_eq!(rig.cycle(), [2]);
}

#[test]
fn reservation_lasts_while_a_group_restarts_on_its_workers() {
    let mut rig = GroupRig::new(&[1, 1, 1]);
    rig.run(&[single(1).retry(2, 1).task(&[]).gpus(1).group(&[0, 1], None, &[])]);
    rig.submit(&single(1).workers(3, 3));
    rig.submit(&single(1));
    assert_eq!(rig.cycle(), NONE);
    rig.end(at(1, 0, 0), Outcome::Exit(1));
    assert_eq!([rig.cycle(), rig.cycle()], [NONE; 2]);
}

#[test]
fn reservation_lasts_while_a_preemptor_waits_for_one_of_its_workers() {
    let mut rig = GroupRig::new(&[2, 1]).preemptible();
    rig.run(&[single(2)]);
    rig.submit(&single(1).workers(2, 2));
    rig.submit(&single(1));
    assert_eq!(rig.cycle(), NONE);
    rig.submit(&single(2).priority(90));
    assert_eq!([rig.cycle(), rig.cycle()], [NONE; 2]);
    assert_eq!(rig.obey(), [1]);
}

#[test]
fn replacement_reserves_no_room_that_its_own_group_needs() {
    let mut rig = GroupRig::new(&[2, 2]);
    rig.run(&[single(1).task(&[]).gpus(2).retry(2, 30_000).group(&[0, 1], Some(1), &[1])]);
    let lost = rig.test.state.attempt_of(at(1, 1, 0)).expect("live").first_worker();
    rig.end(at(1, 1, 0), Outcome::Exit(1));
    rig.run(&[single(1).array(2, None).constraint(&format!("worker.name == \"w{lost}\""))]);
    rig.cycle();
    assert_eq!(rig.view.task_reservations()[0].workers().collect::<Vec<_>>(), [lost]);
}

#[test]
fn replacement_after_a_timeout_passes_a_reservation_that_waits_for_its_group() {
    let mut rig = GroupRig::new(&[1, 1]);
    rig.run(&[single(1).task(&[]).gpus(1).timeout(60_000).retry(2, 1).group(&[0, 1], Some(1), &[1])]);
    rig.submit(&single(1).workers(2, 2).priority(90));
    rig.cycle();
    let token = rig.test.state.attempt_of(at(1, 1, 0)).expect("live").token;
    rig.apply(Command::Stop { tokens: vec![token], reason: StopReason::Timeout });
    rig.obey();
    assert_eq!(rig.cycle(), [1]);
}

#[test]
fn deadlock_is_announced_once_and_stops_a_protected_group_after_half_an_hour() {
    let mut rig = starved_rivals(&[pair(), pair()]);
    rig.set(ALL_QUEUES, QueueSetting::Preemption(Some(false)));
    assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![]));
    // A new leader repeats the events, and the log knows them.
    for expected in [vec!["1", "2"], vec![]] {
        let applied = rig.view.new_deadlocks().into_iter().map(|command| rig.test.apply(command));
        let events: Vec<Happened> =
            applied.flat_map(|it| it.changes.cluster_events).map(|it| it.what).collect();
        assert!(events.iter().all(|it| it.kind == ClusterEventKind::JobDeadlocked));
        assert_eq!(events.iter().map(|it| it.subject.as_str()).collect::<Vec<_>>(), expected);
        rig.cycle();
        assert_eq!(rig.view.new_deadlocks(), []);
        rig.elect();
        rig.cycle();
    }
    rig.test.tick += PROTECTED_STARVED_MS - STARVED_MS;
    assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![]));
    rig.test.tick += STARVED_MS;
    assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![2]));
}

#[test]
fn deadlock_wait_runs_from_its_event_also_after_a_failover() {
    for (starved_minutes, has_failover) in [(25, false), (25, true), (45, false)] {
        let mut rig = starved_rivals(&[pair(), pair(), single(1)]);
        rig.set(ALL_QUEUES, QueueSetting::Preemption(Some(false)));
        rig.test.tick += starved_minutes * 60_000;
        rig.cycle();
        assert_eq!(rig.view.new_deadlocks(), []);
        // The third job ends, but a lower limit takes its room.
        rig.end(at(3, 0, 0), Outcome::Exit(0));
        rig.set("default", QueueSetting::UserLimit(Counted::Gpus, Some(2_000)));
        assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![]));
        rig.test.tick += 5_000;
        rig.announce_deadlocks();
        rig.test.tick += PROTECTED_STARVED_MS - 2_000;
        if has_failover {
            rig.elect();
        }
        assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![]));
        let job = rig.test.state.job(JobId(2)).expect("there");
        let notes = explain(&rig.test.state, job, TaskNo(1), None, Tick(rig.test.tick)).notes;
        assert!(notes.iter().any(|note| note.starts_with("in 1 s at the earliest")), "{notes:?}");
        assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![2]));
    }
}

/// The heads of two groups have the GPUs of worker 1. Their replicas have lost theirs on workers 2 and 3.
fn rivals_without_gpus() -> GroupRig {
    let mut rig = GroupRig::new(&[2, 1, 1]).preemptible();
    let head = || single(1).constraint("worker.name == \"w1\"");
    let job = |rig: &mut GroupRig, replica: &str| {
        let elsewhere = format!("worker.name in [\"w1\", \"{replica}\"]");
        rig.submit(&head().task(&[]).gpus(1).constraint(&elsewhere).retry(2, 1).group(
            &[0, 1],
            Some(1),
            &[1],
        ));
    };
    rig.submit(&head());
    rig.cycle();
    job(&mut rig, "w2");
    rig.cycle();
    rig.end(at(1, 0, 0), Outcome::Exit(0));
    job(&mut rig, "w3");
    rig.cycle();
    for job in [2, 3] {
        rig.end(at(job, 1, 0), Outcome::Exit(1));
        let request = rig.test.request();
        let uuid = format!("w{job}-0");
        rig.apply(Command::QuarantineDevice { request, uuid, reason: String::new() });
    }
    rig.test.tick += 2 * STARVED_MS;
    rig
}

#[test]
fn running_repair_is_no_deadlock() {
    use RepairPhase::{Checking, Draining, NeedsRepair, Rebooting, Resetting, Waiting};
    for (phase, stops) in
        [(Resetting, 0), (Draining, 0), (Rebooting, 0), (Checking, 0), (Waiting, 1), (NeedsRepair, 1)]
    {
        let mut rig = rivals_without_gpus();
        let repair = Repair {
            phase,
            started: Stamp::default(),
            entered: Tick(0),
            boot: String::new(),
            fault: RepairFault { gpus: Vec::new(), text: String::new(), since: Tick(0) },
            detail: String::new(),
            tried: None,
            owns_drain: false,
            stays_out: false,
            result: None,
            healthy: Vec::new(),
            relapse: None,
            reboot_reason: None,
            wait: None,
            reboot_retries: 0,
            has_returned: false,
        };
        let worker = Arc::make_mut(&mut rig.view.workers.get_mut(&WorkerId(2)).expect("there").worker);
        worker.repairs = Some(RepairRecord { current: Some(repair), ..RepairRecord::default() }.into());
        rig.wait_out_deadlock();
        rig.cycle();
        assert_eq!(rig.obey().len(), stops, "{phase:?}");
    }
}

#[test]
fn booting_machine_is_no_deadlock_until_its_boot_has_failed() {
    let mut rig = rivals_without_gpus();
    let pool = PoolSpec { max: 1, template: Some(Box::new(worker_spec("w2", 8, 1))), ..PoolSpec::default() };
    let boot_limit_ms = pool.timing.boot_limit_ms;
    rig.view.fleet = Fleet { pools: [("cloud".to_owned(), pool)].into(), ..Fleet::default() };
    let scale = PoolScale { desired: 1, grown: Some(Tick(rig.test.tick)), ..PoolScale::default() };
    rig.view.scales.insert("cloud".to_owned(), scale);
    assert_eq!((rig.cycle(), rig.obey()), (vec![], vec![]));
    rig.test.tick += boot_limit_ms;
    rig.wait_out_deadlock();
    rig.cycle();
    assert_eq!(rig.obey().len(), 1);
}
