//! Tests of machines that differ from what a leader expects: their workers match no machine or were
//! removed, they never join, and they do not end. The provider is that of `cycle_test.rs`.

use super::cycle_test::{Cloud, POOL};
use crate::Input;
use muster_model::command::Command;
use muster_model::cost::accounting::Class;
use muster_model::ids::{Token, WorkerId};
use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};
use muster_model::workers::fleet::{PoolLease, PoolScale, REMOVED};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::resources::GpuAmount;
use muster_scheduler::autoscale::{FailedRequest, InstancePhase, Order, PoolDecision};
use muster_state::test_state::TestJob;

fn submit(cloud: &mut Cloud) -> u64 {
    let job = cloud.rig.test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Whole(8)));
    let state = Box::new(cloud.rig.test.state.full_delta());
    cloud.rig.step(Input::Delta(state));
    job
}

fn decision(cloud: &Cloud) -> PoolDecision {
    cloud.rig.signals.as_ref().expect("signals").decision.pools[0].clone()
}

fn worker_on(cloud: &Cloud, machine: &str) -> WorkerId {
    WorkerId(cloud.machines[machine].worker.expect("it joined").0)
}

#[test]
fn busy_machine_is_never_terminated_because_its_worker_reports_another_id_or_pool() {
    let other_id = "worker i-1 reports the instance ID other-i-1, but the provider lists machine i-1 without a \
                    worker; no such machine is terminated; start the worker with `--label instance_id=i-1`";
    let other_pool = "worker i-1 runs on machine i-1 of this pool, but belongs to pool default; start it with \
                      `--pool h100`";
    for (is_other_id, warning) in [(true, other_id), (false, other_pool)] {
        let mut cloud = Cloud::new(0, 1);
        (cloud.other_id, cloud.other_pool) = (is_other_id, !is_other_id);
        let job = submit(&mut cloud);
        cloud.until("it runs", |cloud| cloud.live(job, 0).is_some());
        let token = cloud.live(job, 0);
        // Three times longer than a machine may take to join.
        (0..2_700).for_each(|_| cloud.second());
        assert_eq!((cloud.live(job, 0), &cloud.record[..]), (token, &[Order::SetDesired(1)][..]));
        assert_eq!(decision(&cloud).warnings, [warning]);
    }
}

#[test]
fn machine_of_a_removed_worker_is_terminated_at_once_and_is_no_failure() {
    let mut cloud = Cloud::new(1, 2);
    cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
    (0..10).for_each(|_| cloud.second());
    let worker = worker_on(&cloud, "i-1");
    let (request, reason) = (cloud.rig.test.request(), "old disk".to_owned());
    cloud.rig.apply(Command::Drain { request, worker, deadline_ms: None, reason });
    let request = Some(cloud.rig.test.request());
    cloud.rig.apply(Command::Forget { request, worker, incarnation: None });
    cloud.machines.get_mut("i-1").expect("there").worker = Some((worker.0, false));
    let took = cloud.until("it is terminated", |cloud| !cloud.machines.contains_key("i-1"));
    assert!(took <= 15, "{took} {:?}", cloud.record);
    let took = cloud.until("another one joins", |cloud| cloud.machines.values().any(|m| m.worker.is_some()));
    assert!(took <= 75, "{took} {:?}", cloud.record);
    assert_eq!(cloud.rig.test.state.scales()[POOL].failures, 0);
}

#[test]
fn worker_that_leaves_just_after_the_boot_timeout_is_replaced_at_once() {
    let mut cloud = Cloud::new(1, 2);
    cloud.until("an order", |cloud| !cloud.record.is_empty());
    // The machine joins after 60 s, and the boot timeout is 900 s.
    (0..920).for_each(|_| cloud.second());
    let worker = worker_on(&cloud, "i-1");
    let (request, reason) = (cloud.rig.test.request(), "old disk".to_owned());
    cloud.rig.apply(Command::Drain { request, worker, deadline_ms: None, reason });
    (0..15).for_each(|_| cloud.second());
    assert_eq!((cloud.rig.test.state.scales()[POOL].failures, cloud.made), (0, 2), "{:?}", cloud.record);
}

