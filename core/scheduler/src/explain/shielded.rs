//! What keeps a higher priority from running work, for the task that waits and for the one that runs. Out of
//! scope: quotas (`protected`), and the settings `off` and `saved` (`holders`).

use super::NAMED_MAX;
use super::holders::{attempts_on, free_and_busy, named};
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job::JobState;
use muster_model::jobs::job_spec::DEFAULT_PRIORITY;
use muster_model::queues::{Claim, InUse, Shield};
use muster_model::time::Tick;
use muster_state::{Job, State, Unit};
use std::collections::{BTreeMap, BTreeSet};

fn is_running(attempt: &Attempt) -> bool {
    attempt.stop.is_none() && !attempt.is_storing()
}

fn loss(shield: Shield, unit: Unit) -> &'static str {
    match shield {
        Shield::NoCheckpoint if unit.is_group() => "a task of the group has no checkpoint",
        Shield::NoCheckpoint => "there is no checkpoint to resume from",
        Shield::StartsOver => "the program has ignored its checkpoint before",
        Shield::NoRequeue => "`--no-requeue` forbids a restart",
    }
}

/// The notes for a waiting task about the lower priorities that it cannot preempt on its workers. `asked`: what
/// its unit needs.
pub(super) fn lower_priorities(
    state: &State,
    job: &Job,
    no: TaskNo,
    asked: InUse,
    now: Tick,
    sees: &dyn Fn(&Job) -> bool,
) -> Vec<String> {
    let specs = state.queue_settings().specs();
    let common = job.common(no);
    let priority = job.spec.priority;
    let is_lower = |other: &Job| other.live > 0 && other.spec.priority < priority;
    if !specs.has_preemption() || !state.jobs().any(is_lower) {
        return Vec::new();
    }
    let mut tree = state.queue_tree();
    let queue = tree.number(&job.spec.queue);
    let claim = Claim::new(&tree, queue, priority, asked);
    let (_, busy) = free_and_busy(state, common, now);
    let mut units = BTreeSet::new();
    let mut is_apart = false;
    let mut by_loss: BTreeMap<&str, BTreeSet<JobId>> = BTreeMap::new();
    for (attempt, other) in busy.into_iter().flat_map(|worker| attempts_on(state, worker)) {
        let unit = Unit::stopping_with(&other.spec, attempt.at);
        let is_in_the_way =
            common.resources.gpus.is_none() || other.common(attempt.at.task).resources.gpus.is_some();
        if !is_lower(other) || !is_running(attempt) || !is_in_the_way || !units.insert(unit) {
            continue;
        }
        let holder = tree.number(&other.spec.queue);
        if claim.is_owed_by(&tree, holder) {
            continue;
        }
        if !tree.shares_priorities(queue, holder) {
            is_apart = true;
        } else if let Some(shield) = state.shield(&other.spec, attempt.at) {
            let jobs = by_loss.entry(loss(shield, unit)).or_default();
            if jobs.len() < NAMED_MAX {
                jobs.insert(other.id);
            }
        }
    }
    let shielded = by_loss.iter().map(|(loss, jobs)| {
        format!(
            "its priority does not preempt {}: {loss}; that needs `--preemption on` for the queue of that \
             work, or a priority below {DEFAULT_PRIORITY} that its owner has chosen",
            named(state, jobs, sees)
        )
    });
    let apart = "its priority does not preempt work of another namespace; that needs `--preempt-across on` \
                 for both namespaces";
    shielded.chain(is_apart.then(|| apart.to_owned())).collect()
}

/// The note for a running task that only its shield keeps from a waiting job.
pub(super) fn own_shield(state: &State, job: &Job, no: TaskNo, index: Option<u32>) -> Option<String> {
    let mut live = state.live_of_task(job.id, no);
    let attempt = live.find(|it| is_running(it) && index.is_none_or(|index| it.at.index == index))?;
    let shield = state.shield(&job.spec, attempt.at)?;
    let namespaces = &state.queue_settings().specs().namespaces;
    let is_rival = |other: &Job| {
        other.spec.priority > job.spec.priority
            && other.state() == JobState::Pending
            && namespaces.share_priorities(&other.spec.queue, &job.spec.queue)
    };
    let loss = loss(shield, Unit::stopping_with(&job.spec, attempt.at));
    state.jobs().any(is_rival).then(|| format!("a higher priority does not preempt the task: {loss}"))
}
