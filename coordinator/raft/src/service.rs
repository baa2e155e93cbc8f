//! The gRPC service for other members. It checks the secret, the cluster and the receiving member,
//! decodes the message and passes it to openraft.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::comparison::Verdict;
use crate::layout::{self, Encoded};
use crate::machine::Machine;
use crate::network::UPGRADED;
use crate::node::{Node, ReadError};
use crate::secret::PeerSecret;
use crate::send_snapshot::Outgoing;
use crate::snapshot::{ReceiveError, Receiver};
use crate::state_machine::{StateMachine, check_copy};
use crate::types::{SnapshotMeta, Tokio, Types, Vote};
use futures::{Stream, StreamExt};
use muster_proto::channel::{MESSAGE_BYTES_MAX, bearer_of};
use muster_proto::raft::raft_server::{Raft as RaftApi, RaftServer};
use muster_proto::raft::snapshot_part::Part as WirePart;
use muster_proto::raft::{
    ConfirmReply, ConfirmRequest, CopyStateRequest, FingerprintReply, FingerprintRequest, RaftMessage,
    ReadIndexReply, ReadIndexRequest, SnapshotPart,
};
use muster_storage::{Checkpoint, NEWEST, RocksDisk};
use openraft::raft::AppendEntriesRequest;
use openraft::{Raft, Snapshot};
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

type C<M> = Types<<M as Machine>::Replies, Tokio>;

/// The time of the last message of a leader.
#[derive(Debug)]
pub struct Heard(Mutex<Instant>);

impl Default for Heard {
    fn default() -> Self {
        Self(Mutex::new(Instant::now()))
    }
}

impl Heard {
    fn now(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Time since that message.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.lock().elapsed()
    }
}

/// Handles calls of other members.
pub struct Service<M: Machine> {
    node: Node<M>,
    raft: Raft<C<M>, StateMachine<M, Tokio, RocksDisk>>,
    disk: Arc<RocksDisk>,
    cluster: String,
    secret: PeerSecret,
    member: u64,
    heard: Arc<Heard>,
}

/// The service in a form that can be added to a server.
pub type Server<M> = RaftServer<Service<M>>;

impl<M: Machine> Service<M> {
    pub(crate) fn server(
        node: Node<M>,
        raft: Raft<C<M>, StateMachine<M, Tokio, RocksDisk>>,
        disk: Arc<RocksDisk>,
        cluster: String,
        secret: PeerSecret,
        member: u64,
        heard: Arc<Heard>,
    ) -> Server<M> {
        let service = Self { node, raft, disk, cluster, secret, member, heard };
        RaftServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match bearer_of(request) {
            Some(secret) if self.secret.accepts(secret) => {}
            _ => return Err(Status::unauthenticated("calls between members need the secret of the cluster")),
        }
        if self.node.stopping().is_cancelled() {
            return Err(Status::unavailable("this member is stopping"));
        }
        Ok(())
    }

    fn decode<T: Encoded>(&self, message: &RaftMessage) -> Result<T, Status> {
        same_cluster(&self.cluster, &message.cluster_id)?;
        meant_for(self.member, message.to)?;
        new_enough(&self.node, message)?;
        layout::decode(&message.payload)
            .map_err(|error| Status::invalid_argument(format!("cannot decode a message: {error}")))
    }

    fn encode<T: Encoded>(&self, value: &T) -> Result<Response<RaftMessage>, Status> {
        message(&self.cluster, self.member, value).map(Response::new)
    }
}

fn same_cluster(mine: &str, theirs: &str) -> Result<(), Status> {
    if mine == theirs.strip_suffix(UPGRADED).unwrap_or(theirs) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("this member belongs to cluster {mine}, the caller to {theirs}")))
}

/// Checks that a message is for this member. An address may have belonged to another member: a
/// machine that lost its directory joins as a new member under the old address. If the new member
/// answered messages for the old one, its vote would count twice, and it would acknowledge entries
/// that it does not have.
fn meant_for(mine: u64, to: u64) -> Result<(), Status> {
    if mine == to {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("this is member {mine}; the message is for member {to}")))
}

/// Checks that the sender can read the data of this member. A leader of an earlier release would decide on a
/// state that its followers do not have.
fn new_enough<M: Machine>(node: &Node<M>, message: &RaftMessage) -> Result<(), Status> {
    if node.admits_format(message.format) {
        return Ok(());
    }
    let member = message.member;
    let own = env!("CARGO_PKG_VERSION");
    Err(Status::failed_precondition(format!(
        "member {member} is too old for this cluster; upgrade it to {own}"
    )))
}

fn message<T: Encoded>(cluster: &str, member: u64, value: &T) -> Result<RaftMessage, Status> {
    let payload = layout::encode(value).map_err(|error| Status::internal(error.to_string()))?.into();
    Ok(RaftMessage { cluster_id: cluster.to_owned(), member, payload, to: 0, format: NEWEST })
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this member stopped: {error}"))
}

impl<M: Machine> RaftApi for Service<M> {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftMessage, Status>> + Send>>;

