//! The connections of clients and their limits. One sweep each second replaces a timer for each of them.

use crate::socket::poll_send;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A connection that was idle for less is not closed for a new one: its request may be on the way.
const IDLE_MIN: Duration = Duration::from_millis(100);
/// Time for an idle connection to say goodbye.
const FINISH_MAX: Duration = Duration::from_millis(900);
/// How much longer a client may go on sending a body that was refused.
const LINGER: Duration = Duration::from_secs(4);

/// What the task of a connection has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Serve,
    /// Close after the open requests.
    Finish(Instant),
    Abort,
}

struct Activity {
    /// Number of open requests. A tunnel counts as one.
    open: u32,
    idle_since: Instant,
    /// When the first byte of a head arrived that is not yet complete.
    head_since: Option<Instant>,
    /// Since when the client takes no data.
    blocked_since: Option<Instant>,
    /// Number of HTTP/2 answers that wait for the client to ask for more, and when one has last moved.
    ready: u32,
    answered: Instant,
    is_http2: bool,
    order: Order,
    waker: Option<Waker>,
}

impl Activity {
    fn is_idle(&self) -> bool {
        self.open == 0 && self.blocked_since.is_none()
    }

    /// In HTTP/2, a client that does not read still takes the bytes of the socket.
    fn unread_since(&self) -> Option<Instant> {
        self.blocked_since.or((self.ready > 0 && self.ready == self.open).then_some(self.answered))
    }

    fn give(&mut self, order: Order) {
        self.order = order;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn poll_order(&mut self, cx: &Context<'_>) -> Order {
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
        self.order
    }
}

/// One connection.
#[derive(Clone)]
pub(crate) struct Client(Arc<Mutex<Activity>>);

impl Client {
    /// The current order. The task is woken by the next one.
    pub fn poll_order(&self, cx: &Context<'_>) -> Order {
        self.0.lock().poll_order(cx)
    }

    /// The head of a request is complete.
    pub fn begin(&self, is_http2: bool) -> OpenRequest {
        let mut activity = self.0.lock();
        activity.open += 1;
        activity.head_since = None;
        activity.is_http2 = is_http2;
        OpenRequest { client: self.clone(), is_http2, is_ready: false }
    }

    /// The connection is never idle again.
    pub fn become_tunnel(&self) {
        self.0.lock().open += 1;
    }
}

pub(crate) struct OpenRequest {
    client: Client,
    is_http2: bool,
    is_ready: bool,
}

impl OpenRequest {
    /// Whether the answer now waits for the client, and not for the replica.
    pub fn set_ready(&mut self, is_ready: bool) {
        if self.is_http2 {
            let mut activity = self.client.0.lock();
            activity.ready = activity.ready + u32::from(is_ready) - u32::from(self.is_ready);
            activity.answered = Instant::now();
            self.is_ready = is_ready;
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut activity = self.client.0.lock();
        activity.ready -= u32::from(self.is_ready);
        activity.open -= 1;
        activity.idle_since = Instant::now();
    }
}

#[derive(Default)]
struct Registry {
    all: HashMap<u64, Client>,
    last_id: u64,
    closed: BTreeMap<&'static str, u64>,
}

pub(crate) struct Clients {
    pub max: usize,
    registry: Mutex<Registry>,
}

impl Clients {
    pub fn new(max: usize) -> Self {
        Self { max, registry: Mutex::default() }
    }

    pub fn count(&self) -> usize {
        self.registry.lock().all.len()
    }

    /// Number of connections that a limit has closed, by reason.
    pub fn closed(&self) -> BTreeMap<&'static str, u64> {
        self.registry.lock().closed.clone()
    }

