//! Keeps long work on the state, and waits for its lock, from delaying heartbeats, votes and appends. These
//! share the runtime with the calls of clients, so that a write needs no further thread.

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Work or a wait counts as long after this time. Passing on the tasks of a thread takes about 1 % of it.
pub(crate) const LONG: Duration = Duration::from_millis(5);

/// Does the work on this thread, while another one takes over its tasks in the runtime.
pub fn aside<T>(work: impl FnOnce() -> T) -> T {
    let has_threads = Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_threads { tokio::task::block_in_place(work) } else { work() }
}

/// The lock of the replicated state. Readers queue behind a writer, so without [`aside`] one long hold would
/// stop all threads of the runtime.
pub struct MachineLock<'a, M>(pub(crate) &'a RwLock<M>);

impl<'a, M> MachineLock<'a, M> {
    pub fn read(&self) -> RwLockReadGuard<'a, M> {
        let lock = self.0;
        lock.try_read_for(LONG).unwrap_or_else(|| aside(|| lock.read()))
    }

    pub fn write(&self) -> RwLockWriteGuard<'a, M> {
        let lock = self.0;
        lock.try_write_for(LONG).unwrap_or_else(|| aside(|| lock.write()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    #[test]
    fn wait_for_the_state_stops_no_other_task() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let state = Arc::new(RwLock::new(7_u64));
        let shared = state.clone();
        let held = state.write();
        let (beat, beats) = mpsc::channel();
        let reader = runtime.spawn(async move {
            tokio::spawn(async move { beat.send(()) });
            *MachineLock(&*shared).read()
        });
        assert_eq!(beats.recv_timeout(Duration::from_secs(30)), Ok(()));
        drop(held);
        assert_eq!(runtime.block_on(reader).unwrap(), 7);
    }
}
