//! Explains the spares and culprits of a gang, and the workers that it keeps from other tasks.

use muster_model::ids::{TaskNo, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::queues::InUse;
use muster_model::time::Tick;
use muster_model::training::seating::LENT_GRACE_MS;
use muster_state::{Job, State};
use std::collections::BTreeMap;

/// Maximum number of indices with notes.
const INDICES_MAX: usize = 5;

/// Notes on the spares of a gang, and on a worker that has caused its failures.
pub(crate) fn notes(state: &State, job: &Job, no: TaskNo) -> Vec<String> {
    let (common, mut notes) = (job.common(no), Vec::from_iter(of_borrower(state, job, no)));
    if common.gang.is_none() {
        return notes;
    }
    let name = |id: WorkerId| state.worker(id).map_or_else(|| id.to_string(), |it| it.spec.name.clone());
    let of = |position: u32| {
        let index = job.spec.task(no).and_then(|task| task.array()?.index(position));
        index.map_or_else(String::new, |index| format!("index {index}: "))
    };
    let seatings = job.task(no).indices.memories().filter_map(|(i, it)| Some((i, it.seating.as_deref()?)));
    for (position, seating) in seatings.filter(|(_, it)| it.repeats > 1).take(INDICES_MAX) {
        let (worker, count) = (seating.suspect().map(name).unwrap_or_default(), seating.repeats);
        let which = if count == seating.failures {
            format!("every failure ({count} of {count}) was")
        } else {
            format!("the last {count} failures were")
        };
        notes.push(format!(
            "{}{which} on the same worker, {worker}, and no other worker could replace it; check that \
             machine, or add a worker",
            of(position)
        ));
    }
    let wanted = common.spares();
    for attempt in state.live_of_task(job.id, no).take(if wanted > 0 { INDICES_MAX } else { 0 }) {
        let spares = state.seating(attempt.at).map(|it| it.spares.as_slice()).unwrap_or_default();
        let shown = |id: &WorkerId| {
            format!("{} ({})", name(*id), if state.tokens_of(*id).is_empty() { "idle" } else { "lent" })
        };
        let mut parts: Vec<String> = spares.iter().map(shown).collect();
        if spares.len() < wanted {
            let mut tree = state.queue_tree();
            let (queue, more) = (tree.number(&job.spec.queue), spares.len() as u64 + 1);
            let is_limited = tree.room(queue, &job.user, &InUse::asked(&common.resources, more), 1) == 0;
            let why = if is_limited {
                "a quota or limit allows no more"
            } else if common.gang.as_ref().is_some_and(|gang| gang.segment > 0) {
                "no other suitable worker is free in the domains of its segments"
            } else {
                "no other suitable worker is free"
            };
            parts.push(format!("{} missing because {why}", wanted - spares.len()));
        }
        notes.push(format!(
            "{}{} of {wanted} spares: {}",
            of(attempt.at.index),
            spares.len(),
            parts.join(", ")
        ));
    }
    notes
}

/// A note for a task that runs on the spare of another job, or was preempted by a gang that has spares.
fn of_borrower(state: &State, job: &Job, no: TaskNo) -> Option<String> {
    let borrowed = |attempt: &Attempt| {
        attempt.seats.iter().find_map(|seat| {
            let kept = state.ledger().meter(seat.worker)?.spare.filter(|kept| kept.job != job.id)?;
            let since = state.seating(state.attempt(kept.token)?.at)?.spare_since(seat.worker)?;
            let name = &state.worker(seat.worker)?.spec.name;
            (since <= attempt.placed.tick).then(|| {
                format!(
                    "it runs on {name}, a spare of another job, and is preempted if that job needs it back"
                )
            })
        })
    };
    state.live_of_task(job.id, no).find_map(borrowed).or_else(|| {
        let mut causes = job.task(no).indices.memories().map(|(_, memory)| &memory.cause);
        let is_by_gang = causes.any(|cause| match cause {
            Some(Cause::Evicted(StopReason::Preemption(by))) => {
                state.job(*by).is_some_and(|by| by.spec.commons.iter().any(|it| it.spares() > 0))
            }
            _ => false,
        });
        let note =
            "it was preempted by a gang with spares; such a gang takes a lent spare back when it needs it";
        is_by_gang.then(|| note.to_owned())
    })
}

/// What lets a task start on the spare of another job.
pub(super) fn terms_of_lending() -> String {
    format!(
        "a spare is lent to a task that is no replica, has a `stop.grace` of at most {} s, and is in a queue \
         that can be preempted without waiting for a checkpoint",
        LENT_GRACE_MS / 1_000
    )
}

/// The workers that moves and the gangs of other jobs keep, each with the reason. It names no job of another namespace.
pub(super) fn kept_workers(state: &State, asker: &Job, now: Tick) -> BTreeMap<WorkerId, String> {
    let mut kept = super::moves::kept_workers(state, asker);
    let has_gang = |job: &&Job| {
        job.open > 0
            && job.id != asker.id
            && job.spec.commons.iter().any(|it| it.gang.is_some() || it.group.is_some())
    };
    for job in state.jobs().filter(has_gang) {
        let access = state.access();
        let keeper = if access.namespace_of(&job.spec.queue) == access.namespace_of(&asker.spec.queue) {
            format!("job {}", job.id)
        } else {
            "a job of another namespace".to_owned()
        };
        let returning: Vec<bool> =
            job.spec.groups.iter().map(|it| !job.held && now < state.group_kept_until(job, it)).collect();
        for (no, indices) in (0..).map(TaskNo).zip(job.tasks().iter().map(|run| &run.indices)) {
            let returns = job.spec.role_of(no).is_some_and(|role| returning[role.number as usize]);
            for (position, memory) in indices.memories() {
                let Some(seating) = &memory.seating else { continue };
                let (ranks, what) = match indices.state(position) {
                    Some(IndexState::Live) => (&[][..], "as a spare"),
                    Some(IndexState::Pending) if returns || now < seating.kept_until => {
                        (&seating.workers[..], "for the restart")
                    }
                    _ => continue,
                };
                let all = ranks.iter().chain(&seating.spares);
                kept.extend(all.map(|id| (*id, format!("kept {what} of {keeper}"))));
            }
        }
    }
    kept
}
