//! Explanations of past times, from the attempts and events that a real state has produced.

use super::{End, KnownWorker, Moment, Owner, Span, Subject, explain_at};
use muster_documents::ExplainDoc;
use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind, Happened};
use muster_model::command::{Command, Placement, Report, ReportKind, Request};
use muster_model::ids::{IndexRef, JobId, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::placement::Seat;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, whole, worker_spec};
use muster_state::{Entry, State};
use std::collections::BTreeSet;

/// A state with what its members would have on disk. Times are in ms.
pub(super) struct Recorded {
    pub state: State,
    pub ended: Vec<Span>,
    pub events: Vec<ClusterEvent>,
    index: u64,
}

fn stamp(time: i64) -> Stamp {
    Stamp { wall: Wall(time), tick: Tick(time as u64) }
}

impl Recorded {
    /// Worker `w1` with 8 CPUs and 2 GPUs.
    pub fn new() -> Self {
        let mut test = Self { state: State::new(), ended: Vec::new(), events: Vec::new(), index: 0 };
        test.join(0, "w1");
        test
    }

    fn apply(&mut self, time: i64, command: &Command) {
        self.index += 1;
        let applied = self.state.apply(Entry { index: self.index, stamp: stamp(time), command });
        self.ended.extend(applied.changes.history.into_iter().map(Span::of_ended));
        self.events.extend(applied.changes.cluster_events);
    }

    fn join(&mut self, time: i64, name: &str) {
        let (spec, incarnation) = (Box::new(worker_spec(name, 8, 2)), Incarnation("a".to_owned()));
        self.apply(time, &Command::Register { spec, incarnation, held: Vec::new() });
    }

