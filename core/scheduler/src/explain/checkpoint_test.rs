//! Tests of the advice about checkpoints.

use crate::advice;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::row_key::Key;
use muster_model::time::Stamp;
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_state::test_state::{TestJob, TestState, at, worker_spec};
use muster_state::{Row, State};

/// Adds a checkpoint of the index with this upload time.
fn with_save(test: &mut TestState, at: IndexRef, took_ms: u64) {
    let checkpoint = Checkpoint {
        step: 3,
        token: Token(0),
        attempt: 1,
        parts: vec![muster_model::jobs::checkpoint::Part::default()],
        committed: Stamp::default(),
        took_ms,
        worked_ms: 0,
        origin: None,
        protection: Default::default(),
        ..Checkpoint::default()
    };
    let keys = test.state.keys();
    let rows = keys.into_iter().filter_map(|key| test.state.row(&key).map(|row| (key, row)));
    let more = (Key::Checkpoints(at), Row::Checkpoints(vec![checkpoint]));
    test.state = State::restore(rows.chain([more])).expect("its own rows");
}

fn advice_of(test: &TestState, job: u64) -> Vec<String> {
    let job = test.state.job(JobId(job)).expect("there");
    advice(&test.state, job, TaskNo(0), test.state.tick())
}

fn spot(test: &mut TestState, name: &str, notice_ms: u64) {
    let spec = WorkerSpec { pool: "spot".into(), notice_ms: Some(notice_ms), ..worker_spec(name, 8, 1) };
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
}

#[test]
fn checkpoint_advice_compares_notice_and_grace_period() {
    let mut test = TestState::new();
    spot(&mut test, "w1", 30_000);
    spot(&mut test, "w2", 120_000);
    let job =
        test.submit(&TestJob::new().task(&[]).gpus(1).with_common(|it| it.stop.has_stated_grace = true));
    assert_eq!(advice_of(&test, job), [""; 0], "nothing was measured");
    with_save(&mut test, at(job, 0, 0), 45_000);
    assert_eq!(
        advice_of(&test, job),
        [
            "saving takes 45 s, but pool spot gives only 30 s of notice",
            "saving takes 45 s, but the grace period is 10 s: raise checkpoint.grace"
        ]
    );
    with_save(&mut test, at(job, 0, 0), 9_000);
    assert_eq!(advice_of(&test, job), [""; 0]);
}

#[test]
fn checkpoint_advice_recommends_no_second_interval() {
    let mut test = TestState::new();
    spot(&mut test, "w1", 120_000);
    let job = test.submit(&TestJob::new().task(&[]));
    with_save(&mut test, at(job, 0, 0), 5_000);
    test.tick = 4 * 3_600_000;
    let incarnation = Incarnation("a".to_owned());
    test.apply(Command::LoseWorker { worker: WorkerId(1), incarnation });
    spot(&mut test, "w1", 120_000);
    assert_eq!(advice_of(&test, job), [""; 0]);
}

#[test]
fn checkpoint_advice_needs_no_grace_period_for_a_watched_upload() {
    let mut test = TestState::new();
    spot(&mut test, "w1", 30_000);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).watch());
    with_save(&mut test, at(job, 0, 0), 45_000);
    assert_eq!(advice_of(&test, job), ["saving takes 45 s, but pool spot gives only 30 s of notice"]);
}
