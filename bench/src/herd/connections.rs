//! The connections of simulated workers. A real worker gives a session up by closing its own connection. On a
//! shared one, that would be the reset of a stream, and both sides of HTTP/2 close a connection with too many of
//! those: the server if it has not accepted the streams yet, the client if messages still arrive for them.

use futures::future::BoxFuture;
use muster_proto::channel::{STREAMS_MAX, Tls, dial_lazy_for};
use muster_proto::purpose::Purpose;
use muster_proto::worker::Register;
use muster_worker::session::{Session, SessionError, open, open_over};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

/// How long a stream that was given up may stay open.
const LINGER: Duration = Duration::from_secs(30);
/// Maximum number of workers of a connection. The other streams are for sessions that were given up.
pub const WORKERS_MAX: u32 = STREAMS_MAX * 5 / 6;

pub type Opening = BoxFuture<'static, Result<Session, SessionError>>;

/// One try to open a session.
pub struct Registration {
    pub member: String,
    pub token: String,
    pub register: Register,
    pub patience: Duration,
}

/// How workers connect.
pub enum Connections {
    /// Each session has its own connection, as in production.
    Own(Option<Tls>),
    /// Sessions to the same member share one connection.
    Shared(HashMap<String, Arc<SharedConnection>>),
}

impl Connections {
    /// Opens one connection to each member.
    ///
    /// # Errors
    /// The certificates are invalid.
    pub fn shared(addresses: &[String], tls: Option<&Tls>) -> anyhow::Result<Self> {
        let mut all = HashMap::new();
        for address in addresses {
            let channel = dial_lazy_for(Purpose::SharedSessions, address, tls)?;
            let connection = SharedConnection { channel, accepted_before: Mutex::new(Instant::now()) };
            all.insert(address.clone(), Arc::new(connection));
        }
        Ok(Self::Shared(all))
    }

    pub fn open(&self, asked: Registration) -> Opening {
        match self {
            Self::Own(tls) => {
                Box::pin(open(asked.member, asked.token, tls.clone(), asked.register, asked.patience))
            }
            Self::Shared(all) => match all.get(&asked.member) {
                Some(connection) => Box::pin(Arc::clone(connection).open(asked)),
                None => Box::pin(std::future::ready(Err(SessionError::Ended))),
            },
        }
    }

    pub fn close(&self, session: Session) {
        if matches!(self, Self::Shared(_)) {
            close_without_reset(session);
        }
    }
}

/// The connection of many workers to one member.
pub struct SharedConnection {
    channel: Channel,
    /// The member has accepted all streams that began before this time.
    accepted_before: Mutex<Instant>,
}

impl SharedConnection {
    async fn open(self: Arc<Self>, asked: Registration) -> Result<Session, SessionError> {
        let Registration { member, token, register, patience } = asked;
        let channel = self.channel.clone();
        let mut opening: Opening =
            Box::pin(async move { open_over(channel, member, &token, register, patience + LINGER).await });
        let answer = timeout(patience, &mut opening).await;
        let Ok(opened) = answer else {
            tokio::spawn(self.abandon(opening));
            return Err(SessionError::Silent);
        };
        opened
    }

    /// Cancels a registration as soon as the member has accepted its stream.
    async fn abandon(self: Arc<Self>, opening: Opening) {
        let mut accepted = pin!(self.until_accepted(Instant::now()));
        let opened = tokio::select! {
            opened = opening => opened,
            () = &mut accepted => return,
        };
        if let Ok(session) = opened {
            close_without_reset(session);
        }
        // A cancelled probe would be a reset too.
        accepted.await;
    }

    /// A member accepts streams in their order, so the answer to a later call is the proof for all before it.
    async fn until_accepted(&self, began: Instant) {
        let mut accepted_before = self.accepted_before.lock().await;
        if *accepted_before < began {
            let asked_at = Instant::now();
            // Without an answer, the connection is lost anyway.
            let _ = timeout(LINGER, probe(self.channel.clone())).await;
            *accepted_before = asked_at;
        }
    }
}

/// Makes the cheapest call. A refusal is an answer too.
async fn probe(channel: Channel) {
    let mut grpc = Grpc::new(channel);
    let is_ready = grpc.ready().await.is_ok();
    if is_ready {
        // A string has the encoding of a `HealthCheckRequest`.
        let codec: ProstCodec<String, ()> = ProstCodec::default();
        let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
        let _ = grpc.unary(Request::new("liveness".to_owned()), path, codec).await;
    }
}

/// Ends the worker's half of the stream, and discards messages until the member ends the other.
fn close_without_reset(session: Session) {
    let mut incoming = session.incoming;
    tokio::spawn(timeout(LINGER, async move { while let Ok(Some(_)) = incoming.message().await {} }));
}
