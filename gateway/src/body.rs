//! The one type of body for requests and answers.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

pub(crate) type Request = hyper::Request<Body>;
pub(crate) type Response = hyper::Response<Body>;
/// The result of polling a body.
pub(crate) type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// Why a body has no proper end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the body is longer than {0} bytes")]
    TooLong(u64),
    #[error("no part of the body has arrived for {0:?}")]
    Stalled(Duration),
    #[error("the body ended early")]
    Broken,
}

pub(crate) enum Body {
    Full(Bytes),
    Incoming(Incoming),
    Boxed(Pin<Box<dyn HttpBody<Data = Bytes, Error = BodyError> + Send + Sync>>),
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl Body {
    pub fn empty() -> Self {
        Self::Full(Bytes::new())
    }

    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(bytes.into())
    }

    pub fn boxed(body: impl HttpBody<Data = Bytes, Error = BodyError> + Send + Sync + 'static) -> Self {
        Self::Boxed(Box::pin(body))
    }

    /// All data, without trailers. `idle` is the longest wait for each part.
    pub async fn read_all(mut self, bytes_max: u64, idle: Duration) -> Result<Bytes, BodyError> {
        if self.size_hint().lower() > bytes_max {
            return Err(BodyError::TooLong(bytes_max));
        }
        let mut all = BytesMut::new();
        while !self.is_end_stream() {
            let next =
                tokio::time::timeout(idle, self.frame()).await.map_err(|_| BodyError::Stalled(idle))?;
            let Some(frame) = next else { break };
            let Ok(data) = frame?.into_data() else { continue };
            if (all.len() + data.len()) as u64 > bytes_max {
                return Err(BodyError::TooLong(bytes_max));
            }
            if all.is_empty() && self.is_end_stream() {
                return Ok(data);
            }
            all.extend_from_slice(&data);
        }
        Ok(all.freeze())
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Incoming(body) => Pin::new(body).poll_frame(cx).map_err(|_| BodyError::Broken),
            Self::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.is_empty(),
            Self::Incoming(body) => body.is_end_stream(),
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Incoming(body) => body.size_hint(),
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
