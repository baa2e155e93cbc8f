//! Tests of the orders with which the next workers prepare.

use crate::Input;
use crate::leader_test::Rig;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::attempt::{Attempt, Outcome};
use muster_model::workers::instruction::{Instruction, NextAttempt};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, stored, worker_spec};

/// A task that fills a worker with 8 CPUs.
fn training() -> TestJob {
    TestJob::new().task(&[]).cpus(8_000).packages().lease(60_000)
}

fn join(rig: &mut Rig, worker: u64, cpus: u64) {
    let spec = worker_spec(&format!("w{worker}"), cpus, 0);
    let incarnation = Incarnation("a".to_owned());
    rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    rig.open_of(worker, worker, "a");
    rig.beat(worker, &[]);
}

fn submit(rig: &mut Rig, job: &TestJob) {
    let request = rig.test.request();
    rig.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
}

fn attempt(rig: &Rig) -> Attempt {
    rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").clone()
}

/// All ranks of the first index report this.
fn report(rig: &mut Rig, kind: &ReportKind) {
    let attempt = attempt(rig);
    for (rank, seat) in (0..).zip(&attempt.seats) {
        let reports = vec![Report { token: attempt.token, rank, at: attempt.at, kind: kind.clone() }];
        rig.step(Input::Reports { session: crate::SessionId(seat.worker.0), reports });
    }
}

fn running(workers: u64, job: &TestJob) -> Rig {
    let mut rig = Rig::new();
    (1..=workers).for_each(|worker| join(&mut rig, worker, 8));
    submit(&mut rig, job);
    report(&mut rig, &ReportKind::Running);
    rig
}

/// Time passes, in which only these workers send heartbeats.
fn pass(rig: &mut Rig, seconds: u64, alive: &[u64]) {
    for _ in 0..seconds {
        rig.now += 1_000;
        rig.test.tick = rig.now;
        for worker in alive {
            let held: Vec<u64> =
                rig.test.state.tokens_of(WorkerId(*worker)).iter().map(|token| token.0).collect();
            rig.beat(*worker, &held);
        }
    }
}

fn notice(rig: &mut Rig, worker: u64) {
    let notice = Notice {
        source: NoticeSource::Systemd,
        kind: NoticeKind::Preemption,
        in_ms: Some(120_000),
        detail: String::new(),
        drill: false,
    };
    rig.step(Input::Notice { session: crate::SessionId(worker), notice });
}

/// The last list that the worker got.
fn expected(rig: &Rig, worker: u64) -> Vec<NextAttempt> {
    let last = rig.told.iter().rev().find_map(|(session, instruction)| match instruction {
        Instruction::PrepareAll { orders } if *session == worker => Some(orders),
        _ => None,
    });
    last.into_iter().flatten().filter_map(|order| order.next.as_deref().cloned()).collect()
}

fn ranks(rig: &Rig, worker: u64) -> Vec<Option<u32>> {
    expected(rig, worker).iter().map(|next| next.rank).collect()
}

#[test]
fn preparation_fills_the_lease_of_a_lost_worker_and_decides_the_placement() {
    let mut rig = running(1, &training());
    join(&mut rig, 2, 64);
    pass(&mut rig, 12, &[2]);
    assert!(expected(&rig, 2)[0].launch.process.packages.is_some());
    assert_eq!(rig.leader.preparing_workers(JobId(1))[0].workers, [WorkerId(2)]);

    // This worker fits more tightly.
    join(&mut rig, 3, 8);
    pass(&mut rig, 49, &[2, 3]);
    assert_eq!(attempt(&rig).number, 1, "the lease is not over");
    pass(&mut rig, 3, &[2, 3]);
    assert_eq!(attempt(&rig).first_worker(), WorkerId(2));
    assert_eq!(ranks(&rig, 2), [Some(0)], "the order lasts until the start");

    report(&mut rig, &ReportKind::Running);
    pass(&mut rig, 1, &[2, 3]);
    assert!(expected(&rig, 2).is_empty());
}

#[test]
fn preparation_ends_when_the_silent_worker_returns() {
    let mut rig = running(2, &training());
    pass(&mut rig, 8, &[2]);
    assert_eq!(ranks(&rig, 2), [Some(0)]);
    pass(&mut rig, 2, &[1, 2]);
    assert!(expected(&rig, 2).is_empty());
}

#[test]
fn preparation_holds_no_room_and_goes_to_a_worker_that_joins() {
    let mut rig = running(2, &training());
    pass(&mut rig, 12, &[2]);
    submit(&mut rig, &training());
    join(&mut rig, 3, 8);
    pass(&mut rig, 1, &[2, 3]);
    assert_eq!([ranks(&rig, 2), ranks(&rig, 3)], [vec![], vec![Some(0)]]);
}

#[test]
fn preparation_spreads_tasks_and_obeys_their_constraints() {
    let mut rig = running(1, &training().cpus(4_000).array(2, None).constraint("worker.name != 'w2'"));
    (2..=4).for_each(|worker| join(&mut rig, worker, 4));
    pass(&mut rig, 12, &[2, 3, 4]);
    assert_eq!([2, 3, 4].map(|worker| expected(&rig, worker).len()), [0, 1, 1]);
}

