//! The bodies of answers. A client may pause, for example while a person reads a log in a pager. If it stops
//! reading, the rest of the answer is dropped, and the call ends.

use super::threads::CALLER;
use super::{Admission, UNREAD};
use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use muster_proto::tls::Connection;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// Maximum size of a part in bytes. A part that was passed on stays in memory until the client reads it.
const PART: usize = 256 << 10;

/// Why an answer ends before its end.
#[derive(Debug, thiserror::Error)]
#[error("the client did not read the answer")]
struct Unread;

/// The body of an answer.
pub(super) struct Answer {
    rest: Arc<Mutex<Rest>>,
    idle: Duration,
    /// Only for answers with several parts. Others end with their first one.
    watch: Option<Watch>,
    has_begun: bool,
}

/// What the client has not read yet.
struct Rest {
    /// `None` if the answer was dropped.
    body: Option<Body>,
    /// The rest of a large part.
    part: Bytes,
    /// When the last part was passed on. `None` while the client waits for the next one.
    passed: Option<Instant>,
    admission: Option<Admission>,
    /// With HTTP/1, the connection has only this answer. `None` for other versions, in which it continues.
    connection: Option<Connection>,
}

/// A task that ends with its answer.
struct Watch(AbortHandle);

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Answer {
    /// `connection`: to be closed if the answer is not read.
    pub fn new(body: Body, admission: Admission, connection: Option<Connection>) -> Self {
        let idle = admission.limits.0.idle;
        let (admission, body) = (Some(admission), Some(body));
        let rest = Rest { body, part: Bytes::new(), passed: None, admission, connection };
        Self { rest: Arc::new(Mutex::new(rest)), idle, watch: None, has_begun: false }
    }
}

impl Rest {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(Some(Err(axum::Error::new(Unread))));
        };
        let data = if self.part.is_empty() {
            self.passed = None;
            let caller = self.admission.as_ref().map(|admission| admission.name.clone());
            match ready!(CALLER.sync_scope(caller, || Pin::new(body).poll_frame(cx))) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        } else {
            std::mem::take(&mut self.part)
        };
        let mut data = data;
        self.part = data.split_off(data.len().min(PART));
        self.passed = Some(Instant::now());
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}

/// Drops the answer if the client does not ask for the next part in time.
async fn watch(rest: Arc<Mutex<Rest>>, idle: Duration) {
    loop {
        let passed = rest.lock().passed;
        sleep_until(passed.unwrap_or_else(Instant::now) + idle).await;
        let mut unread = rest.lock();
        if unread.passed.is_none_or(|at| at.elapsed() < idle) {
            continue;
        }
        (unread.body, unread.part) = (None, Bytes::new());
        let (admission, connection) = (unread.admission.take(), unread.connection.take());
        drop(unread);
        if let Some(admission) = admission {
            admission.limits.note(&admission.name, UNREAD, "it did not read an answer");
        }
        if let Some(connection) = connection {
            connection.end();
        }
        return;
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = self.rest.lock().poll_frame(cx);
        let has_data = matches!(&polled, Poll::Ready(Some(Ok(frame))) if frame.is_data());
        if has_data && std::mem::replace(&mut self.has_begun, true) && self.watch.is_none() {
            // Unsupervised: it watches one answer.
            let watch = tokio::spawn(watch(self.rest.clone(), self.idle));
            self.watch = Some(Watch(watch.abort_handle()));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        let rest = self.rest.lock();
        rest.part.is_empty() && rest.body.as_ref().is_some_and(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.lock();
        let whole = rest.body.as_ref().filter(|_| rest.part.is_empty());
        whole.map(HttpBody::size_hint).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Limits;
    use futures::{StreamExt, stream};

    async fn answered(limits: &Limits, body: Body) -> Body {
        let admission = limits.enter("ann").await.expect("admitted");
        Body::new(Answer::new(body, admission, None))
    }

    #[tokio::test(start_paused = true)]
    async fn unread_answer_is_dropped_after_a_while() {
        let limits = Limits::of_test();
        let (alive, parts) = (Arc::new(()), 10);
        let held = alive.clone();
        let lines = stream::iter(0..parts).map(move |_| {
            let _held = &held;
            Ok::<_, std::io::Error>(vec![b'x'; 10])
        });
        let mut read = answered(&limits, Body::from_stream(lines)).await.into_data_stream();
        for _ in 0..2 {
            assert_eq!(read.next().await.expect("a part").expect("readable").len(), 10);
            tokio::time::sleep(limits.0.idle / 2).await;
        }
        assert_eq!((Arc::strong_count(&alive), limits.reached()[UNREAD]), (2, 0));
        tokio::time::sleep(limits.0.idle).await;
        assert_eq!((Arc::strong_count(&alive), limits.reached()[UNREAD]), (1, 1));
        assert!(read.next().await.expect("an error").is_err(), "the client learns that a part is missing");
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_stream_stays_open_while_its_client_waits() {
        let limits = Limits::of_test();
        let lines = stream::iter(0..3).then(async |_| {
            tokio::time::sleep(Duration::from_secs(86_400)).await;
            Ok::<_, std::io::Error>(vec![b'x'; 10])
        });
        let read = answered(&limits, Body::from_stream(lines)).await.into_data_stream();
        assert_eq!(read.filter(|part| std::future::ready(part.is_ok())).count().await, 3);
    }

    #[tokio::test]
    async fn large_answer_is_passed_on_in_parts() {
        let limits = Limits::of_test();
        let text = vec![7_u8; 2 * PART + 1];
        let body = answered(&limits, Body::from(text.clone())).await;
        assert_eq!(body.size_hint().exact(), Some(text.len() as u64), "for the header");
        let parts: Vec<Bytes> = body.into_data_stream().map(|part| part.expect("readable")).collect().await;
        assert_eq!(parts.iter().map(Bytes::len).collect::<Vec<_>>(), [PART, PART, 1]);
        assert_eq!(parts.concat(), text);
    }
}
