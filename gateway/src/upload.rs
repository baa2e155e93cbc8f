//! The body of a request, kept so that the request can be repeated or copied.

use crate::body::{Body, BodyError, Polled};
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// A body with a known length up to this is read before a replica is chosen.
const WHOLE_BYTES_MAX: u64 = 64 << 10;
/// Others are passed on as they arrive, and kept up to this length.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// For all requests together.
const ALL_KEPT_BYTES_MAX: usize = 256 << 20;
/// What a kept part costs besides its data.
const PART_BYTES: usize = 64;

static ALL_KEPT_BYTES: AtomicUsize = AtomicUsize::new(0);

pub(crate) struct Recording {
    source: Body,
    length: Option<u64>,
    bytes: u64,
    bytes_max: u64,
    kept: Vec<Bytes>,
    kept_bytes: usize,
    is_kept: bool,
    trailers: Option<HeaderMap>,
    has_ended: bool,
    error: Option<BodyError>,
    /// When a part was last passed on, or the wait for the client began.
    moved: Instant,
    is_starved: bool,
    /// Number of the only reader that may go on, and its task.
    reader: u32,
    waker: Option<Waker>,
}

impl Recording {
    fn keep(&mut self, data: &Bytes) {
        if !self.is_kept {
            return;
        }
        let cost = data.len() + PART_BYTES;
        self.kept_bytes += cost;
        let all = ALL_KEPT_BYTES.fetch_add(cost, Ordering::Relaxed) + cost;
        self.kept.push(data.clone());
        if self.kept_bytes > KEPT_BYTES_MAX || all > ALL_KEPT_BYTES_MAX {
            self.release();
        }
    }

    fn release(&mut self) {
        ALL_KEPT_BYTES.fetch_sub(std::mem::take(&mut self.kept_bytes), Ordering::Relaxed);
        self.kept = Vec::new();
        self.is_kept = false;
    }

    fn stop_reader(&mut self) {
        self.reader += 1;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The next data from the client. `None` at its end or error.
    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while !self.has_ended && self.error.is_none() {
            let poll = Pin::new(&mut self.source).poll_frame(cx);
            if poll.is_ready() || !self.is_starved {
                self.moved = Instant::now();
            }
            self.is_starved = poll.is_pending();
            match std::task::ready!(poll).map(|frame| frame.map(Frame::into_data)) {
                None => self.has_ended = true,
                Some(Err(error)) => self.error = Some(error),
                Some(Ok(Err(frame))) => self.trailers = frame.into_trailers().ok(),
                Some(Ok(Ok(data))) => {
                    self.bytes += data.len() as u64;
                    if self.bytes > self.bytes_max {
                        self.error = Some(BodyError::TooLong(self.bytes_max));
                        break;
                    }
                    self.has_ended = self.source.is_end_stream();
                    self.keep(&data);
                    return Poll::Ready(Some(data));
                }
            }
        }
        Poll::Ready(None)
    }
}

pub(crate) enum Upload {
    Whole(Bytes),
    Stream(Arc<Mutex<Recording>>),
}

impl Upload {
    /// `pause` is the longest wait for each part of a short body.
    pub async fn new(body: Body, bytes_max: u64, pause: Duration) -> Result<Self, BodyError> {
        let length = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
        if length.is_some_and(|length| length > bytes_max) {
            return Err(BodyError::TooLong(bytes_max));
        }
        if let Body::Full(bytes) = body {
            return Ok(Self::Whole(bytes));
        }
        if body.is_end_stream() {
            return Ok(Self::Whole(Bytes::new()));
        }
        if length.is_some_and(|length| length <= WHOLE_BYTES_MAX) {
            return Ok(Self::Whole(body.read_all(bytes_max, pause).await?));
        }
        Ok(Self::Stream(Arc::new(Mutex::new(Recording {
            source: body,
            length,
            bytes: 0,
            bytes_max,
            kept: Vec::new(),
            kept_bytes: 0,
            is_kept: true,
            trailers: None,
            has_ended: false,
            error: None,
            moved: Instant::now(),
            is_starved: false,
            reader: 0,
            waker: None,
        }))))
    }

    /// The body from its start, for one call. That of an earlier call breaks.
    pub fn body(&self) -> Body {
        match self {
            Self::Whole(bytes) => Body::Full(bytes.clone()),
            Self::Stream(recording) => {
                let mut locked = recording.lock();
                locked.stop_reader();
                locked.is_starved = false;
                let reader = locked.reader;
                Body::boxed(Replay { recording: recording.clone(), reader, next: 0, has_ended: false })
            }
        }
    }

    /// Ends the call that reads the body. Returns whether another one can have all of it.
    pub fn rewind(&self) -> bool {
        let Self::Stream(recording) = self else { return true };
        let mut recording = recording.lock();
        if recording.is_kept {
            recording.stop_reader();
        }
        recording.is_kept
    }

    /// All data, if it has arrived and was kept.
    pub fn whole(&self) -> Option<Bytes> {
        match self {
            Self::Whole(bytes) => Some(bytes.clone()),
            Self::Stream(recording) => {
                let recording = recording.lock();
                let parts = recording.kept.iter().map(|part| &part[..]);
                (recording.has_ended && recording.is_kept).then(|| parts.collect::<Vec<_>>().concat().into())
            }
        }
    }

    /// No further call will need the body.
    pub fn release(&self) {
        if let Self::Stream(recording) = self {
            let mut recording = recording.lock();
            // Otherwise the current call may still be reading the kept parts.
            if recording.is_starved {
                recording.release();
            }
        }
    }

    /// What the client has done wrong.
    pub fn error(&self) -> Option<BodyError> {
        match self {
            Self::Whole(_) => None,
            Self::Stream(recording) => recording.lock().error,
        }
    }

    /// When the body has last moved, but not before `since`, and whether it waits for the client.
    pub fn progress(&self, since: Instant) -> (Instant, bool) {
        match self {
            Self::Whole(_) => (since, false),
            Self::Stream(recording) => {
                let recording = recording.lock();
                (recording.moved.max(since), recording.is_starved)
            }
        }
    }
}

/// The connection to the replica must not wait for the client after the request has ended.
impl Drop for Upload {
    fn drop(&mut self) {
        if let Self::Stream(recording) = self {
            let mut recording = recording.lock();
            recording.stop_reader();
            recording.release();
            recording.source = Body::empty();
        }
    }
}

/// The kept parts, and then those that arrive.
struct Replay {
    recording: Arc<Mutex<Recording>>,
    reader: u32,
    next: usize,
    has_ended: bool,
}

impl HttpBody for Replay {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        if this.has_ended {
            return Poll::Ready(None);
        }
        let mut recording = this.recording.lock();
        if recording.reader != this.reader {
            return Poll::Ready(Some(Err(BodyError::Broken)));
        }
        let data = match recording.kept.get(this.next).cloned() {
            Some(data) => Poll::Ready(Some(data)),
            None => recording.poll_source(cx),
        };
        match (data, recording.error) {
            (Poll::Pending, _) => {
                recording.waker = Some(cx.waker().clone());
                Poll::Pending
            }
            (Poll::Ready(Some(data)), _) => {
                this.next += 1;
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
            (Poll::Ready(None), Some(error)) => Poll::Ready(Some(Err(error))),
            (Poll::Ready(None), None) => {
                this.has_ended = true;
                Poll::Ready(recording.trailers.clone().map(|trailers| Ok(Frame::trailers(trailers))))
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.recording.lock().length.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}
