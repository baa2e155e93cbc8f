//! Advice about a task's checkpoints, based on measurements: whether a checkpoint fits in the
//! notice time of the workers, and whether Muster requests more of them. Based on the state, so that
//! every member can answer. Out of scope: the recommended interval, which the effective time has.

use super::blocker::broken_constraints;
use crate::workers::feasible::fits_empty;
use muster_expr::expr::Expressions;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::TERM_TO_KILL_MS;
use muster_model::jobs::job_spec::{CheckpointSpec, TaskCommon};
use muster_model::time::Tick;
use muster_model::values::figures::countdown;
use muster_model::workers::spot::effective_every;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::{Job, State};

/// Maximum number of indices of an array whose newest checkpoint is checked.
const INDICES_MAX: usize = 1_000;

/// The advice for a task. Empty without measurements, or if nothing has to change.
#[must_use]
pub fn advice(state: &State, job: &Job, no: TaskNo, now: Tick) -> Vec<String> {
    let mut notes = super::seating::notes(state, job, no);
    notes.extend(of_saves(state, job, no, now));
    notes
}

fn of_saves(state: &State, job: &Job, no: TaskNo, now: Tick) -> Vec<String> {
    let Some(save_ms) = save_ms(state, job, no) else { return Vec::new() };
    let common = job.common(no);
    // 1. Find the workers on which the task may run.
    let workers = usable_workers(state, common);
    let mut advice = Vec::new();
    // 2. Compare the checkpoint's duration with the workers' notice time and the task's grace
    //    period.
    let gives = workers.iter().filter_map(|w| Some((w.spec.notice_ms?, w.spec.pool.as_str())));
    if let Some((notice_ms, pool)) = gives.min().filter(|(ms, _)| save_ms + TERM_TO_KILL_MS > *ms) {
        advice.push(format!(
            "saving takes {}, but pool {pool} gives only {} of notice",
            countdown(save_ms),
            countdown(notice_ms)
        ));
    }
    let grace_ms =
        if state.rules().saves_get_their_time() { common.longest_grace_ms() } else { common.stop.grace_ms };
    // The upload of a watched save continues after the program has ended.
    let is_watched = common.checkpoint.as_deref().is_some_and(CheckpointSpec::is_watched);
    if save_ms > grace_ms && !is_watched {
        advice.push(format!(
            "saving takes {}, but the grace period is {}: raise checkpoint.grace",
            countdown(save_ms),
            countdown(grace_ms)
        ));
    }
    // 3. Say if the leader overrides the task's interval.
    advice.extend(shortened_interval(state, job, no, now));
    advice
}

fn usable_workers<'a>(state: &'a State, common: &TaskCommon) -> Vec<&'a Worker> {
    let mut expressions = Expressions::new();
    let may_run = |worker: &&Worker| {
        worker.state != WorkerState::Lost
            && fits_empty(&common.resources, &worker.spec)
            && broken_constraints(&worker.spec, common, &mut expressions).is_empty()
    };
    state.workers().filter(may_run).collect()
}

/// The note for a task from which Muster requests checkpoints more often than `checkpoint.every` says.
#[must_use]
pub fn shortened_interval(state: &State, job: &Job, no: TaskNo, now: Tick) -> Option<String> {
    let common = job.common(no);
    let every = common.checkpoint.as_deref()?.every_ms?;
    let save_ms = save_ms(state, job, no)?;
    let lasts = usable_workers(state, common).into_iter().filter_map(|worker| {
        let pool = worker.spec.pool.as_str();
        Some((state.pools().get(pool)?.mtbf_ms(now)?, pool))
    });
    let (mtbf_ms, pool) = lasts.min()?;
    let ranks = common.gang.as_ref().map_or(1, |gang| gang.max);
    let asked = effective_every(Some(every), Some(save_ms), Some(mtbf_ms), ranks)?;
    (asked < every).then(|| {
        format!(
            "saving takes {}, and a worker of pool {pool} runs for {} on average: Muster requests a \
             checkpoint every {} instead of every {}",
            countdown(save_ms),
            countdown(mtbf_ms),
            countdown(asked),
            countdown(every)
        )
    })
}

/// Longest upload among the newest checkpoints of the task's indices, ms.
fn save_ms(state: &State, job: &Job, no: TaskNo) -> Option<u64> {
    let newest = state.newest_checkpoints(job.id, no).take(INDICES_MAX);
    newest.map(|checkpoint| checkpoint.took_ms).max()
}
