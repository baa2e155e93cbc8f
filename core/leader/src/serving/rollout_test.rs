//! Tests of the decisions about one service. The simulator runs them with the state and the leader.

use super::load::Demand;
use super::verdict::Counts;
use super::verdict::tests::calls;
use super::{Autoscaler, Condition, Judge, ReplicaView, Room, Signals, Situation, decide};
use Condition::{Lost, Ready, Waiting};
use muster_expr::stop_if::StopIf;
use muster_job_file::{Format, load};
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::services::service::{
    Phase, Revision, RevisionOutcome, Rollout, RolloutPlan, Service, Step, Watch,
};
use muster_model::time::{Stamp, Tick, Wall};
use std::collections::BTreeMap;

const CANARY: &str = "deadline: 1m, canary: {weight: 10, for: 1m, stop_if: 'p95 > 2 * baseline.p95'}";

/// A service whose stable revision 1 and revision 2 have the same settings.
struct Case {
    service: Service,
    revisions: BTreeMap<u32, Revision>,
    replicas: Vec<ReplicaView>,
    counts: [Counts; 2],
    autoscaler: Autoscaler,
    settle_ms: u64,
}

impl Case {
    fn new(service: &str, deploy: &str, wanted: u32) -> Self {
        let task =
            format!("run: serve, resources: {{gpus: 1}}, service: {{{service}}}, deploy: {{{deploy}}}");
        let file = format!("{{name: s, tasks: {{t: {{{task}}}}}}}");
        let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let revision = |has_served| Revision {
            spec: checked.spec.commons[0].service().cloned().expect("a service"),
            job: JobId(0),
            task: TaskNo(0),
            user: String::new(),
            created: Stamp::default(),
            verdict: RevisionOutcome::RollingOut,
            has_served,
            failures: 0,
            last_failure: None,
            failed_replica: None,
            judged: None,
            is_passed_over: false,
            start_ms: None,
        };
        let (stable, wanted_because) = (Some(1), String::new());
        Self {
            service: Service {
                generation: 1,
                stable,
                rollout: None,
                rollouts: 1,
                wanted,
                wanted_because,
                range: None,
                watch: None,
                lost_captures: None,
            },
            revisions: BTreeMap::from([(1, revision(true)), (2, revision(false))]),
            replicas: Vec::new(),
            counts: Default::default(),
            autoscaler: Autoscaler::default(),
            settle_ms: 0,
        }
    }

    fn in_phase(mut self, phase: Phase) -> Self {
        let plan = RolloutPlan { settle_ms: self.settle_ms, ..self.revisions[&2].spec.rollout.clone() };
        self.service.rollout = Some(Rollout { number: 2, to: 2, plan, phase, since: Tick(0), waiting: None });
        self
    }

    /// Adds replicas. Their jobs count from 1, and each has a worker of its own.
    fn with(mut self, revision: u32, conditions: &[Condition]) -> Self {
        for condition in conditions {
            let job = self.replicas.len() as u64 + 1;
            self.replicas.push(ReplicaView {
                job: JobId(job),
                revision,
                created: Tick(0),
                since: Tick(0),
                condition: condition.clone(),
                leaves: false,
                place: Some((String::new(), WorkerId(job))),
                gpu_permille: None,
                is_in_doubt: false,
                is_refusing: false,
                room: None,
            });
        }
        self
    }

    /// Adds a replica that waits for the room of the others.
    fn crowded_out(self, revision: u32) -> Self {
        let mut case = self.with(revision, &[Waiting]);
        case.replicas.last_mut().expect("a replica").room = Some(Room::Taken);
        case
    }

    fn fail(&mut self, revision: u32, failures: u32) {
        let revision = self.revisions.get_mut(&revision).expect("a revision");
        (revision.failures, revision.last_failure) =
            (failures, Some((Stamp::default(), "exit 1".to_owned())));
    }

