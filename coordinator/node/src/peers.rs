//! Calls to other members, with one lazy connection for each address and [`Lane`].

use muster_proto::channel::{
    Bearer, ChannelError, MESSAGE_BYTES_MAX, REPLY_BYTES_MAX, Tls, dial_bulk_lazy, dial_lazy,
};
use muster_proto::member::member_api_client::MemberApiClient;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::runtime::Handle;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

/// A client for calls to another member.
pub type Peer = MemberApiClient<InterceptedService<Channel, Bearer>>;

/// What a connection is for. The calls on one connection wait for each other: for its bandwidth,
/// and for the readers of its answers. Raft has its own connections, see [`muster_raft::network`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Short calls, for example proposals.
    Calls,
    /// Worker sessions, which renew leases.
    Sessions,
    /// Logs and other long answers. Their readers may pause.
    Bulk,
}

/// Connections by address and purpose. Cloning it is cheap.
#[derive(Clone)]
pub struct Peers {
    bearer: Bearer,
    tls: Option<Tls>,
    channels: Arc<Mutex<HashMap<(String, Lane), Channel>>>,
    /// Runs the connections, also those that a thread for sessions needs first.
    runtime: Option<Handle>,
}

impl Peers {
    /// Creates a collection without channels. `bearer` has the member token.
    #[must_use]
    pub fn new(bearer: Bearer, tls: Option<Tls>) -> Self {
        Self { bearer, tls, channels: Arc::default(), runtime: Handle::try_current().ok() }
    }

    /// A client for short calls to the member at `address`.
    ///
    /// # Errors
    /// The address or the certificates are invalid.
    pub fn at(&self, address: &str) -> Result<Peer, ChannelError> {
        self.on(Lane::Calls, address)
    }

    /// Like [`Peers::at`], on the connection for this purpose.
    ///
    /// # Errors
    /// Those of [`Peers::at`].
    pub fn on(&self, lane: Lane, address: &str) -> Result<Peer, ChannelError> {
        Ok(client(self.channel(lane, address)?, self.bearer.clone()))
    }

    /// Like [`Peers::at`], with the caller's own token.
    ///
    /// # Errors
    /// Those of [`Peers::at`].
    pub fn with(&self, address: &str, bearer: Bearer) -> Result<Peer, ChannelError> {
        Ok(client(self.channel(Lane::Calls, address)?, bearer))
    }

    /// What a connection of its own to another member needs.
    #[must_use]
    pub fn credentials(&self) -> (Bearer, Option<Tls>) {
        (self.bearer.clone(), self.tls.clone())
    }

    fn channel(&self, lane: Lane, address: &str) -> Result<Channel, ChannelError> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), lane);
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        let _entered = self.runtime.as_ref().map(Handle::enter);
        let channel = match lane {
            Lane::Calls | Lane::Sessions => dial_lazy(address, self.tls.as_ref())?,
            Lane::Bulk => dial_bulk_lazy(address, self.tls.as_ref())?,
        };
        channels.insert(key, channel.clone());
        Ok(channel)
    }
}

fn client(channel: Channel, bearer: Bearer) -> Peer {
    MemberApiClient::with_interceptor(channel, bearer)
        .max_decoding_message_size(REPLY_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The current leader, as far as this member knows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    pub term: u64,
    /// ID and address of the leader. `None` if unknown.
    pub leader: Option<(u64, String)>,
    /// Whether this member leads and has applied the first entry of its term. Only then may it send
    /// instructions.
    pub is_ready: bool,
}
