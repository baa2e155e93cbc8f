//! Clients leave a thread for members and workers: the work of all calls together never occupies every
//! thread of the runtime. Otherwise, some large documents at the same time would delay heartbeats.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::ready;
use tokio::runtime::Handle;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// The turns of all clients. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Turns(Arc<Shared>);

/// No call waits at the semaphore. It would reserve a free turn for a call that is not running yet, and all
/// calls that are running would have to queue behind that one, at each of their steps.
#[derive(Debug)]
struct Shared {
    free: Semaphore,
    freed: Notify,
}

/// A turn. Its end wakes the call that has waited longest.
struct Turn<'a> {
    permit: Option<SemaphorePermit<'a>>,
    freed: &'a Notify,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        drop(self.permit.take());
        self.freed.notify_one();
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
        Self(Arc::new(Shared { free: Semaphore::new(threads.max(1)), freed: Notify::new() }))
    }

    /// Does the work of a call. It has a turn only while it computes, not while it waits.
    pub fn take<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let (shared, mut work) = (self.0.clone(), Box::pin(work));
        async move {
            let shared: &Shared = &shared;
            let mut waiting = pin!(None::<Notified<'_>>);
            poll_fn(|cx| {
                loop {
                    if let Some(freed) = waiting.as_mut().as_pin_mut() {
                        ready!(freed.poll(cx));
                        waiting.set(None);
                    }
                    if let Ok(permit) = shared.free.try_acquire() {
                        let _turn = Turn { permit: Some(permit), freed: &shared.freed };
                        return work.as_mut().poll(cx);
                    }
                    // If the turn has ended in between, `Notify` remembers that.
                    waiting.set(Some(shared.freed.notified()));
                }
            })
            .await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn clients_never_occupy_all_threads() {
        let turns = Turns::of_runtime();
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
                tokio::spawn(async move { turns.take(work).await })
            })
            .collect();
        for call in calls {
            call.await.expect("done");
        }
        assert!(most.load(Ordering::SeqCst) <= 3, "{most:?}");
    }

    #[tokio::test]
    async fn call_that_waits_or_is_given_up_leaves_its_turn() {
        let turns = Turns::new(0);
        let waiting = tokio::spawn(turns.take(std::future::pending::<()>()));
        tokio::task::yield_now().await;
        assert_eq!(turns.take(async { 7 }).await, 7);
        waiting.abort();
        assert!(waiting.await.is_err_and(|error| error.is_cancelled()));
        assert_eq!(turns.take(async { 8 }).await, 8);
    }
}
