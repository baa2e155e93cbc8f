//! Tests of the reservations of operators: in the state, in plans and in explanations.

use super::backfill_test::{GRACE_MS, MINUTE, Rig, gpus};
use crate::command::Command;
use crate::model::queue::{ALL_QUEUES, QueueSetting};
use crate::model::reservation::{NewReservation, ReservationFault, ReservedTime};
use crate::model::time::{Tick, Wall};
use crate::reply::{Rejection, Reply};
use crate::state::test_state::at;
use std::collections::{BTreeMap, BTreeSet};

/// Maintenance of a worker between these minutes.
fn maintenance(worker: &str, start: u64, end: u64) -> NewReservation {
    NewReservation {
        workers: BTreeSet::from([worker.to_owned()]),
        labels: BTreeMap::new(),
        start: ReservedTime::After(start * MINUTE),
        end: ReservedTime::After((end - start) * MINUTE),
        queue: None,
        reason: String::new(),
    }
}

fn change(rig: &mut Rig, name: &str, new: Option<NewReservation>) -> Result<(), ReservationFault> {
    let (request, name) = (rig.test.request(), name.to_owned());
    match rig.test.apply(Command::ChangeReservation { request, name, new: new.map(Box::new) }).reply {
        Reply::Done => Ok(()),
        Reply::Rejected(Rejection::Reservation(fault)) => Err(fault),
        other => panic!("{other:?}"),
    }
}

#[test]
fn reservation_for_maintenance_admits_only_tasks_that_end_before_it() {
    let mut rig = Rig::new(1);
    change(&mut rig, "fans", Some(maintenance("w1", 30, 40))).expect("created");
    let unlimited = rig.test.submit(&gpus(1).priority(100));
    let long = rig.test.submit(&gpus(1).timeout(30 * MINUTE));
    let short = rig.test.submit(&gpus(1).timeout(30 * MINUTE - GRACE_MS));
    assert_eq!(rig.placed(), [(short, 1)]);
    assert_eq!(rig.test.place(at(long, 0, 0), &[0]), None, "apply checks it too");

    let found = rig.explain(unlimited);
    assert_eq!(found.fitting, 0);
    assert!(found.blockers[0].reason.starts_with("reservation fans keeps the worker for maintenance"));
    let change = found.smallest_change.expect("a change");
    assert!(change.starts_with("set a time limit of at most 28m"), "{change}");

    // No entry of the log announces the end.
    assert!(!rig.view.wake(Tick(40 * MINUTE - 1)));
    assert!(rig.view.wake(Tick(40 * MINUTE)));
    rig.test.tick = 40 * MINUTE;
    assert_eq!(rig.placed(), [(unlimited, 1), (long, 1), (short, 1)]);
}

#[test]
fn reservation_for_a_queue_is_used_first_and_only_by_that_queue() {
    let mut rig = Rig::new(2);
    let new = NewReservation { queue: Some("lab".to_owned()), ..maintenance("w2", 0, 60) };
    change(&mut rig, "paper", Some(new)).expect("created");
    let others = rig.test.submit(&gpus(4).array(2, None).priority(60));
    let own = rig.test.submit(&gpus(4).queue("lab"));
    assert_eq!(rig.placed(), [(others, 1), (own, 2)]);
    let first = rig.test.submit(&gpus(4).queue("lab").priority(90));
    assert_eq!(rig.placed(), [(first, 2), (others, 1)]);
}

#[test]
fn reservation_prevents_a_preemption_that_would_start_nothing() {
    let mut rig = Rig::new(1);
    rig.set_queue(ALL_QUEUES, vec![QueueSetting::Preemption(Some(true))]);
    rig.run(&gpus(4).priority(10), 1, &[0, 1, 2, 3]);
    change(&mut rig, "fans", Some(maintenance("w1", 0, 600))).expect("created");
    rig.test.tick = 120 * MINUTE;
    rig.test.submit(&gpus(4).priority(90));
    assert!(rig.plan().preemptions.is_empty());
    change(&mut rig, "fans", None).expect("deleted");
    assert_eq!(rig.plan().preemptions.len(), 1);
}

#[test]
fn reservation_that_overlaps_or_is_invalid_is_refused() {
    let mut rig = Rig::new(2);
    change(&mut rig, "a", Some(maintenance("w1", 10, 20))).expect("created");
    let overlaps = ReservationFault::Overlaps { other: "a".to_owned(), worker: "w1".to_owned(), count: 1 };
    assert_eq!(change(&mut rig, "b", Some(maintenance("w1", 19, 30))), Err(overlaps));
    assert_eq!(change(&mut rig, "b", Some(maintenance("w1", 20, 30))), Ok(()));
    assert_eq!(change(&mut rig, "c", Some(maintenance("w2", 10, 20))), Ok(()));
    let exists = ReservationFault::Exists("a".to_owned());
    assert_eq!(change(&mut rig, "a", Some(maintenance("w2", 50, 60))), Err(exists));
    assert_eq!(change(&mut rig, "d", None), Err(ReservationFault::Unknown("d".to_owned())));
    let valid = || maintenance("w2", 50, 60);
    let labels = BTreeMap::from([("rack".to_owned(), "r7".to_owned())]);
    for (name, new, message) in [
        ("a b", valid(), "invalid name of the reservation"),
        ("d", maintenance("w9", 50, 60), "there is no worker \"w9\""),
        ("d", maintenance("w2", 50, 50), "the end is not after the start"),
        (
            "d",
            NewReservation { start: ReservedTime::At(Wall(-61_000)), ..valid() },
            "the start is in the past",
        ),
        ("d", NewReservation { labels, ..valid() }, "no worker has all of these labels"),
        ("d", NewReservation { workers: BTreeSet::new(), ..valid() }, "the reservation has no workers"),
    ] {
        assert_eq!(change(&mut rig, name, Some(new)).expect_err(message).to_string(), message);
    }
    // The name of a reservation that has ended is free.
    rig.test.tick = 20 * MINUTE;
    assert_eq!(change(&mut rig, "a", Some(valid())), Ok(()));
    assert_eq!(rig.test.state.reservations().keys().collect::<Vec<_>>(), ["a", "b"]);
}
