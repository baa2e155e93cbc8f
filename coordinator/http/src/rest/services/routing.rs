//! `/v1/routes`, `/v1/keys` and `/v1/route-usage`: routing by cost, the keys of clients, and their ledger.

use crate::rest::doc::Doc;
use crate::rest::extract::{Id, Json, Mutation, Query, read_body};
use crate::rest::jobs::{JOB_FILES, format_of};
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::routing::delete;
use muster_api::service::Service;
use muster_api::services::routing::{KeySettings, UsageFilter};
use muster_documents::services::route::{
    ClientKeyDoc, ClientKeysDoc, RouteDoc, RouteUsageDoc, RoutesDoc, RoutingRemovedDoc,
};
use muster_job_file::RouteFile;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

type Answer<T> = Result<Doc<T>, Problem>;

/// The query that chooses a namespace.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RoutingNamespace {
    /// The namespace. Default: in a list all that the caller sees, else `default`.
    namespace: Option<String>,
}

impl RoutingNamespace {
    fn name(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }
}

pub(crate) fn routes(api: Api) -> Api {
    let all = |id, about| Operation::new("routes", id, about).query::<RoutingNamespace>();
    let route = |id, about| all(id, about).path("name", "Name of a route", json!({"type": "string"}));
    let key = |id, about| all(id, about).path("name", "Name of a key", json!({"type": "string"})).mutation();
    let list_them = all("listRoutes", "Routes with their tiers.").answers::<RoutesDoc>("The routes");
    let put_it = all("putRoute", "Store a route file under its name.")
        .mutation()
        .bodies::<RouteFile>(&JOB_FILES.iter().map(|(media, _)| *media).collect::<Vec<_>>())
        .answers::<RouteDoc>("The route");
    let get_it = route("getRoute", "A route with its use in this month.").answers::<RouteDoc>("The route");
    let delete_it =
        route("deleteRoute", "Delete a route.").mutation().answers::<RoutingRemovedDoc>("Its name");
    let usage_of_them = Operation::new(
        "routes",
        "getRouteUsage",
        "Requests, tokens, cost and saving by route, key and tier.",
    )
    .query::<UsageFilter>()
    .answers::<RouteUsageDoc>("The ledger of one month");
    let keys = all("listKeys", "Keys of clients of gateways.").answers::<ClientKeysDoc>("The keys");
    let create_it =
        key("createKey", "Create a key for clients of gateways.\nOnly the first answer has the key.")
            .body::<KeySettings>()
            .answers::<ClientKeyDoc>("The key");
    let update_it = key("updateKey", "Change the limits of a key.")
        .body::<KeySettings>()
        .answers::<ClientKeyDoc>("The key");
    let revoke_it = key("revokeKey", "Revoke a key.").answers::<RoutingRemovedDoc>("Its name");
    api.get("/v1/routes", list, list_them)
        .post("/v1/routes", put, put_it)
        .get("/v1/routes/{name}", show, get_it)
        .private("delete", "/v1/routes/{name}", delete(remove), &delete_it)
        .get("/v1/route-usage", usage, usage_of_them)
        .get("/v1/keys", list_keys, keys)
        .post("/v1/keys/{name}", create_key, create_it)
        .private("delete", "/v1/keys/{name}", delete(revoke_key), &revoke_it)
        .post("/v1/keys/{name}/update", update_key, update_it)
}

async fn list(State(service): State<Service>, Query(of): Query<RoutingNamespace>) -> Answer<RoutesDoc> {
    Ok(Doc(service.list_routes(of.name()).await?))
}

async fn put(
    State(service): State<Service>,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
    request: Request,
) -> Answer<RouteDoc> {
    format_of(&request)?;
    let text = read_body(request, &()).await?;
    Ok(Doc(service.put_route(call, of.name(), (&text[..], "")).await?))
}

async fn show(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<RoutingNamespace>,
) -> Answer<RouteDoc> {
    Ok(Doc(service.get_route(of.name(), name).await?))
}

async fn remove(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
) -> Answer<RoutingRemovedDoc> {
    Ok(Doc(service.remove_routing(call, of.name(), name, false).await?))
}

async fn usage(State(service): State<Service>, Query(filter): Query<UsageFilter>) -> Answer<RouteUsageDoc> {
    Ok(Doc(service.route_usage(filter).await?))
}

async fn list_keys(
    State(service): State<Service>,
    Query(of): Query<RoutingNamespace>,
) -> Answer<ClientKeysDoc> {
    Ok(Doc(service.list_keys(of.name()).await?))
}

async fn create_key(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
    Json(settings): Json<KeySettings>,
) -> Answer<ClientKeyDoc> {
    Ok(Doc(service.create_key(call, (of.name(), name.as_str()), None, settings).await?))
}

async fn update_key(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
    Json(settings): Json<KeySettings>,
) -> Answer<ClientKeyDoc> {
    Ok(Doc(service.update_key(call, (of.name(), name.as_str()), settings).await?))
}

async fn revoke_key(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<RoutingNamespace>,
    Mutation(call): Mutation,
) -> Answer<RoutingRemovedDoc> {
    Ok(Doc(service.remove_routing(call, of.name(), name, true).await?))
}
