//! What `muster show`, `muster explain` and a submission say about MLflow.

use muster_documents::MlflowServerDoc;
use muster_model::automation::mlflow::{
    AWAITED_MS, EXPERIMENT_NAME, MlflowRun, RunMode, RunPhase, Tracking, VARIABLES, experiment_in,
};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::time::Tick;
use muster_state::State;

/// Maximum number of runs of each phase that are read for the notes of a task.
const READ_MAX: usize = 2_000;

/// Whether the start of the attempt waits for the server.
pub(crate) fn awaits_run(state: &State, attempt: &Attempt, now: Tick) -> bool {
    attempt.state == AttemptState::Starting
        && now.since(attempt.placed.tick) < AWAITED_MS
        && state.notifications().tracking(attempt.at) == Tracking::Awaited
}

/// Why runs of a task are missing or incomplete.
pub(crate) fn of_task(state: &State, job: JobId, task: TaskNo) -> Vec<String> {
    let notify = state.notifications();
    let runs = |phase| {
        let all = notify.mlflow_runs(phase, IndexRef::new(job, task, 0));
        all.take_while(move |(at, _)| at.job == job && at.task == task).take(READ_MAX).map(|(_, run)| run)
    };
    let all: Vec<&MlflowRun> =
        [RunPhase::Closed, RunPhase::Open, RunPhase::Due].into_iter().flat_map(runs).collect();
    let mut notes = Vec::new();
    if let Some(refusal) = all.iter().find_map(|run| run.refusal.as_ref()) {
        let (verb, hint) = if refusal.is_denial {
            ("denied", "let the cluster's MLflow login edit the experiment")
        } else {
            ("refused", "look at the experiment on the server")
        };
        notes.push(format!(
            "MLflow has {verb} a run of this task ({}), so the task runs without it; for later jobs, {hint}, or \
             name another one in {EXPERIMENT_NAME}",
            refusal.why
        ));
    }
    if all.iter().any(|run| run.was_late) {
        notes.push(
            "MLflow has not opened a run in time, so an attempt has started without MLFLOW_RUN_ID; the run \
             lacks what that attempt logs through MLflow's client"
                .to_owned(),
        );
    }
    if notify.mlflow_server().is_down && runs(RunPhase::Due).next().is_some() {
        notes.push(
            "the MLflow server is unavailable, so attempts start without MLFLOW_RUN_ID; their runs are sent later"
                .to_owned(),
        );
    }
    notes
}

/// The warning for a task whose experiment gets another name than the written one.
pub(crate) fn renamed(state: &State, spec: &JobSpec, common: &TaskCommon) -> Option<String> {
    let wanted = common.env.get(EXPERIMENT_NAME).or_else(|| spec.env.get(EXPERIMENT_NAME))?;
    let is_own = |name: &&str| common.env.contains_key(*name) || spec.env.contains_key(*name);
    let has_run = !state.notifications().mlflow_server().url.is_empty()
        && common.mlflow != Some(RunMode::Off)
        && !VARIABLES.iter().any(is_own);
    let access = state.access();
    let name = experiment_in(access.namespace_of(&spec.queue), wanted, access.namespaces().values());
    (has_run && !wanted.is_empty() && !wanted.contains("{{") && name != *wanted).then(|| {
        format!(
            "the MLflow experiment is {name:?}, not {wanted:?}, because a job writes only below its namespace"
        )
    })
}

/// `None` without `mlflow.url`.
pub(crate) fn server(state: &State) -> Option<MlflowServerDoc> {
    let notify = state.notifications();
    let server = notify.mlflow_server();
    (!server.url.is_empty()).then(|| MlflowServerDoc {
        url: server.url.clone(),
        down: server.is_down,
        waiting_runs: notify.mlflow_waiting() as u64,
    })
}
