//! Waits for a store that hangs or cannot be reached, and tells the reader once for each request. The task
//! would otherwise seem to have no output.

use super::{LogItem, Sink};
use muster_node::store::StoreError;
use muster_node::store::patience::{deadline, patiently};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Time after which the reader is told. Large logs need less.
const TOLD_AFTER: Duration = Duration::from_secs(4);

/// The reader of a request. By default, there is none.
#[derive(Debug, Clone, Default)]
pub struct Waits(Option<(Sink, Arc<AtomicBool>)>);

impl Waits {
    pub(super) fn new(sink: &Sink) -> Self {
        Self(Some((sink.clone(), Arc::default())))
    }

    /// Asks the store. If a reader can be told, this takes up to 30 s while the store cannot be reached.
    ///
    /// # Errors
    /// The last error of the store.
    pub(super) async fn ask<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        ask: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        match self.0 {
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
        if let Some((sink, is_told)) = &self.0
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
    use tokio::time::Instant;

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
