//! `/v1/jobs/{id}/rerun-from`.

use super::{id_schema, job_id};
use crate::rest::doc::Doc;
use crate::rest::extract::{Id, Json, Mutation};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::jobs::rerun::RerunFrom;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_documents::RerunDoc;
use muster_model::artifacts::blob::BlobId;
use muster_node::error::ApiError;
use schemars::JsonSchema;
use serde::Deserialize;

/// The changes of a rerun. Tasks that did not succeed run again in any case.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "RerunChanges")]
struct Body {
    /// Tasks that run again in any case, with all that depend on them.
    from: Vec<String>,
    /// Values for parameters, each as `name=value`.
    params: Vec<String>,
    /// Memory of the tasks in `from`, or else of those that failed, such as `8GiB`.
    memory: Option<String>,
    /// Another working directory: an ID from `PUT /v1/workdirs`.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    workdir: Option<String>,
    /// Tasks that run again ignore the cache. Without `from`, all tasks run again.
    no_cache: bool,
    /// The task that keeps a checkpoint of this step continues from it.
    from_step: Option<u64>,
    /// As `from_step`, with the `id` of a checkpoint of the job, such as `42.train#3@500`.
    from_checkpoint: Option<String>,
    /// Read the inputs of the submission, although their names have newer versions.
    old_inputs: bool,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Submit a job that has ended again, with changes.\nCreates a new job. Tasks that no change \
        affects keep their results.";
    let operation = Operation::new("jobs", "rerunFrom", about)
        .path("id", "ID of the job", id_schema())
        .mutation()
        .body::<Body>()
        .answers::<RerunDoc>("The new job")
        .refuses(&[404, 409, 422]);
    api.post("/v1/jobs/{id}/rerun-from", rerun_from, operation)
}

async fn rerun_from(
    State(service): State<Service>,
    Id(id): Id,
    Mutation(call): Mutation,
    Json(body): Json<Body>,
) -> Result<Doc<RerunDoc>, Problem> {
    let Body { from, params, memory, workdir, no_cache, from_step, from_checkpoint, old_inputs } = body;
    let workdir = workdir.map(|id| id.parse::<BlobId>()).transpose().map_err(|error| {
        Problem::bad_request(format!("workdir: {error}")).hint("`PUT /v1/workdirs` returns the ID")
    })?;
    if let Some(id) = workdir
        && !service.has_workdir(id).await?
    {
        return Err(ApiError::NoWorkdir.into());
    }
    let changes = RerunFrom {
        from,
        params,
        memory,
        workdir,
        no_cache,
        from_step,
        from_checkpoint,
        old_inputs,
        commit: None,
    };
    Ok(Doc(service.rerun_from(call, job_id(&id)?, changes).await?))
}
