//! Starts the local checkpoints of a worker: its port for other workers, and its calls to members.

use crate::config::WorkerConfig;
use futures::FutureExt;
use muster_blobs::Store;
use muster_checkpoints::Savers;
use muster_checkpoints::local::{Ask, PeerKey, Shelf};
use muster_model::training::copies::{Answer, PeerPort};
use muster_model::workers::worker::WorkerSpec;
use muster_proto::channel::{Bearer, MESSAGE_BYTES_MAX};
use muster_proto::convert::{pack, unpack};
use muster_proto::supervise;
use muster_proto::worker::CopiesRequest;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

/// After this time a question is repeated, over the connection that the session has then.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The port of a worker that has not registered yet.
pub(crate) struct Port {
    key: PeerKey,
    socket: Option<TcpSocket>,
    data_dir: PathBuf,
}

impl Port {
    /// Reserves the port and adds it to `spec`. Without a port, commits wait for the store.
    pub(crate) fn open(config: &WorkerConfig, spec: &mut WorkerSpec) -> Option<Self> {
        let key = PeerKey::generate().ok()?;
        let socket = if config.peer_port == Some(0) { None } else { bind(&spec.address, config) };
        let address = socket.as_ref().and_then(|socket| socket.local_addr().ok());
        spec.peer_port =
            address.map(|it| Box::new(PeerPort { port: it.port(), certificate: key.certificate() }));
        Some(Self { key, socket, data_dir: config.data_dir.clone() })
    }

    /// Serves other workers and uploads copies until the result is dropped.
    pub(crate) fn start(
        self,
        savers: &Savers,
        store: Store,
        connection: watch::Receiver<Option<Channel>>,
        bearer: Bearer,
    ) -> Vec<AbortOnDropHandle<()>> {
        let member: Ask = Box::new(move |question| {
            let request = CopiesRequest { question: pack(question) };
            let channel = connection.borrow().clone();
            ask(channel, bearer.clone(), request).boxed()
        });
        let shelf = Arc::new(Shelf::new(&self.data_dir, store, self.key, member));
        let _ = savers.shelf.set(shelf.clone());
        let server = self
            .socket
            .map(|socket| supervise::spawn_vital("checkpoint_server", serve(shelf.clone(), socket)));
        server
            .into_iter()
            .chain([supervise::spawn_restarting("checkpoint_copies", shelf, Shelf::tend)])
            .map(AbortOnDropHandle::new)
            .collect()
    }
}

/// A cluster whose jobs have no local checkpoints has no open port on its workers.
async fn serve(shelf: Arc<Shelf>, socket: TcpSocket) {
    shelf.needed.notified().await;
    match socket.listen(1024) {
        Ok(listener) => shelf.serve(listener).await,
        Err(error) => {
            tracing::warn!(%error, "cannot listen on worker.peer_port; other workers hold the copies")
        }
    }
}

/// Binds all addresses if the worker's address is a name or is translated.
fn bind(address: &str, config: &WorkerConfig) -> Option<TcpSocket> {
    let (port, all) = (config.peer_port.unwrap_or(0), IpAddr::from(Ipv4Addr::UNSPECIFIED));
    let on = |ip: IpAddr| {
        let socket = if ip.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(port != 0)?;
        socket.bind((ip, port).into()).map(|()| socket)
    };
    let bound = on(address.parse().unwrap_or(all)).or_else(|_| on(all));
    if let Err(error) = &bound {
        tracing::warn!(port, %error, "cannot open worker.peer_port; local checkpoints wait for the store");
    }
    bound.ok()
}

async fn ask(channel: Option<Channel>, bearer: Bearer, request: CopiesRequest) -> Option<Answer> {
    let mut member =
        WorkerApiClient::with_interceptor(channel?, bearer).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let reply = tokio::time::timeout(ANSWER_WITHIN, member.copies(request)).await.ok()?.ok()?;
    unpack(&reply.into_inner().answer).ok()
}