    pub fn submit(&mut self, time: i64, job: &TestJob) {
        let request = Request { id: format!("r{}", self.index), user: "ann".to_owned() };
        self.apply(time, &Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
    }

    pub fn place(&mut self, time: i64, index: IndexRef, devices: &[u16]) {
        let placements = vec![Placement::single(index, Seat::whole(WorkerId(1), devices))];
        self.apply(time, &Command::ApplyPlan { placements });
    }

    pub fn succeed(&mut self, time: i64, index: IndexRef) {
        self.end(time, index, Outcome::Exit(0));
    }

    fn end(&mut self, time: i64, index: IndexRef, outcome: Outcome) {
        let token = self.state.attempt_of(index).expect("a live attempt").token;
        let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
        let reports = vec![Report { token, rank: 0, at: index, kind }];
        let incarnation = Incarnation("a".to_owned());
        self.apply(time, &Command::Reports { worker: WorkerId(1), incarnation, reports });
    }

    fn event(&mut self, time: i64, kind: Kind, subject: &str) {
        let what = Happened::new(kind, subject, "");
        self.events.push(ClusterEvent { number: 0, at: stamp(time), user: String::new(), what });
    }

    fn moment(&self, job: u64, time: i64) -> Moment {
        let state = &self.state;
        Moment {
            time: Wall(time),
            job: Subject::of(state.job(JobId(job)).expect("a job")),
            spans: self.ended.iter().cloned().chain(state.live().map(Span::of_live)).collect(),
            owners: state.jobs().map(|job| (job.id, Owner::of(job))).collect(),
            hidden: BTreeSet::new(),
            workers: state.workers().map(|worker| KnownWorker::of(state, worker)).collect(),
            events: self.events.clone(),
        }
    }

    fn explain(&self, job: u64, time: i64) -> ExplainDoc {
        explain_at(&self.moment(job, time), &job.to_string(), &whole(job))
    }
}

fn reasons(doc: &ExplainDoc) -> Vec<&str> {
    doc.tasks.iter().flat_map(|task| &task.blockers).map(|blocker| blocker.reason.as_str()).collect()
}

fn is_unknown(doc: &ExplainDoc, part: &str) -> bool {
    doc.past.iter().flat_map(|past| &past.unknown).any(|text| text.contains(part))
}

/// Job 1 has both GPUs from 10 to 50, and job 2 a CPU. Job 3 comes at 20, and has a GPU from 60 to 70.
fn busy() -> Recorded {
    let mut test = Recorded::new();
    test.submit(5, &TestJob::new().task(&[]).gpus(2));
    test.submit(5, &TestJob::new().task(&[]));
    test.place(10, at(1, 0, 0), &[0, 1]);
    test.place(10, at(2, 0, 0), &[]);
    test.submit(20, &TestJob::new().task(&[]).gpus(1));
    test.succeed(50, at(1, 0, 0));
    test.place(60, at(3, 0, 0), &[0]);
    test.succeed(70, at(3, 0, 0));
    test
}

#[test]
fn explain_at_names_the_attempts_that_held_the_missing_resources() {
    let mut test = busy();
    test.join(80, "w2");
    let doc = test.explain(3, 30);
    assert_eq!((doc.state.as_str(), reasons(&doc)), ("pending", vec!["other tasks used the resources"]));
    assert_eq!((doc.tasks[0].workers, doc.tasks[0].fitting_workers), (1, 0), "w2 joined later");
    assert_eq!(doc.blockers[0].holders, [1], "job 2 had no GPU");
    assert_eq!(doc.tasks[0].notes, ["its next attempt was placed at 1970-01-01T00:00:00.060Z"]);
    let holders = doc.past.expect("a past time").holders;
    assert_eq!((holders.len(), holders[0].attempt.as_str(), holders[0].gpus), (1, "1.t0#1", 2));
    assert_eq!(holders[0].until.as_deref(), Some("1970-01-01T00:00:00.050Z"));

    let doc = test.explain(3, 65);
    assert_eq!((doc.state.as_str(), doc.running[0].attempt.as_str()), ("running", "3.t0#1"));
    assert!(doc.tasks.is_empty());
    assert_eq!(test.explain(3, 70).state.as_str(), "succeeded");
}

#[test]
fn explain_at_says_so_if_the_records_show_no_reason() {
    let test = busy();
    let doc = test.explain(3, 55);
    assert_eq!((reasons(&doc).len(), doc.tasks[0].fitting_workers), (0, 1));
    assert!(is_unknown(&doc, "do not show why it waited"), "{doc:?}");
    assert!(!is_unknown(&test.explain(3, 49), "do not show why it waited"));
}

#[test]
fn explain_at_hides_holders_of_other_namespaces() {
    let moment = Moment { hidden: BTreeSet::from([JobId(1)]), ..busy().moment(3, 30) };
    let doc = explain_at(&moment, "3", &whole(3));
    assert_eq!((doc.blockers[0].count, doc.blockers[0].holders.len()), (1, 0));
    let past = doc.past.expect("a past time");
    assert_eq!((past.holders.len(), past.holders_omitted), (0, 1));
}

#[test]
fn explain_at_takes_the_state_of_workers_from_events() {
    let mut test = Recorded::new();
    test.submit(5, &TestJob::new().task(&[]).gpus(2));
    // The event of this quarantine is no longer in the list.
    test.event(10, Kind::GpuReturned, "w1-1");
    test.event(20, Kind::DrainStarted, "w1");
    test.event(30, Kind::DrainEnded, "w1");
    test.event(40, Kind::WorkerRemoved, "old");
    let lose = Command::LoseWorker { worker: WorkerId(1), incarnation: Incarnation("a".to_owned()) };
    test.apply(50, &lose);
    for (time, expected) in [
        (7, vec!["GPUs of the worker were quarantined"]),
        (15, vec![]),
        (25, vec!["the worker had a drain"]),
        (45, vec![]),
        (55, vec!["the worker was lost or off"]),
    ] {
        let doc = test.explain(1, time);
        assert_eq!(reasons(&doc), expected, "at {time}");
        assert_eq!(is_unknown(&doc, "removed or replaced since: old"), time < 40, "at {time}");
    }
}

#[test]
fn explain_at_follows_parents_and_the_limit_of_an_array() {
    let mut test = Recorded::new();
    test.submit(5, &TestJob::new().task(&[]).array(2, Some(1)).task(&[0]));
    for (index, time) in [(0, 10), (1, 30)] {
        test.place(time, at(1, 0, index), &[]);
        test.succeed(time + 10, at(1, 0, index));
    }
    assert_eq!(
        reasons(&test.explain(1, 15)),
        ["the array was at its limit of 1 running", "it waited for t0"]
    );
    assert_eq!(reasons(&test.explain(1, 35)), ["it waited for t0"]);
    let doc = test.explain(1, 45);
    assert_eq!((doc.tasks.len(), doc.tasks[0].task.as_str(), doc.tasks[0].fitting_workers), (1, "t1", 1));
}

#[test]
fn explain_at_names_the_group_of_a_task_that_had_room_alone() {
    let mut test = Recorded::new();
    let job = TestJob::new().task(&[]).task(&[0]).gpus(2).task(&[]).gpus(2);
    test.submit(5, &job.group(&[1, 2], None, &[]));
    test.place(10, at(1, 0, 0), &[]);
    test.succeed(20, at(1, 0, 0));
    assert_eq!(
        reasons(&test.explain(1, 15)),
        ["it waited for t0", "the group g0 starts as a whole, and its task t1 was not ready"]
    );
    let doc = test.explain(1, 25);
    assert_eq!(reasons(&doc), ["the group g0 needed room for all its tasks at the same time"; 2]);
    assert!(is_unknown(&doc, "whole group g0") && !is_unknown(&doc, "enough workers had room"));
}

/// The head of a group runs on `w2`. Its replica on `w1` fails at 1 s, and has this backoff.
fn failed_replica(backoff_ms: u64) -> Recorded {
    let mut test = Recorded::new();
    test.join(0, "w2");
    let job = TestJob::new().task(&[]).lease(600_000).task(&[]).retry(3, backoff_ms);
    test.submit(5, &job.group(&[0, 1], Some(0), &[1]));
    let placements = vec![
        Placement::single(at(1, 0, 0), Seat::whole(WorkerId(2), &[])),
        Placement::single(at(1, 1, 0), Seat::whole(WorkerId(1), &[])),
    ];
    test.apply(10, &Command::ApplyPlan { placements });
    test.end(1_000, at(1, 1, 0), Outcome::Exit(1));
    test
}

#[test]
fn explain_at_names_the_lost_worker_that_blocked_a_replacement() {
    let mut test = failed_replica(100);
    let lose = Command::LoseWorker { worker: WorkerId(2), incarnation: Incarnation("a".to_owned()) };
    test.apply(2_000, &lose);
    assert!(reasons(&test.explain(1, 1_500)).is_empty());
    let doc = test.explain(1, 2_500);
    assert_eq!(
        reasons(&doc),
        ["the group g0 started no replacement: the worker of its task t0 stopped responding"]
    );
    assert_eq!(doc.tasks[0].fitting_workers, 0);
}

#[test]
fn explain_at_names_the_backoff_before_a_retry() {
    let test = failed_replica(16_000);
    let doc = test.explain(1, 16_999);
    let expected = "an attempt failed at 1970-01-01T00:00:01.000Z, and the backoff before its retry lasted \
                    until at least 1970-01-01T00:00:17.000Z";
    assert_eq!((reasons(&doc), doc.tasks[0].fitting_workers), (vec![expected], 0));
    let doc = test.explain(1, 17_000);
    assert_eq!((reasons(&doc).len(), doc.tasks[0].fitting_workers), (0, 2));
}

#[test]
fn explain_at_is_unsure_of_a_backoff_whose_count_may_have_been_reset() {
    let mut test = failed_replica(1_000);
    test.place(3_000, at(1, 1, 0), &[]);
    test.end(4_000, at(1, 1, 0), Outcome::Exit(1));
    assert!(reasons(&test.explain(1, 5_500))[0].contains("lasted until at least"));
    test.ended[1].has_saved = true;
    let doc = test.explain(1, 5_500);
    assert!(reasons(&doc)[0].contains("may have lasted until at most"), "{doc:?}");
    assert_eq!(doc.tasks[0].fitting_workers, 2);
}

#[test]
fn explain_at_is_unsure_of_a_backoff_that_the_group_may_have_taken_back() {
    let mut moment = failed_replica(16_000).moment(1, 3_000);
    let head = moment.spans.iter_mut().find(|span| span.end.is_none()).expect("the head runs");
    head.end = Some(End { at: Wall(2_000), cause: Cause::Lost, retried: true });
    let doc = explain_at(&moment, "1", &whole(1));
    assert!(doc.tasks[1].blockers[0].reason.contains("may have lasted until at most"), "{doc:?}");
}
