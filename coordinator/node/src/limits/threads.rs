//! Bounds the blocking threads that work for clients. Without that, a flood of calls starts hundreds of them.
//! They take the cores from Raft, and the log then waits for a thread behind thousands of calls.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

/// A caller has one thread for each core, within these bounds. The minimum lets its short calls pass a few long
/// ones. With the maximum, most of Tokio's 512 threads stay free.
const OF_CALLER_MIN: usize = 4;
const OF_CALLER_MAX: usize = 32;
/// So many callers can use all their threads at the same time.
const BUSY_CALLERS: usize = 3;

tokio::task_local! {
    /// The name under which the current call counts. `None` for work that serves all callers.
    pub(super) static CALLER: Option<Arc<str>>;
}

static THREADS: LazyLock<ClientThreads> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    ClientThreads::new(cores.clamp(OF_CALLER_MIN, OF_CALLER_MAX))
});

/// Computes or reads the database on a blocking thread, when the caller's turn has come. All loops together
/// count as one further caller. The work must not wait for the network or for other such work.
///
/// # Errors
/// `work` has panicked, or the runtime stops.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let turn = THREADS.turn_of(current_caller()).await;
    muster_proto::tasks::blocking(move || {
        // The thread goes on after its caller has left.
        let _turn = turn;
        work()
    })
    .await
}

/// Keeps the current caller for work that becomes a task of its own.
pub fn for_this_caller<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CALLER.scope(current_caller(), work)
}

/// Work for which other callers wait must not queue behind the backlog of the one that began it.
pub fn for_all_callers<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CALLER.scope(None, work)
}

fn current_caller() -> Option<Arc<str>> {
    CALLER.try_with(Clone::clone).ok().flatten()
}

struct ClientThreads {
    of_caller: usize,
    all: Arc<Semaphore>,
    callers: Mutex<HashMap<Option<Arc<str>>, Weak<Semaphore>>>,
}

/// The right to one thread.
struct ThreadTurn {
    _of_caller: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl ClientThreads {
    fn new(of_caller: usize) -> Self {
        Self { of_caller, all: Arc::new(Semaphore::new(of_caller * BUSY_CALLERS)), callers: Mutex::default() }
    }

    /// A caller first waits for its own calls, so others never queue behind its backlog.
    async fn turn_of(&self, caller: Option<Arc<str>>) -> ThreadTurn {
        let of_caller = self.share_of(caller).acquire_owned().await.expect("the semaphore is never closed");
        let of_all = self.all.clone().acquire_owned().await.expect("the semaphore is never closed");
        ThreadTurn { _of_caller: of_caller, _of_all: of_all }
    }

    fn share_of(&self, caller: Option<Arc<str>>) -> Arc<Semaphore> {
        let mut callers = self.callers.lock();
        if let Some(share) = callers.get(&caller).and_then(Weak::upgrade) {
            return share;
        }
        callers.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.of_caller));
        callers.insert(caller, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    #[tokio::test]
    async fn callers_have_a_share_of_a_bounded_number_of_threads() {
        let threads = ClientThreads::new(1);
        let turn = |name: &str| threads.turn_of(Some(name.into())).now_or_never();
        let turns = ["ann", "ann", "bob", "cat", "dan"].map(turn);
        assert_eq!(turns.each_ref().map(Option::is_some), [true, false, true, true, false]);
        drop(turns);
        assert!(turn("dan").is_some());
        assert_eq!(threads.callers.lock().len(), 1);
    }

    #[tokio::test]
    async fn flood_of_abandoned_calls_leaves_threads_to_the_log_and_to_other_callers() {
        let gate = Arc::new(tokio::sync::RwLock::new(()));
        let _closed = gate.write().await;
        for _ in 0..600 {
            let gate = gate.clone();
            let call = CALLER.scope(Some("flood".into()), on_thread(move || drop(gate.blocking_read())));
            assert!(tokio::task::coop::unconstrained(call).now_or_never().is_none());
        }
        let other = CALLER.scope(Some("other".into()), on_thread(|| 7));
        assert_eq!(tokio::time::timeout(Duration::from_secs(30), other).await.unwrap().unwrap(), 7);
    }
}