    /// A place for a new connection. If all are taken, the one that was idle for longest is closed.
    pub fn admit(self: &Arc<Self>, now: Instant) -> Option<Place> {
        let mut registry = self.registry.lock();
        if registry.all.len() >= self.max {
            let idle = registry.all.iter().filter_map(|(id, client)| {
                let activity = client.0.lock();
                activity.is_idle().then_some((activity.idle_since, *id))
            });
            let oldest = idle.min().filter(|(since, _)| now.duration_since(*since) >= IDLE_MIN);
            *registry.closed.entry(if oldest.is_some() { "displaced" } else { "full" }).or_default() += 1;
            registry.all.remove(&oldest?.1)?.0.lock().give(Order::Abort);
        }
        let client = Client(Arc::new(Mutex::new(Activity {
            open: 0,
            idle_since: now,
            head_since: None,
            blocked_since: None,
            ready: 0,
            answered: now,
            is_http2: false,
            order: Order::Serve,
            waker: None,
        })));
        registry.last_id += 1;
        let id = registry.last_id;
        registry.all.insert(id, client.clone());
        Some(Place { clients: self.clone(), id, client })
    }

    /// Closes the connections that are over a limit.
    pub fn sweep(&self, head_timeout: Duration, idle_timeout: Duration, now: Instant) {
        let is_over = |since: Option<Instant>, limit: Duration| {
            since.is_some_and(|since| now.duration_since(since) >= limit)
        };
        let registry = &mut *self.registry.lock();
        for client in registry.all.values() {
            let mut activity = client.0.lock();
            let (order, reason) = match activity.order {
                Order::Abort => continue,
                _ if is_over(activity.unread_since(), idle_timeout) => (Order::Abort, "not_reading"),
                _ if !activity.is_idle() => continue,
                Order::Finish(since) => {
                    if is_over(Some(since.max(activity.idle_since)), FINISH_MAX) {
                        activity.give(Order::Abort);
                    }
                    continue;
                }
                _ if is_over(activity.head_since, head_timeout) => (Order::Finish(now), "slow_head"),
                _ if is_over(Some(activity.idle_since), idle_timeout) => (Order::Finish(now), "idle"),
                Order::Serve => continue,
            };
            activity.give(order);
            *registry.closed.entry(reason).or_default() += 1;
        }
    }

    /// All connections close after their open requests.
    pub fn finish_all(&self, now: Instant) {
        let registry = self.registry.lock();
        for client in registry.all.values() {
            let mut activity = client.0.lock();
            if activity.order == Order::Serve {
                activity.give(Order::Finish(now));
            }
        }
    }
}

/// The entry of a connection in [`Clients`].
pub(crate) struct Place {
    clients: Arc<Clients>,
    id: u64,
    pub client: Client,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.clients.registry.lock().all.remove(&self.id);
    }
}

/// The socket of a client. It notes what moves, and breaks on [`Order::Abort`].
pub(crate) struct ClientSocket {
    pub stream: TcpStream,
    place: Place,
    is_lingering: bool,
}

impl ClientSocket {
    pub fn new(stream: TcpStream, place: Place) -> Self {
        Self { stream, place, is_lingering: false }
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let poll = Pin::new(&mut this.stream).poll_read(cx, buf);
        let mut activity = this.place.client.0.lock();
        if activity.poll_order(cx) == Order::Abort {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        // HTTP/2 also has frames that are no requests.
        if poll.is_ready() && activity.open == 0 && !activity.is_http2 {
            activity.head_since.get_or_insert_with(Instant::now);
        }
        poll
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let poll = poll_send(&mut this.stream, cx, bufs);
        let mut activity = this.place.client.0.lock();
        if poll.is_ready() {
            activity.blocked_since = None;
        } else if activity.poll_order(cx) == Order::Abort {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        } else {
            activity.blocked_since.get_or_insert_with(Instant::now);
        }
        poll
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// A socket that is closed with unread data is reset, and its client loses the answer. So the rest of a
    /// request is read and dropped for some time.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_lingering {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            let mut activity = this.place.client.0.lock();
            if activity.open > 0 || activity.order != Order::Serve {
                return Poll::Ready(Ok(()));
            }
            activity.order = Order::Finish(Instant::now() + LINGER);
            this.is_lingering = true;
        }
        let mut dropped = [0; 16 << 10];
        loop {
            let mut buf = ReadBuf::new(&mut dropped);
            ready!(Pin::new(&mut *this).poll_read(cx, &mut buf))?;
            if buf.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
