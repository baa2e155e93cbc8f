//! The server's side: accepts connections and finishes their TLS handshakes, so that REST clients
//! may use HTTP/1.1, which the TLS server of tonic does not offer. Processes on the same machine
//! may connect without TLS, unless the certificates of the operator forbid it.

use super::certificates::Certificates;
use super::fault::Fault;
use super::server_stream::{LINGER, ServerStream};
use crate::channel::{HANDSHAKE, Tls};
use crate::connections::{Connections, Occupied};
use crate::purpose::{HANDSHAKE_RECORD, Purpose};
use crate::supervise;
use std::collections::HashMap;
use std::io;
use std::mem::{Discriminant, discriminant};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{timeout, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;

/// Number of finished handshakes that may wait for the server. Further ones wait in their own
/// tasks.
const READY_MAX: usize = 4096;
/// Pause after an error of the listener, for example because too many files are open.
const PAUSE: Duration = Duration::from_millis(50);
/// Minimum time between two log lines about the same machine, and the number of remembered
/// machines.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const REPORTED_MAX: usize = 1024;
/// Up to this number of open connections, sessions stay in the main runtime. They delay nothing there, and
/// another thread would add to the time of each task.
pub const FEW_CONNECTIONS: usize = 64;

/// The connections for one server.
pub type Incoming = ReceiverStream<io::Result<ServerStream>>;
type Ready = mpsc::Sender<io::Result<ServerStream>>;

/// The connections of a listener, by the runtime that has to serve them.
pub struct Accepted {
    pub main: Incoming,
    /// In the order of the runtimes for sessions.
    pub sessions: Vec<Incoming>,
}

/// Accepts connections until the stream is dropped. Without `files`, all are in clear text. Otherwise,
/// each gets the certificates that are current at that moment. Clients with an invalid certificate are
/// rejected. Clients without one are accepted: the services must check the [`Connection`].
///
/// [`Connection`]: super::Connection
pub fn accept(listener: TcpListener, files: Option<Tls>, connections: Connections) -> Incoming {
    accept_on(listener, files, connections, &[]).main
}

/// Like [`accept()`], and spreads the sessions of workers over these runtimes, with their handshakes.
pub fn accept_on(
    listener: TcpListener,
    files: Option<Tls>,
    connections: Connections,
    runtimes: &[Handle],
) -> Accepted {
    let (main, incoming) = mpsc::channel(READY_MAX);
    let mut sessions = Vec::new();
    let mut servers = Vec::new();
    for runtime in runtimes {
        let (ready, incoming) = mpsc::channel(READY_MAX);
        servers.push(SessionServer { runtime: runtime.clone(), ready });
        sessions.push(ReceiverStream::new(incoming));
    }
    let next = AtomicUsize::new(0);
    let acceptor =
        Arc::new(Acceptor { files, connections, reports: Reports::default(), main, servers, next });
    supervise::spawn_vital("listener", async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = acceptor.main.closed() => return,
            };
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            // Without a seat, the connection is closed.
            let Some(seat) = acceptor.connections.enter(from.ip()) else { continue };
            let _ = stream.set_nodelay(true);
            let arrival = Arrival { from, seat, deadline: tokio::time::Instant::now() + HANDSHAKE };
            // Unsupervised: it serves one connection.
            tokio::spawn(acceptor.clone().sort(stream, arrival));
        }
    });
    Accepted { main: ReceiverStream::new(incoming), sessions }
}

struct SessionServer {
    runtime: Handle,
    ready: Ready,
}

/// A connection before its handshake.
struct Arrival {
    from: SocketAddr,
    seat: Occupied,
    deadline: tokio::time::Instant,
}

struct Acceptor {
    files: Option<Tls>,
    connections: Connections,
    reports: Reports,
    main: Ready,
    servers: Vec<SessionServer>,
    /// Counts the sessions, so that the servers take turns.
    next: AtomicUsize,
}

impl Acceptor {
    /// Passes a connection to its runtime. An error closes only this connection.
    async fn sort(self: Arc<Self>, stream: TcpStream, arrival: Arrival) -> io::Result<()> {
        if !self.leaves_main(&stream, &arrival).await? {
            self.finish(stream, arrival, &self.main).await;
            return Ok(());
        }
        if !self.connections.admits_session() {
            self.connections.refuse(Some(arrival.from.ip()));
            return Ok(());
        }
        let server = &self.servers[self.next.fetch_add(1, Ordering::Relaxed) % self.servers.len()];
        let ready = server.ready.clone();
        let this = self.clone();
        let _entered = server.runtime.enter();
        // The socket wakes the runtime in which it is registered.
        let stream = TcpStream::from_std(stream.into_std()?)?;
        // Unsupervised: it serves one connection.
        tokio::spawn(async move { this.finish(stream, arrival, &ready).await });
        Ok(())
    }

