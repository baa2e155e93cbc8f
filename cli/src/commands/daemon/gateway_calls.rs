//! The calls of a gateway to the members. The futures of [`Client`] cannot move between threads, so the gateway
//! sends its calls to the task that owns the clients.

use muster_client::context::Context;
use muster_client::failure::Failure;
use muster_client::{Client, parse};
use muster_documents::services::gateway::{GatewayReportDoc, GatewayTableDoc};
use muster_gateway::{BoxFuture, Captured, Cluster, ClusterError, Rejected};
use muster_proto::api::{CaptureRequest, Document, GatewayTableRequest};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

pub(super) const NEW_TOKEN: &str = "create one with `muster token create --user gateway --role gateway --ttl none \
                                    --token-file FILE`, and name the file with --token-file";
/// How long a member waits for a change. After a second without an answer, the client checks whether the member
/// hangs.
const WAIT_MS: u64 = 800;
/// After this time without a change, the gateway gets the current table.
const REFRESH: Duration = Duration::from_secs(25);
/// A member that lags behind does not know a new token, so others are asked too.
const REJECTIONS_MAX: u64 = 2;

enum Call {
    Table(u64),
    Report(String),
    Capture(CaptureRequest),
}

/// A call, and where its table or its failure goes.
type Asked = (Call, oneshot::Sender<Result<Option<GatewayTableDoc>, Failure>>);

/// The gateway's end. Each kind of call has its own channel, so that they do not wait for each other.
struct Members([mpsc::Sender<Asked>; 3]);

/// The end with the clients.
pub(super) struct Calls([mpsc::Receiver<Asked>; 3]);

pub(super) fn channel() -> (Arc<dyn Cluster>, Calls) {
    let ((table, tables), (report, reports)) = (mpsc::channel(1), mpsc::channel(1));
    let (capture, captures) = mpsc::channel(1);
    (Arc::new(Members([table, report, capture])), Calls([tables, reports, captures]))
}

impl Members {
    async fn ask(&self, call: Call) -> Result<Option<GatewayTableDoc>, ClusterError> {
        let (reply, answer) = oneshot::channel();
        let channel = match call {
            Call::Table(_) => &self.0[0],
            Call::Report(_) => &self.0[1],
            Call::Capture(_) => &self.0[2],
        };
        channel.send((call, reply)).await.map_err(|_| "the gateway stops")?;
        answer.await?.map_err(|failure| -> ClusterError {
            if is_rejected(&failure) { Box::new(Rejected(failure.message)) } else { failure.message.into() }
        })
    }
}

pub(super) fn is_rejected(failure: &Failure) -> bool {
    matches!(failure.code.as_str(), "UNAUTHENTICATED" | "FORBIDDEN")
}

impl Cluster for Members {
    fn table(&self, after: u64) -> BoxFuture<'_, Result<GatewayTableDoc, ClusterError>> {
        Box::pin(async move {
            self.ask(Call::Table(after)).await?.ok_or_else(|| "the member sent no table".into())
        })
    }

    fn capture(&self, captured: Captured) -> BoxFuture<'_, Result<(), ClusterError>> {
        let Captured { namespace, service, collection, lines } = captured;
        let call = Call::Capture(CaptureRequest { namespace, service, collection, lines });
        Box::pin(async move { self.ask(call).await.map(drop) })
    }

    fn report(&self, report: GatewayReportDoc) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let json = serde_json::to_string(&report)?;
            self.ask(Call::Report(json)).await.map(drop)
        })
    }
}

pub(super) fn read_token(file: &Path) -> Result<String, Failure> {
    let token = std::fs::read_to_string(file).map_err(|error| Failure::io("read", file, &error))?;
    Ok(token.trim().to_owned())
}

impl Calls {
    /// Makes the calls until the gateway has ended.
    ///
    /// # Errors
    /// The members reject the token before the first table. A gateway that has one goes on instead.
    pub(super) async fn answer(self, context: Context, token_file: Option<&Path>) -> Result<(), Failure> {
        let [tables, reports, captures] =
            self.0.map(|calls| Box::pin(answer(calls, context.clone(), token_file)));
        tokio::try_join!(tables, reports, captures)?;
        Ok(())
    }
}

async fn answer(
    mut calls: mpsc::Receiver<Asked>,
    mut context: Context,
    token_file: Option<&Path>,
) -> Result<(), Failure> {
    let mut client = Client::of(context.clone());
    // The newest version of the table.
    let (mut rejections, mut newest) = (0, 0);
    while let Some((call, mut reply)) = calls.recv().await {
        let done = tokio::select! {
            done = make(&mut client, &call) => Some(done),
            () = reply.closed() => None,
        };
        let Some(done) = done else {
            // The gateway has given up, so this member is too slow.
            client.turn();
            continue;
        };
        if let Some(failure) = done.as_ref().err().filter(|failure| is_rejected(failure)) {
            let token =
                token_file.and_then(|file| read_token(file).ok()).filter(|token| *token != context.token);
            if let Some(token) = token {
                context.token = token;
                client = Client::of(context.clone());
            } else if rejections >= REJECTIONS_MAX && newest == 0 && matches!(call, Call::Table(_)) {
                return Err(failure.clone().hint(format!("a gateway needs another token: {NEW_TOKEN}")));
            } else {
                rejections += 1;
                client.turn();
            }
        }
        if let Ok(Some(table)) = &done {
            if table.version < newest {
                // This member may be cut off from the others.
                client.turn();
            }
            newest = newest.max(table.version);
        }
        // Members are added and replaced while a gateway runs. Other addresses are those of a load balancer.
        let is_direct = client.members().iter().any(|it| context.addresses.contains(it));
        let new: Vec<String> =
            client.members().iter().filter(|it| !context.addresses.contains(it)).cloned().collect();
        if is_direct && !new.is_empty() {
            context.addresses.extend(new);
            client = Client::of(context.clone());
        }
        let _ = reply.send(done);
    }
    Ok(())
}

async fn make(client: &mut Client, call: &Call) -> Result<Option<GatewayTableDoc>, Failure> {
    let after = match call {
        Call::Table(after) => *after,
        Call::Capture(sent) => {
            return client.call(async |api| api.gateways.capture(sent.clone()).await).await.map(|_| None);
        }
        Call::Report(json) => {
            let report = Document { json: json.clone() };
            return client.call(async |api| api.gateways.report(report.clone()).await).await.map(|_| None);
        }
    };
    let begun = Instant::now();
    loop {
        let request = GatewayTableRequest {
            after: if begun.elapsed() < REFRESH { after } else { 0 },
            wait_ms: WAIT_MS,
        };
        let answer = client.call(async |api| api.gateways.table(request).await).await?;
        if let Some(table) = parse::<Option<GatewayTableDoc>>(&answer.json)? {
            return Ok(Some(table));
        }
    }
}
