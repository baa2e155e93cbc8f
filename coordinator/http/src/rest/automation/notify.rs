//! `/v1/subscriptions`, `/v1/deliveries` and `/v1/webhook-secret`.

use crate::rest::doc::{Changed, Doc};
use crate::rest::extract::{Id, Json, Mutation, Query};
use crate::rest::openapi::Api;
use crate::rest::operation::Operation;
use crate::rest::problem::Problem;
use axum::extract::State;
use muster_api::service::Service;
use muster_documents::{DeliveriesDoc, SubscriptionsDoc, WebhookSecretDoc};
use muster_job_file::NotifyFile;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

/// Whose subscription it is. Default: the caller's.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Whose {
    /// The queue whose jobs it selects.
    queue: Option<String>,
    /// The user whose jobs it selects.
    user: Option<String>,
}

/// The query that names a namespace.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OfNamespace {
    /// Default: `default`.
    pub namespace: Option<String>,
}

/// The deliveries to queue again.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "DeliveriesRetry")]
struct RetryBody {
    /// Their IDs. Default: all failed ones.
    ids: Vec<u64>,
}

pub(crate) fn routes(api: Api) -> Api {
    let operation = |id, about| Operation::new("jobs", id, about);
    let named = |id, about| {
        operation(id, about)
            .path("name", "Name of the subscription", json!({ "type": "string" }))
            .query::<Whose>()
            .mutation()
            .answers::<Changed>("The subscription is changed")
    };
    let list_it = operation("listSubscriptions", "The subscriptions of queues and users.");
    let set_it = named("setSubscription", "Send the events of a queue's or a user's jobs to a receiver.");
    let deliveries_it = operation("listDeliveries", "Notifications that wait or have failed.");
    let retry_it =
        operation("retryDeliveries", "Queue failed notifications again.").mutation().body::<RetryBody>();
    let secret_it = operation("getWebhookSecret", "The secret that signs the webhooks of a namespace.");
    api.get("/v1/subscriptions", list, list_it.answers::<SubscriptionsDoc>("The subscriptions"))
        .post("/v1/subscriptions/{name}", set, set_it.body::<NotifyFile>())
        .post(
            "/v1/subscriptions/{name}/delete",
            delete,
            named("deleteSubscription", "Delete a subscription."),
        )
        .get("/v1/deliveries", deliveries, deliveries_it.answers::<DeliveriesDoc>("The deliveries"))
        .post("/v1/deliveries/retry", retry, retry_it.answers::<Changed>("Number of deliveries"))
        .get(
            "/v1/webhook-secret",
            secret,
            secret_it.query::<OfNamespace>().answers::<WebhookSecretDoc>("The secret"),
        )
}

async fn list(State(service): State<Service>) -> Result<Doc<SubscriptionsDoc>, Problem> {
    Ok(Doc(service.list_subscriptions().await?))
}

async fn set(
    State(service): State<Service>,
    Id(name): Id,
    Query(whose): Query<Whose>,
    Mutation(call): Mutation,
    Json(body): Json<NotifyFile>,
) -> Result<Doc<Changed>, Problem> {
    service.subscribe(call, name, (whose.queue, whose.user), Some(body)).await?;
    Ok(Doc(Changed { changed: 1 }))
}

async fn delete(
    State(service): State<Service>,
    Id(name): Id,
    Query(whose): Query<Whose>,
    Mutation(call): Mutation,
) -> Result<Doc<Changed>, Problem> {
    service.subscribe(call, name, (whose.queue, whose.user), None).await?;
    Ok(Doc(Changed { changed: 1 }))
}

async fn deliveries(State(service): State<Service>) -> Result<Doc<DeliveriesDoc>, Problem> {
    Ok(Doc(service.list_deliveries().await?))
}

async fn retry(
    State(service): State<Service>,
    Mutation(call): Mutation,
    Json(body): Json<RetryBody>,
) -> Result<Doc<Changed>, Problem> {
    Ok(Doc(Changed { changed: service.retry_deliveries(call, &body.ids).await? }))
}

async fn secret(
    State(service): State<Service>,
    Query(asked): Query<OfNamespace>,
) -> Result<Doc<WebhookSecretDoc>, Problem> {
    Ok(Doc(service.webhook_secret(&asked.namespace.unwrap_or_default())?))
}
