//! Clients leave a thread for members and workers: the work of all calls together never occupies every
//! thread of the runtime. Otherwise, some large documents at the same time would delay heartbeats.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::ready;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The turns of all clients.
///
/// This is no semaphore, which would reserve a free turn for a call that is not running yet. All calls that
/// are running would have to queue behind that one, at each of their steps.
#[derive(Debug)]
pub struct Turns {
    free: AtomicUsize,
    freed: Notify,
}

/// A turn. Its end wakes the call that has waited longest.
struct Turn<'a>(&'a Turns);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.free.fetch_add(1, Ordering::SeqCst);
        self.0.freed.notify_one();
    }
}

impl Turns {
    /// All threads of this runtime except one, but at least one.
    #[must_use]
    pub fn of_runtime() -> Self {
        Self::new(Handle::current().metrics().num_workers().saturating_sub(1))
    }

    /// At least one turn at a time.
    fn new(threads: usize) -> Self {
        Self { free: AtomicUsize::new(threads.max(1)), freed: Notify::new() }
    }

    /// Does the work of a call. It has a turn only while it computes, not while it waits.
    pub async fn take<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        let mut waiting = pin!(None::<Notified<'_>>);
        poll_fn(|cx| {
            loop {
                if let Some(freed) = waiting.as_mut().as_pin_mut() {
                    ready!(freed.poll(cx));
                    waiting.set(None);
                }
                let one_less = |free: usize| free.checked_sub(1);
                if self.free.try_update(Ordering::SeqCst, Ordering::SeqCst, one_less).is_ok() {
                    let _turn = Turn(self);
                    return work.as_mut().poll(cx);
                }
                // If the turn has ended in between, `Notify` remembers that.
                waiting.set(Some(self.freed.notified()));
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn clients_never_occupy_all_threads() {
        let turns = Arc::new(Turns::of_runtime());
        let (now, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let calls: Vec<_> = (0..64)
            .map(|_| {
                let (turns, now, most) = (turns.clone(), now.clone(), most.clone());
                let work = async move {
                    for _ in 0..4 {
                        most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                        std::thread::sleep(Duration::from_micros(200));
                        now.fetch_sub(1, Ordering::SeqCst);
                        tokio::task::yield_now().await;
                    }
                };
                tokio::spawn(async move { turns.take(pin!(work)).await })
            })
            .collect();
        for call in calls {
            call.await.expect("done");
        }
        assert!(most.load(Ordering::SeqCst) <= 3, "{most:?}");
    }

    #[tokio::test]
    async fn call_that_waits_or_is_given_up_leaves_its_turn() {
        let turns = Arc::new(Turns::new(0));
        let shared = turns.clone();
        let waiting = tokio::spawn(async move { shared.take(pin!(std::future::pending::<()>())).await });
        tokio::task::yield_now().await;
        assert_eq!(turns.take(pin!(async { 7 })).await, 7);
        waiting.abort();
        assert!(waiting.await.is_err_and(|error| error.is_cancelled()));
        assert_eq!(turns.take(pin!(async { 8 })).await, 8);
    }
}
