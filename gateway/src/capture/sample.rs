//! Chooses requests, and copies their two bodies while these pass. No request waits for it or fails by it.

use super::line::is_credential;
use super::losses::Losses;
use crate::balancer::Balancer;
use crate::body::{Body, BodyError, Polled, Request, Response};
use crate::headers;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body as HttpBody, SizeHint};
use hyper::header::{AsHeaderName, CONTENT_ENCODING, CONTENT_TYPE, UPGRADE};
use muster_documents::services::gateway::GatewayServiceDoc;
use muster_model::services::service::Capture;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// What is kept of each body.
const BODY_BYTES_MAX: usize = 256 << 10;
/// For all samples and their lines together. Further ones are lost.
const ALL_BYTES_MAX: usize = 256 << 20;
/// What is kept of a path, and the longest header that is kept.
const PATH_BYTES_MAX: usize = 8 << 10;
const HEADER_BYTES_MAX: usize = 200;
/// What a sample costs besides its path, credentials and bodies.
const SAMPLE_BYTES: usize = 1 << 10;

static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Why a sample is lost for lack of memory.
const FULL: &str = "a gateway has no memory for more; lower `capture.share`";

#[derive(Default)]
pub(crate) struct Inbox {
    /// The samples of ended requests.
    pub ended: Mutex<Vec<(Arc<Sampler>, Sample)>>,
    pub losses: Mutex<Losses>,
}

/// A part of the memory for capturing.
#[derive(Default)]
pub(super) struct Room(usize);

impl Room {
    /// Returns whether these bytes fit.
    pub fn grow(&mut self, bytes: usize) -> bool {
        let fits = ALL_BYTES.load(Ordering::Relaxed) + bytes <= ALL_BYTES_MAX;
        if fits {
            ALL_BYTES.fetch_add(bytes, Ordering::Relaxed);
            self.0 += bytes;
        }
        fits
    }

    pub fn is_scarce() -> bool {
        ALL_BYTES.load(Ordering::Relaxed) > ALL_BYTES_MAX / 2
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        ALL_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

/// The body of a request or of an answer.
#[derive(Default)]
pub(super) struct Side {
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    /// Its start. A copy, because a part of a buffer would keep all of the buffer.
    pub kept: Vec<u8>,
    pub bytes: usize,
    pub has_ended: bool,
    pub room: Room,
}

impl Side {
    fn add(&mut self, data: &[u8]) {
        let part = &data[..data.len().min(BODY_BYTES_MAX - self.kept.len())];
        if self.bytes == self.kept.len() && self.room.grow(part.len()) {
            self.kept.extend_from_slice(part);
        }
        self.bytes += data.len();
    }
}

#[derive(Default)]
pub(crate) struct Sample {
    /// Since 1970.
    pub(super) time: Duration,
    pub(super) took: Duration,
    pub(super) method: String,
    pub(super) path: String,
    /// The values of headers with credentials, which a body may repeat.
    pub(super) credentials: String,
    /// 0 while no replica has answered.
    pub(super) status: u16,
    pub(super) revision: Option<u32>,
    /// The request and the answer.
    pub(super) sides: [Side; 2],
}

/// The capture of one service.
pub(crate) struct Sampler {
    pub namespace: String,
    pub service: String,
    pub settings: Capture,
    pub balancer: Arc<Balancer>,
    inbox: Weak<Inbox>,
}

fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok().filter(|text| text.len() <= HEADER_BYTES_MAX)
}

impl Sampler {
    pub fn of(doc: &GatewayServiceDoc, balancer: &Arc<Balancer>, inbox: &Arc<Inbox>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            settings: doc.capture.clone()?,
            namespace: doc.namespace.clone(),
            service: doc.name.clone(),
            balancer: balancer.clone(),
            inbox: Arc::downgrade(inbox),
        }))
    }

    /// `None` unless the request is chosen.
    pub fn begin(self: &Arc<Self>, request: &mut Request) -> Option<Arc<Open>> {
        let is_chosen = rand::random_range(0..1_000_000_u32) < self.settings.per_million;
        if !is_chosen || request.headers().contains_key(UPGRADE) {
            return None;
        }
        let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
        let secret = request.headers().iter().filter(|(name, _)| is_credential(name.as_str()));
        let mut sample = Sample {
            time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            method: request.method().as_str().chars().take(HEADER_BYTES_MAX).collect(),
            path: path.chars().take(PATH_BYTES_MAX).collect(),
            credentials: secret.filter_map(|(_, value)| value.to_str().ok()).collect::<Vec<_>>().join(" "),
            ..Sample::default()
        };
        if !sample.sides[0].room.grow(SAMPLE_BYTES + sample.path.len() + sample.credentials.len()) {
            self.hold();
            self.note_full();
            return None;
        }
        let open =
            Arc::new(Open { sampler: self.clone(), started: Instant::now(), sample: Mutex::new(sample) });
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = open.tap(0, request.headers(), body);
        Some(open)
    }

    /// A sample is only in memory.
    fn hold(&self) {
        self.balancer.held_samples.fetch_add(1, Ordering::Relaxed);
    }

    /// A held sample is lost for lack of memory.
    pub fn note_full(&self) {
        self.settle(1, Some(FULL));
        self.balancer.captured.lock().failure.get_or_insert_with(|| FULL.to_owned());
    }

    /// Held samples are stored, or lost for this reason.
    pub fn settle(&self, count: u64, loss: Option<&str>) {
        let Some(inbox) = self.inbox.upgrade() else { return };
        let mut losses = inbox.losses.lock();
        let mut counts = self.balancer.captured.lock();
        self.balancer.held_samples.fetch_sub(count, Ordering::Relaxed);
        if let Some(why) = loss {
            counts.lost += count;
            losses.add(&self.namespace, &self.service, count, why);
        } else {
            counts.stored += count;
        }
    }
}

