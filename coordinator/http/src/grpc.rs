//! The gRPC adapter of `muster.api.v1`. It converts between wire types and the types of the use
//! cases. The submodules contain the services and rules that gRPC itself defines.

pub mod access;
pub mod artifacts;
mod blobs;
mod change;
pub mod definitions;
pub mod enter;
pub mod health;
mod identities;
mod job_change;
mod job_events;
mod logs;
pub mod notify;
mod page;
pub mod queues;
pub mod reflection;
pub mod reruns;
pub mod reservations;
pub mod routing;
pub mod secrets;
pub mod services;
#[cfg(test)]
mod services_test;
pub mod slurm;
pub mod timeout;
pub mod usage;

use futures::{Stream, StreamExt};
use muster_api::cluster::events::{EVENTS_PAGE_MAX, EventFilter};
use muster_api::jobs::submit::Submission;
use muster_api::service::{Service, Verb, request};
use muster_api::views::{JobFilter, TaskPage, fit_jobs};
use muster_job_file::Format;
use muster_model::ids::JobId;
use muster_model::jobs::limits;
use muster_node::error::ApiError;
use muster_node::limits::JobFile;
use muster_node::stale;
use muster_proto::api::api_server::{Api, ApiServer};
use muster_proto::api::{
    BackupChunk, BackupRequest, Blob, BlobIds, ChangeReply, ChangeRequest, CostRequest, CreateJoinTokenReply,
    CreateJoinTokenRequest, CreateTokenReply, CreateTokenRequest, DeviceRequest, Document, DrainRequest,
    DrillReply, DrillRequest, ExplainAtRequest, GetRequest, JobPage, JobPageRequest, ListEventsRequest,
    ListJobsRequest, ListRequest, LogsRequest, Mutation, MutationReply, NoticeRequest, Page, PageRequest,
    PrepareMemberReply, PrepareMemberRequest, PruneStoreRequest, RemoveMemberReply, RemoveMemberRequest,
    RestartMemberReply, RestartMemberRequest, RevokeRequest, SecureRequest, SetBudgetRequest,
    SignalJobRequest, SignalsRequest, SubmitPart, SubmitReply, TransferLeaderReply, TransferLeaderRequest,
    UpdateRequest, WatchEvent, WatchRequest, WorkerRequest,
};
use muster_proto::channel::MESSAGE_BYTES_MAX;
use muster_security::access::call::{self, Call};
use muster_storage::util::clock::wall_ms;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status, Streaming};

/// The service.
pub struct Grpc(Service);

impl Grpc {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> ApiServer<Self> {
        ApiServer::new(Self(service))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(64 << 20)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }

    async fn mutate(&self, verb: Verb, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let mutation = call.into_inner();
        let request = request(mutation.request_id, named(mutation.user, user))?;
        let indices = self.0.mutate(verb, request, &mutation.target).await?;
        Ok(Response::new(MutationReply { indices }))
    }
}

fn user_of<T>(request: &Request<T>) -> String {
    request.extensions().get::<Arc<Call>>().map_or_else(String::new, |call| call.caller.user.clone())
}

/// The name of the user who is logged in at the command line if people share the token, else the token's
/// user.
fn named(name: String, token: String) -> String {
    call::user(name, token)
}

/// Whether the caller accepts an answer without a leader.
fn accepts_stale<T>(call: &Request<T>) -> bool {
    call.metadata().get(stale::ACCEPT_STALE).is_some_and(|value| value == "true")
}

/// Answers a read, which may be stale if its caller accepts that.
async fn read<T: serde::Serialize>(
    accepts_stale: bool,
    view: impl Future<Output = Result<T, ApiError>>,
) -> Result<Response<Document>, Status> {
    stale::allow(accepts_stale, async { document(&view.await?) }).await
}

fn document<T: serde::Serialize>(doc: &T) -> Result<Response<Document>, Status> {
    let json = stale::json(doc).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(Document { json }))
}

fn job_warning(warning: muster_model::jobs::warning::SpecWarning) -> muster_proto::api::JobWarning {
    muster_proto::api::JobWarning { field: warning.field, message: warning.message }
}

