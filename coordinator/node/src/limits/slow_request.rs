//! The bodies of requests: a client that stops sending is cut off, so that nothing waits for it, and the
//! memory for job files is counted.

use super::{Admission, JobFile, Limited, Limits};
use crate::error::ApiError;
use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Status;

/// Time in which [`PROGRESS`] bytes must arrive. Only the time counts in which the member waits for them.
const WITHIN: Duration = Duration::from_secs(60);
const PROGRESS: usize = 1 << 10;

/// Why a body is no longer read. Services of gRPC answer with the status, REST with the limit.
#[derive(Debug)]
pub struct CutOff {
    pub limited: Limited,
    status: Status,
}

impl CutOff {
    /// The error of a body that reached a limit.
    pub fn error(limited: Limited) -> axum::Error {
        let status = ApiError::from(limited.clone()).into();
        axum::Error::new(Self { limited, status })
    }

    /// The limit behind an error that a body has caused.
    pub fn behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Limited> {
        let mut causes = std::iter::successors(Some(error), |error| (**error).source());
        causes.find_map(|error| error.downcast_ref::<Self>()).map(|cut| &cut.limited)
    }
}

impl fmt::Display for CutOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.limited.fmt(f)
    }
}

impl Error for CutOff {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.status)
    }
}

/// A body that must arrive without long pauses.
struct Prompt {
    body: Body,
    limits: Limits,
    caller: Arc<str>,
    /// Bytes since the last progress, and the time for which the member has waited for them.
    received: usize,
    waited: Duration,
    waits_since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

/// Ends a body that arrives too slowly.
pub(super) fn prompt(body: Body, admission: &Admission) -> Body {
    if body.is_end_stream() {
        return body;
    }
    let (limits, caller) = (admission.limits.clone(), admission.name.clone());
    let waited = Duration::ZERO;
    Body::new(Prompt { body, limits, caller, received: 0, waited, waits_since: None, timer: None })
}

impl HttpBody for Prompt {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if let Some(since) = this.waits_since.take() {
            this.waited += since.elapsed();
        }
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            if let Some(Ok(frame)) = &frame {
                this.received += frame.data_ref().map_or(0, Bytes::len);
            }
            if this.received >= PROGRESS {
                (this.received, this.waited) = (0, Duration::ZERO);
            }
            return Poll::Ready(frame);
        }
        let (now, left) = (Instant::now(), WITHIN.saturating_sub(this.waited));
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep_until(now + left)));
        timer.as_mut().reset(now + left);
        this.waits_since = Some(now);
        if left.is_zero() || timer.as_mut().poll(cx).is_ready() {
            let limited = Limited::SlowRequest;
            this.limits.note(&this.caller, limited.name(), &limited.to_string());
            return Poll::Ready(Some(Err(CutOff::error(limited))));
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a job file.
struct Counted {
    body: Body,
    file: JobFile,
}

/// Counts the bytes of a job file as they arrive.
pub(super) fn counted(body: Body, file: JobFile) -> Body {
    Body::new(Counted { body, file })
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Err(limited) = self.file.add(frame.data_ref().map_or(0, Bytes::len))
        {
            return Poll::Ready(Some(Err(CutOff::error(limited))));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;
    use futures::{StreamExt, stream};

    /// A body whose parts arrive after these seconds each.
    fn body(parts: Vec<(u64, usize)>) -> Body {
        let parts = stream::iter(parts).then(async |(seconds, bytes)| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok::<_, std::io::Error>(vec![0_u8; bytes])
        });
        Body::from_stream(parts)
    }

    async fn checked(body: Body) -> Body {
        prompt(body, &Limits::of_test().enter("ann").await.expect("admitted"))
    }

    async fn read(body: Body) -> Result<usize, Option<Limited>> {
        let read = to_bytes(checked(body).await, usize::MAX).await;
        read.map(|bytes| bytes.len()).map_err(|error| CutOff::behind(&error).cloned())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_request_is_cut_off() {
        let slow = Err(Some(Limited::SlowRequest));
        assert_eq!(read(body(vec![(1, 10), (61, 10)])).await, slow);
        assert_eq!(read(body(vec![(7, 1); 100])).await, slow, "a byte from time to time");
        assert_eq!(read(body(vec![(50, PROGRESS); 100])).await, Ok(100 * PROGRESS));
        assert_eq!(read(body(vec![(0, 10)])).await, Ok(10));
    }

    #[tokio::test(start_paused = true)]
    async fn request_is_not_slow_while_the_member_does_not_read() {
        let mut parts = checked(body(vec![(1, 10); 3])).await.into_data_stream();
        while let Some(part) = parts.next().await {
            assert_eq!(part.expect("in time").len(), 10);
            tokio::time::sleep(2 * WITHIN).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_request_has_a_status_for_grpc() {
        let never = Body::from_stream(stream::pending::<Result<Vec<u8>, std::io::Error>>());
        let error = to_bytes(checked(never).await, usize::MAX).await.expect_err("slow");
        let status = Status::from_error(Box::new(error));
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert_eq!(status.metadata().get("muster-code").expect("code"), "SLOW_REQUEST");
    }
}
