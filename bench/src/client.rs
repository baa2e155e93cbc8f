//! A connected client. It submits and watches jobs like the command line, but without retries,
//! because a benchmark must notice failures.

use anyhow::{Context, Result, bail};
use muster_documents::{ClusterDoc, JobSummary, JobsDoc, PoolsDoc, WorkersDoc};
use muster_proto::api::api_client::ApiClient;
use muster_proto::api::{ListJobsRequest, ListRequest, PageRequest, SubmitPart, SubmitReply, WatchRequest};
use muster_proto::channel::{Bearer, REPLY_BYTES_MAX, Tls, dial};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

/// Part of a job file in one message, bytes.
const PART_BYTES: usize = 1 << 20;
/// Maximum number of jobs or workers in an answer.
const PAGE: u32 = 1_000;

/// Addresses and token of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Target {
    pub addresses: Vec<String>,
    pub token: String,
    pub tls: Option<Tls>,
}

/// The generated client, with the bearer token.
pub type Api = ApiClient<InterceptedService<Channel, Bearer>>;

/// Connects to one address.
///
/// # Errors
/// The address is unreachable.
pub async fn connect_to(target: &Target, address: &str) -> Result<Api> {
    if target.tls.is_some() {
        muster_crypto::install();
    }
    let channel = dial(address, target.tls.as_ref()).await?;
    Ok(ApiClient::with_interceptor(channel, Bearer::new(&target.token))
        .max_decoding_message_size(REPLY_BYTES_MAX))
}

/// Connects to the first reachable address.
///
/// # Errors
/// No address is reachable.
pub async fn connect(target: &Target) -> Result<Api> {
    let mut last = None;
    for address in &target.addresses {
        match connect_to(target, address).await {
            Ok(api) => return Ok(api),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| anyhow::anyhow!("the cluster has no address")))
}

/// Submits a job file as JSON text.
///
/// # Errors
/// The job is rejected.
pub async fn submit(api: &mut Api, job: &str, hold: bool) -> Result<SubmitReply> {
    let mut parts: Vec<SubmitPart> = job
        .as_bytes()
        .chunks(PART_BYTES)
        .map(|chunk| SubmitPart { job: chunk.to_vec().into(), ..SubmitPart::default() })
        .collect();
    if let Some(first) = parts.first_mut() {
        first.request_id = request_id();
        "bench".clone_into(&mut first.user);
        first.hold = hold;
    }
    let reply = api.submit(tokio_stream::iter(parts)).await;
    Ok(reply.context("the job was rejected")?.into_inner())
}

/// Waits for the end of a job.
///
/// # Errors
/// The job did not succeed, or the stream broke.
pub async fn until_succeeded(api: &mut Api, job: u64) -> Result<()> {
    let mut events = api.watch(WatchRequest { job }).await.context("cannot watch")?.into_inner();
    while let Some(event) = events.message().await.context("the watch was interrupted")? {
        if event.terminal {
            if event.state != "succeeded" {
                bail!("job {job} {}, exit code {}", event.state, event.exit_code);
            }
            return Ok(());
        }
    }
    bail!("the watch of job {job} ended before the job did")
}

/// Submits a job and waits for its end. Returns the time from submission to the end, s.
///
/// # Errors
/// As for [`submit`] and [`until_succeeded`].
pub async fn run_job(api: &mut Api, job: &str) -> Result<f64> {
    let started = std::time::Instant::now();
    let id = submit(api, job, false).await?.job;
    until_succeeded(api, id).await?;
    Ok(started.elapsed().as_secs_f64())
}

/// Fetches the members.
///
/// # Errors
/// The cluster does not answer.
pub async fn cluster_status(api: &mut Api) -> Result<ClusterDoc> {
    Ok(serde_json::from_str(&api.cluster_status(ListRequest {}).await?.into_inner().json)?)
}

/// Fetches all jobs, newest first.
///
/// # Errors
/// The cluster does not answer.
pub async fn jobs(api: &mut Api) -> Result<Vec<JobSummary>> {
    let mut request = ListJobsRequest { limit: PAGE, ..ListJobsRequest::default() };
    let mut all = Vec::new();
    loop {
        let json = api.list_jobs(request.clone()).await?.into_inner().json;
        let page: JobsDoc = serde_json::from_str(&json)?;
        let Some(last) = page.jobs.last().map(|job| job.id) else { return Ok(all) };
        request.before = last;
        all.extend(page.jobs);
    }
}

/// Fetches the workers, in brief.
///
/// # Errors
/// The cluster does not answer.
pub async fn workers(api: &mut Api) -> Result<WorkersDoc> {
    let (mut workers, mut after) = (Vec::new(), String::new());
    loop {
        let page = api
            .list_workers_page(PageRequest { limit: PAGE, after, brief: true, ..PageRequest::default() })
            .await?
            .into_inner();
        workers.extend(serde_json::from_str::<WorkersDoc>(&page.json)?.workers);
        if page.next.is_empty() {
            return Ok(WorkersDoc { workers });
        }
        after = page.next;
    }
}

/// The number of workers that are not lost.
///
/// # Errors
/// The cluster does not answer.
pub async fn present_workers(api: &mut Api) -> Result<u64> {
    let doc: PoolsDoc = serde_json::from_str(&api.list_pools(ListRequest {}).await?.into_inner().json)?;
    Ok(doc.pools.iter().map(|pool| u64::from(pool.workers)).sum())
}

/// Makes a small read. `None` if the member does not serve it.
pub async fn probe(api: &mut Api) -> Option<()> {
    api.list_jobs(ListJobsRequest { limit: 1, ..ListJobsRequest::default() }).await.ok().map(drop)
}

/// The isolation that the workers use, which is the cgroup backend.
///
/// # Errors
/// The cluster does not answer.
pub async fn isolation(api: &mut Api) -> Result<String> {
    let mut kinds: Vec<String> =
        workers(api).await?.workers.into_iter().map(|worker| worker.isolation).collect();
    kinds.sort();
    kinds.dedup();
    Ok(kinds.join(", "))
}

/// A new random request ID.
#[must_use]
pub fn request_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
