//! Calls to any member, over one connection. If a member does not answer, the same request is sent
//! to the next address. The command line and the benchmarks share this code, so that measurements
//! apply to the product.

mod retry;

use crate::api::access_client::AccessClient;
use crate::api::api_client::ApiClient;
use crate::api::artifacts_client::ArtifactsClient;
use crate::api::definitions_client::DefinitionsClient;
use crate::api::gateways_client::GatewaysClient;
use crate::api::notifications_client::NotificationsClient;
use crate::api::queues_client::QueuesClient;
use crate::api::reruns_client::RerunsClient;
use crate::api::reservations_client::ReservationsClient;
use crate::api::routing_client::RoutingClient;
use crate::api::secrets_client::SecretsClient;
use crate::api::services_client::ServicesClient;
use crate::api::slurm_jobs_client::SlurmJobsClient;
use crate::api::tasks_client::TasksClient;
use crate::api::usage_client::UsageClient;
use crate::api::{CallRequest, Document};
use crate::channel::{Bearer, ChannelError, REPLY_BYTES_MAX, Tls, dial};
use crate::tls::Fault;
use retry::Failed;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};
use tonic::metadata::MetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

/// A connection with the headers of the caller.
type Connection = InterceptedService<Channel, Headers>;

/// The generated clients of the services for users, with the headers of this caller.
#[derive(Debug, Clone)]
pub struct Api {
    api: ApiClient<Connection>,
    calls: tonic::client::Grpc<Connection>,
    /// Users, roles, tokens, and the audit log.
    pub access: AccessClient<Connection>,
    pub artifacts: ArtifactsClient<Connection>,
    pub notifications: NotificationsClient<Connection>,
    pub definitions: DefinitionsClient<Connection>,
    pub services: ServicesClient<Connection>,
    pub gateways: GatewaysClient<Connection>,
    pub queues: QueuesClient<Connection>,
    pub reruns: RerunsClient<Connection>,
    pub reservations: ReservationsClient<Connection>,
    pub routing: RoutingClient<Connection>,
    pub slurm: SlurmJobsClient<Connection>,
    pub usage: UsageClient<Connection>,
    pub secrets: SecretsClient<Connection>,
    pub tasks: TasksClient<Connection>,
}

impl Api {
    /// Sends the call of the table with this name.
    pub async fn table_call(&mut self, name: &str, call: CallRequest) -> Result<Response<Document>, Status> {
        self.calls.ready().await.map_err(|error| Status::unknown(error.to_string()))?;
        let path = format!("/muster.api.v1.Calls/{name}").parse().expect("the name of a type");
        self.calls.unary(Request::new(call), path, crate::codec::SmallBuffers::default()).await
    }
}

impl Deref for Api {
    type Target = ApiClient<Connection>;

    fn deref(&self) -> &Self::Target {
        &self.api
    }
}

impl DerefMut for Api {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.api
    }
}

/// Header of a read that may be answered without a leader. Such an answer is marked as stale.
pub const ACCEPT_STALE: &str = "muster-accept-stale";
/// Header of an error, with the value [`MISSING`] if no majority of the members answers.
pub const MAJORITY: &str = "muster-majority";
/// Value of [`MAJORITY`].
pub const MISSING: &str = "missing";
/// Header of an error, with the value [`UNCHANGED`] if the request has no effect, now or later. Without it,
/// a change may still be made: it may be in the log of a member that has stopped.
pub const EFFECT: &str = "muster-effect";
/// Value of [`EFFECT`].
pub const UNCHANGED: &str = "none";
/// Header of an error: the time in ms after which the same member may accept the request. Other clients of
/// gRPC know it too.
/// Source: gRPC proposal A6, "Pushback".
pub const RETRY_AFTER_MS: &str = "grpc-retry-pushback-ms";

/// Code of the answer to a worker whose credentials were revoked.
pub const WORKER_REVOKED: &str = "WORKER_REVOKED";

/// Header of an answer with the addresses of the members, separated by commas, so that clients learn of new and
/// replaced ones.
pub const MEMBERS: &str = "muster-members";

/// Header of an answer with one warning for the user.
pub const WARNING: &str = "muster-warning";

/// How long a member that hangs is skipped while others are left.
const SKIP_FOR: Duration = Duration::from_secs(10);

/// Adds the headers to every call: the bearer token, and whether a stale answer is accepted.
#[derive(Clone)]
pub struct Headers {
    bearer: Bearer,
    accepts_stale: bool,
}

impl Interceptor for Headers {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let mut request = self.bearer.call(request)?;
        if self.accepts_stale {
            request.metadata_mut().insert(ACCEPT_STALE, MetadataValue::from_static("true"));
        }
        Ok(request)
    }
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No member is reachable, or the connection settings are invalid.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// Members answer, but none could serve within 20 s, or none of them has a majority. Or they accept
    /// connections, but do not answer.
    #[error("no member can answer the request: {}", .0.message())]
    Unserved(Box<Status>),
    /// The server rejected the call.
    #[error("{}", .0.message())]
    Refused(Box<Status>),
}

