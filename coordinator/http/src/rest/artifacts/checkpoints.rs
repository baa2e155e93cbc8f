//! `/v1/checkpoints/content`: the manifests and files of a checkpoint. The client merges the ranks.

use super::outputs::FILE;
use crate::rest::extract::Query;
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::TryStreamExt;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_proto::api::ReadCheckpointRequest;
use muster_security::access::call;
use schemars::JsonSchema;
use serde::Deserialize;

/// The query of a download.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Wanted {
    /// The task or index, as in `42.train` or `42.train[7]`.
    #[schemars(length(min = 1))]
    id: String,
    /// `token` of the checkpoint in `GET /v1/checkpoints`.
    token: u64,
    /// Its `step`.
    step: u64,
    /// Its `revision`. Default: the last one.
    revision: Option<u32>,
    /// The rank whose manifest is sent. Default: 0.
    rank: Option<u32>,
    /// Sends the file with this `key` in a manifest instead.
    #[schemars(length(min = 1))]
    key: Option<String>,
    /// Number of bytes to skip, to continue a download.
    offset: Option<u64>,
}

pub(super) fn routes(api: Api) -> Api {
    let about = "Download a part of a checkpoint.\nThe manifest of a rank is JSON, and lists the path, the \
        digest and the `key` of each file.";
    let operation = Operation::new("artifacts", "downloadCheckpoint", about)
        .query::<Wanted>()
        .file("The manifest or the file", FILE)
        .refuses(&[404]);
    api.get("/v1/checkpoints/content", download, operation)
}

async fn download(State(service): State<Service>, Query(wanted): Query<Wanted>) -> Result<Response, Problem> {
    let Wanted { id, token, step, rank, key, offset, revision } = wanted;
    let (rank, offset) = (rank.unwrap_or(0), offset.unwrap_or(0));
    let pieces = service
        .read_checkpoint(ReadCheckpointRequest { id, token, step, rank, key, offset, revision })
        .await?;
    let pieces = service.guard.limited(call::current(), pieces.map_err(tonic::Status::from));
    Ok(([(CONTENT_TYPE, FILE)], Body::from_stream(pieces)).into_response())
}
