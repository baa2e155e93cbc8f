//! Tests of drains and reservations after a time without a leader.

use crate::Entry;
use crate::test_state::{TestJob, TestState, at};
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::{STOP_SLACK_MS, TERM_TO_KILL_MS};
use muster_model::queues::reservation::{NewReservation, ReservedTime};
use muster_model::time::{Stamp, Tick, Wall};
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: u64 = 3_600_000;

/// Counts an outage at tick 0 and this wall-clock time. Returns the deadline of worker 1.
fn outage(test: &mut TestState, wall: i64) -> Option<u64> {
    test.index += 1;
    let stamp = Stamp { wall: Wall(wall), tick: Tick(0) };
    test.state.apply(Entry { index: test.index, stamp, command: &Command::CountOutage });
    assert_eq!(test.state.check(), Ok(()));
    Some(test.state.worker(WorkerId(1))?.drain.as_ref()?.deadline?.0)
}

#[test]
fn outage_keeps_the_deadline_of_a_drain_and_the_grace_period() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    test.place(at(job, 0, 0), &[]).expect("placed");
    let (request, worker) = (test.request(), WorkerId(1));
    test.apply(Command::Drain { request, worker, deadline_ms: Some(HOUR_MS), reason: String::new() });
    assert_eq!(outage(&mut test, 25_000), Some(HOUR_MS - 25_000));
    assert_eq!(outage(&mut test, 25_000), Some(HOUR_MS - 25_000), "it counts once");
    assert_eq!(outage(&mut test, -25_000), Some(HOUR_MS - 25_000), "it never moves later");
    let grace_ms = test.state.job(JobId(job)).expect("the job").common(TaskNo(0)).stop.grace_ms;
    assert_eq!(outage(&mut test, 7_200_000), Some(grace_ms + TERM_TO_KILL_MS + STOP_SLACK_MS));
}

#[test]
fn outage_keeps_the_times_of_a_reservation() {
    let mut test = TestState::with_worker(0);
    let new = NewReservation {
        workers: BTreeSet::from(["w1".to_owned()]),
        labels: BTreeMap::new(),
        start: ReservedTime::After(60_000),
        end: ReservedTime::After(60_000),
        queue: None,
        reason: String::new(),
        evicts: false,
    };
    let request = test.request();
    test.apply(Command::ChangeReservation { request, name: "fans".to_owned(), new: Some(Box::new(new)) });
    outage(&mut test, 25_000);
    let fans = &test.state.reservations()["fans"];
    assert_eq!((fans.start.tick, fans.end.tick), (Tick(35_000), Tick(95_000)));
    outage(&mut test, 120_000);
    assert!(test.state.reservations().is_empty());
}
