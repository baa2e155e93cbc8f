//! Tests of the questions to servers.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::artifacts::outside::REFUSED;
use muster_model::command::{Command, Placement};
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::after::Condition;
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_change::JobChange;
use muster_model::jobs::placement::Seat;
use muster_model::workers::server_question::{ANSWERED, QuestionStage, QuestionStep};
use std::time::Duration;

const WORKER: WorkerId = WorkerId(1);

fn outage(wait_s: u64) -> Outcome {
    let why = CauseKind::Input.because("503").during_outage("hub:80", Some(Duration::from_secs(wait_s)));
    Outcome::Launch(why.reported())
}

/// A cluster with a task whose first start has met an outage.
fn after_outage(wait_s: u64) -> (TestState, IndexRef) {
    let mut test = TestState::with_worker(0);
    let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
    test.run(index, outage(wait_s));
    (test, index)
}

/// `None` if the question is not due.
fn ask(test: &mut TestState, at: IndexRef) -> Option<Token> {
    test.apply(Command::AskServer { at, step: Box::new(QuestionStep::Ask { worker: WORKER }) });
    match test.state.full_delta().questions.first()?.question.stage {
        QuestionStage::Asked { token, .. } => Some(token),
        _ => None,
    }
}

/// Asks when the pause is over. Returns that pause, s.
fn ask_when_due(test: &mut TestState, at: IndexRef, outcome: Outcome) -> u64 {
    let pause_ms = test.state.full_delta().questions[0].due.0 - test.tick;
    test.tick += pause_ms;
    let token = ask(test, at).expect("asked");
    test.apply(Command::AskServer { at, step: Box::new(QuestionStep::End { token, outcome }) });
    pause_ms / 1_000
}

fn is_offered(test: &TestState) -> bool {
    test.state.full_delta().tasks.iter().any(|it| !it.ranges.is_empty() || !it.delayed.is_empty())
}

#[test]
fn server_question_holds_an_index_back_until_it_is_answered() {
    let (mut test, index) = after_outage(0);
    assert_eq!(ask(&mut test, index), None);
    let mut pauses = Vec::new();
    for outcome in [outage(0), outage(35), Outcome::Fenced, outage(0), ANSWERED] {
        assert!(!is_offered(&test));
        pauses.push(ask_when_due(&mut test, index, outcome));
    }
    assert_eq!(pauses, [2, 4, 35, 5, 16]);
    assert!(is_offered(&test));
}

#[test]
fn server_question_gives_up_after_six_hours_and_at_a_refusal() {
    let (mut test, index) = after_outage(5 * 3_600);
    ask_when_due(&mut test, index, outage(3_600));
    assert_eq!(test.index_state(index), IndexState::Pending);
    ask_when_due(&mut test, index, outage(0));
    assert_eq!(test.job_state(index.job.0), "failed");

    let (mut test, index) = after_outage(0);
    let refusal = Unstarted { is_final: true, ..CauseKind::Input.because("404") };
    ask_when_due(&mut test, index, Outcome::Launch(refusal));
    assert_eq!(test.job_state(index.job.0), "failed");
}

#[test]
fn refused_input_of_a_later_task_holds_the_job_until_a_worker_has_decided() {
    use IndexState::{Cancelled, Failed, Pending, Skipped};
    let refusal = Outcome::Launch(Unstarted { is_final: true, ..CauseKind::Input.because("404") });
    for (outcome, expected) in [(ANSWERED, [Pending; 3]), (refusal, [Cancelled, Failed, Skipped])] {
        let mut test = TestState::with_worker(0);
        let tasks = TestJob::new()
            .task(&[])
            .task(&[0])
            .input("hf://a/b", REFUSED)
            .task(&[1])
            .input("hf://a/b", REFUSED);
        let job = test.submit(&tasks.after(vec![vec![Condition::Delay(0)]]));
        assert_eq!((is_offered(&test), test.state.full_delta().questions.len()), (false, 1));

        let is_answer = outcome == ANSWERED;
        ask_when_due(&mut test, at(job, 1, 0), outcome);

        assert_eq!([0, 1, 2].map(|no| test.index_state(at(job, no, 0))), expected);
        assert_eq!((is_offered(&test), test.job_state(job) == "failed"), (is_answer, !is_answer));
    }
}

#[test]
fn server_question_pauses_longer_after_each_false_answer() {
    let (mut test, index) = after_outage(0);
    let mut pauses = Vec::new();
    for _ in 0..8 {
        pauses.push(ask_when_due(&mut test, index, ANSWERED));
        test.run(index, outage(0));
    }
    assert_eq!(pauses, [2, 10, 40, 160, 640, 2_560, 3_600, 3_600]);
}

#[test]
fn server_question_is_due_after_a_requeue_and_grants_only_its_worker() {
    let (mut test, index) = after_outage(3_600);
    let request = test.request();
    let change = Box::new(JobChange::Requeue);
    test.apply(Command::ChangeJob { request, target: whole(index.job.0), change });
    let token = ask(&mut test, index).expect("asked");
    assert_eq!(test.state.index_granted(token, WORKER), Some(index));
    assert_eq!(test.state.index_granted(token, WorkerId(2)), None);
    test.apply(Command::AskServer {
        at: index,
        step: Box::new(QuestionStep::End { token, outcome: ANSWERED }),
    });
    assert_eq!(test.state.index_granted(token, WORKER), None);
}

#[test]
fn server_question_of_a_group_is_asked_once_and_its_refusal_fails_the_job() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[]).group(&[0, 1], None, &[]));
    let peers = [at(job, 0, 0), at(job, 1, 0)];
    let placements = peers.map(|at| Placement::single(at, Seat::whole(WORKER, &[]))).to_vec();
    test.apply(Command::ApplyPlan { placements });
    for (at, outcome) in peers.into_iter().zip([outage(0), Outcome::Signal(15)]) {
        let token = test.state.attempt_of(at).expect("live").token;
        test.end(token.0, at, outcome);
    }
    let asking: Vec<IndexRef> = test.state.full_delta().questions.iter().map(|it| it.at).collect();
    assert_eq!(asking, [peers[0]]);

    let refusal = Unstarted { is_final: true, ..CauseKind::Input.because("404") };
    ask_when_due(&mut test, peers[0], Outcome::Launch(refusal.clone()));
    assert_eq!(test.job_state(job), "failed");
    assert_eq!(test.state.job(peers[0].job).expect("there").first_failure, Some(Cause::Launch(refusal)));
}

#[test]
fn server_question_of_a_gang_is_asked_once_and_its_answer_frees_the_gang() {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "b", &[]);
    let index = at(test.submit(&TestJob::new().task(&[]).workers(2, 2)), 0, 0);
    let token = test.gang(index, &[1, 2]).expect("placed");
    test.end_rank(2, token, 1, index, outage(0));
    test.end_rank(1, token, 0, index, outage(0));
    assert_eq!(test.state.full_delta().questions.len(), 1);
    assert!(!is_offered(&test));

    ask_when_due(&mut test, index, ANSWERED);
    assert!(is_offered(&test));
}

#[test]
fn server_question_that_fails_late_counts_towards_the_six_hours() {
    let (mut test, index) = after_outage(0);
    test.tick += 2_000;
    let token = ask(&mut test, index).expect("asked");
    test.tick += 6 * 3_600_000;
    let step = Box::new(QuestionStep::End { token, outcome: outage(0) });
    test.apply(Command::AskServer { at: index, step });
    assert_eq!(test.index_state(index), IndexState::Pending);

    ask_when_due(&mut test, index, outage(0));
    assert_eq!(test.index_state(index), IndexState::Failed);
}
