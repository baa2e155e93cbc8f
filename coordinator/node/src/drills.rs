//! Faults that a drill injects into this process: ignored messages of a worker, and the end of the
//! process. Both are kept only in memory, so they do not survive a restart.
//!
//! `api::drill` decides who may request them and on which members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A period during which a worker's messages are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Silence {
    pub until: Instant,
    /// The name of the drill, for messages.
    pub drill: String,
}

/// The workers whose messages are ignored, by name. Cloning it is cheap.
#[derive(Clone, Default)]
pub struct Silences(Arc<watch::Sender<BTreeMap<String, Silence>>>);

impl Silences {
    /// Ignores the worker on this member for `length`. Replaces an earlier silence of the worker.
    pub fn begin(&self, worker: &str, length: Duration, drill: String) {
        let silence = Silence { until: Instant::now() + length, drill };
        self.0.send_modify(|all| drop(all.insert(worker.to_owned(), silence.clone())));
        let (silences, worker) = (self.clone(), worker.to_owned());
        muster_proto::tasks::spawn(async move {
            tokio::time::sleep(length).await;
            let is_this = |all: &BTreeMap<String, Silence>| all.get(&worker) == Some(&silence);
            let over = silences.0.send_if_modified(|all| is_this(all) && all.remove(&worker).is_some());
            if over {
                tracing::warn!(
                    worker,
                    drill = silence.drill,
                    "drill ended; the messages of the worker are accepted again"
                );
            }
        });
    }

    /// Ends the silence of the worker. Returns whether there was one.
    pub fn end(&self, worker: &str) -> bool {
        self.0.send_if_modified(|all| all.remove(worker).is_some())
    }

    /// The silence of a worker. `None` if its messages are not ignored.
    #[must_use]
    pub fn of(&self, worker: &str) -> Option<Silence> {
        self.0.borrow().get(worker).cloned()
    }

    /// Waits until the worker's messages are ignored. Returns at once if they already are.
    pub async fn begins(&self, worker: &str) {
        let mut all = self.0.subscribe();
        if all.wait_for(|all| all.contains_key(worker)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The request that this process exit. Cloning it is cheap.
#[derive(Clone, Default)]
pub struct Death(Arc<watch::Sender<Option<Duration>>>);

impl Death {
    /// Requests the exit after `delay`, so that the reply can be sent first. The process must stay
    /// down for `away`.
    pub fn ask(&self, delay: Duration, away: Duration) {
        let death = self.clone();
        muster_proto::tasks::spawn(async move {
            tokio::time::sleep(delay).await;
            death.0.send_replace(Some(away));
        });
    }

    /// Completes when the exit is requested. Returns how long the process must stay down.
    pub fn asked(&self) -> impl Future<Output = Duration> + use<> {
        let mut wish = self.0.subscribe();
        async move {
            let away = wish.wait_for(Option::is_some).await.ok().and_then(|away| *away);
            match away {
                Some(away) => away,
                None => std::future::pending().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const LONG: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn drill_silence_is_visible_to_current_and_later_waiters() {
        let silences = Silences::default();
        let mut waits = Box::pin(silences.begins("w1"));
        assert_eq!(waits.as_mut().now_or_never(), None);
        silences.begin("w2", LONG, "cut".to_owned());
        assert_eq!(waits.as_mut().now_or_never(), None);
        silences.begin("w1", LONG, "lose-worker".to_owned());
        assert_eq!(waits.now_or_never(), Some(()));
        assert_eq!(silences.begins("w1").now_or_never(), Some(()));
        assert_eq!(silences.of("w1").map(|silence| silence.drill), Some("lose-worker".to_owned()));
        assert!(silences.end("w1") && !silences.end("w1"));
        assert_eq!(silences.begins("w1").now_or_never(), None);
        assert!(silences.of("w2").is_some());
    }

    #[tokio::test]
    async fn drill_silence_is_not_ended_by_the_timer_of_an_earlier_one() {
        let silences = Silences::default();
        silences.begin("w1", Duration::from_millis(1), "cut".to_owned());
        silences.begin("w1", LONG, "cut".to_owned());
        // The timer of this silence expires after that of the first one.
        silences.begin("w2", Duration::from_millis(50), "cut".to_owned());
        let mut all = silences.0.subscribe();
        all.wait_for(|all| !all.contains_key("w2")).await.expect("it ends");
        assert!(silences.of("w1").is_some());
    }

    #[tokio::test]
    async fn drill_exit_is_requested_after_its_delay() {
        let death = Death::default();
        let asked = death.asked();
        death.ask(Duration::ZERO, LONG);
        assert_eq!(asked.await, LONG);
    }
}
