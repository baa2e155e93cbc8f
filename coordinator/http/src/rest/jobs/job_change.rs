//! `/v1/jobs/{id}/update`, `requeue` and `signal`.

use super::target_schema;
use crate::rest::doc::{Changed, Doc};
use crate::rest::extract::{Id, Json, Mutation};
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::jobs::job_change::{self, Settings};
use muster_api::service::Service;
use muster_model::jobs::job_change::JobChange;
use schemars::JsonSchema;
use serde::Deserialize;

/// New settings. At least one is required, and the others stay.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "JobUpdate")]
struct UpdateBody {
    /// Priority of the job.
    #[schemars(range(min = 0, max = 100))]
    priority: Option<u32>,
    /// Queue of the job, in the same namespace.
    queue: Option<String>,
    /// Time limit of each attempt, such as `2h`.
    time: Option<String>,
    /// Memory, such as `8GiB`.
    memory: Option<String>,
    /// GPUs, such as `2` or `2xH100`.
    gpus: Option<String>,
}

/// The signal to send.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "JobSignal")]
struct SignalBody {
    /// Its name or number, such as `USR1` or `10`.
    signal: String,
}

pub(crate) fn routes(api: Api) -> Api {
    let changed = |id, about| {
        Operation::new("jobs", id, about)
            .path("id", "ID of a job, a task or an index", target_schema())
            .mutation()
            .answers::<Changed>("Number of affected indices")
    };
    let update_it =
        "Change settings of a job or a task.\nRunning attempts keep their queue, time and resources.";
    let requeue_it =
        "Evict running attempts.\nThey can save, and wait again. This does not count as a retry.";
    let signal_it = "Send a signal to running attempts.\nIt is delivered at most once.";
    api.post("/v1/jobs/{id}/update", update, changed("updateJob", update_it).body::<UpdateBody>())
        .post("/v1/jobs/{id}/requeue", requeue, changed("requeueJob", requeue_it))
        .post("/v1/jobs/{id}/signal", signal, changed("signalJob", signal_it).body::<SignalBody>())
}

async fn update(
    State(service): State<Service>,
    Id(id): Id,
    Mutation(call): Mutation,
    Json(body): Json<UpdateBody>,
) -> Result<Doc<Changed>, Problem> {
    let UpdateBody { priority, queue, time, memory, gpus } = body;
    let change = Settings { priority, queue, time, memory, gpus }.change()?;
    Ok(Doc(Changed { changed: service.change_job(call, &id, change).await? }))
}

async fn requeue(
    State(service): State<Service>,
    Id(id): Id,
    Mutation(call): Mutation,
) -> Result<Doc<Changed>, Problem> {
    Ok(Doc(Changed { changed: service.change_job(call, &id, JobChange::Requeue).await? }))
}

async fn signal(
    State(service): State<Service>,
    Id(id): Id,
    Mutation(call): Mutation,
    Json(body): Json<SignalBody>,
) -> Result<Doc<Changed>, Problem> {
    let change = job_change::signal(&body.signal)?;
    Ok(Doc(Changed { changed: service.change_job(call, &id, change).await? }))
}
