//! The connections to one replica.

use crate::body::{Body, Request};
use crate::socket::poll_send;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo};
use muster_documents::services::gateway::EndpointDoc;
use parking_lot::Mutex;
use std::cell::Cell;
use std::error::Error;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Enough for one lost SYN, which is repeated after 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Below the times after which servers close their side: 2 s for gunicorn, 5 s for uvicorn.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// What a replica may send ahead in one HTTP/2 stream. The connection has the largest window there is, or a
/// few clients that do not read would stop the calls of all others.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = u32::MAX >> 1;

thread_local! {
    /// Number of this thread, and so of its pools.
    pub(crate) static THREAD: Cell<usize> = const { Cell::new(0) };
}

/// An HTTP/1 connection.
pub(crate) type Connection = http1::SendRequest<Body>;
/// The head of an answer, with the connection that is free after its body.
pub(crate) type Head = (hyper::Response<Incoming>, Option<Connection>);

/// Why a call has no answer.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing was sent.
    Unreachable(io::Error),
    /// The replica closed a connection of the pool without reading the request.
    Stale,
    /// The replica may have acted on the request.
    Broken,
}

#[derive(Default)]
struct Pool {
    /// The newest is the last.
    idle: Mutex<Vec<(Connection, Instant)>>,
    /// The HTTP/2 connection.
    shared: Mutex<Option<http2::SendRequest<Body>>>,
    connecting: tokio::sync::Mutex<()>,
}

pub(crate) struct Endpoint {
    pub doc: EndpointDoc,
    pub revision: HeaderValue,
    pub replica: HeaderValue,
    has_left: AtomicBool,
    /// Whether it has left because of its health check.
    pub is_unhealthy: AtomicBool,
    /// Breaks all its connections.
    pub cut: CancellationToken,
    pools: Box<[Pool]>,
}

impl Endpoint {
    pub fn new(doc: &EndpointDoc, threads: usize) -> Self {
        Self {
            doc: doc.clone(),
            revision: doc.revision.into(),
            replica: doc.job.into(),
            has_left: AtomicBool::new(false),
            is_unhealthy: AtomicBool::new(false),
            cut: CancellationToken::new(),
            pools: (0..threads.max(1)).map(|_| Pool::default()).collect(),
        }
    }

    fn pool(&self) -> &Pool {
        &self.pools[THREAD.get() % self.pools.len()]
    }

    /// The worker of a replica that has left the table waits until it has no connections.
    pub fn set_left(&self, has_left: bool) {
        self.has_left.store(has_left, Ordering::SeqCst);
        if has_left {
            self.close_idle(Instant::now());
        }
    }

    pub fn close_idle(&self, now: Instant) {
        let has_left = self.has_left.load(Ordering::SeqCst);
        for pool in &self.pools {
            pool.idle.lock().retain(|(_, since)| !has_left && now.duration_since(*since) < IDLE_MAX);
            if has_left {
                // It closes after its last stream.
                *pool.shared.lock() = None;
            }
        }
    }

    pub fn put_back(&self, connection: Connection) {
        let mut idle = self.pool().idle.lock();
        if !self.has_left.load(Ordering::SeqCst) && !connection.is_closed() {
            idle.push((connection, Instant::now()));
        }
    }

    fn take_idle(&self, now: Instant) -> Option<Connection> {
        let mut idle = self.pool().idle.lock();
        let at = idle.iter().rposition(|(connection, _)| connection.is_ready())?;
        let (connection, since) = idle.remove(at);
        (now.duration_since(since) < IDLE_MAX).then_some(connection)
    }

    /// Takes at most half of the `timeout` of the call, so that another replica can be tried.
    pub async fn connect(&self, is_http1: bool, timeout: Duration) -> io::Result<Socket> {
        let stream = async {
            match &self.doc.pass {
                Some(pass) => Box::pin(crate::knock::connect(&self.doc.address, pass)).await,
                None => TcpStream::connect(self.doc.address.as_str()).await,
            }
        };
        let stream = tokio::time::timeout(CONNECT_TIMEOUT.min(timeout / 2), stream).await??;
        stream.set_nodelay(true)?;
        Ok(Socket { stream, cut: Box::pin(self.cut.clone().cancelled_owned()), is_http1, has_asked: false })
    }

