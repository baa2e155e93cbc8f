//! For which peers a ready attempt waits at the barrier of its gang or group. The leader decides when it opens.

use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::job::IndexState;
use muster_model::training::group::TaskGroup;
use muster_model::training::slow_start::Readiness;
use muster_state::{Job, State};
use std::collections::BTreeMap;

/// The texts for one job. Each group is searched once, however many of its tasks are described.
#[derive(Debug, Default)]
pub(crate) struct BarrierTexts(BTreeMap<u32, String>);

impl BarrierTexts {
    /// As in `ready; waits for trainer in its group`. `None` if no rank of the attempt waits at a barrier.
    pub fn of_attempt(&mut self, state: &State, job: &Job, attempt: &Attempt) -> Option<String> {
        let readiness = readiness(attempt)?;
        if !readiness.late_ranks.is_empty() {
            return Some(of_gang(state, attempt, readiness));
        }
        let number = job.spec.role_of(attempt.at.task)?.number;
        let group = job.spec.group_of(attempt.at.task)?;
        Some(self.0.entry(number).or_insert_with(|| of_group(state, job, group)).clone())
    }

    /// The same for the first such attempt of a task. `None` also if an index is past its start.
    pub fn of_task(&mut self, state: &State, job: &Job, no: TaskNo) -> Option<String> {
        let live = || state.live_of_task(job.id, no);
        if live().any(|it| it.state != AttemptState::Starting || state.is_unreachable(it)) {
            return None;
        }
        let first = live().find(|it| readiness(it).is_some())?;
        let text = self.of_attempt(state, job, first)?;
        let is_array = job.spec.task(no)?.array().is_some();
        Some(if is_array { format!("{}: {text}", index_name(job, first.at)) } else { text })
    }
}

fn readiness(attempt: &Attempt) -> Option<&Readiness> {
    attempt.verdicts.readiness.as_deref().filter(|_| attempt.state == AttemptState::Starting)
}

/// Whether all ranks of the attempt wait at a barrier.
pub(crate) fn is_at_barrier(attempt: &Attempt) -> bool {
    readiness(attempt).is_some_and(|it| it.late_ranks.is_empty())
}

/// Whether the task has attempts, and all wait at the barrier of its group.
pub(crate) fn awaits_peers(state: &State, job: &Job, no: TaskNo) -> bool {
    let mut live = state.live_of_task(job.id, no).peekable();
    live.peek().is_some() && live.all(is_at_barrier)
}

fn of_gang(state: &State, attempt: &Attempt, readiness: &Readiness) -> String {
    let name = |rank: &u32| {
        let worker = state.worker(attempt.seats.get(*rank as usize)?.worker)?;
        Some(format!("rank {rank} on {}", worker.spec.name))
    };
    let names: Vec<String> = readiness.late_ranks.iter().filter_map(name).collect();
    let ranks = attempt.seats.len();
    let late = listed(&names, ranks.saturating_sub(readiness.ready_ranks as usize));
    format!("ready on {} of {ranks} workers; waits for {late}", readiness.ready_ranks)
}

fn of_group(state: &State, job: &Job, group: &TaskGroup) -> String {
    let is_late = |at: &IndexRef| match state.attempt_of(*at) {
        Some(attempt) => attempt.started.is_none() && !is_at_barrier(attempt),
        None => !job.task(at.task).indices.state(at.index).is_some_and(IndexState::is_terminal),
    };
    let indices = |no: TaskNo| (0..job.task(no).indices.len()).map(move |i| IndexRef::new(job.id, no, i));
    let late: Vec<IndexRef> = group.tasks.iter().copied().flat_map(indices).filter(is_late).collect();
    if late.is_empty() {
        return "ready; starts with the rest of its group".to_owned();
    }
    let names: Vec<String> = late.iter().take(Readiness::NAMED_MAX).map(|at| index_name(job, *at)).collect();
    format!("ready; waits for {} in its group", listed(&names, late.len()))
}

fn index_name(job: &Job, at: IndexRef) -> String {
    let task = &job.spec.tasks[at.task.0 as usize];
    match task.array().and_then(|array| array.index(at.index)) {
        Some(index) => format!("{}[{index}]", task.name),
        None => task.name.to_string(),
    }
}

/// The first `names` of `count` peers.
fn listed(names: &[String], count: usize) -> String {
    match count.saturating_sub(names.len()) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