#[test]
fn preparation_at_a_notice_has_the_rank_and_each_new_checkpoint() {
    let mut rig = running(3, &training().workers(2, 2));
    notice(&mut rig, 1);
    pass(&mut rig, 1, &[1, 2, 3]);
    assert_eq!([ranks(&rig, 2), ranks(&rig, 3)], [vec![], vec![Some(0)]]);

    report(&mut rig, &ReportKind::Saved(stored(5, 1)));
    assert_eq!(expected(&rig, 3)[0].launch.resume.as_ref().map(|resume| resume.step), Some(5));

    let outcome = Outcome::Signal(15);
    report(&mut rig, &ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 1, remnants: Vec::new() });
    assert_eq!(attempt(&rig).first_worker(), WorkerId(3));
}

#[test]
fn preparation_keeps_its_rank_when_an_earlier_rank_also_leaves() {
    let mut rig = running(4, &training().workers(2, 2));
    notice(&mut rig, 2);
    pass(&mut rig, 1, &[1, 2, 3, 4]);
    assert_eq!(ranks(&rig, 3), [Some(1)]);

    notice(&mut rig, 1);
    pass(&mut rig, 1, &[1, 2, 3, 4]);
    assert_eq!([ranks(&rig, 3), ranks(&rig, 4)], [[Some(1)], [Some(0)]]);

    let outcome = Outcome::Signal(15);
    report(&mut rig, &ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 1, remnants: Vec::new() });
    assert_eq!(attempt(&rig).first_worker(), WorkerId(4));
}

#[test]
fn preparation_keeps_all_ranks_while_a_next_worker_is_late() {
    let mut rig = running(4, &training().workers(2, 2));
    notice(&mut rig, 1);
    notice(&mut rig, 2);
    pass(&mut rig, 1, &[1, 2, 3, 4]);
    pass(&mut rig, 5, &[1, 2, 4]);
    assert_eq!([ranks(&rig, 3), ranks(&rig, 4)], [[Some(0)], [Some(1)]]);
}

#[test]
fn preparation_of_a_group_covers_the_member_that_loses_its_worker() {
    let mut rig = running(3, &training().array(2, None).group(&[0], None, &[]));
    pass(&mut rig, 12, &[1, 3]);
    assert_eq!([1, 3].map(|worker| expected(&rig, worker).len()), [0, 1]);
}

#[test]
fn preparation_of_a_spare_gets_a_rank_at_a_loss() {
    let mut rig = running(3, &training().workers(2, 2).spares(1));
    pass(&mut rig, 12, &[1, 2, 3]);
    assert_eq!(ranks(&rig, 3), [None]);
    pass(&mut rig, 12, &[1, 3]);
    assert_eq!(ranks(&rig, 3), [Some(1)]);
}

#[test]
fn preparation_continues_with_the_next_leader() {
    let mut rig = running(3, &training());
    pass(&mut rig, 12, &[2, 3]);
    let before = [expected(&rig, 2), expected(&rig, 3)];
    rig.told.clear();
    rig.step(Input::Elected { term: 2, state: Box::new(rig.test.state.full_delta()) });
    pass(&mut rig, 2, &[3, 2]);
    assert_eq!([expected(&rig, 2), expected(&rig, 3)], before);
}

#[test]
fn preparation_of_a_gang_lets_survivors_run_for_the_lease_and_no_longer() {
    let mut rig = running(3, &training().workers(2, 2));
    report(&mut rig, &ReportKind::Saved(stored(5, 1)));
    let grace = |rig: &Rig| {
        rig.told.iter().find_map(|(_, instruction)| match instruction {
            Instruction::Stop { grace_ms, .. } => Some(*grace_ms),
            _ => None,
        })
    };
    pass(&mut rig, 59, &[1, 3]);
    assert_eq!([ranks(&rig, 1), ranks(&rig, 3)], [[Some(0)], [Some(1)]]);
    assert_eq!(grace(&rig), None);
    pass(&mut rig, 5, &[1, 3]);
    assert!(grace(&rig).is_some());
}

#[test]
fn preparation_begins_ten_minutes_before_the_deadline_of_a_drain() {
    let mut rig = running(2, &training());
    let worker = WorkerId(1);
    let request = rig.test.request();
    rig.apply(Command::Drain { request, worker, deadline_ms: Some(610_000), reason: String::new() });
    pass(&mut rig, 5, &[1, 2]);
    assert!(expected(&rig, 2).is_empty());
    pass(&mut rig, 10, &[1, 2]);
    assert_eq!(ranks(&rig, 2), [Some(0)]);

    let request = rig.test.request();
    rig.apply(Command::Undrain { request, worker });
    pass(&mut rig, 1, &[1, 2]);
    assert!(expected(&rig, 2).is_empty());
}

#[test]
fn preparation_of_a_group_leaves_a_later_member_on_its_worker() {
    let mut rig = running(3, &training().array(2, None).group(&[0], None, &[]));
    pass(&mut rig, 12, &[2, 3]);
    assert!(expected(&rig, 2).is_empty());
    assert_eq!(expected(&rig, 3)[0].at, at(1, 0, 0));
}

#[test]
fn preparation_that_ended_between_two_sessions_is_ended_in_the_new_one() {
    let mut rig = running(2, &training());
    pass(&mut rig, 12, &[2]);
    assert_eq!(ranks(&rig, 2), [Some(0)]);
    join(&mut rig, 3, 8);
    rig.step(Input::SessionClosed { session: crate::SessionId(2) });
    pass(&mut rig, 2, &[3]);
    assert_eq!(ranks(&rig, 3), [Some(0)]);

    rig.open_of(2, 20, "a");
    rig.beat(20, &[]);
    pass(&mut rig, 1, &[3]);
    let is_end = |it: &Instruction| matches!(it, Instruction::PrepareAll { orders } if orders.is_empty());
    assert!(rig.told.iter().any(|(session, it)| *session == 20 && is_end(it)));
}
