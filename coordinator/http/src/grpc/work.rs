//! The gRPC adapters for artifacts, stored jobs, notifications, services, routes and measurements.

use super::methods::{Grpc, by, submit_reply};
use super::{blobs, timeout};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use muster_api::artifacts::{ArtifactPage, Limits, Named};
use muster_api::automation::definitions::{Manual, Named as Stored};
use muster_api::jobs::{rerun::RerunFrom, usage::UsageQuery};
use muster_api::services::{Asked, ServiceName};
use muster_api::views::SlurmFilter;
use muster_calls::services::{KeySettings, ServiceRange, UsageFilter};
use muster_calls::{Changed, automation::Backfill};
use muster_job_file::Format;
use muster_model::artifacts::shipped_code::GitCommit;
use muster_model::automation::definition::DefinitionChange::{Delete, Pause, Resume};
use muster_node::error::ApiError;
use muster_proto::api::*;
use muster_security::access::call;
use serde::de::DeserializeOwned;
use std::{pin::Pin, time::Duration};
use tonic::{Request, Response, Status};

/// Maximum and default number of artifacts in a page.
const PAGE_MAX: u32 = 1_000;

/// The name and the namespace in a message.
macro_rules! name {
    ($type:ident, $it:ident) => {
        &$type { name: $it.name, namespace: $it.namespace }
    };
}

impl artifacts_server::Artifacts for Grpc {
    methods! { |service| stale
        show(ArtifactRequest as it) => service.show_artifact(name!(Named, it)).await?,
        lineage(ArtifactRequest as it) => service.lineage(name!(Named, it)).await?,
        list(ListArtifactsRequest as it) => {
            let ListArtifactsRequest { namespace, collection, job, after, limit } = it;
            let limit = if limit == 0 { PAGE_MAX } else { limit.min(PAGE_MAX) } as usize;
            service.list_artifacts(&ArtifactPage { namespace, collection, job, after, limit }).await?
        },
    }

    methods! { |service|
        put(PutArtifactRequest as it) =>
            service.put_artifact(by(it.request_id, it.user)?, name!(Named, it), blobs::blob_id(&it.manifest)?)
                .await?,
        alias(AliasArtifactRequest as it) =>
            service.alias_artifact(by(it.request_id, it.user)?, name!(Named, it), it.alias).await?,
        delete(DeleteArtifactRequest as it) =>
            service.delete_artifact(by(it.request_id, it.user)?, name!(Named, it), it.all).await?,
        keep(KeepArtifactsRequest as it) => {
            let limits = Limits { versions: it.versions, size: it.size, age: it.age };
            service.keep_artifacts(by(it.request_id, it.user)?, name!(Named, it), &limits).await?
        },
    }

    type ReadCheckpointStream = Pin<Box<dyn Stream<Item = Result<Blob, Status>> + Send>>;

    async fn read_checkpoint(
        &self,
        call: Request<ReadCheckpointRequest>,
    ) -> Result<Response<Self::ReadCheckpointStream>, Status> {
        let deadline = timeout::of(&call);
        let pieces = self.0.read_checkpoint(call.into_inner()).await?;
        let blobs =
            pieces.map(|piece| piece.map(|bytes| Blob { id: Bytes::new(), bytes }).map_err(Status::from));
        Ok(Response::new(timeout::limited(deadline, self.0.guard.limited(call::current(), blobs))))
    }

    type DownloadStream = Pin<Box<dyn Stream<Item = Result<Blob, Status>> + Send>>;

    async fn download(
        &self,
        call: Request<DownloadArtifactRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let deadline = timeout::of(&call);
        let DownloadArtifactRequest { name, namespace, hash, skip } = call.into_inner();
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        let blobs = self.0.artifact_blobs(&Named { name, namespace }, hash.as_deref(), skip).await?;
        let blobs =
            blobs.map(|blob| blob.map(|bytes| Blob { id: Bytes::new(), bytes }).map_err(Status::from));
        Ok(Response::new(timeout::limited(deadline, self.0.guard.limited(call::current(), blobs))))
    }
}

