//! `POST /v1/routes`, whose body is a file.

use super::doc::Doc;
use super::extract::{Mutation, Query, read_body};
use super::jobs::{JOB_FILES, format_of};
use super::openapi::Api;
use super::problem::Problem;
use axum::extract::{Request, State};
use muster_api::service::Service;
use muster_calls::{operation::Operation, services::RoutingNamespace};
use muster_documents::services::route::RouteDoc;
use muster_job_file::RouteFile;

pub(super) fn routes(api: Api) -> Api {
    let operation = Operation::new("routes", "putRoute", "Store a route file under its name.")
        .query::<RoutingNamespace>()
        .mutation()
        .bodies::<RouteFile>(&JOB_FILES.iter().map(|(media, _)| *media).collect::<Vec<_>>())
        .answers::<RouteDoc>("The route");
    api.post("/v1/routes", put, operation)
}

async fn put(
    State(service): State<Service>,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
    request: Request,
) -> Result<Doc<RouteDoc>, Problem> {
    format_of(&request)?;
    let text = read_body(request, &()).await?;
    Ok(Doc(service.put_route(call, of.name(), (&text[..], "")).await?))
}
