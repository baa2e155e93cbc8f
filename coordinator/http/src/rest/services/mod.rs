//! `/v1/services` and `/v1/endpoints`: services, and their replicas for other programs.

pub(super) mod routing;

use super::doc::Doc;
use super::extract::{Id, Json, Mutation, Query};
use super::openapi::Api;
use super::operation::Operation;
use super::problem::Problem;
use axum::extract::State;
use axum::routing::delete;
use muster_api::service::Service;
use muster_api::services::{Asked, Range, ServiceName};
use muster_documents::services::service::{ServiceChangedDoc, ServiceDetailsDoc, ServicesDoc};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The query that chooses a namespace.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OfNamespace {
    /// The namespace. Default: all that the caller sees.
    namespace: Option<String>,
}

impl OfNamespace {
    fn named(self, name: String) -> ServiceName {
        ServiceName { name, namespace: self.namespace.unwrap_or_default() }
    }
}

/// The query of an export.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Exported {
    /// Only this service.
    service: Option<String>,
    /// Only this namespace.
    namespace: Option<String>,
}

/// The start of a rollout.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct ServiceRolloutRequest {
    /// A kept revision. Default: that of the current rollout, or else the newest one.
    revision: Option<u32>,
}

/// The return to an earlier revision.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct ServiceRollbackRequest {
    /// Default: the stable revision during a rollout, or else the one that was stable before.
    revision: Option<u32>,
    /// Why, in at most 200 characters.
    reason: Option<String>,
}

pub(super) fn routes(api: Api) -> Api {
    let one = |id, about| {
        Operation::new("services", id, about)
            .path("name", "Name of a service", json!({"type": "string"}))
            .query::<OfNamespace>()
    };
    let change = |id, about| one(id, about).mutation().answers::<ServiceChangedDoc>("The service");
    let export = |id, about| Operation::new("services", id, about).query::<Exported>();
    let list_them = Operation::new("services", "listServices", "Services with their state and addresses.")
        .query::<OfNamespace>()
        .answers::<ServicesDoc>("The services");
    let get_it = one("getService", "A service with its revisions and replicas.")
        .answers::<ServiceDetailsDoc>("The service");
    let delete_it = change("deleteService", "Stop all replicas and remove the service.");
    let scale_it =
        change("scaleService", "Set the range of replicas until the next deployment.").body::<Range>();
    let roll_it_out =
        change("rollOutService", "Start a rollout to a kept revision.").body::<ServiceRolloutRequest>();
    let promote_it = change("promoteService", "End the canary of the current rollout as passed.");
    let roll_it_back =
        change("rollBackService", "End the current rollout, or return to an earlier revision.")
            .body::<ServiceRollbackRequest>();
    let for_prometheus =
        export("getPrometheusTargets", "The ready replicas for `http_sd_configs` of Prometheus.")
            .answers::<Vec<Map<String, Value>>>("A group of targets for each replica")
            .refuses(&[404]);
    let for_traefik =
        export("getTraefikConfiguration", "The ready replicas for the HTTP provider of Traefik.")
            .answers::<Map<String, Value>>("Dynamic configuration")
            .refuses(&[404]);
    let for_envoy = export("getEnvoyEndpoints", "The ready replicas for the endpoint discovery of Envoy.")
        .answers::<Map<String, Value>>("A DiscoveryResponse")
        .refuses(&[404]);
    api.get("/v1/services", list, list_them)
        .get("/v1/services/{name}", show, get_it)
        .private("delete", "/v1/services/{name}", delete(remove), &delete_it)
        .post("/v1/services/{name}/scale", scale, scale_it)
        .post("/v1/services/{name}/rollout", roll_out, roll_it_out)
        .post("/v1/services/{name}/promote", promote, promote_it)
        .post("/v1/services/{name}/rollback", roll_back, roll_it_back)
        .get("/v1/endpoints/prometheus", prometheus, for_prometheus)
        .get("/v1/endpoints/traefik", traefik, for_traefik)
        .get("/v1/endpoints/envoy", envoy, for_envoy)
}

async fn list(
    State(service): State<Service>,
    Query(of): Query<OfNamespace>,
) -> Result<Doc<ServicesDoc>, Problem> {
    Ok(Doc(service.list_services(&of.namespace.unwrap_or_default(), None).await?))
}

async fn show(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
) -> Result<Doc<ServiceDetailsDoc>, Problem> {
    Ok(Doc(service.get_service(&of.named(name)).await?))
}

type Changed = Result<Doc<ServiceChangedDoc>, Problem>;

async fn remove(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
    Mutation(call): Mutation,
) -> Changed {
    Ok(Doc(service.change_service(call, &of.named(name), Asked::Delete).await?))
}

async fn scale(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
    Mutation(call): Mutation,
    Json(range): Json<Range>,
) -> Changed {
    Ok(Doc(service.change_service(call, &of.named(name), Asked::Scale(range)).await?))
}

async fn roll_out(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
    Mutation(call): Mutation,
    Json(body): Json<ServiceRolloutRequest>,
) -> Changed {
    Ok(Doc(service.change_service(call, &of.named(name), Asked::RollOut(body.revision)).await?))
}

async fn promote(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
    Mutation(call): Mutation,
) -> Changed {
    Ok(Doc(service.change_service(call, &of.named(name), Asked::Promote).await?))
}

async fn roll_back(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<OfNamespace>,
    Mutation(call): Mutation,
    Json(body): Json<ServiceRollbackRequest>,
) -> Changed {
    let asked = Asked::RollBack(body.revision, body.reason.unwrap_or_default());
    Ok(Doc(service.change_service(call, &of.named(name), asked).await?))
}

type Export = Result<Doc<Value>, Problem>;

async fn export(service: &Service, format: &str, of: Exported) -> Export {
    let named =
        ServiceName { name: of.service.unwrap_or_default(), namespace: of.namespace.unwrap_or_default() };
    Ok(Doc(service.service_endpoints(format, &named).await?))
}

async fn prometheus(State(service): State<Service>, Query(of): Query<Exported>) -> Export {
    export(&service, "prometheus", of).await
}

async fn traefik(State(service): State<Service>, Query(of): Query<Exported>) -> Export {
    export(&service, "traefik", of).await
}

async fn envoy(State(service): State<Service>, Query(of): Query<Exported>) -> Export {
    export(&service, "envoy", of).await
}
