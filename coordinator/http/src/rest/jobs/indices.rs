//! `/v1/jobs/{id}/tasks/{task}/indices`: the indices of a task, by state, with all their attempts.

use super::{id_schema, job_id};
use crate::rest::doc::Doc;
use crate::rest::extract::{Names, Query};
use crate::rest::openapi::Api;
use crate::rest::page;
use crate::rest::problem::Problem;
use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use muster_api::service::Service;
use muster_api::views::IndexPage;
use muster_calls::operation::Operation;
use muster_documents::IndicesDoc;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

/// The query of a list of indices.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Listed {
    /// Maximum number of indices in the page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<u32>,
    /// Only indices after this one, which is the last one of the previous page.
    after: Option<u32>,
    /// Only indices in one of these states.
    #[serde(default)]
    state: Vec<IndexWord>,
    /// Only this index.
    index: Option<u32>,
}

/// A state of an index.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
#[schemars(inline)]
enum IndexWord {
    Waiting,
    Ready,
    Held,
    Starting,
    Running,
    Stopping,
    Succeeded,
    Failed,
    Skipped,
    Cancelled,
}

/// The schema of a task's name in a path.
pub(crate) fn task_schema() -> Value {
    json!({ "type": "string", "pattern": "^[a-zA-Z0-9_-]{1,128}$", "examples": ["train"] })
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Indices of a task, with all their attempts.\nWorks for arrays of any size: `state=failed` \
        lists the indices that failed. A task without an array has one index. The header `Link` contains the \
        next page.";
    let operation = Operation::new("jobs", "listIndices", about)
        .path("id", "ID of the job", id_schema())
        .path("task", "Name of the task", task_schema())
        .query::<Listed>()
        .pages::<IndicesDoc, u32>("A page of indices");
    api.get("/v1/jobs/{id}/tasks/{task}/indices", list, operation)
}

async fn list(
    State(service): State<Service>,
    Names((id, task)): Names<(String, String)>,
    uri: Uri,
    Query(asked): Query<Listed>,
) -> Result<Response, Problem> {
    let wanted = IndexPage {
        states: asked.state.iter().map(<&str>::from).collect(),
        index: asked.index,
        after: asked.after,
        limit: page::limit(asked.limit)?,
    };
    let (doc, has_more) = service.list_indices(job_id(&id)?, &task, &wanted).await?;
    let last = doc.indices.last().and_then(|last| last.index).filter(|_| has_more);
    Ok(page::linked(Doc(doc), &uri, last.map(|last| ("after", last))))
}
