//! The warning for a starved group that may be stopped. Out of scope: whether two starved groups need the same
//! room, and which one stops (`group::deadlock`).

use muster_model::ids::TaskNo;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::group::STARVED_MS;
use muster_model::training::lineage::newest_complete;
use muster_state::{Job, State};

/// The warning for a task with a waiting replacement, if its group and another one are starved.
#[must_use]
pub fn deadlock_note(state: &State, job: &Job, no: TaskNo, now: Tick) -> Option<String> {
    let group = job.spec.group_of(no).filter(|_| job.task(no).indices.count(IndexState::Pending) > 0)?;
    let since = state.starved_since(job, group)?.max(rival_starved_since(state, job, no)?);
    let when = match since.plus(STARVED_MS).since(now).div_ceil(1_000) {
        0 => "from now on".to_owned(),
        seconds => format!("in {seconds} s at the earliest"),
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

/// The earliest time from which a group other than that of this task is starved.
fn rival_starved_since(state: &State, job: &Job, no: TaskNo) -> Option<Tick> {
    let open = state.jobs().filter(|other| other.open > 0);
    open.flat_map(|other| other.spec.groups.iter().map(move |group| (other, group)))
        .filter(|(other, group)| other.id != job.id || !group.tasks.contains(&no))
        .filter_map(|(other, group)| state.starved_since(other, group))
        .min()
}
