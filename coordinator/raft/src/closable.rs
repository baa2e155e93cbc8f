//! A stream that can be closed from outside, even if it is not polled. hyper keeps the body of a
//! request until its peer takes more bytes. openraft opens its next stream of entries only after
//! the last one was dropped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::{Stream, StreamExt};
use parking_lot::Mutex;

struct Inner<S> {
    stream: Option<S>,
    waker: Option<Waker>,
}

/// The stream. It ends when its [`Closer`] is dropped.
pub struct Closable<S>(Arc<Mutex<Inner<S>>>);

/// Drops the original stream when it is dropped itself.
pub struct Closer<S>(Arc<Mutex<Inner<S>>>);

/// Makes a stream closable.
pub fn closable<S>(stream: S) -> (Closable<S>, Closer<S>) {
    let inner = Arc::new(Mutex::new(Inner { stream: Some(stream), waker: None }));
    (Closable(inner.clone()), Closer(inner))
}

impl<S: Stream + Unpin> Stream for Closable<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut inner = self.0.lock();
        let Some(stream) = &mut inner.stream else { return Poll::Ready(None) };
        let polled = stream.poll_next_unpin(context);
        if polled.is_pending() {
            inner.waker = Some(context.waker().clone());
        }
        polled
    }
}

impl<S> Drop for Closer<S> {
    fn drop(&mut self) {
        let (stream, waker) = {
            let mut inner = self.0.lock();
            (inner.stream.take(), inner.waker.take())
        };
        drop(stream);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    #[tokio::test]
    async fn closed_stream_ends_and_drops_its_source() {
        let (mut three, closer) = closable(stream::iter(1..=3));
        assert_eq!(three.next().await, Some(1));
        drop(closer);
        assert_eq!(three.next().await, None);

        let held = Arc::new(());
        let source = stream::unfold(held.clone(), |held| async move {
            std::future::pending::<()>().await;
            Some(((), held))
        });
        let (mut waiting, closer) = closable(Box::pin(source));
        let mut end = std::pin::pin!(waiting.next());
        assert!(futures::poll!(&mut end).is_pending());
        drop(closer);
        assert_eq!((Arc::strong_count(&held), end.await), (1, None));
    }
}
