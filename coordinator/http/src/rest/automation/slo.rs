//! `/v1/slos`: the service levels of jobs and queues.

use super::notify::OfNamespace;
use crate::rest::doc::{Changed, Doc};
use crate::rest::extract::{Id, Json, Mutation, Query};
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::service::Service;
use muster_documents::SlosDoc;
use muster_job_file::SloFile;
use serde_json::json;

pub(crate) fn routes(api: Api) -> Api {
    let change = |id, about| {
        Operation::new("jobs", id, about)
            .path("name", "Name of the queue or the job", json!({ "type": "string" }))
            .mutation()
            .answers::<Changed>("The service level is changed")
    };
    let list_it =
        Operation::new("jobs", "listSlos", "The objectives of jobs and queues, with burn and breach.");
    let of_job = change("deleteJobSlo", "Delete the service level of a job.").query::<OfNamespace>();
    api.get("/v1/slos", list, list_it.answers::<SlosDoc>("The objectives"))
        .post(
            "/v1/slos/queues/{name}",
            set,
            change("setQueueSlo", "Replace the objectives of a queue.").body::<SloFile>(),
        )
        .post(
            "/v1/slos/queues/{name}/delete",
            delete,
            change("deleteQueueSlo", "Delete the service level of a queue."),
        )
        .post("/v1/slos/jobs/{name}/delete", delete_of_job, of_job)
}

async fn list(State(service): State<Service>) -> Result<Doc<SlosDoc>, Problem> {
    Ok(Doc(service.list_slos().await?))
}

async fn set(
    State(service): State<Service>,
    Id(queue): Id,
    Mutation(call): Mutation,
    Json(body): Json<SloFile>,
) -> Result<Doc<Changed>, Problem> {
    service.set_queue_slo(call, queue, Some(body)).await?;
    Ok(Doc(Changed { changed: 1 }))
}

async fn delete(
    State(service): State<Service>,
    Id(queue): Id,
    Mutation(call): Mutation,
) -> Result<Doc<Changed>, Problem> {
    service.set_queue_slo(call, queue, None).await?;
    Ok(Doc(Changed { changed: 1 }))
}

async fn delete_of_job(
    State(service): State<Service>,
    Id(name): Id,
    Query(asked): Query<OfNamespace>,
    Mutation(call): Mutation,
) -> Result<Doc<Changed>, Problem> {
    service.delete_job_slo(call, &asked.namespace.unwrap_or_default(), name).await?;
    Ok(Doc(Changed { changed: 1 }))
}
