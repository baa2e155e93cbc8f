//! Repairs from the fault to their end. The decisions have no memory, so each look is that of a new leader.

mod reboots;

use super::{Surroundings, Voters, due};
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::time::Tick;
use muster_model::workers::burn_in::{BurnInResult, BurnInStep, Grade};
use muster_model::workers::device_event::DeviceEvent;
use muster_model::workers::device_event::DeviceEventKind::{self, Recovered, Xid};
use muster_model::workers::gpu_count::GpuCount;
use muster_model::workers::health::XidPolicy;
use muster_model::workers::repair::RepairPhase::{
    self, Checking, Draining, NeedsRepair, Rebooting, Resetting, Testing, Waiting,
};
use muster_model::workers::repair::{Remedy, RepairChange, RepairOffer, RepairReport, WorkResult};
use muster_model::workers::worker::{Incarnation, Worker, WorkerSpec};
use muster_state::test_state::{TestJob, TestState, at, stored, worker_spec};

const W1: WorkerId = WorkerId(1);

/// Workers with four GPUs, and three members on other machines.
struct TestSite {
    test: TestState,
    offer: RepairOffer,
    driver: &'static str,
    voters: Voters,
    term: u64,
    is_store_away: bool,
    history: String,
}

fn voters(total: usize, boots: &[&str]) -> Voters {
    Voters { total, boots: boots.iter().map(|boot| (*boot).to_owned()).collect() }
}

impl TestSite {
    /// Worker 1 has the boot ID `a`, and its data directory is `a` too.
    fn new() -> Self {
        let mut site = Self {
            test: TestState::new(),
            offer: RepairOffer { limit: 25, has_tools: false, ..RepairOffer::default() },
            driver: "550.1",
            voters: voters(3, &["x", "y", "z"]),
            term: 1,
            is_store_away: false,
            history: String::new(),
        };
        site.register(1, "a", 4);
        site
    }

    /// Applies a command, and then all decisions that follow from it.
    fn apply(&mut self, command: Command) {
        let mut commands = vec![command];
        let policy = XidPolicy::shipped();
        for _ in 0..16 {
            for command in commands {
                let events = self.test.apply(command).changes.cluster_events;
                self.history.extend(events.iter().map(|event| event.text() + "\n"));
            }
            let around = Surroundings {
                now: Tick(self.test.tick),
                term: self.term,
                policy: &policy,
                voters: &self.voters,
                is_store_away: self.is_store_away,
            };
            commands = due(&self.test.state, around);
        }
        assert_eq!(commands, [], "the decisions do not end");
    }

    fn pass(&mut self, seconds: u64) {
        self.test.tick += seconds * 1_000;
        self.apply(Command::Settle);
    }

    fn register(&mut self, worker: u64, incarnation: &str, gpus: u32) {
        let spec = Box::new(WorkerSpec {
            repair: Some(self.offer),
            driver: self.driver.to_owned(),
            gpu_counts: vec![GpuCount { listed: gpus, ..GpuCount::default() }],
            ..worker_spec(&format!("w{worker}"), 8, gpus as usize)
        });
        self.apply(Command::Register {
            spec,
            incarnation: Incarnation(incarnation.to_owned()),
            held: Vec::new(),
        });
    }

    fn worker(&self, worker: u64) -> &Worker {
        self.test.state.worker(WorkerId(worker)).expect("it is registered")
    }

    fn phase(&self, worker: u64) -> Option<RepairPhase> {
        self.worker(worker).repair().map(|repair| repair.phase)
    }

    fn see(&mut self, worker: u64, gpu: u32, kind: DeviceEventKind) {
        self.see_with_step(worker, gpu, kind, None);
    }

