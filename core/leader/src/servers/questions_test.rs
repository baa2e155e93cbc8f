//! Tests of questions to servers, from the outage to the next start.

use crate::leader_test::Rig;
use crate::{Input, SessionId};
use muster_model::command::{Report, ReportKind};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::training::slow_start::StartVitals;
use muster_model::training::vitals::Vitals;
use muster_model::workers::instruction::{Instruction, StartOrder};
use muster_model::workers::server_question::{ANSWERED, QuestionStage};
use muster_state::test_state::{TestJob, at};

fn outage() -> Outcome {
    Outcome::Launch(CauseKind::Input.because("503").during_outage("hub:80", None).reported())
}

/// A new leader of a cluster in which the only task has met an outage.
fn after_outage() -> Rig {
    let mut rig = Rig::new();
    let job = rig.test.submit(&TestJob::new().task(&[]));
    rig.test.run(at(job, 0, 0), outage());
    elect(&mut rig, 2);
    rig
}

fn elect(rig: &mut Rig, term: u64) {
    rig.step(Input::Elected { term, state: Box::new(rig.test.state.full_delta()) });
}

/// Sends a heartbeat each second until a start order arrives.
fn next_order(rig: &mut Rig) -> StartOrder {
    rig.told.clear();
    for _ in 0..10 {
        rig.now += 1_000;
        rig.test.tick += 1_000;
        rig.beat(1, &[]);
        for (_, instruction) in &rig.told {
            if let Instruction::Start(order) = instruction {
                return (**order).clone();
            }
        }
    }
    panic!("no order: {:?}", rig.proposed);
}

fn end(rig: &mut Rig, order: &StartOrder, outcome: Outcome) {
    let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 0, remnants: Vec::new() };
    let report = Report { token: order.token, rank: 0, at: order.at, kind };
    rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
}

#[test]
fn server_question_survives_a_failover_and_only_its_answer_leads_to_a_start() {
    let mut rig = after_outage();
    rig.open_of(1, 1, "a");
    let first = next_order(&mut rig);
    assert!(first.launch.question.is_some());
    elect(&mut rig, 3);
    assert_eq!(next_order(&mut rig).token, first.token);
    end(&mut rig, &first, outage());

    let second = next_order(&mut rig);
    assert!(second.launch.question.is_some() && rig.test.state.attempt_of(second.at).is_none());
    end(&mut rig, &second, ANSWERED);

    assert!(rig.test.state.attempt_of(second.at).is_some());
}

#[test]
fn server_question_without_a_worker_asks_pools_for_one_seat_after_a_pause() {
    let mut rig = after_outage();
    rig.test.lose("a");
    elect(&mut rig, 3);
    let mut seats = Vec::new();
    for _ in 0..2 {
        rig.now += 20_000;
        rig.test.tick += 20_000;
        rig.step(Input::Tick);
        seats.push(rig.leader.view.waiting_to_ask().len());
    }
    assert_eq!(seats, [0, 1]);
}

#[test]
fn server_questions_of_several_jobs_ask_pools_for_one_machine() {
    let mut rig = after_outage();
    let job = rig.test.submit(&TestJob::new().task(&[]).array(100, None));
    rig.test.run(at(job, 0, 0), outage());
    rig.test.lose("a");
    elect(&mut rig, 3);
    for _ in 0..2 {
        rig.now += 20_000;
        rig.test.tick += 20_000;
        rig.step(Input::Tick);
    }
    assert_eq!(rig.test.state.full_delta().questions.len(), 2);
    let seats = rig.leader.view.waiting_to_ask();
    assert_eq!((seats.len(), seats[0].count), (1, 1));
}

#[test]
fn server_question_without_progress_ends_as_an_outage() {
    for (quiet_ms, limit_ms, ends) in
        [(1_799_000, Some(30_000), false), (1_800_000, Some(30_000), true), (1_800_000, None, false)]
    {
        let mut rig = after_outage();
        rig.open_of(1, 1, "a");
        let token = next_order(&mut rig).token;
        let start = StartVitals { took_ms: 7_200_000, quiet_ms, limit_ms, ..StartVitals::default() };
        let vitals = vec![Vitals { token, start: Some(Box::new(start)), ..Vitals::default() }];

        rig.step(Input::Vitals { worker: WorkerId(1), vitals });

        let stage = rig.test.state.full_delta().questions[0].question.stage;
        assert_eq!(stage == QuestionStage::Due, ends, "{quiet_ms} {limit_ms:?}");
    }
}