/// Client of the API for users. Clones share the connection until it breaks.
#[derive(Debug, Clone)]
pub struct Caller {
    addresses: Vec<String>,
    token: String,
    tls: Option<Tls>,
    /// Index of the current address.
    at: usize,
    api: Option<Api>,
    accepts_stale: bool,
    /// Members that accepted a connection but did not answer, by index, and when that was found.
    hanging: BTreeMap<usize, Instant>,
    /// Addresses at which nothing has answered.
    unreachable: BTreeSet<String>,
    /// Addresses of the members, as the last answer names them. Empty if it does not.
    members: Vec<String>,
    /// Whether a member may have accepted the last call, although none has confirmed it.
    may_have_effect: bool,
    /// See [`Caller::on_limited`].
    tell: Option<fn(&Status)>,
    /// Gets the warnings of answers.
    pub warn: fn(&str),
}

impl Caller {
    /// Creates a client. It connects at the first call, to the first address.
    #[must_use]
    pub fn new(addresses: Vec<String>, token: String, tls: Option<Tls>) -> Self {
        if tls.is_some() {
            muster_crypto::install();
        }
        Self {
            addresses,
            token,
            tls,
            at: 0,
            api: None,
            accepts_stale: false,
            hanging: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            members: Vec::new(),
            may_have_effect: false,
            tell: None,
            warn: |_| {},
        }
    }

    /// Sets what tells the user that members refuse a call because of their limits for clients. It is called
    /// once for each call, if that waits for more than a few seconds.
    pub fn on_limited(&mut self, tell: fn(&Status)) {
        self.tell = Some(tell);
    }

    /// Addresses of the members.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Addresses of the current members, as the cluster has named them. Empty if it has not.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// Whether nothing has answered at this address.
    #[must_use]
    pub fn is_unreachable(&self, address: &str) -> bool {
        self.unreachable.contains(address)
    }

    /// Address of the current member: after a successful call, the one that answered.
    #[must_use]
    pub fn current(&self) -> &str {
        self.addresses.get(self.at).map_or("", String::as_str)
    }

    /// Begins with this member, if it is one of the addresses.
    pub fn prefer(&mut self, address: &str) {
        if let Some(at) = self.addresses.iter().position(|known| known == address) {
            self.at = at;
            self.api = None;
        }
    }

    /// A caller for each member but the current one and those that hang.
    #[must_use]
    pub fn others(&self) -> Vec<Self> {
        let others = self.addresses.iter().enumerate().filter(|(at, _)| *at != self.at && !self.hangs(*at));
        others.map(|(_, address)| self.only(address)).collect()
    }

    /// A caller for the member at this address, which need not be one of the known ones.
    #[must_use]
    pub fn only(&self, address: &str) -> Self {
        Self::new(vec![address.to_owned()], self.token.clone(), self.tls.clone())
    }

    async fn connect(&self) -> Result<Api, ChannelError> {
        let channel = dial(self.current(), self.tls.as_ref()).await?;
        let headers = Headers { bearer: Bearer::new(&self.token), accepts_stale: self.accepts_stale };
        let api = ApiClient::with_interceptor(channel.clone(), headers.clone());
        let access = AccessClient::with_interceptor(channel.clone(), headers.clone());
        Ok(Api {
            calls: tonic::client::Grpc::new(InterceptedService::new(channel.clone(), headers.clone()))
                .max_decoding_message_size(REPLY_BYTES_MAX),
            api: api.max_decoding_message_size(REPLY_BYTES_MAX),
            access: access.max_decoding_message_size(REPLY_BYTES_MAX),
            artifacts: ArtifactsClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            tasks: TasksClient::with_interceptor(channel.clone(), headers.clone()),
            slurm: SlurmJobsClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            usage: UsageClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            queues: QueuesClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            services: ServicesClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            gateways: GatewaysClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            routing: RoutingClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            reruns: RerunsClient::with_interceptor(channel.clone(), headers.clone()),
            notifications: NotificationsClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            definitions: DefinitionsClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            reservations: ReservationsClient::with_interceptor(channel.clone(), headers.clone())
                .max_decoding_message_size(REPLY_BYTES_MAX),
            secrets: SecretsClient::with_interceptor(channel, headers)
                .max_decoding_message_size(REPLY_BYTES_MAX),
        })
    }

    /// Drops the connection and selects the next address. Members that hang are skipped.
    pub fn turn(&mut self) {
        self.api = None;
        let count = self.addresses.len().max(1);
        let mut next = (1..=count).map(|step| (self.at + step) % count);
        self.at = next.find(|at| !self.hangs(*at)).unwrap_or((self.at + 1) % count);
    }

    fn hangs(&self, at: usize) -> bool {
        self.hanging.get(&at).is_some_and(|since| since.elapsed() < SKIP_FOR)
    }

    /// Whether the last call may still have an effect, although it failed: a member received it, and may
    /// have written it to the log. A repetition with the same request ID is safe.
    #[must_use]
    pub fn may_have_effect(&self) -> bool {
        self.may_have_effect
    }

