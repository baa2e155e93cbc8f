//! Brings the run of one index up to date on the server. Out of scope: when that happens.

use crate::jobs::usage::UsageQuery;
use crate::service::Service;
use crate::views::IndexPage;
use muster_documents::TaskMetricDoc;
use muster_drivers::DriverError;
use muster_drivers::mlflow::{Mlflow, RunData};
use muster_expr::template::Renderer;
use muster_model::automation::mlflow::{
    ChildRun, EXPERIMENT_NAME, MlflowRun, RunIds, RunMode, experiment_in,
};
use muster_model::ids::IndexRef;
use muster_model::jobs::job::TaskOutcome;
use muster_node::error::ApiError;
use muster_storage::util::clock::wall_ms;
use std::time::Duration;
use tokio::time::timeout;

/// A run is tried again later if the object store takes longer.
const STORE_WITHIN: Duration = Duration::from_secs(5);
/// Time after the end of an index in which its worker stores the metrics, and the same if they are known to
/// be incomplete, ms.
const SETTLE_MS: i64 = 2_000;
const INCOMPLETE_MS: i64 = 60_000;

/// Why a run was not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsent {
    #[error(transparent)]
    Server(#[from] DriverError),
    #[error(transparent)]
    Cluster(#[from] ApiError),
    #[error("its metrics are not stored yet")]
    Early,
}

pub(super) async fn send(
    service: &Service,
    client: &Mlflow,
    at: IndexRef,
    run: &MlflowRun,
) -> Result<Option<RunIds>, Unsent> {
    let end_ms = run.end.map(|_| run.changed.0);
    let is_recent = |ms: i64| end_ms.is_some_and(|end| (0..ms).contains(&(wall_ms() - end)));
    if is_recent(SETTLE_MS) {
        return Err(Unsent::Early);
    }
    let status = match run.end {
        None if service.forward.read(|state| state.attempt_of(at).is_some()) => "RUNNING",
        None => "SCHEDULED",
        Some(TaskOutcome::Succeeded) => "FINISHED",
        Some(TaskOutcome::Failed) => "FAILED",
        Some(_) => "KILLED",
    };
    let mut data = match describe(service, at, run).await {
        Err(ApiError::Forgotten(_) | ApiError::NotRecorded(_) | ApiError::NoJob(_)) => {
            if let Some(ids) = &run.ids {
                if let Some(child) = &ids.child {
                    client.set_status(&child.run, status, end_ms).await?;
                }
                client.set_status(&ids.run, status, end_ms).await?;
            }
            return Ok(None);
        }
        other => other?,
    };
    if end_ms.is_some() && run.ids.is_some() {
        let query = UsageQuery { id: data.name.clone(), curves: true, ..UsageQuery::default() };
        let mut ranks =
            timeout(STORE_WITHIN, service.usage(&query)).await.map_err(|_| Unsent::Early)??.attempts;
        // The last attempt continues the curves of the others, and its lowest rank counts.
        ranks.sort_by_key(|one| (one.number, std::cmp::Reverse(one.rank)));
        if is_recent(INCOMPLETE_MS) && ranks.last().is_some_and(|last| last.measured.incomplete) {
            return Err(Unsent::Early);
        }
        data.curves.extend(ranks.iter().flat_map(|one| &one.measured.metrics).map(curve));
    }
    let found = client.open(&data, run.ids.as_ref().map(|ids| (&*ids.experiment, &*ids.run))).await?;
    let known = run.ids.as_ref().filter(|ids| ids.run == found.id);
    let name = found.experiment_name.clone().or_else(|| known?.experiment_name.clone());
    let mut ids = RunIds {
        experiment: found.experiment.clone(),
        run: found.id.clone(),
        experiment_name: name,
        child: known.and_then(|ids| ids.child.clone()),
    };
    if end_ms.is_none() {
        ids.child = next_child(service, client, at, &data, &ids).await?;
    }
    let child = ids.child.clone();
    let ids = Some(ids);
    if let Some(ms) = end_ms {
        // The log decides first which run counts, so two leaders never delete each other's.
        if ids != run.ids {
            return Ok(ids);
        }
        client.complete(&found, &data, ms).await?;
        if let Some(child) = child {
            match client.set_status(&child.run, status, end_ms).await {
                // A user has deleted it.
                Ok(()) | Err(DriverError::Refused { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    client.set_status(&found.id, status, end_ms).await?;
    Ok(ids)
}

/// The run of the live attempt of an index with `mlflow: attempt`. Ends that of an earlier attempt.
async fn next_child(
    service: &Service,
    client: &Mlflow,
    at: IndexRef,
    parent: &RunData,
    ids: &RunIds,
) -> Result<Option<ChildRun>, DriverError> {
    let live = service.forward.read(|state| {
        let has_children = state.job(at.job)?.common(at.task).mlflow == Some(RunMode::Attempt);
        state.attempt_of(at).filter(|_| has_children).map(|it| (it.token.0, it.number, it.placed.wall.0))
    });
    let key = |token: u64| format!("{}-attempt-{token}", parent.key);
    if let Some(last) = &ids.child {
        if live.is_some_and(|(token, ..)| token == last.token) {
            return Ok(Some(last.clone()));
        }
        client.abandon(&ids.experiment, &key(last.token), wall_ms()).await?;
    }
    let Some((token, number, began_ms)) = live else { return Ok(None) };
    let mut data =
        RunData { key: key(token), name: format!("{}#{number}", parent.name), began_ms, ..parent.clone() };
    data.tags.insert("mlflow.parentRunId".to_owned(), ids.run.clone());
    data.tags.insert("muster.attempt".to_owned(), number.to_string());
    let run = client.open_in(ids.experiment.clone(), &data).await?.id;
    Ok(Some(ChildRun { token, run }))
}

/// All about a run but the metrics of its program.
async fn describe(service: &Service, at: IndexRef, run: &MlflowRun) -> Result<RunData, ApiError> {
    let found = service.find(&at.job.to_string()).await?;
    let (spec, user, submitted, namespace) = service.forward.read(|state| {
        let job = found.job(state)?;
        let namespace = state.namespace_of_job(job).to_owned();
        Ok::<_, ApiError>((job.spec.clone(), job.user.clone(), job.submitted.wall.0, namespace))
    })?;
    let task = spec.task(at.task).ok_or(ApiError::NoJob(at.job.0))?;
    let index = task.array().and_then(|array| array.index(at.index));
    let named = Renderer::new().render(&spec, at.job, at.task, at.index).ok();
    let named = named.and_then(|mut rendered| rendered.env.remove(EXPERIMENT_NAME));
    let wanted = named.filter(|name| !name.is_empty()).unwrap_or_else(|| spec.name.clone());
    let experiment = service
        .forward
        .read(|state| experiment_in(&namespace, &wanted, state.access().namespaces().values()));
    let mut data = RunData {
        // A cluster that was restored from a backup uses job IDs again.
        key: format!(
            "{}-{submitted}-{}-{}-{}",
            service.gate.secrets().cluster_id,
            at.job,
            at.task.0,
            at.index
        ),
        experiments: [experiment.clone(), format!("{experiment}-{}", at.job)],
        name: format!(
            "{}.{}{}",
            at.job,
            task.name,
            index.map_or_else(String::new, |index| format!("[{index}]"))
        ),
        user: user.clone(),
        began_ms: run.began.0,
        params: spec.params.iter().map(|(name, value)| (name.clone(), value.plain())).collect(),
        ..RunData::default()
    };
    let mut tags = vec![
        ("mlflow.user", user),
        ("muster.job", at.job.to_string()),
        ("muster.task", task.name.to_string()),
    ];
    tags.extend(index.map(|index| ("muster.index", index.to_string())));
    if run.end.is_some() {
        let page = IndexPage { index, limit: 1, ..IndexPage::default() };
        for mut doc in service.list_indices(at.job.0, &task.name, &page).await?.0.indices {
            data.params.append(&mut doc.matrix);
            let state = if doc.pruned { "pruned".to_owned() } else { doc.state.to_string() };
            tags.extend([("muster.state", state), ("muster.attempts", doc.attempts.len().to_string())]);
            tags.extend(
                doc.attempts.pop().and_then(|last| last.cause_text).map(|text| ("muster.cause", text)),
            );
        }
        data.curves.insert("muster.cost_usd".to_owned(), vec![(0, run.micro_usd as f64 / 1e6)]);
        data.curves.insert("muster.gpu_hours".to_owned(), vec![(0, run.gpu_ms as f64 / 3.6e6)]);
    }
    data.tags = tags.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    Ok(data)
}

/// The steps of MLflow are whole numbers. Each has its last value, also if that is not finite.
fn curve(metric: &TaskMetricDoc) -> (String, Vec<(i64, f64)>) {
    let last = (metric.step, metric.last.unwrap_or(f64::NAN));
    let mut points = std::collections::BTreeMap::new();
    for (step, value) in metric.points.iter().map(|point| (point.step, point.value)).chain([last]) {
        points.insert(step as i64, value);
    }
    (metric.name.clone(), points.into_iter().collect())
}
