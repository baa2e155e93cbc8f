//! Golden digests that must be equal on all members: of the state, of a repeated request, and of
//! the command of a circuit breaker.

use super::basic::stamp;
use super::{budget, job_row, job_spec, ledger, pool, worker};
use crate::{Entry, Row, State, command_key};
use muster_format::compat::append;
use muster_model::command::{Command, Request};
use muster_model::cost::budget::Scope;
use muster_model::ids::{TaskNo, WorkerId};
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

#[test]
fn digest_is_stable() {
    let mut golden = super::open("digest");
    let rows = state();
    let positional = |bytes, key| append(bytes, &(&key, rows.row(&key).map(crate::compat::lower)));
    golden.bytes("state", blake3::hash(&rows.keys().into_iter().fold(Vec::new(), positional)).as_bytes());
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
