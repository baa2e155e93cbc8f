//! The workers that prepare for the next attempts of a job. Only the leader knows them.

use crate::service::Service;
use crate::views::attempt_name;
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_node::stale;
use muster_proto::member::{PreparingIndex, TaskReservationsRequest};
use muster_scheduler::PreparingWorkers;
use muster_state::{Job, State};
use std::time::Duration;

/// Timeout for the answer of the leader.
const WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of workers that a note names.
const NAMED_MAX: usize = 5;
/// Maximum number of notes for a task.
const NOTES_MAX: usize = 3;

pub(crate) fn to_messages(all: Vec<PreparingWorkers>) -> Vec<PreparingIndex> {
    let message = |it: PreparingWorkers| PreparingIndex {
        task: it.at.task.0,
        index: it.at.index,
        workers: it.workers.iter().map(|id| id.0).collect(),
    };
    all.into_iter().map(message).collect()
}

impl Service {
    /// Empty if the leader does not answer: an explanation is true without this note.
    pub(super) async fn preparing_workers(&self, job: JobId) -> Vec<PreparingIndex> {
        if stale::current().is_some() || self.forward.read(|state| state.live_of_job(job).next().is_none()) {
            return Vec::new();
        }
        tokio::time::timeout(WITHIN, self.ask_for_preparing(job)).await.ok().flatten().unwrap_or_default()
    }

    async fn ask_for_preparing(&self, job: JobId) -> Option<Vec<PreparingIndex>> {
        let leader = self.forward.leadership().borrow().leader.clone();
        let (id, address) = leader?;
        if id == self.forward.member() {
            return Some(to_messages(self.leader.preparing_workers(job).await));
        }
        let mut peer = self.forward.peers().at(&address).ok()?;
        let reply =
            peer.task_reservations(TaskReservationsRequest { preparing_for: Some(job.0) }).await.ok()?;
        Some(reply.into_inner().preparing)
    }
}

/// The notes for a task, or for one of its indices.
pub(super) fn notes(
    state: &State,
    job: &Job,
    no: TaskNo,
    index: Option<u32>,
    all: &[PreparingIndex],
    outage: Option<&str>,
) -> Vec<String> {
    let asked = all.iter().filter(|it| it.task == no.0 && index.is_none_or(|index| it.index == index));
    let notes = asked.filter_map(|it| {
        let attempt = state.attempt_of(IndexRef::new(job.id, no, it.index))?;
        Some(format!("{}; {}", note(state, job, attempt, &it.workers), failure_hint(outage)))
    });
    notes.take(NOTES_MAX).collect()
}

/// Names the workers that were asked to prepare for the attempt after this one.
fn note(state: &State, job: &Job, attempt: &Attempt, workers: &[u64]) -> String {
    let known = workers.iter().take(NAMED_MAX).filter_map(|id| state.worker(WorkerId(*id)));
    let names = known.map(|worker| worker.spec.name.as_str()).collect::<Vec<_>>().join(", ");
    let subject = match workers.len() {
        1 => format!("worker {names} was"),
        count if count > NAMED_MAX => format!("workers {names} and {} more were", count - NAMED_MAX),
        _ => format!("workers {names} were"),
    };
    let name = attempt_name(&job.spec, job.id, attempt.at.task, attempt.at.index, attempt.number);
    format!("{subject} asked to prepare for the next attempt, which can start when {name} has ended")
}

/// Workers do not report how a preparation goes. A member knows only its own `outage` of the store.
fn failure_hint(outage: Option<&str>) -> String {
    let hint = "if a preparation fails, the worker's log says why";
    outage.map_or_else(|| hint.to_owned(), |outage| format!("{hint}; {outage}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preparation_note_names_the_log_and_a_known_outage() {
        assert!(failure_hint(None).ends_with("the worker's log says why"));
        assert!(failure_hint(Some("the store is away")).ends_with("says why; the store is away"));
    }
}