    async fn connect_http1(&self, timeout: Duration) -> io::Result<Connection> {
        let socket = TokioIo::new(self.connect(true, timeout).await?);
        let (sender, connection) = http1::handshake(socket).await.map_err(io::Error::other)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    pub async fn call_http1(
        &self,
        request: Request,
        timeout: Duration,
        now: Instant,
    ) -> Result<Head, Failure> {
        let (mut connection, is_reused) = match self.take_idle(now) {
            Some(connection) => (connection, true),
            None => (Box::pin(self.connect_http1(timeout)).await.map_err(Failure::Unreachable)?, false),
        };
        let error = match connection.try_send_request(request).await {
            Ok(response) => return Ok((response, Some(connection))),
            Err(error) => error,
        };
        // A socket that is closed with unread data is reset. After the request was read it ends normally.
        let is_unread = cause::<io::Error>(error.error())
            .is_some_and(|cause| matches!(cause.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe));
        Err(failure(error.message().is_some() || (is_reused && is_unread), is_reused))
    }

    fn shared(&self) -> Option<http2::SendRequest<Body>> {
        self.pool().shared.lock().clone().filter(|sender| !sender.is_closed())
    }

    async fn connect_http2(&self, timeout: Duration) -> io::Result<http2::SendRequest<Body>> {
        let wait = CONNECT_TIMEOUT.min(timeout / 4);
        let _one_at_a_time = tokio::time::timeout(wait, self.pool().connecting.lock()).await?;
        if let Some(sender) = self.shared() {
            return Ok(sender);
        }
        let socket = TokioIo::new(self.connect(false, timeout).await?);
        let handshake = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(socket);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        *self.pool().shared.lock() = Some(sender.clone());
        Ok(sender)
    }

    pub async fn call_http2(&self, request: Request, timeout: Duration) -> Result<Head, Failure> {
        let (mut sender, is_reused) = match self.shared() {
            Some(sender) => (sender, true),
            None => (Box::pin(self.connect_http2(timeout)).await.map_err(Failure::Unreachable)?, false),
        };
        let error = match sender.try_send_request(request).await {
            Ok(response) => return Ok((response, None)),
            Err(error) => error,
        };
        let is_unsent = error.message().is_some()
            || cause::<h2::Error>(error.error()).is_some_and(|cause| {
                let is_leaving = cause.is_go_away() && cause.reason() == Some(h2::Reason::NO_ERROR);
                cause.is_remote() && (is_leaving || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
            });
        if is_unsent {
            *self.pool().shared.lock() = None;
        }
        Err(failure(is_unsent, is_reused))
    }
}

fn cause<E: Error + 'static>(error: &hyper::Error) -> Option<&E> {
    error.source()?.downcast_ref()
}

fn failure(is_unsent: bool, is_reused: bool) -> Failure {
    match (is_unsent, is_reused) {
        (false, _) => Failure::Broken,
        (true, true) => Failure::Stale,
        (true, false) => Failure::Unreachable(ErrorKind::ConnectionAborted.into()),
    }
}

/// A connection to a replica. It breaks when its endpoint is cut, also if the machine is gone.
pub(crate) struct Socket {
    stream: TcpStream,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    is_http1: bool,
    /// Something was written since the last read.
    has_asked: bool,
}

impl Socket {
    fn unless_cut<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if poll.is_pending() && self.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        poll
    }

    /// Whether the peer has not acknowledged all that was written.
    fn has_undelivered(&self) -> bool {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the socket is open, and this request writes one `c_int`.
        let result = unsafe { libc::ioctl(self.stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
        result == 0 && bytes > 0
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let poll = Pin::new(&mut this.stream).poll_read(cx, buf);
        ready!(this.unless_cut(cx, poll))?;
        let has_asked = std::mem::take(&mut this.has_asked);
        // The end of the stream has crossed the request, and the reset is still on its way.
        if this.is_http1 && has_asked && buf.filled().len() == before && this.has_undelivered() {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.has_asked = true;
        let poll = poll_send(&mut this.stream, cx, bufs);
        this.unless_cut(cx, poll)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
