//! `/v1/jobs/{id}/outputs/{task}/{name}/publish`: a copy of an output under a readable name in the
//! object store.

use super::outputs::name_schema;
use crate::rest::doc::Doc;
use crate::rest::extract::{Json, Names, Query};
use crate::rest::jobs::indices::task_schema;
use crate::rest::jobs::{id_schema, job_id};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::artifacts::outputs::{OutputName, Published, is_readable};
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_security::access::call;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of a publication.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Which {
    /// The index, if the task is an array.
    index: Option<u32>,
}

/// Options of a publication.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "Publish")]
struct PublishBody {
    /// Name below the folder `published` of the object store, for example `models/digits.pt`. An
    /// output that is a directory becomes a folder with this name. Default: the names of the job,
    /// the task and the output.
    #[schemars(
        length(max = 512),
        regex(pattern = "^[a-zA-Z0-9_=+@-][a-zA-Z0-9._=+@-]*(/[a-zA-Z0-9_=+@-][a-zA-Z0-9._=+@-]*)*$")
    )]
    to: Option<String>,
}

/// A published output.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "PublishedOutput")]
struct PublishedDoc {
    /// Address of the file or folder, for example `s3://bucket/prefix/published/models/digits.pt`.
    url: String,
    /// Number of copied files.
    files: u64,
    /// Their total size in bytes.
    size: u64,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Copy an output to a readable name in the object store.\nFor programs that read the bucket \
        themselves. Answers when everything is copied, and replaces an earlier copy with this name. Links in \
        a directory are left out. Muster never deletes these copies.";
    let operation = Operation::new("jobs", "publishOutput", about)
        .path("id", "ID of the job", id_schema())
        .path("task", "Name of the task", task_schema())
        .path("name", "Name of the output in the job file", name_schema())
        .query::<Which>()
        .body::<PublishBody>()
        .answers::<PublishedDoc>("The copy");
    api.post("/v1/jobs/{id}/outputs/{task}/{name}/publish", publish, operation)
}

async fn publish(
    State(service): State<Service>,
    Names((id, task, name)): Names<(String, String, String)>,
    Query(asked): Query<Which>,
    Json(body): Json<PublishBody>,
) -> Result<Doc<PublishedDoc>, Problem> {
    if let Some(to) = body.to.as_deref().filter(|to| !is_readable(to)) {
        let problem = Problem::bad_request(format!("to: {to:?} is not a readable name"));
        return Err(problem.hint("use letters, digits and ._=+@- and no part that begins with a dot"));
    }
    let wanted = OutputName { job: job_id(&id)?, task, index: asked.index, name, path: None };
    call::changes(format!("{}.{}", wanted.job, wanted.task));
    let Published { url, files, size } = service.publish_output(&wanted, body.to).await?;
    Ok(Doc(PublishedDoc { url, files, size }))
}
