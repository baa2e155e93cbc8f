//! Lets the news of a commit travel with the next entries. openraft announces each commit to each
//! follower in an append without entries, which doubles the messages of a write.
//!
//! Such an append waits for a moment, and the next one replaces it: that has the same commit or a later
//! one. No acknowledgement to a client depends on it. It does not wait while followers serve calls,
//! because their reads wait for it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, Timeout, timeout};

/// How long the news of a commit waits for entries: as long as a busy worker collects the ends of tasks.
const HOLD: Duration = Duration::from_millis(25);
/// How long commits are announced at once after a follower needed one.
const URGENT_FOR: Duration = Duration::from_secs(1);

type Hold = Pin<Box<Timeout<OwnedNotified>>>;

/// Until when commits are announced at once.
#[derive(Debug, Default)]
pub struct Urgency {
    until: Mutex<Option<Instant>>,
    raised: Arc<Notify>,
}

impl Urgency {
    /// A follower needs the last commit and the next ones without delay.
    pub fn raise(&self) {
        *self.until.lock() = Some(Instant::now() + URGENT_FOR);
        self.raised.notify_waiters();
    }

    /// Ends after [`HOLD`], or at the next [`Urgency::raise`].
    fn hold(&self) -> Hold {
        Box::pin(timeout(HOLD, self.raised.clone().notified_owned()))
    }

    fn is_raised(&self) -> bool {
        self.until.lock().is_some_and(|until| Instant::now() < until)
    }
}

/// The appends for one follower, without the empty ones that another one follows soon.
pub struct Joined<S, T> {
    appends: Fuse<S>,
    is_empty: fn(&T) -> bool,
    urgency: Arc<Urgency>,
    /// The first append never waits: it may be a heartbeat or a probe.
    has_begun: bool,
    held: Option<(T, Hold)>,
}

impl<S: Unpin, T> Unpin for Joined<S, T> {}

impl<S: Stream<Item = T>, T> Joined<S, T> {
    pub fn new(appends: S, is_empty: fn(&T) -> bool, urgency: Arc<Urgency>) -> Self {
        Self { appends: appends.fuse(), is_empty, urgency, has_begun: false, held: None }
    }
}

impl<S: Stream<Item = T> + Unpin, T> Stream for Joined<S, T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let this = self.get_mut();
        loop {
            match this.appends.poll_next_unpin(context) {
                Poll::Ready(Some(append)) => {
                    let timer = this.held.take().map(|(_, timer)| timer);
                    let has_begun = std::mem::replace(&mut this.has_begun, true);
                    if !has_begun || !(this.is_empty)(&append) {
                        return Poll::Ready(Some(append));
                    }
                    // In this order, no call of `raise` is missed.
                    let timer = timer.unwrap_or_else(|| this.urgency.hold());
                    if this.urgency.is_raised() {
                        return Poll::Ready(Some(append));
                    }
                    this.held = Some((append, timer));
                }
                Poll::Ready(None) => break,
                Poll::Pending => {
                    let Some((_, timer)) = &mut this.held else { return Poll::Pending };
                    let _ = ready!(timer.as_mut().poll(context));
                    break;
                }
            }
        }
        Poll::Ready(this.held.take().map(|(append, _)| append))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    /// The appends that are sent, each with whether it has waited. Empty ones start with `commit`.
    async fn sent(appends: &[&'static str], urgency: Urgency, count: usize) -> Vec<(&'static str, bool)> {
        let began = Instant::now();
        let open = stream::iter(appends.to_vec()).chain(stream::pending());
        let joined = Joined::new(open, |append| append.starts_with("commit"), Arc::new(urgency));
        joined.take(count).map(|append| (append, began.elapsed() >= HOLD)).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn commit_travels_with_the_next_entries_or_a_moment_later() {
        let appends = ["commit 0", "commit 1", "entries", "commit 2", "commit 3"];
        let expected = [("commit 0", false), ("entries", false), ("commit 3", true)];
        assert_eq!(sent(&appends, Urgency::default(), 3).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_does_not_wait_while_a_follower_needs_it() {
        let urgency = Urgency::default();
        urgency.raise();
        let expected = [("entries", false), ("commit 1", false)];
        assert_eq!(sent(&["entries", "commit 1"], urgency, 2).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_commit_is_sent_when_a_follower_needs_it() {
        let (urgency, began) = (Arc::new(Urgency::default()), Instant::now());
        let appends = stream::iter([1_u8, 0]).chain(stream::pending());
        let mut joined = Joined::new(appends, |entries| *entries == 0, urgency.clone());
        assert_eq!(joined.next().await, Some(1));
        assert!(futures::poll!(joined.next()).is_pending());
        urgency.raise();
        assert_eq!((joined.next().await, began.elapsed()), (Some(0), Duration::ZERO));
    }

    #[tokio::test]
    async fn last_commit_is_sent_when_the_stream_ends() {
        let joined = Joined::new(stream::iter([1_u8, 0]), |entries| *entries == 0, Arc::default());
        assert_eq!(joined.collect::<Vec<u8>>().await, [1, 0]);
    }
}
