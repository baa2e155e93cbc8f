//! Tests of task timeouts. They count from the log entry that reports the attempt as running, and
//! are proposed until the state contains them.

use crate::{Input, Leader, Output, SessionId};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::StopReason;
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::workers::instruction::Instruction;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, TestState, at, whole, worker_spec};

/// Runs a tick. Returns the proposal that stops attempts, and their tokens.
fn stops(leader: &mut Leader, now: u64) -> Option<(u64, Vec<Token>)> {
    leader.step(now, Input::Tick).into_iter().find_map(|output| {
        let Output::Propose { id, commands } = output else { return None };
        commands.into_iter().find_map(|command| match command {
            Command::Stop { tokens, reason: StopReason::Timeout } => Some((id, tokens)),
            _ => None,
        })
    })
}

#[test]
fn timeout_is_proposed_again_after_a_lost_proposal() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).timeout(1_000));
    let token = Token(test.place(at(job, 0, 0), &[]).expect("placed"));
    test.apply(Command::Reports {
        worker: WorkerId(1),
        incarnation: Incarnation("a".to_owned()),
        reports: vec![Report { token, rank: 0, at: at(job, 0, 0), kind: ReportKind::Running }],
    });
    let mut leader = Leader::new();
    leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });

    assert_eq!(stops(&mut leader, 999), None);
    let (id, tokens) = stops(&mut leader, 1_000).expect("its time is up");
    assert_eq!(tokens, [token]);
    leader.step(1_001, Input::Proposed { id, replies: None });
    assert_eq!(stops(&mut leader, 1_100), None);
    assert_eq!(stops(&mut leader, 3_000).expect("again").1, [token]);

    let stopped = test.apply(Command::Stop { tokens, reason: StopReason::Timeout });
    leader.step(3_001, Input::Delta(Box::new(test.state.delta(&stopped.changes))));
    assert_eq!(stops(&mut leader, 9_000), None);
}

#[test]
fn running_report_is_acknowledged_after_its_commit() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).timeout(1_000));
    let token = Token(test.place(at(job, 0, 0), &[]).expect("placed"));
    let mut leader = Leader::new();
    leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });
    let (session, worker, incarnation) = (SessionId(1), WorkerId(1), Incarnation("a".to_owned()));
    let held = vec![token];
    leader.step(0, Input::SessionOpened { session, worker, incarnation, held });
    let report = Report { token, rank: 0, at: at(job, 0, 0), kind: ReportKind::Running };
    let send_report = |leader: &mut Leader| {
        leader.step(0, Input::Reports { session, reports: vec![report.clone()] });
        leader.step(0, Input::Tick)
    };

    // The log contains the report once, even if the worker repeats it.
    let outputs = send_report(&mut leader);
    let [Output::Propose { id, commands }] = &outputs[..] else { panic!("{outputs:?}") };
    assert_eq!(send_report(&mut leader), []);
    let started = test.apply(commands[0].clone());
    leader.step(0, Input::Delta(Box::new(test.state.delta(&started.changes))));
    leader.step(0, Input::Proposed { id: *id, replies: Some(vec![started.reply]) });

    let heard = Instruction::Heard { tokens: vec![token] };
    let heard = Output::Instruct { session, instructions: vec![heard] };
    assert_eq!(send_report(&mut leader), [heard]);
    assert_eq!(stops(&mut leader, 1_000).expect("its time is up").1, [token]);
}

#[test]
fn total_timeout_counts_evicted_attempts_and_allows_no_retry() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).retry(5, 0).total_timeout(3_000));
    let index = at(job, 0, 0);
    let first = test.place(index, &[]).expect("placed");
    test.start(1, first, index);
    test.tick = 2_000;
    test.end(first, index, Outcome::Evicted);
    let second = test.place(index, &[]).expect("placed");
    test.start(1, second, index);
    let mut leader = Leader::new();
    leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });

    assert_eq!(stops(&mut leader, 999), None);
    let (_, tokens) = stops(&mut leader, 1_000).expect("its time is up");
    test.tick = 3_000;
    test.apply(Command::Stop { tokens, reason: StopReason::Timeout });
    assert_eq!(test.end(second, index, Outcome::Signal(15)), Some(Cause::Timeout));
    assert_eq!(test.job_state(job), "failed");
}

#[test]
fn timeout_of_a_running_attempt_follows_an_update() {
    for limit in [500, 2_000] {
        let (mut test, incarnation) = (TestState::new(), Incarnation("a".to_owned()));
        let spec = Box::new(worker_spec("w1", 8, 0));
        test.apply(Command::Register { spec, incarnation: incarnation.clone(), held: Vec::new() });
        let job = test.submit(&TestJob::new().task(&[]).timeout(1_000));
        let token = Token(test.place(at(job, 0, 0), &[]).expect("placed"));
        let reports = vec![Report { token, rank: 0, at: at(job, 0, 0), kind: ReportKind::Running }];
        test.apply(Command::Reports { worker: WorkerId(1), incarnation, reports });
        let mut leader = Leader::new();
        leader.step(0, Input::Elected { term: 1, state: Box::new(test.state.full_delta()) });

        let update = JobUpdate { timeout_ms: Some(Some(limit)), ..JobUpdate::default() };
        let (request, change) = (test.request(), Box::new(JobChange::Update(update)));
        let updated = test.apply(Command::ChangeJob { request, target: whole(job), change });
        leader.on_delta(0, test.state.delta(&updated.changes));

        assert_eq!(stops(&mut leader, limit - 1), None);
        assert_eq!(stops(&mut leader, limit).expect("its time is up").1, [token]);
    }
}
