//! Creates all connections and listeners: mutual TLS, limits, keep-alive and timeouts.
//!
//! Connections without TLS are only possible on loopback. A listener on another address without
//! certificates is rejected before the port opens.

use crate::purpose::Purpose;
use crate::tls::{AuthorityHash, CertificateError, Certificates, Dialer, Fault, Usage};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Status};

/// Maximum size of a decoded message, bytes. It fits a log entry or blob of 4 MiB with its
/// envelope.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a member's reply, bytes. Some name each worker, or each rank of many gangs.
pub const REPLY_BYTES_MAX: usize = 256 << 20;
/// The largest frame of an answer, bytes. Each frame costs both sides a system call, so a GiB takes about twice the
/// processor time with the default of 16 KiB. From 128 KiB, a daemon would map new pages for each one.
const FRAME_BYTES: u32 = 112 << 10;
/// Maximum number of concurrent HTTP/2 streams on one connection.
pub const STREAMS_MAX: u32 = 4096;
/// Idle time before a ping, and time limit for its answer. Without it, a broken connection would
/// stay half open.
pub const KEEPALIVE: Duration = Duration::from_secs(5);
/// Time limit for the TLS handshake. Keep-alive begins only after it.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time limit for a connection attempt.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How many bytes may wait for their reader before the sender pauses.
#[derive(Debug, Clone, Copy)]
struct Windows {
    stream: u32,
    /// All streams of the connection together.
    connection: u32,
}

impl Windows {
    const fn prompt(purpose: Purpose) -> Self {
        Self { stream: purpose.window(), connection: 16 << 20 }
    }
}

/// For calls whose answers are read at once. Four answers that are not read would stop all others
/// on the connection.
const PROMPT: Windows = Windows::prompt(Purpose::Calls);
/// For streams whose readers may pause. The window of the connection has room for the windows of
/// all its streams, so no stream waits for the reader of another.
const BULK: Windows = Windows { stream: 256 << 10, connection: STREAMS_MAX * (256 << 10) };
const _: () = assert!(BULK.connection < 1 << 31, "the maximum of HTTP/2");

/// PEM files with the certificates of a process. The paths of the operator's files are empty if
/// there are none. Daemons then only use the certificates that the cluster issues.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// CA that signed the certificates of the peers.
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Whether connections on loopback need TLS too. With a `ca`, they always do.
    pub on_loopback: bool,
    /// The certificate that the cluster issued for this machine, see [`crate::tls::MachineKey`].
    /// The file is missing until then.
    #[serde(skip)]
    pub machine: Option<PathBuf>,
    /// The authority of the cluster that this machine joins.
    #[serde(skip)]
    pub joins: Option<AuthorityHash>,
}

impl Tls {
    /// Whether the operator has set the CA. Members then require a certificate of every client.
    #[must_use]
    pub fn has_ca(&self) -> bool {
        !self.ca.as_os_str().is_empty()
    }

    /// Whether the operator has set a certificate.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        !self.certificate.as_os_str().is_empty()
    }

    /// Whether processes on this machine may connect in clear text.
    #[must_use]
    pub fn is_clear_on_loopback(&self) -> bool {
        !self.has_ca() && !self.on_loopback
    }

    /// The source of the accepted authority, for messages.
    pub(crate) fn authority(&self) -> &Path {
        match &self.machine {
            _ if self.has_ca() => &self.ca,
            _ if self.joins.is_some() => Path::new("the join token"),
            Some(machine) => machine,
            None => &self.ca,
        }
    }

    /// The file with the certificate whose dates are reported.
    pub(crate) fn shown(&self) -> &Path {
        match &self.machine {
            Some(machine) if !self.has_certificate() => machine,
            _ => &self.certificate,
        }
    }
}

/// Why a connection or listener cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    #[error("{address:?} is not an address: write host:port")]
    BadAddress { address: String },
    #[error(
        "refused to listen on {address} without TLS: on other addresses than loopback, anyone could read \
         tokens and run programs"
    )]
    ClearTextBeyondLoopback { address: SocketAddr },
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    #[error("no coordinator answers at {address}{}", reason(.error))]
    Unreachable { address: String, error: tonic::transport::Error },
    /// A coordinator answers, but the certificates of the two machines do not fit.
    #[error("cannot connect to {address}: {fault}")]
    Tls { address: String, fault: Fault },
}

