//! What a task does while none of its programs runs: its workers fetch files or store results.

use crate::jobs::barrier::is_at_barrier;
use muster_documents::user_index;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::{Attempt, AttemptState, Cause, RankState, StopReason};
use muster_state::{Job, State};

/// The reason for a task that waits for the store, with the current `outage`. Without one, only for a
/// task of which no program runs.
pub(super) fn transfers(state: &State, job: &Job, no: TaskNo, outage: Option<&str>) -> Option<String> {
    let reason = match (standing(state, job, no), outage) {
        (Some(reason), Some(outage)) => format!("{reason}; {outage}"),
        (None, Some(outage)) => held_up(state, state.live_of_task(job.id, no), outage)?,
        (reason, None) => reason?,
    };
    let wait = state.live_of_task(job.id, no).find_map(|attempt| wait_of_cancel(job, attempt));
    Some(reason + &wait.unwrap_or_default())
}

/// The end of a reason, if a cancel waits for what this attempt stores. The command in it ends nothing that is not
/// cancelled already, and no cleanup.
pub(crate) fn wait_of_cancel(job: &Job, attempt: &Attempt) -> Option<String> {
    if !attempt.is_kept() {
        return None;
    }
    let task = format!("{}.{}", job.id, job.spec.task(attempt.at.task)?.name);
    let target = match user_index(&job.spec, attempt.at.task, attempt.at.index) {
        Some(index) if !job.cancels(attempt.at.task) => format!("'{task}[{index}]'"),
        _ => task,
    };
    Some(format!("; the cancel waits for that, and `muster cancel --discard-results {target}` gives it up"))
}

/// The reason for a task whose live attempts all fetch files or store results, as in `w1 fetches its
/// files`. `None` if a program runs, nothing is live, or a worker does not respond.
fn standing(state: &State, job: &Job, no: TaskNo) -> Option<String> {
    if state.live_of_task(job.id, no).any(|attempt| state.is_unreachable(attempt)) {
        return None;
    }
    let mut live = state.live_of_task(job.id, no);
    let first = live.next()?;
    let worker = busy_worker(state, first)?;
    let mut others = 0;
    for attempt in live {
        if !is_transfer(attempt.state) {
            return None;
        }
        others += 1;
    }
    if crate::automation::mlflow::notes::awaits_run(state, first, state.tick()) {
        return Some("waits for the MLflow server, for at most 5 s".to_owned());
    }
    let is_array = job.spec.task(no).is_some_and(|task| task.array().is_some());
    Some(match (first.state, is_array) {
        (AttemptState::Storing, false) => {
            let how = if first.is_cut() { how_cut(first.stop, first.failed.as_ref()) } else { "finished" };
            format!("{how}; {worker} stores its {}", stored(state, first))
        }
        (_, false) => match image(job, no) {
            Some(image) => format!("{worker} is pulling image {image} or fetching its files"),
            None => format!("{worker} fetches its files"),
        },
        // Other indices may wait or have ended, so the task as a whole has not finished.
        (_, true) if others > 0 => format!("workers fetch files or store results of {} indices", others + 1),
        (AttemptState::Storing, true) => format!("{worker} stores the {} of an index", stored(state, first)),
        (_, true) => format!("{worker} fetches the files of an index"),
    })
}

/// The image of the container of a task. `None` if it has no container.
pub(crate) fn image(job: &Job, no: TaskNo) -> Option<&str> {
    let task = job.spec.task(no)?;
    Some(&job.spec.common(task).process.container.as_ref()?.image)
}

/// What the first of these `live` attempts waits for that needs the store during an outage, as in `w1
/// stores its results; the store has been unusable for 12 s`. `None` if there is none.
pub(super) fn held_up<'a>(
    state: &State,
    mut live: impl Iterator<Item = &'a Attempt>,
    outage: &str,
) -> Option<String> {
    let attempt = live.find(|it| is_transfer(it.state) && !is_at_barrier(it) && !state.is_unreachable(it))?;
    let worker = busy_worker(state, attempt)?;
    let what = match attempt.state {
        AttemptState::Storing => format!("stores its {}", stored(state, attempt)),
        _ => "fetches its files".to_owned(),
    };
    Some(format!("{worker} {what}; {outage}"))
}