    fn see_with_step(&mut self, worker: u64, gpu: u32, kind: DeviceEventKind, required: Option<Remedy>) {
        let row = self.worker(worker).clone();
        let uuid = format!("w{worker}-{gpu}");
        let event = DeviceEvent {
            seq: row.events_seen + 1,
            uuid,
            kind,
            at: 0,
            detail: String::new(),
            required,
            line: None,
        };
        let events = vec![XidPolicy::shipped().judge(&row.spec, event)];
        self.apply(Command::DeviceEvents { worker: row.id, incarnation: row.incarnation, events });
    }

    fn report(&mut self, result: WorkResult) {
        let id = self.worker(1).open_repair_order().expect("an order");
        let change = Box::new(RepairChange::Report(RepairReport { id, result }));
        self.apply(Command::Repair { worker: W1, change });
    }

    fn reboot_and_pass_checks(&mut self) {
        self.register(1, "next-a", 4);
        self.see(1, 0, Recovered);
        self.report(WorkResult::Done);
    }

    fn drain(&mut self) {
        let request = self.test.request();
        self.apply(Command::Drain { request, worker: W1, deadline_ms: None, reason: "mine".to_owned() });
    }

    fn undrain(&mut self) {
        let request = self.test.request();
        self.apply(Command::Undrain { request, worker: W1 });
    }

    /// Starts the job on this GPU of worker 1, and returns the token.
    fn start(&mut self, job: TestJob, gpu: u16) -> u64 {
        let index = at(self.test.submit(&job.gpus(1)), 0, 0);
        let token = self.test.place(index, &[gpu]).expect("it fits");
        self.test.start(1, token, index);
        token
    }

    #[track_caller]
    fn expect(&self, phase: Option<RepairPhase>, text: &str) {
        assert!(
            self.phase(1) == phase && self.history.contains(text),
            "{:?}\n{}",
            self.phase(1),
            self.history
        );
    }
}

#[test]
fn repair_begins_with_the_smallest_step_of_the_catalog() {
    for (kind, phase) in [
        (Xid(13), None),
        (DeviceEventKind::Thermal, None),
        (Xid(48), Some(Resetting)),
        (Xid(119), Some(Resetting)),
        (Xid(79), Some(Rebooting)),
        (DeviceEventKind::LostFromBus, Some(Rebooting)),
        (Xid(54), Some(NeedsRepair)),
    ] {
        let mut site = TestSite::new();
        site.see(1, 0, kind.clone());
        site.pass(900);
        assert_eq!(site.phase(1), phase, "{kind:?}");
    }
}

#[test]
fn repair_takes_the_step_of_the_driver_also_after_another_xid() {
    let mut site = TestSite { driver: "580.1", ..TestSite::new() };
    site.register(1, "a", 4);
    site.see_with_step(1, 0, Xid(154), Some(Remedy::Reboot));
    site.see(1, 0, Xid(119));
    site.pass(60);
    site.expect(Some(Rebooting), "the fault needs a reboot");
}

#[test]
fn repair_fails_if_a_row_remapping_has_failed() {
    let mut site = TestSite::new();
    site.see(1, 0, Xid(48));
    site.report(WorkResult::Done);
    site.see_with_step(1, 0, Recovered, Some(Remedy::Technician));
    site.expect(Some(NeedsRepair), "replace the GPU");
}

#[test]
fn repair_omits_a_step_that_is_off() {
    for (is_reboot_off, phase) in [(false, Rebooting), (true, NeedsRepair)] {
        let mut site = TestSite::new();
        site.offer = RepairOffer { is_reset_off: true, is_reboot_off, ..site.offer };
        site.register(1, "a", 4);
        site.see(1, 0, Xid(48));
        site.expect(Some(phase), "`repair.reset` is off");
        assert_eq!(site.worker(1).takes_work(), is_reboot_off);
    }
}