    fn steps(&self, seconds: u64) -> Vec<Step> {
        let Self { service, revisions, replicas, counts, .. } = self;
        let text = service.rollout.as_ref().and_then(|it| it.plan.stop_if.as_deref());
        let stop_if = text.map(|text| StopIf::new(text).expect("valid"));
        let situation =
            Situation { now: Tick(seconds * 1_000), service, revisions, replicas, why_unplaced: &no_room };
        decide(&situation, service.wanted, Judge { stop_if: stop_if.as_ref(), counts, has_heard_all: true })
    }

    fn reason(&self, seconds: u64) -> String {
        match self.steps(seconds).pop() {
            Some(Step::RollBack { reason }) => reason,
            other => panic!("no rollback: {other:?}"),
        }
    }

    /// Applies what the autoscaler wants. The wall clock begins at midnight.
    fn scale(&mut self, seconds: u64, demand: Demand) -> u32 {
        let (service, revisions, replicas) = (&self.service, &self.revisions, &self.replicas);
        let situation =
            Situation { now: Tick(seconds * 1_000), service, revisions, replicas, why_unplaced: &no_room };
        let signals = Signals { demand, wall: Some(Wall(seconds as i64 * 1_000)) };
        self.service.wanted = self.autoscaler.wanted(&situation, signals).0;
        self.service.wanted
    }
}

fn no_room(_: JobId) -> String {
    "no room".to_owned()
}

fn start(revision: u32, count: u32) -> Step {
    Step::Start { revision, count }
}

fn stop(job: u64) -> Step {
    Step::Stop { replica: JobId(job), failure: None }
}

fn open(requests: u64) -> Demand {
    Demand { in_flight_milli: requests * 1_000, is_complete: true, ..Demand::default() }
}

#[test]
fn replica_that_leaves_or_is_lost_is_replaced_before_it_stops() {
    for (condition, leaves) in [(Ready, true), (Lost, false)] {
        let mut case = Case::new("replicas: 1", "", 1).with(1, &[condition]);
        case.replicas[0].leaves = leaves;
        assert_eq!(case.steps(0), [start(1, 1)]);
        let mut case = case.with(1, &[Waiting]);
        assert_eq!(case.steps(60), []);
        case.replicas[1].condition = Ready;
        assert_eq!(case.steps(60), [stop(1)]);
    }
}

#[test]
fn replicas_stop_unready_first_and_keep_the_spread() {
    let mut case = Case::new("replicas: 2", "", 2).with(1, &[Waiting, Ready, Ready, Ready]);
    case.replicas[3].place = Some(("b".to_owned(), WorkerId(4)));
    assert_eq!(case.steps(0), [stop(1), stop(3)]);
}

#[test]
fn replicas_that_fail_again_wait_longer_until_one_runs_well() {
    let mut case = Case::new("replicas: 2", "", 2);
    case.fail(1, 2);
    assert_eq!(case.steps(0), [start(1, 2)]);
    case.fail(1, 8);
    assert_eq!([case.steps(3), case.steps(4)], [vec![], vec![start(1, 2)]]);
    let case = case.with(1, &[Ready, Ready]);
    assert_eq!([case.steps(29), case.steps(30)], [vec![], vec![Step::Forgive { revision: 1 }]]);
}

#[test]
fn rolling_keeps_within_surge_and_unavailable() {
    let case = |deploy, phase| Case::new("replicas: 2", deploy, 2).in_phase(phase).with(1, &[Ready, Ready]);
    assert_eq!(case("", Phase::Starting).steps(0), [start(2, 1)]);
    assert_eq!(case("surge: 0, unavailable: 1", Phase::Starting).steps(0), [start(2, 1), stop(2)]);
    assert_eq!(case("", Phase::Starting).with(2, &[Ready]).steps(0), [Step::Enter(Phase::Rolling)]);
    assert_eq!(case("", Phase::Rolling).with(2, &[Waiting]).steps(0), []);
    assert_eq!(case("", Phase::Rolling).with(2, &[Ready]).steps(0), [stop(1)]);
    let blue_green = || case("strategy: blue_green", Phase::Starting);
    assert_eq!(blue_green().with(2, &[Ready]).steps(0), [start(2, 1)]);
    assert_eq!(blue_green().with(2, &[Ready, Ready]).steps(0), [Step::Promote]);
}