/// How an attempt ended that did not finish by itself, before the end is recorded.
fn how_cut(stop: Option<StopReason>, failed: Option<&Cause>) -> &'static str {
    match (stop, failed) {
        (Some(StopReason::Timeout), _) => "stopped after its time limit",
        (Some(StopReason::IdleTooLong), _) => "stopped because its GPUs were idle",
        (Some(StopReason::Stalled), _) => "stopped because it had stalled",
        (Some(StopReason::Cancel | StopReason::GroupEnd), _) => "stopped",
        (Some(_), _) => "evicted",
        (None, Some(cause)) => cause.end_state(),
        (None, None) => "stopped",
    }
}

/// What a worker stores after the end of the attempt's processes.
pub(crate) fn stored(state: &State, attempt: &Attempt) -> &'static str {
    let may_save = state.job(attempt.at.job).is_some_and(|job| attempt.may_save(job.common(attempt.at.task)));
    if attempt.is_cut() && may_save { "last save and results" } else { "results" }
}

fn is_transfer(state: AttemptState) -> bool {
    matches!(state, AttemptState::Starting | AttemptState::Storing)
}

/// The worker that still fetches files or stores results for this attempt. `None` if its program runs.
pub(crate) fn busy_worker<'a>(state: &'a State, attempt: &Attempt) -> Option<&'a str> {
    let rank_state = match attempt.state {
        AttemptState::Starting => RankState::Starting,
        AttemptState::Storing => RankState::Storing,
        AttemptState::Running | AttemptState::Stopping => return None,
    };
    // The ranks of a gang are not equally fast. Other attempts list no ranks.
    let first_late = attempt.verdicts.readiness.as_ref().and_then(|it| it.late_ranks.first());
    let is_ready = |rank: usize| {
        rank_state == RankState::Starting && first_late.is_some_and(|late| rank < *late as usize)
    };
    let is_busy =
        |rank: usize| !is_ready(rank) && attempt.ranks.get(rank).is_none_or(|state| *state == rank_state);
    let (_, seat) = attempt.seats.iter().enumerate().find(|(rank, _)| is_busy(*rank))?;
    state.worker(seat.worker).map(|worker| &*worker.spec.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Request};
    use muster_model::ids::JobId;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_state::Entry;

    #[test]
    fn evicted_attempt_is_not_called_finished_while_its_checkpoint_is_stored() {
        for (stop, failed, expected) in [
            (Some(StopReason::Notice), None, "evicted"),
            (Some(StopReason::Drain), Some(Cause::Evicted(StopReason::Drain)), "evicted"),
            (Some(StopReason::Timeout), None, "stopped after its time limit"),
            (None, Some(Cause::Exit(1)), "failed"),
            (None, Some(Cause::Lost), "lost"),
        ] {
            assert_eq!(how_cut(stop, failed.as_ref()), expected, "{stop:?} {failed:?}");
        }
    }

    #[test]
    fn image_of_a_task_is_known_before_its_template_is_filled() {
        let file = "name: fit\nparams: {tag: '3.12'}\ntasks:\n  \
                    a: {run: x, container: {image: 'python:{{ params.tag }}'}}\n  b: {run: x}\n";
        let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let request = Request { id: "r".to_owned(), user: "ann".to_owned() };
        let spec = SpecBytes::encode(&checked.spec);
        let command = Command::Submit { request, spec, parts: 0, forecast_micro_usd: None };
        let mut state = State::new();
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &command });
        let job = state.job(JobId(1)).expect("a job");
        assert_eq!(image(job, TaskNo(0)), Some("python:{{ params.tag }}"));
        assert_eq!(image(job, TaskNo(1)), None);
    }
}