    async fn leaves_main(&self, stream: &TcpStream, arrival: &Arrival) -> io::Result<bool> {
        if self.servers.is_empty() {
            return Ok(false);
        }
        // Browsers connect long before their first call.
        let Ok(purpose) = timeout_at(arrival.deadline, self.purpose(stream, arrival.from)).await else {
            return Ok(false);
        };
        Ok(match purpose? {
            Purpose::Calls => false,
            Purpose::Session => self.connections.all() > FEW_CONNECTIONS,
            Purpose::SharedSessions => true,
        })
    }

    async fn purpose(&self, stream: &TcpStream, from: SocketAddr) -> io::Result<Purpose> {
        // Clear text gets its alert at once. A client may wait for that, and send no settings.
        let needs_tls = self.files.as_ref().is_some_and(|files| !allows_clear_text(files, from));
        if needs_tls && is_clear_text(stream).await? {
            return Ok(Purpose::Calls);
        }
        Purpose::of(stream).await
    }

    /// Completes the handshake, and passes the connection to its server.
    async fn finish(&self, stream: TcpStream, arrival: Arrival, ready: &Ready) {
        let Arrival { from, seat, deadline } = arrival;
        let Some(files) = &self.files else {
            let _ = ready.send(Ok(ServerStream::clear(stream, seat))).await;
            return;
        };
        match timeout_at(deadline, open(stream, from, files, seat)).await {
            Ok(Ok(stream)) => drop(ready.send(Ok(stream)).await),
            Ok(Err(Some(fault))) => self.reports.add(from.ip(), &fault),
            // The client left or was too slow, like a port scan or the check of a load balancer.
            Ok(Err(None)) | Err(_) => {}
        }
    }
}

async fn open(
    stream: TcpStream,
    from: SocketAddr,
    files: &Tls,
    seat: Occupied,
) -> Result<ServerStream, Option<Fault>> {
    if allows_clear_text(files, from) && is_clear_text(&stream).await.map_err(|_| None)? {
        return Ok(ServerStream::clear(stream, seat));
    }
    shake(stream, files, seat).await
}

fn allows_clear_text(files: &Tls, from: SocketAddr) -> bool {
    files.is_clear_on_loopback() && from.ip().to_canonical().is_loopback()
}

/// Waits for the first byte, and leaves it unread.
async fn is_clear_text(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(first[0] != HANDSHAKE_RECORD)
}

async fn shake(stream: TcpStream, files: &Tls, seat: Occupied) -> Result<ServerStream, Option<Fault>> {
    let certificates = Certificates::of(files).map_err(|error| Some(Fault::Own(error)))?;
    let acceptor = TlsAcceptor::from(certificates.server.clone());
    match acceptor.accept(stream).into_fallible().await {
        Ok(stream) => Ok(ServerStream::encrypted(stream, &certificates, seat)),
        Err((error, stream)) => {
            let fault = Fault::of(&error, certificates.authority(), "clientAuth");
            if fault.is_some() {
                let _ = timeout(LINGER, linger(stream)).await;
            }
            Err(fault)
        }
    }
}

/// Reads what the client still sends. If the connection were closed before, the client would see a
/// broken connection instead of the alert with the reason.
async fn linger(mut stream: TcpStream) -> io::Result<()> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    Ok(())
}

/// Limits the log lines about rejected clients, which usually try again at once.
#[derive(Debug, Default)]
struct Reports(Mutex<HashMap<(IpAddr, Discriminant<Fault>), Instant>>);

impl Reports {
    fn add(&self, from: IpAddr, fault: &Fault) {
        if self.is_news(from, fault, Instant::now()) {
            tracing::warn!(%from, hint = fault.hint(), "a client cannot connect: {fault}");
        }
    }

    /// Whether this fault needs a line. Several clients with different faults can have the same address.
    fn is_news(&self, from: IpAddr, fault: &Fault, now: Instant) -> bool {
        let key = (from, discriminant(fault));
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.get(&key).is_some_and(|at| now.duration_since(*at) < REPORT_EVERY) {
            return false;
        }
        if known.len() >= REPORTED_MAX {
            known.clear();
        }
        known.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_handshake_is_logged_once_a_minute_for_each_address_and_kind() {
        let (reports, start) = (Reports::default(), Instant::now());
        let (one, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let faults = [Fault::Expired(1), Fault::NoTls, Fault::Expired(1), Fault::NoTls, Fault::Expired(2)];
        assert_eq!(
            faults.map(|fault| reports.is_news(one, &fault, start)),
            [true, true, false, false, false]
        );
        assert!(reports.is_news(other, &Fault::NoTls, start));
        assert!(reports.is_news(one, &Fault::NoTls, start + REPORT_EVERY));
    }
}
