//! Keeps long work on the state, and waits for its lock, from delaying heartbeats, votes and appends. These
//! share the runtime with the calls of clients, so that a write needs no further thread.

use parking_lot::{RwLock, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard};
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

    /// A long read and a short change, with no other change in between. Other readers go on during the read,
    /// also if a writer waits.
    pub fn read_then_write<T>(&self, read: impl FnOnce(&M) -> T, write: impl FnOnce(&mut M, T)) {
        aside(|| {
            let machine = self.0.upgradable_read();
            let seen = read(&machine);
            let mut machine = RwLockUpgradableReadGuard::upgrade(machine);
            write(&mut machine, seen);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    #[test]
    fn long_read_before_a_change_admits_only_readers() {
        let state = RwLock::new([false; 2]);
        let admitted = |_: &[bool; 2]| [state.try_read().is_some(), state.try_write().is_some()];
        MachineLock(&state).read_then_write(admitted, |kept, seen| *kept = seen);
        assert_eq!(*state.read(), [true, false]);
    }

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