#[test]
fn repair_resets_only_a_gpu_that_a_new_driver_does_not_recover() {
    let mut site = TestSite { driver: "580.1", ..TestSite::new() };
    site.register(1, "a", 4);
    (0..2).for_each(|gpu| site.see(1, gpu, Xid(48)));
    site.pass(40);
    site.see(1, 1, Recovered);
    assert_eq!(site.phase(1), None);
    site.pass(20);
    site.expect(Some(Resetting), "resetting: w1-0\n");
    assert!(site.worker(1).takes_work());
}

#[test]
fn repair_reboots_after_a_failed_reset_and_only_once_a_day() {
    for (gpu, why) in [(0, "failed again within a day"), (1, "already rebooted the machine")] {
        let mut site = TestSite::new();
        site.see(1, 0, Xid(95));
        site.report(WorkResult::Failed("timeout after 2m".to_owned()));
        // An agent with a new journal is no reboot, and a reading from before it is no proof.
        site.register(1, "a-a", 4);
        site.see(1, 0, Recovered);
        site.expect(Some(Rebooting), "the reset failed: timeout after 2m");
        site.reboot_and_pass_checks();
        site.expect(None, "repaired by a reboot");
        assert!(site.worker(1).takes_work() && !site.test.state.is_quarantined("w1-0"));

        site.see(1, gpu, Xid(79));
        site.expect(Some(NeedsRepair), why);
        assert!(!site.worker(1).takes_work());
        let request = site.test.request();
        site.apply(Command::ReturnDevice { request, uuid: format!("w1-{gpu}"), reason: String::new() });
        assert!(site.phase(1).is_none() && site.worker(1).takes_work());
    }
}

#[test]
fn repair_moves_each_task_when_it_loses_no_work() {
    let mut site = TestSite::new();
    let task = || TestJob::new().task(&[]);
    let tokens =
        [site.start(task().saves_on_signal(), 1), site.start(task().watch(), 2), site.start(task(), 3)];
    let stopped = |site: &TestSite| {
        tokens
            .map(|it| site.test.state.attempt(Token(it)).is_some_and(|it| it.stop == Some(StopReason::Drain)))
    };
    site.see(1, 0, Xid(79));
    site.pass(7_200);
    site.expect(Some(Waiting), "a task that cannot save runs to its end");
    site.test.end(tokens[2], at(3, 0, 0), Outcome::Exit(0));
    site.pass(1);
    site.expect(Some(Waiting), "a task moves after its next checkpoint");
    site.test.save(1, tokens[1], 0, at(2, 0, 0), stored(1, 1));
    site.is_store_away = true;
    site.pass(1);
    assert_eq!(stopped(&site), [false; 3]);
    site.is_store_away = false;
    site.pass(1);
    assert_eq!(stopped(&site), [true, true, false]);
    for (job, token) in (1..=2).zip(tokens) {
        site.expect(Some(Draining), "tasks save and move");
        site.test.end(token, at(job, 0, 0), Outcome::Exit(0));
        site.pass(1);
    }
    assert_eq!(site.phase(1), Some(Rebooting));
}

#[test]
fn repair_moves_a_task_that_names_sigterm_as_its_signal() {
    use muster_job_file::{Format, check, parse};
    let text = b"name: j\ntasks: {t: {run: train, checkpoint: {signal: SIGTERM}}}";
    let file = parse(text, Format::Yaml, "job").expect("it parses");
    let spec =
        muster_model::jobs::spec_bytes::SpecBytes::encode(&check(&file, None).expect("it is valid").spec);
    let mut site = TestSite::new();
    let request = site.test.request();
    site.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    site.test.place(at(1, 0, 0), &[]).expect("it fits");
    site.see(1, 0, Xid(79));
    assert_eq!(site.test.state.attempt_of(at(1, 0, 0)).and_then(|it| it.stop), Some(StopReason::Drain));
}