#[test]
fn new_replica_replaces_nothing_until_it_has_settled() {
    let case = |deploy, count, phase| {
        Case { settle_ms: 3_000, ..Case::new("replicas: 2", deploy, count) }
            .in_phase(phase)
            .with(1, &[Ready, Ready])
    };
    let rolling = case("", 2, Phase::Rolling).with(2, &[Ready]);
    assert_eq!([rolling.steps(2), rolling.steps(3)], [vec![], vec![stop(1)]]);
    let mut switch = case("strategy: blue_green, deadline: 2s", 2, Phase::Starting).with(2, &[Ready, Ready]);
    assert_eq!([switch.steps(2), switch.steps(3)], [vec![], vec![Step::Promote]]);
    switch.replicas[3].since = Tick(4_000);
    assert!(switch.reason(5).ends_with("replica 4 of revision 2 does not stay ready"));
}

#[test]
fn rollout_without_stop_if_is_rolled_back_for_errors_unless_the_stable_revision_is_down() {
    for (deploy, phase) in [("", Phase::Rolling), ("canary: {}", Phase::Canary)] {
        let mut case =
            Case::new("replicas: 1", deploy, 1).in_phase(phase).with(1, &[Ready]).with(2, &[Ready]);
        case.counts = [calls(20, &[(20, 10)]), calls(0, &[(100, 10)])];
        assert!(case.reason(1).contains("20 of 20 requests against 0 of 100"));
        case.replicas[0].condition = Condition::Unhealthy(String::new());
        assert!(!case.steps(1).iter().any(|step| matches!(step, Step::RollBack { .. })));
    }
}

#[test]
fn rollback_keeps_new_replicas_until_old_ones_are_ready() {
    let mut case = Case::new("replicas: 2", "", 2).with(2, &[Ready, Ready]).with(1, &[Waiting, Waiting]);
    assert_eq!(case.steps(0), [stop(1), stop(2)], "a canary is of no use");
    case.revisions.get_mut(&2).expect("a revision").has_served = true;
    assert_eq!(case.steps(0), []);
    assert_eq!(case.steps(10), [stop(1)], "one makes room");
    case.replicas[2].condition = Ready;
    assert_eq!(case.steps(0), [stop(1)]);
}

#[test]
fn rollout_without_load_proves_one_replica_and_a_canary_gets_a_baseline() {
    let case = |deploy| Case::new("replicas: {min: 0, max: 4}", deploy, 0).in_phase(Phase::Starting);
    assert_eq!(case("").steps(0), [start(2, 1)]);
    assert_eq!(case(CANARY).steps(0), [start(1, 1), start(2, 1)]);
    assert_eq!(case(CANARY).with(2, &[Ready]).with(1, &[Waiting]).steps(0), []);
    assert_eq!(case(CANARY).with(2, &[Ready]).with(1, &[Ready]).steps(0), [Step::Enter(Phase::Canary)]);
}