impl ChannelError {
    /// The next step, for people.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::BadAddress { .. } => "for example 127.0.0.1:7070",
            Self::ClearTextBeyondLoopback { .. } => {
                "create a CA with `muster cluster secure`, set tls.ca, tls.certificate and tls.key, or \
                 listen on 127.0.0.1"
            }
            Self::Certificates(error) => error.hint(),
            Self::Tls { fault, .. } => fault.hint(),
            Self::Unreachable { .. } => {
                "start a coordinator there, or correct the address; `muster dev` starts one on this machine"
            }
        }
    }

    /// The reason why there is no connection to `address`.
    fn of(address: &str, error: tonic::transport::Error) -> Self {
        let address = address.to_owned();
        match Fault::behind(&error) {
            Some(fault) => Self::Tls { address, fault },
            None => Self::Unreachable { address, error },
        }
    }
}

/// The original reason, after a colon. Empty if no process listens, which the message itself
/// states.
fn reason(error: &tonic::transport::Error) -> String {
    let mut source = std::error::Error::source(error);
    while let Some(next) = source.and_then(std::error::Error::source) {
        source = Some(next);
    }
    let is_refused = |source: &(dyn std::error::Error + 'static)| {
        let io = source.downcast_ref::<std::io::Error>();
        io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
    };
    match source {
        Some(source) if !is_refused(source) => format!(": {source}"),
        _ => String::new(),
    }
}

/// A channel that connects at the first call, and reconnects as needed.
///
/// # Errors
/// The address or the certificates are invalid. An unreachable peer is no error here.
pub fn dial_lazy(address: &str, tls: Option<&Tls>) -> Result<Channel, ChannelError> {
    dial_lazy_for(Purpose::Calls, address, tls)
}

/// Like [`dial_lazy`], and shows the member what the connection is for.
///
/// # Errors
/// Those of [`dial_lazy`].
pub fn dial_lazy_for(purpose: Purpose, address: &str, tls: Option<&Tls>) -> Result<Channel, ChannelError> {
    Ok(endpoint(address, tls, Windows::prompt(purpose))?.marked(purpose).connect_lazy())
}

/// Like [`dial_lazy`], for streams whose readers may pause, such as logs. Calls that others wait
/// for need a connection of their own.
///
/// # Errors
/// Those of [`dial_lazy`].
pub fn dial_bulk_lazy(address: &str, tls: Option<&Tls>) -> Result<Channel, ChannelError> {
    Ok(endpoint(address, tls, BULK)?.connect_lazy())
}

/// A connected channel.
///
/// # Errors
/// [`ChannelError`], also if the address is unreachable.
pub async fn dial(address: &str, tls: Option<&Tls>) -> Result<Channel, ChannelError> {
    dial_for(Purpose::Calls, address, tls).await
}

/// Like [`dial`], and shows the member what the connection is for.
///
/// # Errors
/// Those of [`dial`].
pub async fn dial_for(purpose: Purpose, address: &str, tls: Option<&Tls>) -> Result<Channel, ChannelError> {
    let dialer = endpoint(address, tls, Windows::prompt(purpose))?.marked(purpose);
    dialer.connect().await.map_err(|error| ChannelError::of(address, error))
}

fn endpoint(address: &str, tls: Option<&Tls>, windows: Windows) -> Result<Dialer, ChannelError> {
    // The dialer adds TLS, so for tonic every address is in clear text.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .ok()
        .filter(|_| {
            address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        })
        .ok_or_else(|| ChannelError::BadAddress { address: address.to_owned() })?
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .max_frame_size(FRAME_BYTES)
        .initial_stream_window_size(windows.stream)
        .initial_connection_window_size(windows.connection);
    // Other files may be created later, and are not needed on loopback.
    if let Some(tls) = tls.filter(|tls| tls.has_ca()) {
        Certificates::of(tls)?;
    }
    Ok(Dialer::new(endpoint, address, tls))
}