#[test]
fn termination_without_an_effect_is_repeated_less_and_less_often_with_a_warning() {
    let mut cloud = Cloud::new(0, 1);
    cloud.ignored = Some("i-1");
    let job = submit(&mut cloud);
    cloud.until("it runs", |cloud| cloud.live(job, 0).is_some());
    let token = cloud.live(job, 0).expect("it runs");
    let worker = cloud.rig.test.state.attempt(Token(token)).expect("live").first_worker().0;
    cloud.end(worker, token, job, 0, 0);
    cloud.until("the termination", |cloud| cloud.record.len() > 1);
    (0..600).for_each(|_| cloud.second());
    // After 30, 60, 120 and 240 s.
    assert_eq!(cloud.record[1..], vec![Order::Terminate("i-1".to_owned()); 5]);
    let warnings = decision(&cloud).warnings;
    let expected = "machine i-1 still runs, because the provider does not terminate it: it accepts the request, \
                    but the machine does not end";
    assert_eq!(warnings, [expected]);
}

#[test]
fn worker_of_a_machine_that_has_ended_is_forgotten_at_once() {
    let mut cloud = Cloud::new(1, 1);
    cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
    let worker = worker_on(&cloud, "i-1");
    let machine = cloud.machines.get_mut("i-1").expect("there");
    (machine.phase, machine.worker) = (InstancePhase::Ended, Some((worker.0, false)));
    let took = cloud.until("it is forgotten", |cloud| cloud.rig.test.state.worker(worker).is_none());
    assert!(took < 30, "{took}");
}

#[test]
fn boot_of_a_machine_has_a_cost() {
    let mut cloud = Cloud::new(0, 8);
    submit(&mut cloud);
    cloud.until("its cost", |cloud| {
        let mut accounts = cloud.rig.test.state.ledger().accounts();
        accounts.any(|it| it.boot_ms > 0 && it.amounts.of(Class::Starting).money > 0)
    });
}

#[test]
fn machine_that_never_joins_has_an_event_and_a_cost() {
    let mut cloud = Cloud::new(0, 8);
    cloud.duds = true;
    submit(&mut cloud);
    cloud.until("its termination", |cloud| cloud.record.contains(&Order::Terminate("i-1".to_owned())));
    let charged = cloud.rig.proposed.iter().find_map(|command| match command {
        Command::ChargeMachine { event, pool, ms, .. } => Some((event.detail.as_str(), pool.as_str(), *ms)),
        _ => None,
    });
    let (detail, pool, ms) = charged.expect("a cost");
    assert_eq!((detail, pool), ("i-1, no worker joined within 15m", POOL));
    assert!((900_000..920_000).contains(&ms), "{ms}");
    // 20 USD per hour for a quarter of an hour.
    let spent = cloud.rig.test.state.ledger().totals().booked.of(Class::Unhealthy).usd();
    assert!((5.0..5.2).contains(&spent), "{spent}");
}

/// An order for another size was carried out after its timeout.
#[test]
fn failure_of_a_provider_ends_when_nothing_is_wanted_of_it() {
    let mut cloud = Cloud::new(0, 8);
    cloud.orders_fail = true;
    (0..10).for_each(|_| cloud.second());
    let request =
        FailedRequest { reason: "failed: late".to_owned(), for_ms: 5_000, ..FailedRequest::default() };
    cloud.rig.step(Input::Trouble { pool: POOL.to_owned(), request });
    (0..2).for_each(|_| cloud.second());
    assert!(decision(&cloud).trouble.is_some());
    (0..10).for_each(|_| cloud.second());
    assert_eq!(decision(&cloud).trouble, None);
}

#[test]
fn pool_that_is_no_longer_configured_keeps_its_price_while_it_has_workers() {
    let mut cloud = Cloud::new(1, 1);
    cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
    cloud.rig.step(Input::Fleet(Box::default()));
    (0..10).for_each(|_| cloud.second());
    let pool = &cloud.rig.test.state.fleet().pools[POOL];
    assert_eq!((pool.driver.as_str(), pool.micro_usd_per_hour), (REMOVED, Some(20_000_000)));
    let warnings = decision(&cloud).warnings;
    assert!(
        warnings[0].starts_with("it is no longer configured, but its machines still run"),
        "{warnings:?}"
    );

    let worker = worker_on(&cloud, "i-1");
    cloud.machines.get_mut("i-1").expect("there").worker = Some((worker.0, false));
    cloud.until("the pool is removed", |cloud| cloud.rig.test.state.fleet().pools.is_empty());
}