#[test]
fn repair_moves_a_peer_of_a_group_only_if_none_loses_work() {
    use muster_model::command::Placement;
    use muster_model::jobs::placement::Seat;
    // A lighthouse and two replicas: their workers, whether the replicas save, and which of them stop.
    for (workers, saves, expected) in [
        ([2, 1, 2], false, [false, true, false]),
        ([2, 1, 1], false, [false, true, false]),
        ([1, 2, 2], false, [false; 3]),
        ([1, 2, 2], true, [true; 3]),
    ] {
        let mut site = TestSite::new();
        site.register(2, "a", 4);
        let job = TestJob::new().task(&[]).task(&[]).gpus(1).array(2, None);
        let job = if saves { job.saves_on_signal() } else { job };
        site.test.submit(&job.group(&[0, 1], Some(1), &[1]));
        let peers = [at(1, 0, 0), at(1, 1, 0), at(1, 1, 1)];
        let gpus: [&[u16]; 3] = [&[], &[1], &[2]];
        let place = |n: usize| Placement::single(peers[n], Seat::whole(WorkerId(workers[n]), gpus[n]));
        site.apply(Command::ApplyPlan { placements: (0..3).map(place).collect() });
        for (worker, peer) in workers.into_iter().zip(peers) {
            let token = site.test.state.attempt_of(peer).expect("the group is placed").token;
            site.test.start(worker, token.0, peer);
        }

        site.see(1, 0, Xid(79));

        let stopped = peers.map(|peer| site.test.state.attempt_of(peer).is_some_and(|it| it.is_cut()));
        assert_eq!(stopped, expected, "{workers:?}, {saves}");
    }
}

#[test]
fn repair_reboots_under_a_process_that_hangs_in_the_driver() {
    let mut site = TestSite::new();
    site.start(TestJob::new().task(&[]), 0);
    site.see(1, 0, Xid(79));
    site.pass(300);
    assert_eq!(site.phase(1), Some(Draining));
    site.pass(10);
    assert_eq!(site.phase(1), Some(Rebooting));
}

#[test]
fn repair_of_a_common_fault_stops_at_a_machine_that_never_returns() {
    let mut site = TestSite::new();
    site.register(2, "b", 4);
    site.register(3, "c", 4);
    (1..=3).for_each(|worker| site.see(worker, 0, Xid(79)));
    site.test.lose("a");
    site.pass(1_800);
    site.expect(Some(NeedsRepair), "worker w1 needs repair: the machine has not returned from its reboot");
    assert_eq!([site.phase(2), site.phase(3)], [Some(Waiting); 2]);
    site.drain();
    assert_eq!([1, 2, 3].map(|it| site.phase(it)), [NeedsRepair, Rebooting, Waiting].map(Some));
}

#[test]
fn repair_reboots_a_member_only_while_the_others_have_a_majority() {
    let offer = RepairOffer { limit: 100, has_tools: false, ..RepairOffer::default() };
    let mut site = TestSite { offer, voters: voters(3, &["a", "b"]), ..TestSite::new() };
    site.register(2, "b", 4);
    (1..=2).for_each(|worker| site.see(worker, 0, Xid(79)));
    site.expect(Some(Waiting), "no majority");
    site.voters = voters(3, &["a", "b", "z"]);
    site.pass(1);
    assert_eq!([site.phase(1), site.phase(2)], [Some(Rebooting), Some(Draining)]);

    // The leader dies before it has sent the order.
    site.term = 2;
    for (boots, has_permit) in [(&["a", "b"][..], false), (&["a", "b", "z"][..], true)] {
        site.voters = voters(3, boots);
        site.pass(1);
        assert_eq!(site.worker(1).has_reboot_permit(2, Tick(site.test.tick)), has_permit);
    }
}

#[test]
fn repair_refuses_an_undrain_after_the_order_to_reboot() {
    let mut site = TestSite::new();
    site.see(1, 0, Xid(79));
    site.undrain();
    assert!(site.phase(1) == Some(Rebooting) && !site.worker(1).takes_work());
}

