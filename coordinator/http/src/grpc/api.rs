//! The gRPC adapter of `muster.api.v1.Api`: jobs, workers and members.

use super::methods::{Grpc, accepts_stale, by, by_token, document, job_json, submit_reply, user};
use super::{blobs, change, job_events, logs, page, timeout};
use futures::{Stream, StreamExt};
use muster_api::access::{identities::NewJoinToken, secure::Step};
use muster_api::calls::Handle;
use muster_api::cluster::events::{EVENTS_PAGE_MAX, EventFilter};
use muster_api::jobs::{job_change, submit::Submission};
use muster_api::service::Verb;
use muster_api::views::{JobFilter, TaskPage, fit_jobs, parse_states};
use muster_calls::{jobs::JobUpdate, workers::GetWorker};
use muster_job_file::Format;
use muster_model::artifacts::shipped_code::GitCommit;
use muster_model::ids::JobId;
use muster_model::jobs::{job_change::JobChange, limits};
use muster_node::{error::ApiError, limits::JobFile, stale};
use muster_proto::api::*;
use muster_security::access::call;
use muster_storage::util::clock::wall_ms;
use std::{pin::Pin, time::Duration};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

impl Grpc {
    /// Receives a job file. Its memory counts as long as the second value exists.
    async fn submission(
        &self,
        call: Request<Streaming<SubmitPart>>,
    ) -> Result<(Submission, JobFile), Status> {
        let mut parts = call.into_inner();
        let first = parts
            .message()
            .await?
            .ok_or_else(|| ApiError::BadRequest("the submission is empty".to_owned()))?;
        let mut submission = Submission {
            request: Some(by(first.request_id, first.user)?),
            params: first.params.into_iter().collect(),
            workdir: blobs::workdir(&first.workdir)?,
            job: first.job.to_vec(),
            format: Format::Json,
            hold: first.hold,
            no_cache: first.no_cache,
            replicas_of: Some(first.replicas_of).filter(|name| !name.is_empty()),
            commit: first.commit.and_then(|it| GitCommit::new(&it.id, it.is_modified)),
            unread_warnings: first.unread.map(|it| it.warnings),
            like: Some(first.like).filter(|name| !name.is_empty()),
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

impl api_server::Api for Grpc {
    methods! { |service| stale
        explain(GetRequest as it) => service.explain(&it.id).await?,
        explain_at(ExplainAtRequest as it) => service.explain_at(&it.id, &it.at).await?,
        list_checkpoints(GetRequest as it) => service.list_checkpoints(&it.id).await?,
        list_jobs(ListJobsRequest as it) => {
            // The list of fields is complete, so a criterion that the filter lacks does not compile.
            let ListJobsRequest {
                states, queue, user, labels, since_ms, since_ago_ms, name, before, limit: asked_limit, count,
            } = it;
            let states = parse_states(&states)?;
            let limit = page::limit(asked_limit);
            // If the client has not set the limit, it needs the number of omitted jobs.
            let count = count || limit != asked_limit;
            let filter =
                JobFilter { states, queue, user, labels, since_ms, since_ago_ms, name, limit, before, count, ..JobFilter::default() };
            fit_jobs(service.list_jobs(&filter).await?)
        },
        list_workers(ListRequest as _) => {
            let mut doc = service.list_workers().await?;
            service.drills.mark(&mut doc.workers);
            doc
        },
        get_worker(GetRequest as it) =>
            service.handle(by_token(String::new())?, GetWorker { id: it.id }).await?,
        list_devices(ListRequest as _) => service.list_devices().await?,
        get_device(GetRequest as it) => service.get_device(&it.id).await?,
        list_queues(ListRequest as _) => service.list_queues().await?,
        list_pools(ListRequest as _) => service.list_pools().await?,
        get_pool(GetRequest as it) => service.get_pool(&it.id).await?,
        list_budgets(ListRequest as _) => service.budgets().await?,
    }

    async fn get_cost(&self, call: Request<CostRequest>) -> Result<Response<Document>, Status> {
        let may_be_stale = accepts_stale(&call);
        let CostRequest { by, label, from, to, before } = call.into_inner();
        let answer = async {
            let doc = self.0.cost_page(&by, Some(&label), Some(&from), Some(&to), before).await?;
            if may_be_stale {
                return document(&doc);
            }
            // A page has thousands of rows, and this encoder is optimised in every profile.
            let json =
                muster_records::report::to_json(&doc).map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::new(Document { json }))
        };
        stale::allow(may_be_stale, answer).await
    }

    methods! { |service|
        cancel(Mutation as it) -> MutationReply =>
            service.mutate(Verb::Cancel, by(it.request_id, it.user)?, &it.target).await?,
        hold(Mutation as it) -> MutationReply =>
            service.mutate(Verb::Hold, by(it.request_id, it.user)?, &it.target).await?,
        release(Mutation as it) -> MutationReply =>
            service.mutate(Verb::Release, by(it.request_id, it.user)?, &it.target).await?,
        rerun(Mutation as it) -> MutationReply =>
            service.mutate(Verb::Rerun, by(it.request_id, it.user)?, &it.target).await?,
        requeue(Mutation as it) -> MutationReply =>
            service.change_job(by(it.request_id, it.user)?, &it.target, JobChange::Requeue).await?,
        signal(SignalJobRequest as it) -> MutationReply =>
            service.change_job(by(it.request_id, it.user)?, &it.target, job_change::signal(&it.signal)?)
                .await?,
        update(UpdateRequest as it) -> MutationReply => {
            let UpdateRequest { priority, queue, time, memory, gpus, .. } = it;
            let change = match &it.slurm {
                Some(setting) => service.batch_change(&it.target, setting).await?,
                None => job_change::update(JobUpdate { priority, queue, time, memory, gpus })?,
            };
            service.change_job(by(it.request_id, it.user)?, &it.target, change).await?
        },
        drain(DrainRequest as it) -> MutationReply =>
            service.drain(by(it.request_id, it.user)?, &it.worker, it.deadline_ms, it.reason).await?,
        undrain(DrainRequest as it) -> MutationReply =>
            service.undrain(by(it.request_id, it.user)?, &it.worker).await?,
        notice(NoticeRequest as it) -> MutationReply => {
            let by = by(it.request_id, it.user)?;
            service.notice(by, &it.worker, &it.kind, it.in_ms, (it.detail, it.drill)).await?
        },
        remove_worker(WorkerRequest as it) -> MutationReply =>
            service.remove_worker(by(it.request_id, it.user)?, &it.worker, it.is_off).await?,
        quarantine_device(DeviceRequest as it) -> MutationReply =>
            service.quarantine_device(by(it.request_id, it.user)?, &it.uuid, it.reason).await?,
        return_device(DeviceRequest as it) -> MutationReply =>
            service.return_device(by(it.request_id, it.user)?, &it.uuid, it.reason).await?,
        get_signals(SignalsRequest as it) =>
            *service.signals(it.term.zip(it.version), Duration::from_millis(it.wait_ms)).await?,
        set_budget(SetBudgetRequest as it) -> MutationReply =>
            u64::from(service.set_budget(by(it.request_id, it.user)?, &it.scope, it.usd, &it.on_exceed, &it.include)
                .await?),
        store_usage(ListRequest as _) => service.store_usage().await?,
        prune_store(PruneStoreRequest as it) =>
            service.prune_store(Duration::from_millis(it.older_than_ms), it.dry_run).await?,
        cluster_status(ListRequest as _) => service.cluster().await,
        prepare_member(PrepareMemberRequest as it) -> PrepareMemberReply =>
            service.prepare_member(&it.address, (it.replace != 0).then_some(it.replace)).await?,
        create_token(CreateTokenRequest as it) -> CreateTokenReply => {
            if it.role != "metrics" {
                return Err(ApiError::BadRequest(format!("unknown role {:?}: use metrics", it.role)).into());
            }
            CreateTokenReply { token: service.gate.secret().metrics_token() }
        },
        remove_member(RemoveMemberRequest as it) -> RemoveMemberReply => {
            let (member, done) =
                (it.member, service.remove_member(it.member, it.force, user(it.user)).await?);
            RemoveMemberReply {
                member,
                removed_now: done.changed,
                warning: done.warning,
                address: done.address,
            }
        },
        transfer_leader(TransferLeaderRequest as it) -> TransferLeaderReply => {
            let done = service.transfer_leader(it.to, user(it.user)).await?;
            TransferLeaderReply { from: done.from, to: done.to, changed: done.changed, took_ms: done.took_ms }
        },
        restart_member(RestartMemberRequest as it) -> RestartMemberReply =>
            service.restart_member(it.member, it.started_ms, user(it.user))
                .await.and(Ok(RestartMemberReply {}))?,
        confirm_backup(ConfirmBackupRequest as it) -> MutationReply =>
            service.confirm_backup(it.last_applied, it.bytes, &it.checksum, user(it.user)).await.and(Ok(0))?,
        create_join_token(CreateJoinTokenRequest as it) -> CreateJoinTokenReply => {
            let wanted = NewJoinToken::of(&it.role, it.pool, it.uses, it.valid_ms)?;
            service.create_join_token(by(it.request_id, it.user)?, wanted).await?
        },
        revoke_join_token(RevokeRequest as it) -> MutationReply =>
            service.revoke_join_token(by(it.request_id, it.user)?, &it.target).await.and(Ok(0))?,
        revoke_worker(RevokeRequest as it) -> MutationReply =>
            service.revoke_worker(by(it.request_id, it.user)?, &it.target).await.and(Ok(0))?,
        get_security(ListRequest as _) => service.security().await?,
        secure(SecureRequest as it) -> MutationReply => {
            let step = Step::named(&it.step)?;
            service.secure(by(it.request_id, it.user)?, step, &it.recovery_key).await.and(Ok(0))?
        },
        drill(DrillRequest as it) -> DrillReply =>
            service.drill(it.confirmed, user(it.user), it.fault).await?,
    }

    async fn change(&self, call: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        change::change(&self.0, call).await
    }

    async fn submit(&self, call: Request<Streaming<SubmitPart>>) -> Result<Response<SubmitReply>, Status> {
        let (submission, _file) = self.submission(call).await?;
        let done = self.0.submit(submission).await?;
        Ok(Response::new(submit_reply(done)))
    }

    async fn plan(&self, call: Request<Streaming<SubmitPart>>) -> Result<Response<Document>, Status> {
        let (submission, _file) = self.submission(call).await?;
        document(&self.0.plan(submission).await?)
    }

    async fn get_job(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let id = call.into_inner().id;
        let view = async {
            let json = job_json(self.0.get_job(&id).await?)?;
            Ok(Response::new(Document { json }))
        };
        stale::allow(accepts_stale, view).await
    }

    async fn get_job_page(&self, call: Request<JobPageRequest>) -> Result<Response<JobPage>, Status> {
        let accepts_stale = accepts_stale(&call);
        let JobPageRequest { id, states, failed, limit, from, brief, summary } = call.into_inner();
        let page = TaskPage { states, failed, limit, from, brief, fits_message: true };
        page.check_states()?;
        let view = async {
            let (mut doc, next) = self.0.get_job_page(&id, &page).await?;
            if summary && !brief {
                self.0.add_summary(&mut doc).await;
            }
            let json = job_json(doc)?;
            Ok(Response::new(JobPage { json, next }))
        };
        stale::allow(accepts_stale, view).await
    }

    async fn list_workers_page(&self, call: Request<PageRequest>) -> Result<Response<Page>, Status> {
        stale::allow(accepts_stale(&call), page::workers(&self.0, call.into_inner())).await
    }

    async fn list_devices_page(&self, call: Request<PageRequest>) -> Result<Response<Page>, Status> {
        stale::allow(accepts_stale(&call), page::devices(&self.0, call.into_inner())).await
    }

    async fn list_events(&self, call: Request<ListEventsRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let ListEventsRequest { after, limit, since_ms, since_ago_ms, wait_ms } = call.into_inner();
        let ago = since_ago_ms.map(|ms| wall_ms().saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX)));
        let limit = if limit == 0 { EVENTS_PAGE_MAX } else { limit as usize };
        let filter = EventFilter { after, since_ms: ago.or(since_ms), limit };
        // A call that waits for the next event ends with its token, as a stream does.
        let denied = self.0.guard.until_denied(call::current());
        let events = stale::allow(accepts_stale, async {
            document(&self.0.events(filter, Duration::from_millis(wait_ms)).await?)
        });
        tokio::select! {
            biased;
            events = events => events,
            error = denied => Err(error.into()),
        }
    }

