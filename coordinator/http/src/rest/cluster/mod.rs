//! `/v1/backups`, and the events, probes and metrics of the cluster.

mod event_stream;
pub(super) mod events;
pub(super) mod health;
pub(super) mod metrics;

use super::openapi::Api;
use super::problem::Problem;
use axum::extract::State;
use axum::response::Response;
use axum::{body::Body, http::header::CONTENT_TYPE, response::IntoResponse};
use futures::TryStreamExt;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_node::error::ApiError;
use muster_security::access::call;
use tokio_stream::wrappers::ReceiverStream;

pub(super) fn routes(api: Api) -> Api {
    let about = "Download a new backup.\n`muster cluster restore` checks the file before it uses it.";
    api.post(
        "/v1/backups",
        backup,
        Operation::new("cluster", "createBackup", about).file("The backup", BYTES).refuses(&[409]),
    )
}

const BYTES: &str = "application/octet-stream";

async fn backup(State(service): State<Service>) -> Result<Response, Problem> {
    let (_, chunks, index) = service.backup().await?;
    let chunks = ReceiverStream::new(chunks).map_err(|error| tonic::Status::from(ApiError::Backup(error)));
    let body = Body::from_stream(service.guard.limited(call::current(), chunks));
    Ok(([(CONTENT_TYPE, BYTES)], [("muster-last-applied", index)], body).into_response())
}
