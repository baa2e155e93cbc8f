//! Tests of preemption notices and drains in the leader: recipients and deadlines of stop instructions.

use crate::leader_test::Rig;
use crate::{Input, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::StopReason;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::worker::{Incarnation, WorkerState};
use muster_state::test_state::{TestJob, at, whole, worker_spec};

fn notice(source: NoticeSource, kind: NoticeKind, in_ms: Option<u64>) -> Notice {
    Notice { source, kind, in_ms, detail: String::new(), drill: false }
}

/// A running attempt on worker 1, which uses session 1.
fn running() -> (Rig, u64, IndexRef) {
    running_job(Rig::new(), &TestJob::new().task(&[]))
}

/// The same with this job.
fn running_job(mut rig: Rig, job: &TestJob) -> (Rig, u64, IndexRef) {
    rig.open_of(1, 1, "a");
    rig.beat(1, &[]);
    let request = rig.test.request();
    rig.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None });
    let index = at(1, 0, 0);
    let token = rig.test.state.attempt_of(index).expect("placed").token.0;
    let report = Report { token: Token(token), rank: 0, at: index, kind: ReportKind::Running };
    rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
    rig.told.clear();
    (rig, token, index)
}

/// Worker 1 reports a notice.
fn report_notice(rig: &mut Rig, notice: Notice) {
    rig.step(Input::Notice { session: SessionId(1), notice });
}

/// Takes the instructions to worker 1, without lease renewals.
fn told(rig: &mut Rig) -> Vec<Instruction> {
    let told = std::mem::take(&mut rig.told).into_iter().map(|(_, instruction)| instruction);
    told.filter(|i| !matches!(i, Instruction::Renewed { .. } | Instruction::Heard { .. })).collect()
}

fn cancelled(token: u64) -> [Instruction; 3] {
    let last = stop(token, None);
    let token = Token(token);
    [Instruction::AwaitSave { token }, Instruction::StoreResults { token }, last]
}

fn stop(token: u64, within_ms: Option<u64>) -> Instruction {
    Instruction::Stop { token: Token(token), signal: 15, grace_ms: 10_000, within_ms }
}

#[test]
fn preemption_notice_of_a_worker_is_logged_once_and_acknowledged() {
    let (mut rig, token, _) = running();
    let preemption = |in_ms| notice(NoticeSource::Aws, NoticeKind::Preemption, Some(in_ms));
    report_notice(&mut rig, preemption(30_000));
    assert_eq!(told(&mut rig), [stop(token, Some(30_000))]);
    assert_eq!(rig.test.state.worker(WorkerId(1)).map(|w| w.state), Some(WorkerState::Draining));
    // Without an acknowledgement, the worker repeats the notice with the remaining time.
    rig.now = 2_000;
    let before = rig.test.index;
    report_notice(&mut rig, preemption(27_900));
    assert_eq!((told(&mut rig), rig.test.index), (vec![Instruction::NoticeHeard], before));
    rig.now = 4_000;
    rig.beat(1, &[token]);
    assert_eq!(
        told(&mut rig),
        [stop(token, Some(26_000))],
        "the stop instruction is repeated with the remaining time"
    );
    // An earlier deadline is a new notice.
    report_notice(&mut rig, preemption(5_000));
    assert!(rig.test.index > before);
    report_notice(&mut rig, notice(NoticeSource::Aws, NoticeKind::Withdrawn, None));
    assert_eq!(rig.test.state.worker(WorkerId(1)).map(|w| w.notice.is_some()), Some(false));
    told(&mut rig);
    report_notice(&mut rig, notice(NoticeSource::Aws, NoticeKind::Withdrawn, None));
    assert_eq!(told(&mut rig), [Instruction::NoticeHeard]);
}

#[test]
fn preemption_notice_of_an_operator_is_sent_before_stops_and_again_to_a_new_session() {
    let (mut rig, token, _) = running();
    let sent = notice(NoticeSource::Operator, NoticeKind::Preemption, Some(30_000));
    let request = Some(rig.test.request());
    let (worker, incarnation) = (WorkerId(1), None);
    rig.apply(Command::Notice { request, worker, incarnation, notice: sent.clone() });
    assert_eq!(told(&mut rig), [Instruction::Notice(sent.clone()), stop(token, Some(30_000))]);
    rig.now = 10_000;
    rig.step(Input::SessionClosed { session: SessionId(1) });
    rig.open_of(1, 2, "a");
    rig.beat(2, &[token]);
    let left = Notice { in_ms: Some(20_000), ..sent };
    assert_eq!(told(&mut rig), [Instruction::Notice(left), stop(token, Some(20_000))]);
    let request = Some(rig.test.request());
    let withdrawn = notice(NoticeSource::Operator, NoticeKind::Withdrawn, None);
    rig.apply(Command::Notice { request, worker: WorkerId(1), incarnation: None, notice: withdrawn.clone() });
    assert_eq!(told(&mut rig), [Instruction::Notice(withdrawn)]);
}