impl Grpc {
    /// Receives a job file. Its memory counts as long as the second value exists.
    async fn submission(
        &self,
        call: Request<Streaming<SubmitPart>>,
    ) -> Result<(Submission, JobFile), Status> {
        let user = user_of(&call);
        let mut parts = call.into_inner();
        let first = parts
            .message()
            .await?
            .ok_or_else(|| ApiError::BadRequest("the submission is empty".to_owned()))?;
        let mut submission = Submission {
            request: Some(request(first.request_id, named(first.user, user))?),
            params: first.params.into_iter().collect(),
            workdir: if first.workdir.is_empty() { None } else { Some(blobs::blob_id(&first.workdir)?) },
            job: first.job.to_vec(),
            format: Format::Json,
            hold: first.hold,
            no_cache: first.no_cache,
            replicas_of: Some(first.replicas_of).filter(|name| !name.is_empty()),
        };
        let file = self.0.guard.job_file();
        file.add(submission.job.len()).map_err(ApiError::from)?;
        while let Some(part) = parts.message().await? {
            file.add(part.job.len()).map_err(ApiError::from)?;
            submission.job.extend_from_slice(&part.job);
            if submission.job.len() > limits::FILE_BYTES {
                return Err(ApiError::TooLarge(limits::FILE_BYTES).into());
            }
        }
        Ok((submission, file))
    }
}

impl Api for Grpc {
    async fn submit(&self, call: Request<Streaming<SubmitPart>>) -> Result<Response<SubmitReply>, Status> {
        let (submission, file) = self.submission(call).await?;
        let done = self.0.submit(submission).await?;
        drop(file);
        Ok(Response::new(SubmitReply {
            job: done.job.0,
            tasks: done.tasks,
            indices: done.indices,
            name: done.name,
            file_warnings: done.file_warnings.into_iter().map(job_warning).collect(),
            warnings: done.warnings.into_iter().map(job_warning).collect(),
        }))
    }

    async fn plan(&self, call: Request<Streaming<SubmitPart>>) -> Result<Response<Document>, Status> {
        let (submission, _file) = self.submission(call).await?;
        document(&self.0.plan(submission).await?)
    }

    async fn cancel(&self, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        self.mutate(Verb::Cancel, call).await
    }

    async fn hold(&self, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        self.mutate(Verb::Hold, call).await
    }

    async fn release(&self, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        self.mutate(Verb::Release, call).await
    }

    async fn rerun(&self, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        self.mutate(Verb::Rerun, call).await
    }

    async fn update(&self, call: Request<UpdateRequest>) -> Result<Response<MutationReply>, Status> {
        job_change::update(&self.0, call).await
    }

    async fn requeue(&self, call: Request<Mutation>) -> Result<Response<MutationReply>, Status> {
        job_change::requeue(&self.0, call).await
    }

    async fn signal(&self, call: Request<SignalJobRequest>) -> Result<Response<MutationReply>, Status> {
        job_change::signal(&self.0, call).await
    }

    async fn change(&self, call: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        change::change(&self.0, call).await
    }

    async fn drain(&self, call: Request<DrainRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let drain = call.into_inner();
        let request = request(drain.request_id, named(drain.user, user))?;
        let indices = self.0.drain(request, &drain.worker, drain.deadline_ms, drain.reason).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn notice(&self, call: Request<NoticeRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let NoticeRequest { request_id, worker, kind, in_ms, detail, drill, user: name } = call.into_inner();
        let request = request(request_id, named(name, user))?;
        let indices = self.0.notice(request, &worker, &kind, in_ms, (detail, drill)).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn list_checkpoints(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_checkpoints(&call.into_inner().id)).await
    }

    async fn undrain(&self, call: Request<DrainRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let drain = call.into_inner();
        let request = request(drain.request_id, named(drain.user, user))?;
        let indices = self.0.undrain(request, &drain.worker).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn remove_worker(&self, call: Request<WorkerRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let asked = call.into_inner();
        let request = request(asked.request_id, named(asked.user, user))?;
        let indices = self.0.remove_worker(request, &asked.worker, asked.is_off).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn list_jobs(&self, call: Request<ListJobsRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let asked = call.into_inner();
        muster_api::change::check_states(&asked.states)?;
        let filter = JobFilter {
            states: asked.states,
            queue: asked.queue,
            user: asked.user,
            labels: asked.labels,
            since_ms: asked.since_ms,
            since_ago_ms: asked.since_ago_ms,
            name: asked.name,
            limit: page::limit(asked.limit),
            before: asked.before,
            // If the client has not set the limit, it needs the number of omitted jobs.
            count: asked.count || page::limit(asked.limit) != asked.limit,
        };
        read(accepts_stale, async { Ok(fit_jobs(self.0.list_jobs(&filter).await?)) }).await
    }

    async fn get_job(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.get_job(&call.into_inner().id)).await
    }

    async fn get_job_page(&self, call: Request<JobPageRequest>) -> Result<Response<JobPage>, Status> {
        let accepts_stale = accepts_stale(&call);
        let JobPageRequest { id, states, failed, limit, from, brief } = call.into_inner();
        let page = TaskPage { states, failed, limit, from, brief, fits_message: true };
        page.check_states()?;
        let view = async {
            let (doc, next) = self.0.get_job_page(&id, &page).await?;
            let json = stale::json(&doc).map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::new(JobPage { json, next }))
        };
        stale::allow(accepts_stale, view).await
    }

    async fn list_workers(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        let view = async {
            let mut doc = self.0.list_workers().await?;
            self.0.drills.mark(&mut doc.workers);
            Ok(doc)
        };
        read(accepts_stale(&call), view).await
    }

    async fn list_workers_page(&self, call: Request<PageRequest>) -> Result<Response<Page>, Status> {
        stale::allow(accepts_stale(&call), page::workers(&self.0, call.into_inner())).await
    }

    async fn get_worker(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let view = async {
            let mut doc = self.0.get_worker(&call.into_inner().id).await?;
            self.0.drills.mark(std::slice::from_mut(&mut doc));
            Ok(doc)
        };
        read(accepts_stale, view).await
    }

    async fn explain(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.explain(&call.into_inner().id)).await
    }