impl definitions_server::Definitions for Grpc {
    methods! { |service|
        list(ListDefinitionsRequest as it) => service.list_definitions(&it.namespace).await?,
        get(GetDefinitionRequest as it) => service.get_definition(name!(Stored, it)).await?,
        put(PutDefinitionRequest as it) => {
            let file = (it.job.into_bytes(), Format::Json);
            let commit = it.commit.and_then(|commit| GitCommit::new(&commit.id, commit.is_modified));
            service.put_definition(by(it.request_id, it.user)?, file, blobs::workdir(&it.workdir)?, commit).await?
        },
        delete(ChangeDefinitionRequest as it) =>
            service.change_definition(by(it.request_id, it.user)?, name!(Stored, it), Delete).await?,
        pause(ChangeDefinitionRequest as it) =>
            service.change_definition(by(it.request_id, it.user)?, name!(Stored, it), Pause).await?,
        resume(ChangeDefinitionRequest as it) =>
            service.change_definition(by(it.request_id, it.user)?, name!(Stored, it), Resume).await?,
        submit(SubmitDefinitionRequest as it) -> SubmitReply => {
            let (by, params) = (by(it.request_id, it.user)?, it.params.into_iter().collect());
            let manual = Manual { params, date: it.date, hold: it.hold, no_cache: it.no_cache };
            submit_reply(service.submit_definition(by, name!(Stored, it), manual).await?)
        },
        backfill(BackfillRequest as it) => {
            let BackfillRequest { from, to, max_running, reverse, reprocess, dry_run, cancel, .. } = it;
            let asked = Backfill { from, to, max_running, reverse, reprocess, dry_run, cancel };
            service.backfill(by(it.request_id, it.user)?, name!(Stored, it), asked).await?
        },
    }
}

impl notifications_server::Notifications for Grpc {
    methods! { |service|
        list_subscriptions(ListRequest as _) => service.list_subscriptions().await?,
        list_deliveries(ListRequest as _) => service.list_deliveries().await?,
        list_approvals(ListRequest as _) => service.list_approvals().await?,
        list_slos(ListRequest as _) => service.list_slos().await?,
        get_webhook_secret(WebhookSecretRequest as it) => service.webhook_secret(&it.namespace)?,
        subscribe(SubscribeRequest as it) => {
            let (by, new) = (by(it.request_id, it.user)?, parsed(it.notify.as_deref())?);
            service.subscribe(by, it.name, (it.queue, it.of_user), new).await.and(Ok(Changed::from(1)))?
        },
        retry_deliveries(RetryDeliveriesRequest as it) =>
            Changed::from(service.retry_deliveries(by(it.request_id, it.user)?, &it.ids).await?),
        answer(AnswerApprovalRequest as it) =>
            service.answer_approval(by(it.request_id, it.user)?, &it.target, it.approves, &it.comment).await?,
        set_slo(SetSloRequest as it) => {
            let by = by(it.request_id, it.user)?;
            match (it.job, parsed(it.slo.as_deref())?) {
                (None, new) => service.set_queue_slo(by, it.queue, new).await?,
                (Some(name), None) => service.delete_job_slo(by, &it.namespace, name).await?,
                _ => Err(ApiError::BadRequest("a job has its objectives in its file".to_owned()))?,
            }
            Changed::from(1)
        },
    }
}

impl services_server::Services for Grpc {
    methods! { |service| stale
        list(ListServicesRequest as it) => service.list_services(&it.namespace, it.job).await?,
        get(GetServiceRequest as it) => service.get_service(name!(ServiceName, it)).await?,
    }

    methods! { |service|
        endpoints(EndpointsRequest as it) =>
            service.service_endpoints(&it.format, name!(ServiceName, it)).await?,
        promote(ChangeServiceRequest as it) =>
            service.change_service(by(it.request_id, it.user)?, name!(ServiceName, it), Asked::Promote)
                .await?,
        delete(ChangeServiceRequest as it) =>
            service.change_service(by(it.request_id, it.user)?, name!(ServiceName, it), Asked::Delete).await?,
        scale(ScaleServiceRequest as it) => {
            let asked = Asked::Scale(ServiceRange { min: it.min, max: it.max, auto: it.auto });
            service.change_service(by(it.request_id, it.user)?, name!(ServiceName, it), asked).await?
        },
        roll_out(ChangeServiceRequest as it) => {
            let asked = Asked::RollOut(it.revision);
            service.change_service(by(it.request_id, it.user)?, name!(ServiceName, it), asked).await?
        },
        roll_back(ChangeServiceRequest as it) => {
            let asked = Asked::RollBack(it.revision, it.reason);
            service.change_service(by(it.request_id, it.user)?, name!(ServiceName, it), asked).await?
        },
    }
}