    type BackupStream = Pin<Box<dyn Stream<Item = Result<BackupChunk, Status>> + Send>>;

    async fn backup(&self, call: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        let (total, chunks, _) = self.0.backup().await?;
        let chunks = ReceiverStream::new(chunks).map(move |data| match data {
            Ok(data) => Ok(BackupChunk { data, total }),
            Err(error) => Err(ApiError::Backup(error).into()),
        });
        Ok(Response::new(timeout::limited(timeout::of(&call), self.0.guard.limited(call::current(), chunks))))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;

    async fn watch(&self, call: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let deadline = timeout::of(&call);
        let events = job_events::watch(&self.0, JobId(call.into_inner().job)).await?;
        let events = self.0.guard.limited(call::current(), events);
        Ok(Response::new(timeout::limited(deadline, events)))
    }

    type LogsStream = logs::Chunks;

    async fn logs(&self, call: Request<LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        logs::logs(&self.0, call).await
    }

    async fn missing_blobs(&self, call: Request<BlobIds>) -> Result<Response<BlobIds>, Status> {
        blobs::missing(&self.0, call.into_inner().ids).await
    }

    async fn put_blobs(&self, call: Request<Streaming<Blob>>) -> Result<Response<BlobIds>, Status> {
        blobs::put(&self.0, call.into_inner()).await
    }

    async fn put_tree(&self, call: Request<Streaming<TreePart>>) -> Result<Response<PutTreeReply>, Status> {
        blobs::put_tree(&self.0, call.into_inner()).await
    }
}