/// A server with the limits above. With certificates, it must get its connections from
/// [`crate::tls::accept()`]. Those that the cluster issues may be created after this call.
///
/// # Errors
/// The address is not loopback and there are no certificates, or other machines would reject those
/// of the operator.
pub fn listen(address: SocketAddr, tls: Option<&Tls>) -> Result<Server, ChannelError> {
    let server = Server::builder()
        .tcp_nodelay(true)
        .max_concurrent_streams(STREAMS_MAX)
        // A member that was slow finds many calls that another one has given up. By default, 20 of them close
        // the connection, with all other calls on it. They take no more memory than open streams.
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .initial_stream_window_size(PROMPT.stream)
        .initial_connection_window_size(PROMPT.connection);
    match tls {
        None if !address.ip().is_loopback() => Err(ChannelError::ClearTextBeyondLoopback { address }),
        None => Ok(server),
        Some(tls) => {
            if tls.has_certificate() {
                Certificates::of(tls)?.check(Usage::Member)?;
            }
            Ok(server)
        }
    }
}

/// Adds the bearer token to every call. Copies share the token, which can be replaced.
#[derive(Clone)]
pub struct Bearer(Arc<RwLock<Option<MetadataValue<Ascii>>>>);

impl Bearer {
    /// Creates the interceptor. If the token is empty or unprintable, none is sent, and the peer
    /// rejects the call.
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self(Arc::new(RwLock::new(header(token))))
    }

    /// Replaces the token for all later calls, also for those with copies.
    pub fn replace(&self, token: &str) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = header(token);
    }
}

impl From<&str> for Bearer {
    fn from(token: &str) -> Self {
        Self::new(token)
    }
}

/// The value of the `Authorization` header.
fn header(token: &str) -> Option<MetadataValue<Ascii>> {
    (!token.is_empty()).then(|| format!("Bearer {token}").parse().ok()).flatten()
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let value = self.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(value) = value {
            request.metadata_mut().insert("authorization", value);
        }
        Ok(request)
    }
}

/// The bearer token of a call. `None` if it has none.
#[must_use]
pub fn bearer_of<T>(request: &Request<T>) -> Option<&str> {
    request.metadata().get("authorization")?.to_str().ok()?.strip_prefix("Bearer ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_without_tls_is_limited_to_loopback() {
        assert!(listen("127.0.0.1:7070".parse().unwrap(), None).is_ok());
        assert!(listen("[::1]:7070".parse().unwrap(), None).is_ok());
        let refused = listen("0.0.0.0:7070".parse().unwrap(), None).err().unwrap();
        assert!(refused.to_string().contains("0.0.0.0:7070 without TLS"), "{refused}");
    }

    #[tokio::test]
    async fn connection_outlives_the_calls_that_were_given_up_while_the_server_was_slow() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        const HEADERS: u8 = 1;
        const RESET: u8 = 3;
        const SETTINGS: u8 = 4;
        const PING: u8 = 6;
        const GO_AWAY: u8 = 7;
        let frame = |kind: u8, flags: u8, stream: u32, body: &[u8]| {
            [&[0, 0, u8::try_from(body.len()).unwrap(), kind, flags], &stream.to_be_bytes()[..], body]
                .concat()
        };
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        sent.extend(frame(SETTINGS, 0, 0, &[]));
        for stream in (1..200).step_by(2) {
            // `POST /` from the static table of HPACK, and the code for a cancelled stream.
            sent.extend(frame(HEADERS, 4, stream, b"\x83\x86\x84"));
            sent.extend(frame(RESET, 0, stream, &[0, 0, 0, 8]));
        }
        sent.extend(frame(PING, 0, 0, &[0; 8]));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        client.write_all(&sent).await.unwrap();

        let server = listen(address, None).unwrap().add_routes(tonic::service::Routes::default());
        tokio::spawn(server.serve_with_incoming(tonic::transport::server::TcpIncoming::from(listener)));
        let mut head = [0; 9];
        while head[3] != PING {
            client.read_exact(&mut head).await.unwrap();
            assert_ne!(head[3], GO_AWAY);
            client.read_exact(&mut vec![0; usize::from(head[2])]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn invalid_address_and_unreachable_port_are_named() {
        for bad in ["", "x", "host", "host:", ":1", "a b:1"] {
            assert!(matches!(dial_lazy(bad, None), Err(ChannelError::BadAddress { .. })), "{bad}");
        }
        let error = dial("127.0.0.1:1", None).await.err().unwrap();
        let message = error.to_string();
        assert!(message.starts_with("no coordinator answers at 127.0.0.1:1"), "{message}");
        assert!(!message.contains("transport error"), "{message}");
    }
}
