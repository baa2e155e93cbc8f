//! Waits for a store that hangs or cannot be reached, and tells the reader once for each request. The task
//! would otherwise seem to have no output. Also waits for a worker whose session moves or reconnects.

use super::{LogItem, Sink};
use muster_node::store::StoreError;
use muster_node::store::patience::{deadline, patiently};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Time after which the reader is told. Large logs need less.
const TOLD_AFTER: Duration = Duration::from_secs(4);
/// How long a session is awaited. A worker reconnects within 1 s, and a web page waits 2 s for output.
const SESSION_WITHIN: Duration = Duration::from_millis(1_300);
/// Time between two searches for a session.
const SESSION_PAUSE: Duration = Duration::from_millis(100);

/// The waits of one request.
#[derive(Debug, Clone, Default)]
pub struct Waits {
    /// The reader, and whether it was told. By default, there is none.
    reader: Option<(Sink, Arc<AtomicBool>)>,
    /// Whether a session was awaited in vain.
    has_given_up: Arc<AtomicBool>,
}

impl Waits {
    pub(super) fn new(sink: &Sink) -> Self {
        Self { reader: Some((sink.clone(), Arc::default())), has_given_up: Arc::default() }
    }

    /// Pauses before the next search for a session that is missing `since` then. False if the wait is over.
    /// After one wait in vain, only a stream that `was_connected` waits: dead workers can have thousands.
    pub(super) async fn pause_for_session(&self, since: Instant, was_connected: bool) -> bool {
        if since.elapsed() >= SESSION_WITHIN {
            self.has_given_up.store(true, Ordering::Relaxed);
            return false;
        }
        if !was_connected && self.has_given_up.load(Ordering::Relaxed) {
            return false;
        }
        tokio::time::sleep(SESSION_PAUSE).await;
        true
    }

    /// Asks the store. If a reader can be told, this takes up to 30 s while the store cannot be reached.
    ///
    /// # Errors
    /// The last error of the store.
    pub(super) async fn ask<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        ask: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        match self.reader {
            Some(_) => self.until(patiently(deadline(), ask)).await,
            None => ask().await,
        }
    }

    /// Waits for an answer of the store.
    pub(super) async fn until<T>(&self, answer: impl Future<Output = T>) -> T {
        let mut answer = pin!(answer);
        if let Ok(found) = tokio::time::timeout(TOLD_AFTER, &mut answer).await {
            return found;
        }
        if let Some((sink, is_told)) = &self.reader
            && !is_told.swap(true, Ordering::Relaxed)
        {
            let text = format!(
                "still waiting for the store after {} s\nhint: `muster cluster check` shows whether the \
                 members can use it",
                TOLD_AFTER.as_secs()
            );
            // A full queue means that output arrives.
            let _ = sink.try_send(Ok(LogItem::Note(text)));
        }
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[tokio::test(start_paused = true)]
    async fn log_request_waits_only_once_for_dead_workers() {
        let waits = Waits::default();
        for (was_connected, is_awaited) in [(false, true), (false, false), (true, true)] {
            let since = Instant::now();
            while waits.pause_for_session(since, was_connected).await {}
            assert_eq!(since.elapsed() >= SESSION_WITHIN, is_awaited);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn log_reader_waits_for_a_store_that_cannot_be_reached() {
        let begun = Instant::now();
        let ask = || async move {
            let refused = || StoreError::Unreachable { key: "k".into(), reason: "connection refused".into() };
            if begun.elapsed() < Duration::from_secs(20) { Err(refused()) } else { Ok(7) }
        };
        // This reader could not be told why the output is late.
        assert!(Waits::default().ask(ask).await.is_err());
        let (sink, mut items) = mpsc::channel(4);
        assert_eq!(Waits::new(&sink).ask(ask).await.ok(), Some(7));
        assert!(matches!(items.try_recv(), Ok(Ok(LogItem::Note(_)))), "the reader was not told");
    }

    #[tokio::test(start_paused = true)]
    async fn log_reader_is_told_once_that_the_store_does_not_answer() {
        let (sink, mut items) = mpsc::channel(4);
        let waits = Waits::new(&sink);
        assert_eq!(waits.until(async { 1 }).await, 1);
        assert!(items.try_recv().is_err());
        for _ in 0..2 {
            waits.until(tokio::time::sleep(2 * TOLD_AFTER)).await;
        }
        let Ok(Ok(LogItem::Note(text))) = items.try_recv() else { panic!("the reader was not told") };
        assert!(text.starts_with("still waiting for the store after 4 s"), "{text}");
        assert!(items.try_recv().is_err(), "told twice");
    }
}