#[test]
fn rollback_names_its_reason() {
    let case = |phase| Case::new("replicas: 1", CANARY, 1).in_phase(phase).with(1, &[Ready]);
    let unplaced = case(Phase::Starting).with(2, &[Waiting]);
    assert_eq!(unplaced.steps(59), []);
    assert_eq!(unplaced.reason(60), "no progress for 1m: replica 2 of revision 2 is not placed: no room");
    let deaf = case(Phase::Starting).with(2, &[Condition::Failed("no answer".to_owned())]);
    assert_eq!(deaf.reason(0), "replica 2 has failed: no answer");
    let mut crashes = case(Phase::Starting);
    crashes.fail(2, 2);
    assert_eq!(crashes.reason(0), "2 replicas have failed, the last one: exit 1");
    let mut canary = case(Phase::Canary).with(2, &[Ready]);
    assert_eq!(canary.steps(119), []);
    assert_eq!(
        canary.reason(120),
        "the canary got 0 requests in 2m, and a verdict needs 20 (`min_requests`)"
    );
    canary.counts[0] = calls(0, &[(20, 50)]);
    assert!(canary.reason(120).starts_with("the stable revision got 0 requests"));
    canary.counts[1] = calls(0, &[(200, 10)]);
    assert!(canary.reason(1).starts_with("stop_if is true (p95 > 2 * baseline.p95): p95 = 5"));
    canary.counts[0] = calls(0, &[(20, 10)]);
    assert_eq!([canary.steps(59), canary.steps(60)], [vec![], vec![Step::Enter(Phase::Rolling)]]);
}

#[test]
fn scaling_rises_at_once_and_falls_after_complete_measurements() {
    let mut case = Case::new("replicas: {min: 0, max: 8}, scale: {in_flight: 4, down_after: 10s}", "", 0);
    let silent = Demand::default();
    let rise = [(0, open(1), 1), (1, open(99), 8), (2, open(9), 8), (3, open(9), 8), (11, open(0), 8)];
    let fall = [(12, open(0), 3), (50, silent, 3), (59, open(0), 3), (60, open(0), 0)];
    for (seconds, demand, expected) in rise.into_iter().chain(fall) {
        assert_eq!(case.scale(seconds, demand), expected, "at {seconds} s");
    }
    let mut elected = Case::new("replicas: {min: 0, max: 8}, scale: {down_after: 10s}", "", 5);
    assert_eq!([100, 109, 110].map(|seconds| elected.scale(seconds, open(0))), [5, 5, 0]);
}

#[test]
fn scaling_follows_queue_time_gpus_and_schedule() {
    let case = |rule: &str| {
        let service = format!("replicas: {{min: 1, max: 8}}, scale: {{{rule}, down_after: 0s}}");
        Case::new(&service, "", 2).with(1, &[Ready, Ready])
    };
    let (mut queue, waits) = (case("queue_time: 100ms"), Demand { queue_time_ms: 500, ..open(1) });
    assert_eq!([1, 3, 4].map(|seconds| queue.scale(seconds, waits)), [2, 3, 3]);
    let mut gpu = case("gpu: 50");
    assert_eq!([20, 21].map(|seconds| gpu.scale(seconds, open(1))), [2, 2], "nothing is measured");
    gpu.replicas.iter_mut().for_each(|replica| replica.gpu_permille = Some(900));
    assert_eq!(gpu.scale(22, open(1)), 4);
    let mut timed = case("schedule: [{cron: '0 8 * * *', for: 2h, min: 6}]");
    assert_eq!([6, 7, 8, 9, 10].map(|hour| timed.scale(hour * 3_600, Demand::default())), [2, 1, 6, 6, 1]);
}

#[test]
fn new_replica_that_answers_nothing_gives_its_room_to_the_stable_revision() {
    let starting = Condition::Starting(String::new());
    for (deploy, condition) in [(CANARY, Ready), ("shadow: {}", Ready), ("", starting)] {
        let case = Case::new("replicas: {min: 0, max: 1}", deploy, 1).in_phase(Phase::Starting);
        let mut case = case.with(2, &[condition]).crowded_out(1);
        assert_eq!(case.steps(9), []);
        assert!(matches!(case.steps(10)[..], [Step::Stop { replica: JobId(1), failure: Some(_) }]));
        case.replicas[1].room = None;
        assert_eq!(case.steps(10), [], "the room is of no use to it");
        case.replicas.remove(0);
        case.replicas[0].room = Some(Room::Freeing);
        case.fail(2, 1);
        assert_eq!(case.steps(11), [], "no new replica competes for the room");
    }
}

