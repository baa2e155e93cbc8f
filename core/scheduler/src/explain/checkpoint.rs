//! Advice about a task's checkpoints, based on measurements: whether a checkpoint fits in the
//! notice time of the workers, and the best checkpoint interval. Based on the state, so that every
//! member can answer.

use super::blocker::broken_constraints;
use crate::workers::feasible::fits_empty;
use muster_expr::expr::Expressions;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::TERM_TO_KILL_MS;
use muster_model::jobs::job_spec::{CheckpointSpec, StopSpec};
use muster_model::time::Tick;
use muster_model::workers::spot::{effective_every, interval_ms};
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
    let mut expressions = Expressions::new();
    let may_run = |worker: &&Worker| {
        worker.state != WorkerState::Lost
            && fits_empty(&common.resources, &worker.spec)
            && broken_constraints(&worker.spec, common, &mut expressions).is_empty()
    };
    let workers: Vec<&Worker> = state.workers().filter(may_run).collect();
    let mut advice = Vec::new();
    // 2. Compare the checkpoint's duration with the workers' notice time and the task's grace
    //    period.
    let gives = workers.iter().filter_map(|w| Some((w.spec.notice_ms?, w.spec.pool.as_str())));
    if let Some((notice_ms, pool)) = gives.min().filter(|(ms, _)| save_ms + TERM_TO_KILL_MS > *ms) {
        advice.push(format!(
            "saving takes {}, but pool {pool} gives only {} of notice",
            span(save_ms),
            span(notice_ms)
        ));
    }
    let StopSpec { grace_ms, .. } = common.stop;
    // The upload of a watched save continues after the program has ended.
    let is_watched = common.checkpoint.as_deref().is_some_and(CheckpointSpec::is_watched);
    if save_ms > grace_ms && !is_watched {
        advice.push(format!(
            "saving takes {}, but the grace period is {}: raise checkpoint.grace",
            span(save_ms),
            span(grace_ms)
        ));
    }
    // 3. Compute the checkpoint interval.
    let lasts = workers.iter().filter_map(|w| {
        let pool = w.spec.pool.as_str();
        Some((state.pools().get(pool)?.mtbf_ms(now)?, pool))
    });
    if let Some((mtbf_ms, pool)) = lasts.min() {
        let every_ms = common.checkpoint.as_deref().and_then(|CheckpointSpec { every_ms, .. }| *every_ms);
        let ranks = common.gang.as_ref().map_or(1, |gang| gang.max);
        let best = interval_ms(save_ms, mtbf_ms / u64::from(ranks.max(1)));
        let why = format!(
            "saving takes {}, and a worker of pool {pool} runs for {} on average",
            span(save_ms),
            span(mtbf_ms)
        );
        match (every_ms, effective_every(every_ms, Some(save_ms), Some(mtbf_ms), ranks)) {
            (Some(every), Some(asked)) if asked < every => {
                advice.push(format!(
                    "{why}: Muster requests a checkpoint every {} instead of every {}",
                    span(asked),
                    span(every)
                ));
            }
            (Some(_), _) => {}
            // The loss of one worker costs a replica no work.
            (None, _) if common.group.is_some_and(|role| role.is_replaced) => {}
            (None, _) => advice.push(format!("{why}: saving every {} loses the least time", span(best))),
        }
    }
    advice
}

/// Longest upload among the newest checkpoints of the task's indices, ms.
fn save_ms(state: &State, job: &Job, no: TaskNo) -> Option<u64> {
    let newest = state.newest_checkpoints(job.id, no).take(INDICES_MAX);
    newest.map(|checkpoint| checkpoint.took_ms).max()
}

/// A duration for display, with at most two units.
fn span(ms: u64) -> String {
    let seconds = ms.div_ceil(1_000).max(1);
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ if (seconds / 60).is_multiple_of(60) => format!("{} h", seconds / 3_600),
        _ => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}
