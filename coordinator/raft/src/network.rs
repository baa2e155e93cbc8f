//! The client side of openraft's network over gRPC. Each peer and purpose has its own lazy channel,
//! so that neither a snapshot (`send_snapshot.rs`) nor a large append delays a heartbeat.
//!
//! An append is one bidirectional stream with many requests in flight. Every message contains the
//! cluster and the receiving member.

use muster_format::stored::WriteError;
use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::closable::closable;
use crate::commits::{Joined, Urgency};
use crate::comparison::{Comparisons, Verdict};
use crate::layout::{self, Encoded};
use crate::machine::Answer;
use crate::purge::CatchingUp;
use crate::send_snapshot::{NotSent, Outgoing};
use crate::types::{SnapshotMeta, Tokio, Types, Vote};
use futures::{Stream, StreamExt, stream};
use muster_proto::channel::{Bearer, MESSAGE_BYTES_MAX, Tls, dial_lazy};
use muster_proto::raft::raft_client::RaftClient;
use muster_proto::raft::{
    ConfirmRequest, CopyStateRequest, FingerprintReply, FingerprintRequest, RaftMessage, ReadIndexRequest,
    SnapshotPart,
};
use muster_storage::{Checkpoint, Disk, NEWEST, RocksDisk};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// Timeout of an append stream that has unanswered requests and receives no reply. It is far longer
/// than a slow fsync, because heartbeats detect failures, not this timeout.
const APPEND_STALL: Duration = Duration::from_secs(2);

/// Time between an append stream that could not be opened and the next one. openraft's own backoff
/// delays only the requests in a stream, and nothing reads those of a refused connection.
const REOPEN_AFTER: Duration = Duration::from_millis(50);

/// Timeout of a call for a read (the leader's read index, a follower's term).
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows the cluster's ID in the messages of a member that refuses earlier releases. Their members then reject
/// the messages, and get no entries or snapshots that they would take for damage.
pub(crate) const UPGRADED: &str = " (upgraded)";

type C<A> = Types<A, Tokio>;
pub(crate) type Client = RaftClient<InterceptedService<Channel, Bearer>>;

/// The identity and credentials of the calling member.
#[derive(Clone)]
pub struct Caller {
    /// The cluster's ID.
    pub cluster: String,
    /// The calling member.
    pub member: u64,
    /// The cluster's secret, sent with every call.
    pub bearer: Bearer,
    /// Certificates, required beyond loopback.
    pub tls: Option<Tls>,
    /// Connections for reads, by address. They are separate from those of the log, so that no large
    /// append delays a read.
    reads: Arc<Mutex<BTreeMap<String, Client>>>,
    /// The members to which this one sends snapshots.
    pub(crate) catching_up: Arc<CatchingUp>,
    /// Whether followers learn of commits at once.
    pub(crate) urgency: Arc<Urgency>,
    comparisons: watch::Receiver<Comparisons>,
    /// Whether members of earlier releases are refused, in both directions.
    pub(crate) is_newest: Arc<AtomicBool>,
    /// Runs the connections, also those that a thread for sessions needs first.
    runtime: Option<Handle>,
}

impl Caller {
    /// Creates a caller without connections.
    #[must_use]
    pub fn new(
        cluster: String,
        member: u64,
        bearer: Bearer,
        tls: Option<Tls>,
        comparisons: watch::Receiver<Comparisons>,
    ) -> Self {
        Self {
            cluster,
            member,
            bearer,
            tls,
            reads: Arc::default(),
            catching_up: Arc::default(),
            urgency: Arc::default(),
            comparisons,
            is_newest: Arc::default(),
            runtime: Handle::try_current().ok(),
        }
    }

