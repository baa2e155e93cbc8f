//! Handlers for jobs, services, automation and artifacts.

use crate::artifacts::{Limits, Named as Artifact};
use crate::automation::definitions::Named;
use crate::jobs::job_change;
use crate::service::Service;
use crate::services::{Asked, ServiceName};
use crate::views::SlurmFilter;
use muster_calls::{artifacts::*, automation::*, jobs::*, services::*};
use muster_model::automation::definition::DefinitionChange::{Delete, Pause, Resume};
use muster_model::jobs::job_change::JobChange;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_node::error::ApiError;
use serde::de::DeserializeOwned;
use serde_json::Map;
use std::time::Duration;

handle! { |service, by|
    UpdateJob { id, body } => service.change_job(by, &id, job_change::update(body)?).await?,
    RequeueJob { id } => service.change_job(by, &id, JobChange::Requeue).await?,
    SignalJob { id, body } => service.change_job(by, &id, job_change::signal(&body.signal)?).await?,
    PinCheckpoint { id, body } => service.pin_save(by, &id, &body).await?,
    UnpinCheckpoint { id, body } => service.unpin_save(by, &id, &body).await?,
    ListCheckpoints { query } => service.list_checkpoints(&query.job).await?,
    GetRanks { query } => service.ranks(&query.job).await?,
    GetBuilds { query } => service.builds(&query.job).await?,
    CompareJobs { query } => service.compare(&query).await?,
    GetStacks { query } => service.stacks(&query.job).await?,
    GetSlurmJobs { query } => service.slurm_jobs(&slurm_filter(query)?).await?,

    ListServices { query } => service.list_services(&query.namespace.unwrap_or_default(), None).await?,
    GetService { name, query } => service.get_service(&named(name, query)).await?,
    DeleteService { name, query } => service.change_service(by, &named(name, query), Asked::Delete).await?,
    PromoteService { name, query } => service.change_service(by, &named(name, query), Asked::Promote).await?,
    ScaleService { name, query, body } =>
        service.change_service(by, &named(name, query), Asked::Scale(body)).await?,
    RollOutService { name, query, body } =>
        service.change_service(by, &named(name, query), Asked::RollOut(body.revision)).await?,
    RollBackService { name, query, body } => {
        let asked = Asked::RollBack(body.revision, body.reason.unwrap_or_default());
        service.change_service(by, &named(name, query), asked).await?
    },
    GetPrometheusTargets { query } => export::<Vec<_>>(service, "prometheus", query).await?,
    GetTraefikConfiguration { query } => export::<Map<_, _>>(service, "traefik", query).await?,
    GetEnvoyEndpoints { query } => export::<Map<_, _>>(service, "envoy", query).await?,
    ListRoutes { query } => service.list_routes(query.name()).await?,
    GetRoute { name, query } => service.get_route(query.name(), name).await?,
    DeleteRoute { name, query } => service.remove_routing(by, query.name(), name, false).await?,
    GetRouteUsage { query } => service.route_usage(query).await?,
    ListKeys { query } => service.list_keys(query.name()).await?,
    CreateKey { name, query, body } => service.create_key(by, (query.name(), &name), None, body).await?,
    UpdateKey { name, query, body } => service.update_key(by, (query.name(), &name), body).await?,
    RevokeKey { name, query } => service.remove_routing(by, query.name(), name, true).await?,

    ListDefinitions { query } => service.list_definitions(&query.namespace.unwrap_or_default()).await?,
    GetDefinition { name, query } => service.get_definition(&stored(name, query)).await?,
    DeleteDefinition { name, query } => service.change_definition(by, &stored(name, query), Delete).await?,
    PauseDefinition { name, query } => service.change_definition(by, &stored(name, query), Pause).await?,
    ResumeDefinition { name, query } => service.change_definition(by, &stored(name, query), Resume).await?,
    BackfillDefinition { name, query, body } => service.backfill(by, &stored(name, query), body).await?,
    ListSubscriptions {} => service.list_subscriptions().await?,
    SetSubscription { name, query, body } =>
        service.subscribe(by, name, (query.queue, query.user), Some(body)).await.and(Ok(1))?,
    DeleteSubscription { name, query } =>
        service.subscribe(by, name, (query.queue, query.user), None).await.and(Ok(1))?,
    ListDeliveries {} => service.list_deliveries().await?,
    RetryDeliveries { body } => service.retry_deliveries(by, &body.ids).await?,
    GetWebhookSecret { query } => service.webhook_secret(&query.namespace.unwrap_or_default())?,
    ListApprovals {} => service.list_approvals().await?,
    ApproveTask { id, body } => service.answer_approval(by, &id, true, &body.comment).await?,
    RejectTask { id, body } => service.answer_approval(by, &id, false, &body.comment).await?,
    ListSlos {} => service.list_slos().await?,
    SetQueueSlo { name, body } => service.set_queue_slo(by, name, Some(body)).await.and(Ok(1))?,
    DeleteQueueSlo { name } => service.set_queue_slo(by, name, None).await.and(Ok(1))?,
    DeleteJobSlo { name, query } =>
        service.delete_job_slo(by, &query.namespace.unwrap_or_default(), name).await.and(Ok(1))?,

    AliasArtifact { body: ArtifactAlias { name, namespace, alias } } =>
        service.alias_artifact(by, &Artifact { name, namespace }, Some(alias)).await?,
    UnaliasArtifact { body: ArtifactUnalias { name, namespace } } =>
        service.alias_artifact(by, &Artifact { name, namespace }, None).await?,
    DeleteArtifact { body: ArtifactDeletion { name, namespace, all } } =>
        service.delete_artifact(by, &Artifact { name, namespace }, all == Some(true)).await?,
    KeepArtifacts { body: ArtifactLimits { name, namespace, versions, size, age } } => {
        let limits = Limits { versions: versions.map(u64::from), size, age };
        service.keep_artifacts(by, &Artifact { name, namespace }, &limits).await?
    },
    GetLineage { query: Which { name, namespace } } => service.lineage(&Artifact { name, namespace }).await?,
    GetStoreUsage {} => service.store_usage().await?,
    PruneStore { body: StorePruning { older_than_seconds, dry_run } } =>
        service.prune_store(Duration::from_secs(older_than_seconds.into()), dry_run == Some(true)).await?,
}

fn named(name: String, query: OfNamespace) -> ServiceName {
    ServiceName { name, namespace: query.namespace.unwrap_or_default() }
}

fn stored(name: String, query: InNamespace) -> Named {
    Named { name, namespace: query.namespace.unwrap_or_default() }
}

async fn export<T: DeserializeOwned>(service: &Service, format: &str, of: Exported) -> Result<T, ApiError> {
    let name = named(of.service.unwrap_or_default(), OfNamespace { namespace: of.namespace });
    serde_json::from_value(service.service_endpoints(format, &name).await?)
        .map_err(|error| ApiError::Stopped(error.to_string()))
}

fn slurm_filter(asked: SlurmSelection) -> Result<SlurmFilter, ApiError> {
    let since = asked.since.as_deref().map(parse_rfc3339).transpose();
    Ok(SlurmFilter {
        jobs: Vec::from_iter(asked.job),
        users: Vec::from_iter(asked.user),
        names: Vec::from_iter(asked.name),
        ended_since_ms: since.map_err(|error| ApiError::BadRequest(format!("since: {error}")))?,
        from: (asked.from_job.unwrap_or(0), asked.from_position.unwrap_or(0)),
    })
}