    type CopyStateStream = Pin<Box<dyn Stream<Item = Result<SnapshotPart, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.admit(&request)?;
        let (cluster, member, heard) = (self.cluster.clone(), self.member, self.heard.clone());
        let node = self.node.clone();
        let requests = request.into_inner().map(move |message| {
            let message = message?;
            same_cluster(&cluster, &message.cluster_id)?;
            meant_for(member, message.to)?;
            new_enough(&node, &message)?;
            heard.now();
            layout::decode::<AppendEntriesRequest<C<M>>>(&message.payload)
                .map_err(|error| Status::invalid_argument(format!("cannot decode log entries: {error}")))
        });
        let requests = requests
            .map(|request: Result<_, Status>| {
                request.inspect_err(|status| tracing::debug!(%status, "a stream of log entries ended")).ok()
            })
            .take_while(|request| std::future::ready(request.is_some()))
            .filter_map(std::future::ready)
            .take_until(self.node.stopping().clone().cancelled_owned());
        let cluster = self.cluster.clone();
        let replies = self.raft.stream_append(requests).map(move |reply| match reply {
            Ok(result) => message(&cluster, member, &result),
            Err(fatal) => Err(stopped(fatal)),
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.admit(&request)?;
        let asked = self.decode(request.get_ref())?;
        self.encode(&self.raft.vote(asked).await.map_err(stopped)?)
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.admit(&request)?;
        let asked = self.decode(request.get_ref())?;
        self.encode(&self.raft.pre_vote(asked).await.map_err(stopped)?)
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.admit(&request)?;
        let asked = self.decode(request.get_ref())?;
        self.encode(&self.raft.handle_transfer_leader(asked).await.map_err(stopped)?)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<RaftMessage>, Status> {
        self.admit(&request)?;
        let (head, snapshot) =
            receive(&self.disk, &self.cluster, self.member, || self.heard.now(), request.into_inner())
                .await?;
        let (vote, meta): (Vote, SnapshotMeta) = layout::decode(&head).map_err(|error| {
            Status::invalid_argument(format!("cannot decode the metadata of a snapshot: {error}"))
        })?;
        let copy = snapshot.clone();
        tokio::task::spawn_blocking(move || check_copy::<M, RocksDisk>(&copy))
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(|error| {
                tracing::error!(
                    %error, snapshot = %meta,
                    "a received snapshot is damaged and is not installed; check the disk of the leader"
                );
                Status::data_loss(format!("the snapshot is damaged: {error}"))
            })?;
        tracing::info!(snapshot = %meta, "received a snapshot");
        let reply =
            self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await.map_err(stopped)?;
        self.encode(&reply.vote)
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexReply>, Status> {
        self.admit(&request)?;
        same_cluster(&self.cluster, &request.get_ref().cluster_id)?;
        self.node.announce_commits();
        match self.node.confirm_leadership().await {
            Ok(index) => Ok(Response::new(ReadIndexReply { index })),
            Err(error @ ReadError::NotLeader { .. }) => Err(Status::failed_precondition(error.to_string())),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn confirm(&self, request: Request<ConfirmRequest>) -> Result<Response<ConfirmReply>, Status> {
        self.admit(&request)?;
        let asked = request.get_ref();
        same_cluster(&self.cluster, &asked.cluster_id)?;
        meant_for(self.member, asked.to)?;
        Ok(Response::new(ConfirmReply { term: self.node.promised_term() }))
    }

    async fn fingerprint(
        &self,
        request: Request<FingerprintRequest>,
    ) -> Result<Response<FingerprintReply>, Status> {
        self.admit(&request)?;
        let asked = request.get_ref();
        same_cluster(&self.cluster, &asked.cluster_id)?;
        meant_for(self.member, asked.to)?;
        let found = self.node.fingerprint_at(asked.index).await;
        found.map(Response::new).ok_or_else(|| Status::not_found("this member has no digest of that entry"))
    }

    async fn copy_state(
        &self,
        request: Request<CopyStateRequest>,
    ) -> Result<Response<Self::CopyStateStream>, Status> {
        self.admit(&request)?;
        let asked = request.get_ref();
        same_cluster(&self.cluster, &asked.cluster_id)?;
        meant_for(self.member, asked.to)?;
        if self.node.verdict() == Verdict::Differs {
            return Err(Status::failed_precondition("the state of this member differs too"));
        }
        let files = self.node.copy_state().await?.files;
        let outgoing =
            Outgoing { cluster: self.cluster.clone(), to: asked.from, head: bytes::Bytes::new(), files };
        Ok(Response::new(Box::pin(outgoing.into_parts().map(Ok))))
    }
}

/// Writes the parts of a copy beside `disk`. Returns its head and its files.
pub(crate) async fn receive(
    disk: &RocksDisk,
    cluster: &str,
    member: u64,
    on_part: impl Fn(),
    mut parts: Streaming<SnapshotPart>,
) -> Result<(bytes::Bytes, Checkpoint), Status> {
    let refused = |error: ReceiveError| Status::data_loss(error.to_string());
    let mut head = None;
    let mut receiver = Receiver::new(disk.staging()?);
    while let Some(part) = parts.message().await? {
        same_cluster(cluster, &part.cluster_id)?;
        meant_for(member, part.to)?;
        match part.part {
            Some(WirePart::Head(bytes)) => head = Some(bytes),
            Some(WirePart::File(file)) => {
                on_part();
                receiver = tokio::task::spawn_blocking(move || receiver.take(file).map(|()| receiver))
                    .await
                    .map_err(|error| Status::internal(error.to_string()))?
                    .map_err(refused)?;
            }
            Some(WirePart::End(end)) => {
                let snapshot = tokio::task::spawn_blocking(move || receiver.finish(end))
                    .await
                    .map_err(|error| Status::internal(error.to_string()))?
                    .map_err(refused)?;
                let head = head.ok_or_else(|| Status::invalid_argument("the snapshot has no metadata"))?;
                return Ok((head, snapshot));
            }
            None => return Err(Status::invalid_argument("a part of the snapshot is empty")),
        }
    }
    Err(refused(ReceiveError::Unfinished))
}
