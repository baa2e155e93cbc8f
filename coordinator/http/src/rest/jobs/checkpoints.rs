//! `/v1/checkpoints`: committed checkpoints that are kept.

use crate::rest::doc::Doc;
use crate::rest::extract::Query;
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::service::Service;
use muster_documents::CheckpointsDoc;
use schemars::JsonSchema;
use serde::Deserialize;

/// The query of a list of checkpoints.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Asked {
    /// The ID of a job, a task or an index: `42`, `42.train`, `42.train[7]`.
    #[schemars(regex(pattern = "^[0-9]{1,19}(\\.[a-zA-Z0-9_-]{1,128}(\\[[0-9]{1,9}\\])?)?$"))]
    job: String,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Checkpoints of a job, a task or an index.\nSorted by task, index and age, oldest first. \
        Returns at most 10,000 checkpoints; `omitted` is the number of others.";
    api.get(
        "/v1/checkpoints",
        list,
        Operation::new("jobs", "listCheckpoints", about)
            .query::<Asked>()
            .answers::<CheckpointsDoc>("The checkpoints")
            .refuses(&[404]),
    )
}

async fn list(
    State(service): State<Service>,
    Query(asked): Query<Asked>,
) -> Result<Doc<CheckpointsDoc>, Problem> {
    Ok(Doc(service.list_checkpoints(&asked.job).await?))
}