#[test]
fn quota_that_is_not_lent_gets_a_machine_beside_that_of_the_waiting_task() {
    let mut cloud = with_reserve(2);
    let job = submit(&mut cloud);
    cloud.until("it runs", |cloud| cloud.live(job, 0).is_some());
    assert_eq!((cloud.made, cloud.desired), (2, 2));

    // One machine alone would stay idle.
    let mut cloud = with_reserve(1);
    let job = submit(&mut cloud);
    (0..300).for_each(|_| cloud.second());
    assert_eq!((cloud.made, cloud.live(job, 0)), (0, None));
}

/// A pool with at most `max` machines, and a queue that lends nothing of its quota of one machine.
fn with_reserve(max: u32) -> Cloud {
    let mut cloud = Cloud::new(0, max);
    let settings =
        vec![QueueSetting::Nominal(Counted::Gpus, Some(8_000)), QueueSetting::Lend(Counted::Gpus, Some(0))];
    let request = cloud.rig.test.request();
    let change = Box::new(QueueChange::Set { queue: "reserve".to_owned(), settings });
    cloud.rig.apply(Command::ChangeQueue { request, change });
    cloud
}

#[test]
fn late_target_of_a_removed_pool_stays_known_to_the_leader() {
    let mut cloud = Cloud::new(1, 1);
    cloud.until("a worker", |cloud| cloud.machines.values().any(|machine| machine.worker.is_some()));
    cloud.rig.step(Input::Fleet(Box::default()));
    (0..10).for_each(|_| cloud.second());
    cloud.rig.apply(Command::Scale { pool: POOL.into(), based_on: 0, scale: PoolScale::default() });
    cloud.rig.apply(Command::SetPoolLeases { leases: [(POOL.into(), PoolLease::default())].into() });
    assert_eq!(cloud.rig.leader.view.scales.get(POOL), Some(&cloud.rig.test.state.scales()[POOL]));
}

#[test]
fn group_grows_only_after_a_check_of_the_leadership_even_a_slow_one() {
    let mut cloud = Cloud::new(2, 8);
    cloud.rig.open_checks = Some(Vec::new());
    (0..8).for_each(|_| cloud.second());
    assert_eq!(cloud.record, []);

    // From now on, each check takes a second.
    for _ in 0..3 {
        for batch in cloud.rig.open_checks.replace(Vec::new()).expect("they are collected") {
            cloud.rig.step(Input::Confirmed { batch, ok: true });
        }
        cloud.second();
    }
    assert_eq!(cloud.record, [Order::SetDesired(2)]);
}

#[test]
fn notice_in_a_full_pool_replaces_the_machine_before_its_deadline_and_keeps_the_rest_of_the_gang() {
    let mut cloud = Cloud::new(0, 2);
    // The provider is slower to terminate the machine than the other one is to count as idle.
    cloud.ignored = Some("i-1");
    let job = cloud.rig.test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Whole(8)).workers(2, 2));
    let state = Box::new(cloud.rig.test.state.full_delta());
    cloud.rig.step(Input::Delta(state));
    cloud.until("it runs", |cloud| cloud.live(job, 0).is_some());
    (0..900).for_each(|_| cloud.second());
    let token = Token(cloud.live(job, 0).expect("it runs"));
    let notice = Notice {
        source: NoticeSource::Aws,
        kind: NoticeKind::Preemption,
        in_ms: Some(3_600_000),
        detail: String::new(),
        drill: false,
    };
    let worker = worker_on(&cloud, "i-1");
    cloud.rig.apply(Command::Notice { request: None, worker, incarnation: None, notice });
    cloud.obey_stop(token);
    let waited =
        cloud.until("it is ended", |cloud| cloud.record.contains(&Order::Terminate("i-1".to_owned())));
    assert!(waited < 15, "{waited}");
    (0..400).for_each(|_| cloud.second());
    cloud.ignored = None;
    cloud.until("it runs again", |cloud| cloud.live(job, 0).is_some());
    assert_eq!(cloud.machines.keys().collect::<Vec<_>>(), ["i-2", "i-3"]);
}