    fn client(&self, address: &str) -> Result<Client, String> {
        let _entered = self.runtime.as_ref().map(Handle::enter);
        let channel = dial_lazy(address, self.tls.as_ref()).map_err(|error| error.to_string())?;
        Ok(RaftClient::with_interceptor(channel, self.bearer.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// The cluster's ID, as entries, votes and snapshots have it.
    fn cluster_id(&self) -> String {
        let suffix = if self.is_newest.load(Ordering::Relaxed) { UPGRADED } else { "" };
        [&self.cluster, suffix].concat()
    }

    fn message<T: Encoded>(&self, to: u64, value: &T) -> Result<RaftMessage, WriteError> {
        let payload = layout::encode(value)?.into();
        Ok(RaftMessage { cluster_id: self.cluster_id(), member: self.member, payload, to, format: NEWEST })
    }

    /// The cached connection to `address`. It reconnects by itself.
    fn reader(&self, address: &str) -> Result<Client, Status> {
        let mut kept = self.reads.lock();
        if let Some(client) = kept.get(address) {
            return Ok(client.clone());
        }
        let client = self.client(address).map_err(Status::unavailable)?;
        kept.insert(address.to_owned(), client.clone());
        Ok(client)
    }

    /// The read index of the leader at `address`.
    ///
    /// # Errors
    /// The peer rejects the call or is unreachable.
    pub async fn read_index(&self, address: &str) -> Result<u64, Status> {
        let mut client = self.reader(address)?;
        let call = client.read_index(ReadIndexRequest { cluster_id: self.cluster.clone() });
        match tokio::time::timeout(READ_TIMEOUT, call).await {
            Ok(reply) => Ok(reply?.into_inner().index),
            Err(_) => Err(Status::deadline_exceeded("the leader did not answer in time")),
        }
    }

    /// The current term of member `to` at `address`.
    ///
    /// # Errors
    /// The peer rejects the call or is unreachable.
    pub async fn term_of(&self, to: u64, address: &str) -> Result<u64, Status> {
        let mut client = self.reader(address)?;
        let call = client.confirm(ConfirmRequest { cluster_id: self.cluster.clone(), to });
        match tokio::time::timeout(READ_TIMEOUT, call).await {
            Ok(reply) => Ok(reply?.into_inner().term),
            Err(_) => Err(Status::deadline_exceeded("the member did not answer in time")),
        }
    }

    /// The fingerprint of member `to` after the entry at `index`.
    pub(crate) async fn fingerprint(
        &self,
        to: u64,
        address: &str,
        index: u64,
    ) -> Result<FingerprintReply, Status> {
        let mut client = self.reader(address)?;
        let call = client.fingerprint(FingerprintRequest { cluster_id: self.cluster.clone(), to, index });
        match tokio::time::timeout(READ_TIMEOUT, call).await {
            Ok(reply) => Ok(reply?.into_inner()),
            Err(_) => Err(Status::deadline_exceeded("the member did not answer in time")),
        }
    }

    /// The parts of a new copy of the state of member `to`, on a connection of their own.
    pub(crate) async fn copy_state(&self, to: u64, address: &str) -> Result<Streaming<SnapshotPart>, Status> {
        let mut client = self.client(address).map_err(Status::unavailable)?;
        let request = CopyStateRequest { cluster_id: self.cluster.clone(), to, from: self.member };
        Ok(client.copy_state(request).await?.into_inner())
    }
}

/// Creates a [`Peer`] for each member.
pub struct Network(pub Arc<Caller>);

impl<A: Answer> RaftNetworkFactory<C<A>> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        let client = self.0.client(&node.addr);
        if let Err(reason) = &client {
            tracing::error!(
                member = target,
                address = node.addr,
                reason,
                "cannot connect to a member; check its address"
            );
        }
        Peer {
            target,
            address: node.addr.clone(),
            caller: self.0.clone(),
            client: client.ok(),
            reopens: None,
        }
    }
}

/// The connection to another member.
pub struct Peer {
    target: u64,
    address: String,
    caller: Arc<Caller>,
    /// `None` while the certificates cannot be read, for example because they are being replaced.
    client: Option<Client>,
    /// The earliest time of the next append stream, unless the last one was opened.
    reopens: Option<Instant>,
}

fn failed<A: Answer>(status: &Status) -> RPCError<C<A>> {
    match status.code() {
        // openraft waits before it contacts an unreachable member again.
        Code::Unavailable | Code::Unauthenticated | Code::PermissionDenied | Code::FailedPrecondition => {
            RPCError::Unreachable(Unreachable::from_string(status))
        }
        _ => RPCError::Network(NetworkError::from_string(status)),
    }
}

fn has_no_entries<A: Answer>(request: &AppendEntriesRequest<C<A>>) -> bool {
    request.entries.is_empty()
}

fn garbled<A: Answer>(error: &(impl Error + 'static)) -> RPCError<C<A>> {
    RPCError::Network(NetworkError::new(error))
}

impl Peer {
    /// The connection. openraft keeps a peer for a whole term, so a missing connection is created
    /// here.
    fn client<A: Answer>(&mut self) -> Result<Client, RPCError<C<A>>> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let client = self.caller.client(&self.address);
        let client = client.map_err(|reason| RPCError::Unreachable(Unreachable::from_string(reason)))?;
        self.client = Some(client.clone());
        Ok(client)
    }

    fn timeout<A: Answer>(&self, action: RPCTypes, timeout: Duration) -> RPCError<C<A>> {
        RPCError::Timeout(Timeout { action, id: self.caller.member, target: self.target, timeout })
    }

    async fn call<A: Answer, Q: Encoded, P: Encoded, F>(
        &mut self,
        request: &Q,
        action: RPCTypes,
        option: RPCOption,
        call: impl FnOnce(Client, RaftMessage) -> F,
    ) -> Result<P, RPCError<C<A>>>
    where
        F: Future<Output = Result<tonic::Response<RaftMessage>, Status>>,
    {
        let message = self.caller.message(self.target, request).map_err(|error| garbled(&error))?;
        let limit = option.hard_ttl();
        match tokio::time::timeout(limit, call(self.client()?, message)).await {
            Ok(Ok(reply)) => layout::decode(&reply.into_inner().payload).map_err(|error| garbled(&error)),
            Ok(Err(status)) => Err(failed(&status)),
            Err(_) => Err(self.timeout(action, limit)),
        }
    }
}

impl<A: Answer> RaftNetworkV2<C<A>> for Peer {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C<A>>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C<A>>, RPCError<C<A>>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let mut replies =
            RaftNetworkV2::<C<A>>::stream_append(self, Box::pin(stream::iter([request])), option).await?;
        match replies.next().await {
            Some(Ok(Ok(matched))) if matched == last => Ok(AppendEntriesResponse::Success),
            Some(Ok(Ok(matched))) => Ok(AppendEntriesResponse::PartialSuccess(matched)),
            Some(Ok(Err(openraft::raft::StreamAppendError::Conflict(_)))) => {
                Ok(AppendEntriesResponse::Conflict)
            }
            Some(Ok(Err(openraft::raft::StreamAppendError::HigherVote(vote)))) => {
                Ok(AppendEntriesResponse::HigherVote(vote))
            }
            Some(Err(error)) => Err(error),
            None => {
                Err(RPCError::Network(NetworkError::from_string("the append stream ended without a reply")))
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<C<A>>, RPCError<C<A>>>>, RPCError<C<A>>>>
    where
        S: Stream<Item = AppendEntriesRequest<C<A>>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if let Some(at) = self.reopens.filter(|at| *at > Instant::now()) {
                tokio::time::sleep_until(at).await;
            }
            self.reopens = Some(Instant::now() + REOPEN_AFTER);
            let mut client = self.client::<A>()?;
            let sent = Arc::new(AtomicU64::new(0));
            let counted = sent.clone();
            let (caller, target) = (self.caller.clone(), self.target);
            // When openraft gives this stream up, its next one can begin at once.
            let (input, closer) = closable(input);
            let input = Joined::new(input, has_no_entries::<A>, caller.urgency.clone());
            // A request that cannot be encoded ends the stream. The leader then starts a new one.
            let requests = input
                .map(move |request| {
                    caller
                        .message(target, &request)
                        .inspect_err(|error| tracing::error!(%error, "cannot encode log entries"))
                        .ok()
                })
                .take_while(|message| std::future::ready(message.is_some()))
                .filter_map(std::future::ready)
                .inspect(move |_| {
                    counted.fetch_add(1, Ordering::Relaxed);
                });
            let limit = option.hard_ttl().max(APPEND_STALL);
            let replies = match tokio::time::timeout(limit, client.append(requests)).await {
                Ok(Ok(replies)) => replies.into_inner(),
                Ok(Err(status)) => return Err(failed(&status)),
                Err(_) => return Err(self.timeout(RPCTypes::AppendEntries, limit)),
            };
            self.reopens = None;
            let peer: &'s Peer = self;
            let replies = stream::unfold(Some((replies, 0u64, closer)), move |state| {
                let sent = sent.clone();
                async move {
                    let (mut replies, mut received, closer) = state?;
                    loop {
                        let before = sent.load(Ordering::Relaxed);
                        match tokio::time::timeout(APPEND_STALL, replies.message()).await {
                            Ok(Ok(Some(message))) => {
                                received += 1;
                                let result =
                                    layout::decode(&message.payload).map_err(|error| garbled(&error));
                                let next = result.is_ok().then_some((replies, received, closer));
                                return Some((result, next));
                            }
                            // A member that stops Raft while its process lives ends the stream
                            // without an error. Without an error here, openraft would assume that
                            // the sent entries were accepted, and would keep the log for this
                            // member.
                            Ok(Ok(None)) if sent.load(Ordering::Relaxed) > received => {
                                let reason = "the append stream ended before all requests were answered";
                                let error = RPCError::Unreachable(Unreachable::from_string(reason));
                                return Some((Err(error), None));
                            }
                            Ok(Ok(None)) => return None,
                            Ok(Err(status)) => return Some((Err(failed(&status)), None)),
                            // An idle stream is valid. A timeout is an error only if requests were
                            // sent before this wait and have no reply.
                            Err(_) if before > received => {
                                return Some((
                                    Err(peer.timeout(RPCTypes::AppendEntries, APPEND_STALL)),
                                    None,
                                ));
                            }
                            Err(_) => {}
                        }
                    }
                }
            });
            let replies: BoxStream<'s, _> = Box::pin(replies);
            Ok(replies)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C<A>>,
        option: RPCOption,
    ) -> Result<VoteResponse<C<A>>, RPCError<C<A>>> {
        self.call(&request, RPCTypes::Vote, option, async |mut client: Client, message| {
            client.vote(message).await
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C<A>>,
        option: RPCOption,
    ) -> Result<VoteResponse<C<A>>, RPCError<C<A>>> {
        self.call(&request, RPCTypes::Vote, option, async |mut client: Client, message| {
            client.pre_vote(message).await
        })
        .await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C<A>>,
        option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<C<A>>, RPCError<C<A>>> {
        self.call(&request, RPCTypes::TransferLeader, option, async |mut client: Client, message| {
            client.transfer_leader(message).await
        })
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<C<A>, Checkpoint>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C<A>>, StreamingError<C<A>>> {
        if self.caller.comparisons.borrow().verdict == Verdict::Differs {
            let reason = "the state of this member differs from that of the majority";
            return Err(StreamingError::Unreachable(Unreachable::from_string(reason)));
        }
        let client = self.client::<A>().map_err(StreamingError::from)?;
        let end = snapshot.meta.last_log_id.map_or(0, |last| last.index);
        let head: (Vote, SnapshotMeta) = (vote, snapshot.meta);
        let head =
            layout::encode(&head).map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let cluster = self.caller.cluster_id();
        let to = self.target;
        let files = snapshot.snapshot;
        let copy = files.clone();
        let outgoing = Outgoing { cluster, to, head: head.into(), files };
        self.caller.catching_up.begin(to, end);
        let sent = outgoing.send(client, cancel).await;
        if sent.is_err() {
            self.caller.catching_up.give_up(to);
        }
        match sent {
            Ok(reply) => layout::decode::<Vote>(&reply.payload)
                .map(SnapshotResponse::new)
                .map_err(|error| StreamingError::Network(NetworkError::new(&error))),
            Err(NotSent::Closed(closed)) => Err(StreamingError::Closed(closed)),
            Err(NotSent::Stalled(silence)) => {
                Err(self.timeout::<A>(RPCTypes::InstallSnapshot, silence).into())
            }
            Err(NotSent::Failed(status)) => {
                if status.code() == Code::DataLoss {
                    tracing::error!(
                        member = to,
                        reason = status.message(),
                        "the member rejected a damaged snapshot; checking the data of this member"
                    );
                    look_for_damage(copy);
                }
                Err(failed::<A>(&status).into())
            }
        }
    }
}

/// Checks the sent copy after the receiver reported damage. The log then shows whether this
/// member's own state is damaged.
fn look_for_damage(copy: Checkpoint) {
    tokio::task::spawn_blocking(move || {
        if let Err(error) = RocksDisk::scan_snapshot(&copy, &[], &mut |_, _| {}) {
            tracing::error!(
                %error,
                "the state of this member is damaged; restart the member, which repairs it or reports the \
                next step"
            );
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn appends_to_a_dead_member_are_paced() {
        // Nothing listens on a socket that is only bound.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let caller = Arc::new(Caller::new(
            "cluster".to_owned(),
            1,
            Bearer::new("token"),
            None,
            watch::Sender::default().subscribe(),
        ));
        let mut peer = Peer { target: 2, address, caller, client: None, reopens: None };
        let began = Instant::now();
        for _ in 0..3 {
            let input = stream::empty::<AppendEntriesRequest<C<u64>>>();
            let option = RPCOption::new(APPEND_STALL);
            let opened = RaftNetworkV2::<C<u64>>::stream_append(&mut peer, input, option).await;
            assert!(opened.is_err());
        }
        assert!(began.elapsed() >= REOPEN_AFTER * 2);
    }
}
