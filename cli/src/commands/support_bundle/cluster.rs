//! What the cluster knows: the documents of the read verbs, and the metrics of each member.

use super::Bundle;
use muster_client::Client;
use muster_client::context::{self, Context};
use muster_client::failure::Failure;
use muster_client::global::Global;
use muster_client::pages::{self, List, Trust};
use muster_documents::ClusterDoc;
use muster_proto::api::{Document, ListEventsRequest, ListJobsRequest, ListRequest, SignalsRequest};
use muster_proto::caller::Api;
use muster_proto::channel::{Tls, dial};
use serde::de::IgnoredAny;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::timeout;
use tonic::codegen::{Body as _, Service, http};
use tonic::{Response, Status, body::Body};

/// Time limit for each call. A support bundle is often needed because something hangs.
const WITHIN: Duration = Duration::from_secs(10);
/// Maximum numbers of jobs and events, the newest ones.
const JOBS: u32 = 200;
const EVENTS: u32 = 1_000;

/// Adds the documents and metrics. What cannot be fetched is listed in the bundle.
pub async fn add(bundle: &mut Bundle, global: &Global) {
    let (mut client, context) = match (Client::new(global), context::resolve(global)) {
        (Ok(client), Ok(context)) => (client, context),
        (Err(failure), _) | (_, Err(failure)) => return bundle.lacks("the cluster", &failure.message),
    };
    let status = fetch(&mut client, async |api| api.cluster_status(ListRequest {}).await).await;
    let members = status.as_ref().ok().and_then(|json| serde_json::from_str::<ClusterDoc>(json).ok());
    bundle.add_document("cluster/status.json", status);
    let events = ListEventsRequest { limit: EVENTS, ..ListEventsRequest::default() };
    let jobs = || ListJobsRequest { limit: JOBS, ..ListJobsRequest::default() };
    let documents = [
        ("workers", list(&mut client, List::Workers).await),
        ("gpus", list(&mut client, List::Devices).await),
        ("queues", fetch(&mut client, async |api| api.list_queues(ListRequest {}).await).await),
        ("pools", fetch(&mut client, async |api| api.list_pools(ListRequest {}).await).await),
        ("signals", fetch(&mut client, async |api| api.get_signals(SignalsRequest::default()).await).await),
        ("events", fetch(&mut client, async |api| api.list_events(events).await).await),
        ("jobs", fetch(&mut client, async |api| api.list_jobs(jobs()).await).await),
    ];
    for (name, document) in documents {
        bundle.add_document(&format!("cluster/{name}.json"), document);
    }
    let mut addresses = context.addresses.clone();
    if let Some(cluster) = members.filter(|cluster| !cluster.members.is_empty()) {
        addresses = cluster.members.into_iter().map(|member| member.address).collect();
    }
    for address in addresses {
        let name = format!("metrics/{}.txt", address.replace(['/', ':'], "-"));
        match timeout(WITHIN, metrics(&address, &context)).await {
            Ok(Ok(text)) => bundle.add(&name, &text),
            Ok(Err(reason)) => bundle.lacks(&name, &reason),
            Err(_) => bundle.lacks(&name, &slow()),
        }
    }
}

async fn fetch(
    client: &mut Client,
    ask: impl AsyncFnMut(&mut Api) -> Result<Response<Document>, Status>,
) -> Result<String, Failure> {
    Ok(in_time(client.read(ask)).await?.json)
}

/// A whole list, which may have several pages.
async fn list(client: &mut Client, list: List) -> Result<String, Failure> {
    let (json, _) = in_time(pages::fetch::<IgnoredAny>(client, list, Trust::MayBeStale)).await?;
    Ok(json)
}

async fn in_time<T>(answer: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(WITHIN, answer).await.unwrap_or_else(|_| Err(Failure::new("TIMEOUT", slow())))
}

fn slow() -> String {
    format!("no answer within {} s", WITHIN.as_secs())
}

/// `/metrics` of one member, over the same kind of connection as the other calls.
async fn metrics(address: &str, context: &Context) -> Result<String, String> {
    let tls = context.tls.as_ref().map(Tls::from);
    let mut channel = dial(address, tls.as_ref()).await.map_err(|error| error.to_string())?;
    poll_fn(|task| channel.poll_ready(task)).await.map_err(|error| error.to_string())?;
    let request = http::Request::get("/metrics")
        .header("authorization", format!("Bearer {}", context.token))
        .body(Body::empty())
        .map_err(|error| error.to_string())?;
    let response = channel.call(request).await.map_err(|error| error.to_string())?;
    let status = response.status();
    let (mut body, mut bytes) = (response.into_body(), Vec::new());
    while let Some(frame) = poll_fn(|task| Pin::new(&mut body).poll_frame(task)).await {
        if let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() {
            bytes.extend_from_slice(&data);
        }
    }
    let text = String::from_utf8_lossy(&bytes).into_owned();
    if status.is_success() { Ok(text) } else { Err(format!("status {status}: {text}")) }
}