    /// Sets whether reads accept a stale answer. The next call opens a new connection.
    pub fn accept_stale(&mut self, accepts: bool) {
        if self.accepts_stale != accepts {
            self.accepts_stale = accepts;
            self.api = None;
        }
    }

    /// Sends one call to the first member that answers. `ask` may run several times, so a call that
    /// changes something carries a request ID.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn call<T>(
        &mut self,
        mut ask: impl AsyncFnMut(&mut Api) -> Result<Response<T>, Status>,
    ) -> Result<T, CallError> {
        // This function is compiled for each call in the program, so everything else is in `retry`.
        let mut tries = self.begin();
        loop {
            let mut api = self.next_member(&mut tries).await?;
            let outcome = {
                let mut hangs = self.watch(&tries);
                let api: &mut Api = &mut api;
                let mut answer = pin!(ask(api));
                poll_fn(|context| match answer.as_mut().poll(context) {
                    Poll::Ready(answer) => Poll::Ready(answer.map_err(Failed::Answer)),
                    Poll::Pending => hangs.as_mut().poll(context).map(Err),
                })
                .await
            };
            let failed = match outcome {
                Ok(response) => {
                    self.answered(response.metadata());
                    return Ok(response.into_inner());
                }
                Err(failed) => failed,
            };
            self.after(&mut tries, failed).await?;
        }
    }
}

/// Whether the member that answered has no majority.
#[must_use]
pub fn lacks_majority(status: &Status) -> bool {
    status.metadata().get(MAJORITY).is_some_and(|majority| majority == MISSING)
}

/// Whether the request that failed with this status has no effect, now or later: the member says so, or
/// there was no connection over which it could be sent.
#[must_use]
pub fn is_without_effect(status: &Status) -> bool {
    Fault::behind(status).is_some()
        || status.metadata().get(EFFECT).is_some_and(|effect| effect == UNCHANGED)
        || is_refused_connection(status)
}

fn is_refused_connection(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (**error).source()).any(|error| {
        let found = error.downcast_ref::<io::Error>();
        found.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    })
}

/// The time after which the same member may accept the request. `None` if it did not refuse it because of its
/// limits for clients.
#[must_use]
pub fn retry_after(status: &Status) -> Option<Duration> {
    let after = status.metadata().get(RETRY_AFTER_MS).filter(|_| status.code() == Code::ResourceExhausted);
    after?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

/// Whether another member, or the same one later, may answer: there is no leader, or the connection
/// broke. A rejection has an error code.
#[must_use]
pub fn is_transient(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable => true,
        Code::Unknown | Code::Internal | Code::Cancelled => {
            status.metadata().get("muster-code").is_none()
                && ["transport", "h2 ", "connection", "broken pipe", "stream", "operation was canceled"]
                    .iter()
                    .any(|word| status.message().contains(word))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ListRequest;
    use crate::channel::listen;
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::service::{InterceptorLayer, Routes};

    #[tokio::test]
    async fn call_that_reaches_a_limit_is_sent_to_the_next_member() {
        let bind = async || {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            (TcpListenerStream::new(listener), address)
        };
        let ((busy, first), (idle, second)) = (bind().await, bind().await);
        let refuse = |_: Request<()>| {
            let mut status = Status::resource_exhausted("too many calls");
            status.metadata_mut().insert(RETRY_AFTER_MS, MetadataValue::from_static("1"));
            Err::<Request<()>, Status>(status)
        };
        let refusing = InterceptorLayer::new(refuse);
        let server = listen(first, None).unwrap().layer(refusing).add_routes(Routes::default());
        tokio::spawn(server.serve_with_incoming(busy));
        // This one has no services, which is an answer too.
        let server = listen(second, None).unwrap().add_routes(Routes::default());
        tokio::spawn(server.serve_with_incoming(idle));
        let mut caller = Caller::new(vec![first.to_string(), second.to_string()], String::new(), None);
        let answer = caller.call(async |api| api.list_workers(ListRequest {}).await).await;
        let is_answered =
            matches!(&answer, Err(CallError::Refused(status)) if status.code() == Code::Unimplemented);
        assert!(is_answered, "{answer:?}");
        assert_eq!(caller.current(), second.to_string());
    }

    #[test]
    fn effect_of_a_failed_request_is_only_excluded_if_a_member_says_so() {
        let mut status = Status::unavailable("no leader");
        assert!(!is_without_effect(&status));
        status.metadata_mut().insert(EFFECT, MetadataValue::from_static(UNCHANGED));
        assert!(is_without_effect(&status));
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert!(is_without_effect(&Status::from_error(Box::new(refused))));
        let cut = io::Error::from(io::ErrorKind::ConnectionReset);
        assert!(!is_without_effect(&Status::from_error(Box::new(cut))));
    }

    #[tokio::test]
    async fn effect_is_excluded_if_no_member_is_reachable() {
        let mut caller = Caller::new(vec!["127.0.0.1:1".to_owned()], String::new(), None);
        let answer = caller.call(async |api| api.list_workers(ListRequest {}).await).await;
        assert!(matches!(answer, Err(CallError::Channel(_))), "{answer:?}");
        assert!(!caller.may_have_effect());
    }
}