#[test]
fn repair_reports_a_second_gpu_of_a_machine_that_stays_in_service() {
    let mut site = TestSite { voters: voters(1, &["a"]), ..TestSite::new() };
    site.see(1, 0, Xid(79));
    site.see(1, 1, Xid(95));
    assert_eq!(site.history.matches("worker w1 needs repair").count(), 2, "{}", site.history);
    assert_eq!(site.worker(1).repair().expect("it has failed").fault.gpus, ["w1-0", "w1-1"]);
}

#[test]
fn repair_refuses_the_return_of_a_gpu_during_its_reset() {
    let mut site = TestSite::new();
    site.see(1, 0, Xid(48));
    let request = site.test.request();
    site.apply(Command::ReturnDevice { request, uuid: "w1-0".to_owned(), reason: String::new() });
    assert!(site.phase(1) == Some(Resetting) && site.test.state.is_quarantined("w1-0"));
}

#[test]
fn repair_gives_up_if_the_command_does_not_reboot() {
    for (result, tries, seconds, why) in [
        (WorkResult::Failed("denied".to_owned()), 7, 45, "the reboot failed: denied"),
        (WorkResult::Done, 1, 1_800, "has not rebooted"),
    ] {
        let mut site = TestSite::new();
        site.see(1, 0, Xid(79));
        for _ in 0..tries {
            assert!(site.worker(1).has_reboot_permit(1, Tick(site.test.tick)));
            site.report(result.clone());
            site.pass(seconds - 1);
            assert_eq!(site.phase(1), Some(Rebooting));
            site.pass(1);
        }
        site.expect(Some(NeedsRepair), why);
    }
}

#[test]
fn repair_of_a_gpu_that_stays_missing_ends_with_an_undrain() {
    let mut site = TestSite::new();
    site.register(1, "second-a", 3);
    assert_eq!(site.phase(1), None);
    site.pass(30);
    site.register(1, "third-a", 3);
    assert_eq!(site.phase(1), Some(Checking));
    site.pass(300);
    site.expect(Some(NeedsRepair), "after the reboot, 1 of its 4 NVIDIA GPUs is missing");
    site.undrain();
    site.pass(900);
    assert!(site.phase(1).is_none() && site.worker(1).takes_work());
}

#[test]
fn repair_returns_the_gpu_only_after_its_burn_in() {
    for (grade, phase) in [(Grade::Passed, None), (Grade::Failed, Some(NeedsRepair))] {
        let mut site = TestSite {
            offer: RepairOffer { limit: 25, has_tools: true, ..RepairOffer::default() },
            ..TestSite::new()
        };
        site.see(1, 0, Xid(79));
        site.reboot_and_pass_checks();
        assert_eq!((site.phase(1), site.test.state.tested_gpus(site.worker(1)).len()), (Some(Testing), 4));
        site.apply(Command::BurnIn(Box::new(BurnInStep::End(vec![(W1, BurnInResult::new(grade, "dcgmi"))]))));
        site.expect(phase, "dcgmi");
        assert_eq!(site.test.state.is_quarantined("w1-0"), phase.is_some());
        assert_eq!(site.worker(1).takes_work(), phase.is_none());
    }
}

#[test]
fn repair_leaves_alone_what_an_operator_has_drained_quarantined_or_drilled() {
    let mut site = TestSite::new();
    site.apply(Command::Repair {
        worker: W1,
        change: Box::new(RepairChange::ExpectDrill("w1-1".to_owned())),
    });
    site.see(1, 1, Xid(79));
    site.drain();
    site.see(1, 0, Xid(48));
    assert!(!site.history.contains("repair"), "{}", site.history);
    site.undrain();
    assert_eq!(site.phase(1), Some(Resetting));
    let request = site.test.request();
    site.apply(Command::QuarantineDevice { request, uuid: "w1-0".to_owned(), reason: String::new() });
    site.pass(900);
    site.expect(None, "an operator has quarantined the GPU");
}