/// A sample whose bodies still pass. It goes to the inbox when both are dropped.
pub(crate) struct Open {
    sampler: Arc<Sampler>,
    started: Instant,
    sample: Mutex<Sample>,
}

impl Open {
    pub fn on_answer(self: Arc<Self>, response: &mut Response) {
        let body = std::mem::take(response.body_mut());
        *response.body_mut() = self.tap(1, response.headers(), body);
        let mut sample = self.sample.lock();
        sample.status = response.status().as_u16();
        sample.revision = text(response.headers(), &headers::REVISION).and_then(|it| it.parse().ok());
    }

    fn tap(self: &Arc<Self>, at: usize, headers: &HeaderMap, body: Body) -> Body {
        let mut sample = self.sample.lock();
        let side = &mut sample.sides[at];
        side.content_type = text(headers, CONTENT_TYPE).map(str::to_owned);
        side.content_encoding = text(headers, CONTENT_ENCODING).map(str::to_owned);
        side.has_ended = body.is_end_stream();
        // Only a body that stays whole can always be repeated.
        if let Body::Full(bytes) = &body {
            side.add(bytes);
            side.has_ended = true;
        }
        if side.has_ended { body } else { Body::boxed(Tap { body, open: self.clone(), at }) }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let sample = Sample { took: self.started.elapsed(), ..std::mem::take(self.sample.get_mut()) };
        if let Some(inbox) = self.sampler.inbox.upgrade().filter(|_| sample.status != 0) {
            self.sampler.hold();
            inbox.ended.lock().push((self.sampler.clone(), sample));
        }
    }
}

struct Tap {
    body: Body,
    open: Arc<Open>,
    /// Its place in [`Sample::sides`].
    at: usize,
}

impl HttpBody for Tap {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        let next = ready!(Pin::new(&mut this.body).poll_frame(cx));
        let mut sample = this.open.sample.lock();
        let side = &mut sample.sides[this.at];
        match &next {
            Some(Ok(frame)) => {
                side.add(frame.data_ref().map(|data| &data[..]).unwrap_or_default());
                side.has_ended = frame.is_trailers() || this.body.is_end_stream();
            }
            Some(Err(_)) => {}
            None => side.has_ended = true,
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