#[test]
fn replica_in_doubt_replaces_nothing_and_a_sick_one_brings_the_stable_revision_back() {
    let rolling = || Case::new("replicas: 1", "", 1).in_phase(Phase::Rolling);
    let mut case = rolling().with(1, &[Ready]).with(2, &[Ready]);
    case.replicas[1].is_in_doubt = true;
    assert_eq!(case.steps(5), []);
    let sick = rolling().with(2, &[Condition::Unhealthy(String::new())]);
    assert_eq!(sick.steps(0), [start(1, 1)]);
    assert!(sick.crowded_out(1).reason(10).ends_with("revision 1 needed its room"));
}

#[test]
fn rollback_needs_no_spare_room() {
    for (deploy, expected) in [("surge: 0, unavailable: 1", vec![stop(1)]), ("", vec![])] {
        let mut case = Case::new("replicas: 1", deploy, 1).with(2, &[Ready]).crowded_out(1);
        case.revisions.get_mut(&2).expect("a revision").has_served = true;
        assert_eq!([case.steps(9), case.steps(10)], [vec![], vec![stop(1)]], "left over from a rollout");

        let default = Case::new("", "", 1).in_phase(Phase::Starting).service.rollout;
        (case.service.stable, case.service.rollout) = (Some(2), default.map(|it| Rollout { to: 1, ..it }));
        assert_eq!([case.steps(2), case.steps(10)], [expected, vec![stop(1)]]);
        case.replicas[1].room = Some(Room::Freeing);
        assert_eq!(case.steps(2), []);
    }
}

#[test]
fn watch_rolls_back_after_the_promotion_until_its_time_is_over() {
    let mut case = Case::new("replicas: 1", "watch: 1m", 1).with(2, &[Ready]);
    (case.service.stable, case.service.watch) = (Some(2), Some(Watch { from: 1, until: Tick(60_000) }));
    assert_eq!([case.steps(59), case.steps(60)], [vec![], vec![Step::Promote]]);
    case.counts[0] = calls(20, &[(20, 10)]);
    assert!(case.reason(1).starts_with("after its promotion: it has clearly more errors"));
}

#[test]
fn rollback_takes_the_room_replica_by_replica_within_its_deadline() {
    let back = |phase| {
        let mut case = Case::new("replicas: 2", "deadline: 20s", 2).in_phase(phase);
        case.service.stable = Some(2);
        case.service.rollout.as_mut().expect("a rollout").to = 1;
        case.with(2, &[Ready])
    };
    let first = back(Phase::Starting).with(2, &[Ready]).crowded_out(1);
    assert_eq!([first.steps(4), first.steps(5)], [vec![], vec![stop(1)]]);
    let second = |condition| back(Phase::Rolling).with(1, &[condition]).crowded_out(1).steps(5);
    assert_eq!([second(Condition::Starting(String::new())), second(Ready)], [vec![], vec![stop(1)]]);
}

#[test]
fn watch_rolls_back_an_outage_but_not_a_busy_replica() {
    let mut case = Case::new("replicas: 1", "watch: 1m", 1).with(2, &[Condition::Unhealthy(String::new())]);
    (case.service.stable, case.service.watch) = (Some(2), Some(Watch { from: 1, until: Tick(60_000) }));
    assert_eq!(case.steps(50), []);
    case.replicas[0].is_refusing = true;
    assert_eq!(case.steps(2), []);
    assert!(case.reason(3).starts_with("after its promotion: no replica is ready"));
    case.service.wanted = 2;
    assert_eq!(case.with(2, &[Ready]).steps(3), []);
}

#[test]
fn rollout_that_does_not_fit_beside_the_stable_revision_says_what_to_do() {
    for (deploy, who) in [(CANARY, "a canary"), ("deadline: 1m", "this rollout")] {
        let case = Case::new("replicas: 1", deploy, 1).in_phase(Phase::Starting).with(1, &[Ready]);
        assert!(case.crowded_out(2).reason(60).contains(&format!("; {who} needs room beside")));
    }
}