impl gateways_server::Gateways for Grpc {
    methods! { |service|
        table(GatewayTableRequest as it) -> Document => {
            let json = service.gateway_table(it.after, Duration::from_millis(it.wait_ms)).await?;
            Document { json: json.unwrap_or_else(|| "null".to_owned()) }
        },
        report(Document as it) -> MutationReply => service.gateway_report(&it.json).await.and(Ok(0))?,
        capture(CaptureRequest as it) -> MutationReply => service.gateway_capture(it).await.and(Ok(0))?,
        certify(CertifyGatewayRequest as it) -> GatewayCertificate => {
            GatewayCertificate { chain: service.gateway_certificate(&it.public_key, it.hosts).await? }
        },
    }
}

impl routing_server::Routing for Grpc {
    methods! { |service|
        list_routes(ListRoutingRequest as it) => service.list_routes(&it.namespace).await?,
        list_keys(ListRoutingRequest as it) => service.list_keys(&it.namespace).await?,
        get_route(GetRouteRequest as it) => service.get_route(&it.namespace, it.name).await?,
        put_route(PutRouteRequest as it) =>
            service.put_route(by(it.request_id, it.user)?, &it.namespace, (&it.route, &it.file)).await?,
        delete_route(RemoveRoutingRequest as it) =>
            service.remove_routing(by(it.request_id, it.user)?, &it.namespace, it.name, false).await?,
        revoke_key(RemoveRoutingRequest as it) =>
            service.remove_routing(by(it.request_id, it.user)?, &it.namespace, it.name, true).await?,
        get_route_usage(RouteUsageRequest as it) => {
            let RouteUsageRequest { namespace, target, key, month } = it;
            service.route_usage(UsageFilter { namespace: Some(namespace), target, key, month }).await?
        },
        create_key(ClientKeyRequest as it) => {
            let (settings, by) = (key_settings(it.clone()), by(it.request_id, it.user)?);
            service.create_key(by, (&it.namespace, &it.name), it.hash, settings).await?
        },
        update_key(ClientKeyRequest as it) => {
            let (settings, by) = (key_settings(it.clone()), by(it.request_id, it.user)?);
            service.update_key(by, (&it.namespace, &it.name), settings).await?
        },
    }
}

impl reruns_server::Reruns for Grpc {
    methods! { |service|
        rerun_from(RerunFromRequest as it) => {
            let RerunFromRequest { from, params, memory, no_cache, from_step, from_checkpoint, old_inputs, .. } = it;
            let workdir = blobs::workdir(&it.workdir)?;
            let commit = it.commit.and_then(|commit| GitCommit::new(&commit.id, commit.is_modified));
            let asked =
                RerunFrom { from, params, memory, workdir, no_cache, from_step, from_checkpoint, commit, old_inputs };
            service.rerun_from(by(it.request_id, it.user)?, it.job, asked).await?
        },
    }
}

impl usage_server::Usage for Grpc {
    methods! { |service| stale
        of_worker(GetRequest as it) => service.worker_samples(&it.id).await?,
        unused(ListRequest as _) => service.unused().await?,
        of_attempts(UsageRequest as it) => {
            let UsageRequest { id, curves, sort, lowest, limit } = it;
            service.usage(&UsageQuery { id, curves, sort, lowest, limit, ..UsageQuery::default() }).await?
        },
    }
}

impl slurm_jobs_server::SlurmJobs for Grpc {
    methods! { |service| stale
        list(SlurmJobsRequest as it) => {
            let SlurmJobsRequest { jobs, users, names, ended_since_ms, from_job, from_position, .. } = it;
            let filter = SlurmFilter { jobs, users, names, ended_since_ms, from: (from_job, from_position) };
            if it.removed {
                service.recorded_slurm_jobs(&filter, it.submitted_until_ms).await?
            } else {
                service.slurm_jobs(&filter).await?
            }
        },
    }
}

fn key_settings(asked: ClientKeyRequest) -> KeySettings {
    let ClientKeyRequest { scope, rate, concurrency, budget_usd, unset, .. } = asked;
    KeySettings { scope: Some(scope), rate, concurrency, budget_usd, unset: Some(unset) }
}

/// Reads a part of a job file.
fn parsed<T: DeserializeOwned>(json: Option<&str>) -> Result<Option<T>, ApiError> {
    let read = json.map(serde_json::from_str).transpose();
    read.map_err(|error| ApiError::BadRequest(format!("invalid settings: {error}")))
}
