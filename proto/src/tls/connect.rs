//! The client's side of a connection: TCP, and TLS with the certificates that are current at that
//! moment.
//!
//! tonic can connect with TLS too, but only with the certificates that it got when the channel was
//! created, and its errors do not name the reason.

use super::certificates::Certificates;
use super::fault::Fault;
use super::stream::ClientStream;
use crate::channel::{CONNECT_TIMEOUT, HANDSHAKE, Tls};
use crate::purpose::Purpose;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::{Context, Poll};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};
use tonic::transport::{Channel, Endpoint, Error};

/// An endpoint with the way to connect to it.
pub(crate) struct Dialer {
    endpoint: Endpoint,
    connector: Connector,
}

impl Dialer {
    /// `address` is `host:port`, as in `endpoint`.
    pub fn new(endpoint: Endpoint, address: &str, tls: Option<&Tls>) -> Self {
        let encrypted = tls.filter(|tls| !tls.is_clear_on_loopback());
        let origin = encrypted.and_then(|_| format!("https://{address}").parse::<Uri>().ok());
        let endpoint = match origin {
            Some(origin) => endpoint.origin(origin),
            None => endpoint,
        };
        let connector =
            Connector { address: address.into(), tls: tls.cloned(), logs: false, purpose: Purpose::Calls };
        Self { endpoint, connector }
    }

    /// Names the purpose in each TLS handshake.
    pub fn marked(mut self, purpose: Purpose) -> Self {
        self.connector.purpose = purpose;
        self
    }

    /// A channel that connects at the first call. It logs why a handshake fails, because its calls
    /// fail only with a status.
    pub fn connect_lazy(&self) -> Channel {
        self.endpoint.connect_with_connector_lazy(Connector { logs: true, ..self.connector.clone() })
    }

    /// A connected channel.
    pub async fn connect(&self) -> Result<Channel, Error> {
        self.endpoint.connect_with_connector(self.connector.clone()).await
    }
}

#[derive(Debug, Clone)]
struct Connector {
    address: Arc<str>,
    tls: Option<Tls>,
    logs: bool,
    purpose: Purpose,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<ClientStream>;
    type Error = StdError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, StdError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let opened = connector.open().await;
            if connector.logs && connector.tls.is_some() {
                report(&connector.address, opened.as_ref().err().and_then(|error| Fault::behind(&**error)));
            }
            Ok(TokioIo::new(opened?))
        })
    }
}

impl Connector {
    async fn open(&self) -> Result<ClientStream, StdError> {
        let stream = connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let Some(files) = &self.tls else { return Ok(ClientStream::clear(stream)) };
        if files.is_clear_on_loopback() && stream.peer_addr()?.ip().is_loopback() {
            return Ok(ClientStream::clear(stream));
        }
        let certificates = Certificates::of(files).map_err(Fault::Own)?;
        certificates.check_now().map_err(Fault::Own)?;
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']))?.to_owned();
        let mut config = certificates.client.clone();
        if let Some(mark) = self.purpose.protocol() {
            Arc::make_mut(&mut config).alpn_protocols.push(mark.to_vec());
        }
        let handshake = TlsConnector::from(config).connect(name, stream);
        let authority = certificates.authority();
        match timeout(HANDSHAKE, handshake).await {
            Ok(Ok(stream)) => Ok(ClientStream::encrypted(stream, authority.to_owned())),
            Ok(Err(error)) => Err(match Fault::of(&error, authority, "serverAuth") {
                Some(fault) => fault.into(),
                None => error.into(),
            }),
            Err(_) => Err(late("the TLS handshake took too long").into()),
        }
    }
}

fn late(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Opens a TCP connection to the first address of the host that answers. The time limit is for all
/// of them together, so one unreachable address does not use it up.
async fn connect(address: &str) -> io::Result<TcpStream> {
    let addresses: Vec<_> = match timeout(CONNECT_TIMEOUT, lookup_host(address)).await {
        Ok(found) => found?.collect(),
        Err(_) => return Err(late("the name of the host was not resolved in time")),
    };
    let each = CONNECT_TIMEOUT / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match timeout(each, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failed = error,
            Err(_) => failed = late("no answer in time"),
        }
    }
    Err(failed)
}

/// Logs the fault of an address once, also if several channels connect to it again and again.
fn report(address: &Arc<str>, fault: Option<Fault>) {
    static REPORTED: LazyLock<Mutex<HashMap<Arc<str>, Fault>>> = LazyLock::new(Mutex::default);
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(fault) = fault else {
        reported.remove(address);
        return;
    };
    if reported.get(address) != Some(&fault) {
        tracing::warn!(%address, hint = fault.hint(), "no TLS connection to this address: {fault}");
        reported.insert(address.clone(), fault);
    }
}
