//! Golden digests that must be equal on all members: of the state, of a cached task, of a repeated
//! request, and of the command of a circuit breaker.

use super::basic::stamp;
use super::{budget, job_row, job_spec, ledger, pool, worker};
use crate::test_state::TestState;
use crate::{Entry, Row, State, command_key};
use muster_format::stored::append;
use muster_job_file::{Format, load};
use muster_model::artifacts::cache_key::{Digest, Own};
use muster_model::command::{Command, Request};
use muster_model::cost::budget::Scope;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::row_key::Key;
use muster_model::workers::breaker::BreakerKey;

/// A state without jobs, because their specifications are compressed by a library whose output may
/// change.
fn state() -> State {
    let rows = [
        (Key::Meta, Row::Meta(job_row::meta())),
        (Key::Worker(WorkerId(14)), Row::Worker(Box::new(worker::worker()))),
        (Key::Members, Row::Members(job_row::members_row())),
        (Key::Fleet, Row::Fleet(Box::new(pool::fleet()))),
        (Key::Ledger, Row::Ledger(Box::new(ledger::totals()))),
    ];
    State::restore(rows.into_iter()).expect("the rows fit together")
}

/// The key of a strict task, from its job file on. With another key, all cached tasks would run again.
fn cache_key() -> Digest {
    let file = "strict: true\ntasks: {fit: {run: python fit.py, cache: true, env: {LR: '0.1'}, \
                resources: {gpus: 1}, outputs: {model: {path: model.pt}}, checkpoint: {dir: saves}}}";
    let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
    let mut test = TestState::new();
    let request = test.request();
    let spec = SpecBytes::encode(&checked.spec);
    test.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    let job = test.state.job(JobId(1)).expect("submitted");
    let common = job.common(TaskNo(0));
    assert_eq!(common.constraints, ["worker of version 0.4.0"]);
    let own = Own::of(&job.spec, common, &job.spec.tasks[0].run, common.env.clone(), None).expect("no image");
    test.state.shared_parts(job, TaskNo(0)).key(None, &own)
}

#[test]
fn digest_is_stable() {
    let mut golden = super::open("digest");
    let rows = state();
    let positional = |bytes, key| append(bytes, &(&key, rows.row(&key)));
    golden.bytes("state", blake3::hash(&rows.keys().into_iter().fold(Vec::new(), positional)).as_bytes());
    golden.bytes("state@3", &rows.digest());
    golden.bytes("cache_key", &cache_key().0);
    let BreakerKey::Command(number) = command_key(&job_spec::job_spec(), TaskNo(1)) else {
        panic!("a command has the breaker of a command");
    };
    golden.bytes("breaker_command", &number.to_be_bytes());

    let mut state = State::new();
    let command = Command::SetBudget {
        request: Request { id: "r1".to_owned(), user: "ada".to_owned() },
        scope: Scope::Queue("research".to_owned()),
        budget: Some(budget::budget()),
    };
    let applied = state.apply(Entry { index: 1, stamp: stamp(1_201), command: &command });
    let Some(Row::Request(row)) = state.row(&Key::Request("ada/r1".to_owned())) else {
        panic!("the request is remembered: {:?}", applied.reply);
    };
    golden.bytes("request", &row.digest);
    golden.finish();
}