#[test]
fn withdrawal_is_undone_by_a_new_notice_but_not_by_a_repetition() {
    let mut rig = Rig::new();
    let spec = worker_spec("new", 4, 0);
    let incarnation = Incarnation("n".to_owned());
    rig.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    let worker = WorkerId(2);
    rig.open_of(2, 1, "n");
    rig.beat(1, &[]);
    let has_notice = |rig: &Rig| rig.test.state.worker(worker).expect("registered").notice.is_some();
    let preemption = || notice(NoticeSource::Aws, NoticeKind::Preemption, None);
    let named = || notice(NoticeSource::Aws, NoticeKind::Withdrawn, None);
    report_notice(&mut rig, preemption());
    rig.told.clear();

    let request = Some(rig.test.request());
    let withdrawal = notice(NoticeSource::Operator, NoticeKind::Withdrawn, None);
    rig.apply(Command::Notice { request, worker, incarnation: None, notice: withdrawal });
    assert_eq!(told(&mut rig), [Instruction::Notice(named())]);
    report_notice(&mut rig, preemption());
    assert!(!has_notice(&rig));

    // After each withdrawal by the source, an equal notice is a new one.
    for _ in 0..2 {
        report_notice(&mut rig, named());
        report_notice(&mut rig, preemption());
        assert!(has_notice(&rig));
    }
}

#[test]
fn preemption_notice_of_another_incarnation_is_ignored() {
    let (mut rig, _, _) = running();
    rig.open_of(1, 7, "z");
    let before = rig.test.index;
    rig.step(Input::Notice {
        session: SessionId(7),
        notice: notice(NoticeSource::Aws, NoticeKind::Preemption, None),
    });
    assert_eq!(rig.test.index, before);
}

#[test]
fn drain_stops_attempts_in_time_for_its_deadline() {
    let (mut rig, token, _) = running();
    let request = rig.test.request();
    let (worker, reason) = (WorkerId(1), "kernel".to_owned());
    rig.apply(Command::Drain { request, worker, deadline_ms: Some(60_000), reason });
    let stopped = |rig: &Rig| rig.test.state.attempt(Token(token)).and_then(|a| a.stop);
    // Reserved time: 10 s grace period, 2 s until SIGKILL, 1 s for the messages.
    for ms in (0..=46_000).step_by(1_000) {
        (rig.now, rig.test.tick) = (ms, ms);
        rig.beat(1, &[token]);
    }
    assert_eq!(stopped(&rig), None);
    (rig.now, rig.test.tick) = (47_000, 47_000);
    rig.beat(1, &[token]);
    assert_eq!(stopped(&rig), Some(StopReason::Drain));
    assert_eq!(told(&mut rig).last(), Some(&stop(token, Some(13_000))));
}

#[test]
fn cancel_of_a_finished_attempt_waits_for_its_last_checkpoint() {
    let (mut rig, token, index) = running();
    let report = Report { token: Token(token), rank: 0, at: index, kind: ReportKind::Storing };
    rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
    told(&mut rig);
    let request = rig.test.request();
    rig.apply(Command::Cancel { request, target: whole(1) });
    assert_eq!(told(&mut rig), cancelled(token));
    let request = rig.test.request();
    rig.apply(Command::CancelAndDiscard { request, target: whole(1) });
    assert_eq!(told(&mut rig), [Instruction::Kill { token: Token(token) }]);
}

#[test]
fn preemption_notice_of_one_worker_stops_all_ranks_of_a_gang() {
    let mut rig = Rig::new();
    rig.test.register("w2", 0, "a", &[]);
    let job = rig.test.submit(&TestJob::new().task(&[]).workers(2, 2));
    let token = rig.test.gang(at(job, 0, 0), &[1, 2]).expect("placed");
    rig.step(Input::Elected { term: 1, state: Box::new(rig.test.state.full_delta()) });
    for worker in [1, 2] {
        rig.open_of(worker, worker, "a");
        rig.beat(worker, &[token]);
    }
    rig.told.clear();
    let incarnation = Some(Incarnation("a".to_owned()));
    let notice = notice(NoticeSource::Gcp, NoticeKind::Preemption, Some(30_000));
    rig.apply(Command::Notice { request: None, worker: WorkerId(2), incarnation, notice });
    let stops = rig.told.iter().filter(|(_, i)| *i == stop(token, Some(30_000))).map(|(to, _)| *to);
    assert_eq!(stops.collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn cancel_waits_for_a_save_in_progress_unless_it_discards_the_results() {
    let (mut rig, token, _) = running_job(Rig::new(), &TestJob::new().task(&[]).watch());
    rig.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Hold });
    assert_eq!(told(&mut rig), [stop(token, None)]);
    let request = rig.test.request();
    rig.apply(Command::Cancel { request, target: whole(1) });
    assert_eq!(told(&mut rig), cancelled(token));
    let request = rig.test.request();
    rig.apply(Command::CancelAndDiscard { request, target: whole(1) });
    let token = Token(token);
    let now = Instruction::Stop { token, signal: 15, grace_ms: 0, within_ms: Some(0) };
    assert_eq!(told(&mut rig), [Instruction::DiscardResults { token }, now]);
}

#[test]
fn drain_leaves_five_minutes_to_a_task_that_saves_on_its_signal() {
    let (mut rig, token, _) = running_job(Rig::new(), &TestJob::new().task(&[]).saves_on_signal());
    let request = rig.test.request();
    let (worker, reason) = (WorkerId(1), String::new());
    rig.apply(Command::Drain { request, worker, deadline_ms: Some(308_000), reason });
    let stopped = (0..10_000).step_by(1_000).find(|&ms| {
        (rig.now, rig.test.tick) = (ms, ms);
        rig.beat(1, &[token]);
        rig.test.state.attempt(Token(token)).is_some_and(|it| it.stop.is_some())
    });
    assert_eq!(stopped, Some(5_000));
}
