//! The warning for a starved group that may be stopped. Out of scope: whether two starved groups need the same
//! room, and which one stops (`group::deadlock`).

use crate::unit::stake::GroupStake;
use muster_model::ids::TaskNo;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::group::{GroupId, TaskGroup};
use muster_model::training::lineage::newest_complete;
use muster_model::values::figures::countdown;
use muster_state::{Job, State};

/// The warning for a task with a waiting replacement, if its group and another one are starved.
#[must_use]
pub fn deadlock_note(state: &State, job: &Job, no: TaskNo, now: Tick) -> Option<String> {
    let group = job.spec.group_of(no).filter(|_| job.task(no).indices.count(IndexState::Pending) > 0)?;
    let when = match earliest_stop(state, job, group, now)?.since(now) {
        0 => "from now on".to_owned(),
        ms => format!("in {} at the earliest", countdown(ms)),
    };
    let unsaved = state
        .live_of_group(job, group)
        .find(|attempt| newest_complete(state.checkpoints(attempt.at)).is_none());
    let loss = match unsaved.and_then(|attempt| job.spec.task(attempt.at.task)) {
        Some(task) => format!("task {} has no checkpoint and would lose its work", task.name),
        None => "its tasks would resume from their checkpoints".to_owned(),
    };
    Some(format!(
        "{when}, the group {} may be restarted to end a deadlock with another group that waits for \
         replacements; {loss}",
        group.name
    ))
}

/// When the deadlock of a group began, or can begin at the earliest. `None` if the group is not starved.
fn earliest_begin(state: &State, job: &Job, group: &TaskGroup, now: Tick) -> Option<Tick> {
    let since = state.starved_since(job, group)?;
    let id = GroupId { job: job.id, number: job.spec.role_of(*group.tasks.first()?)?.number };
    Some(state.deadlock_announced(id, since).unwrap_or(since.max(now)))
}

/// The earliest time at which a starved group may stop for another one. `None` if either is missing.
fn earliest_stop(state: &State, job: &Job, group: &TaskGroup, now: Tick) -> Option<Tick> {
    let since = earliest_begin(state, job, group, now)?;
    let stake = GroupStake::of_state(state, job, group);
    let mut tree = state.queue_tree();
    let queue = tree.number(&job.spec.queue);
    let open = state.jobs().filter(|other| other.open > 0);
    let others = open.flat_map(|other| other.spec.groups.iter().map(move |rival| (other, rival)));
    let stops = others.filter(|(other, rival)| other.id != job.id || rival.name != group.name).filter_map(
        |(other, rival)| {
            let begin = since.max(earliest_begin(state, other, rival, now)?);
            let of_rival = tree.number(&other.spec.queue);
            Some(begin.plus(stake.deadlock_wait_ms(state.queue_settings().specs(), &tree, queue, of_rival)))
        },
    );
    stops.min()
}