    async fn explain_at(&self, call: Request<ExplainAtRequest>) -> Result<Response<Document>, Status> {
        let ask = call.get_ref();
        read(accepts_stale(&call), self.0.explain_at(&ask.id, &ask.at)).await
    }

    async fn list_devices(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_devices()).await
    }

    async fn list_devices_page(&self, call: Request<PageRequest>) -> Result<Response<Page>, Status> {
        stale::allow(accepts_stale(&call), page::devices(&self.0, call.into_inner())).await
    }

    async fn get_device(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.get_device(&call.into_inner().id)).await
    }

    async fn quarantine_device(
        &self,
        call: Request<DeviceRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let asked = call.into_inner();
        let request = request(asked.request_id, named(asked.user, user))?;
        let indices = self.0.quarantine_device(request, &asked.uuid, asked.reason).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn return_device(&self, call: Request<DeviceRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let asked = call.into_inner();
        let request = request(asked.request_id, named(asked.user, user))?;
        let indices = self.0.return_device(request, &asked.uuid, asked.reason).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn list_queues(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_queues()).await
    }

    async fn cluster_status(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.cluster().await)
    }

    async fn list_events(&self, call: Request<ListEventsRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let ListEventsRequest { after, limit, since_ms, since_ago_ms, wait_ms } = call.into_inner();
        let ago = since_ago_ms.map(|ms| wall_ms().saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX)));
        let limit = if limit == 0 { EVENTS_PAGE_MAX } else { limit as usize };
        let filter = EventFilter { after, since_ms: ago.or(since_ms), limit };
        // A call that waits for the next event ends with its token, as a stream does.
        let denied = self.0.guard.until_denied(call::current());
        let events = read(accepts_stale, self.0.events(filter, Duration::from_millis(wait_ms)));
        tokio::select! {
            biased;
            events = events => events,
            error = denied => Err(error.into()),
        }
    }

    async fn list_pools(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.list_pools()).await
    }

    async fn get_pool(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.get_pool(&call.into_inner().id)).await
    }

    async fn get_signals(&self, call: Request<SignalsRequest>) -> Result<Response<Document>, Status> {
        let SignalsRequest { term, version, wait_ms } = call.into_inner();
        document(&*self.0.signals(term.zip(version), Duration::from_millis(wait_ms)).await?)
    }

    async fn get_cost(&self, call: Request<CostRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let CostRequest { by, label, from, to } = call.into_inner();
        read(accepts_stale, self.0.cost(&by, Some(&label), Some(&from), Some(&to))).await
    }

    async fn list_budgets(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.budgets()).await
    }

    async fn set_budget(&self, call: Request<SetBudgetRequest>) -> Result<Response<MutationReply>, Status> {
        let user = user_of(&call);
        let asked = call.into_inner();
        let request = request(asked.request_id, named(asked.user, user))?;
        let changed = self.0.set_budget(request, &asked.scope, asked.usd, &asked.on_exceed).await?;
        Ok(Response::new(MutationReply { indices: u64::from(changed) }))
    }

    async fn store_usage(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.store_usage().await?)
    }

    async fn prune_store(&self, call: Request<PruneStoreRequest>) -> Result<Response<Document>, Status> {
        let PruneStoreRequest { older_than_ms, dry_run } = call.into_inner();
        document(&self.0.prune_store(Duration::from_millis(older_than_ms), dry_run).await?)
    }

    async fn prepare_member(
        &self,
        call: Request<PrepareMemberRequest>,
    ) -> Result<Response<PrepareMemberReply>, Status> {
        let asked = call.into_inner();
        let replace = (asked.replace != 0).then_some(asked.replace);
        call::changes(&asked.address);
        Ok(Response::new(self.0.prepare_member(&asked.address, replace).await?))
    }

    async fn create_token(
        &self,
        call: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenReply>, Status> {
        match call.into_inner().role.as_str() {
            "metrics" => Ok(Response::new(CreateTokenReply { token: self.0.gate.secret().metrics_token() })),
            role => Err(ApiError::BadRequest(format!("unknown role {role:?}: use metrics")).into()),
        }
    }

    async fn remove_member(
        &self,
        call: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberReply>, Status> {
        let caller = user_of(&call);
        let RemoveMemberRequest { member, force, user } = call.into_inner();
        call::changes(format!("member {member}"));
        let done = self.0.remove_member(member, force, named(user, caller)).await?;
        Ok(Response::new(RemoveMemberReply {
            member,
            removed_now: done.changed,
            warning: done.warning,
            address: done.address,
        }))
    }

    async fn transfer_leader(
        &self,
        call: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderReply>, Status> {
        let caller = user_of(&call);
        let TransferLeaderRequest { to, user } = call.into_inner();
        let done = self.0.transfer_leader(to, named(user, caller)).await?;
        Ok(Response::new(TransferLeaderReply {
            from: done.from,
            to: done.to,
            changed: done.changed,
            took_ms: done.took_ms,
        }))
    }

    async fn restart_member(
        &self,
        call: Request<RestartMemberRequest>,
    ) -> Result<Response<RestartMemberReply>, Status> {
        let caller = user_of(&call);
        let RestartMemberRequest { member, started_ms, user } = call.into_inner();
        call::changes(format!("member {member}"));
        self.0.restart_member(member, started_ms, named(user, caller)).await?;
        Ok(Response::new(RestartMemberReply {}))
    }

    type BackupStream = Pin<Box<dyn Stream<Item = Result<BackupChunk, Status>> + Send>>;

    async fn backup(&self, call: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        let (total, chunks) = self.0.backup().await?;
        let chunks = ReceiverStream::new(chunks).map(move |data| match data {
            Ok(data) => Ok(BackupChunk { data, total }),
            Err(error) => Err(ApiError::Backup(error).into()),
        });
        Ok(Response::new(timeout::limited(timeout::of(&call), self.0.guard.limited(call::current(), chunks))))
    }

    async fn confirm_backup(
        &self,
        call: Request<muster_proto::api::ConfirmBackupRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        let caller = user_of(&call);
        let backup = call.into_inner();
        let user = named(backup.user, caller);
        self.0.confirm_backup(backup.last_applied, backup.bytes, &backup.checksum, user).await?;
        Ok(Response::new(MutationReply::default()))
    }

    async fn create_join_token(
        &self,
        call: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenReply>, Status> {
        identities::create_join_token(&self.0, call).await
    }

    async fn revoke_join_token(
        &self,
        call: Request<RevokeRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        identities::revoke_join_token(&self.0, call).await
    }

    async fn revoke_worker(&self, call: Request<RevokeRequest>) -> Result<Response<MutationReply>, Status> {
        identities::revoke_worker(&self.0, call).await
    }

    async fn get_security(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.security().await?)
    }

    async fn secure(&self, call: Request<SecureRequest>) -> Result<Response<MutationReply>, Status> {
        identities::secure(&self.0, call).await
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;

    async fn watch(&self, call: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let deadline = timeout::of(&call);
        let events = job_events::watch(&self.0, JobId(call.into_inner().job)).await?;
        let events = self.0.guard.limited(call::current(), events);
        Ok(Response::new(timeout::limited(deadline, events)))
    }

    async fn drill(&self, call: Request<DrillRequest>) -> Result<Response<DrillReply>, Status> {
        let user = user_of(&call);
        let DrillRequest { confirmed, user: name, fault } = call.into_inner();
        Ok(Response::new(self.0.drill(confirmed, named(name, user), fault).await?))
    }

    type LogsStream = logs::Chunks;

    async fn logs(&self, call: Request<LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        logs::logs(&self.0, call).await
    }

    async fn missing_blobs(&self, call: Request<BlobIds>) -> Result<Response<BlobIds>, Status> {
        blobs::missing(&self.0.store, call.into_inner().ids).await
    }

    async fn put_blobs(&self, call: Request<Streaming<Blob>>) -> Result<Response<BlobIds>, Status> {
        blobs::put(&self.0.store, call.into_inner()).await
    }
}
