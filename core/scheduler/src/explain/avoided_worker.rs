//! Workers with room that a task avoids because it failed there within seconds. Only the leader
//! knows this exactly. The circuit breakers in the state have the same failures until something
//! works on the worker, which is enough for an explanation by any member.

use crate::workers::avoided::AVOID_MS;
use muster_model::ids::{TaskNo, WorkerId};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::workers::breaker::{BreakerKey, Failure};
use muster_state::{Job, State, command_key};

/// Whether the last attempt of a waiting index failed. Without `index`, of any index of the task.
pub(super) fn has_failed(job: &Job, no: TaskNo, index: Option<u32>) -> bool {
    let indices = &job.task(no).indices;
    let is_failure =
        |cause: &Cause| cause.is_charged() || matches!(cause, Cause::Launch(_) | Cause::BadCheckpoint { .. });
    indices.memories().any(|(i, memory)| {
        index.is_none_or(|asked| asked == i)
            && memory.cause.as_ref().is_some_and(is_failure)
            && indices.state(i) == Some(IndexState::Pending)
    })
}

/// Whether the task has just failed on the worker within seconds.
pub(super) fn is_avoided(state: &State, job: &Job, no: TaskNo, worker: WorkerId, now: Tick) -> bool {
    let Some(breaker) = state.breakers().get(&BreakerKey::Worker(worker)) else { return false };
    let is_of_task = |failure: &Failure| match failure {
        Failure::Suspected { at, .. } => (at.job, at.task) == (job.id, no),
        Failure::Fast { other, .. } | Failure::Explained { other, .. } => {
            BreakerKey::Command(*other) == command_key(&job.spec, no)
        }
        Failure::Lost { .. } => false,
    };
    breaker.failures.iter().any(|failure| now.since(failure.tick()) < AVOID_MS && is_of_task(failure))
}
