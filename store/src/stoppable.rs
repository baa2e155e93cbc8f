//! Blocking work that ends early when its result is no longer needed.
//!
//! Dropping a future does not end its blocking thread, and one file can take hours to hash. So the thread has a
//! flag, which the loops over files and their pieces read. It belongs to the thread, because these loops are many
//! calls below the work, and clients use them too. Out of scope: a system call that hangs.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinError;

thread_local! {
    static FLAG: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

/// Sets its flag when it is dropped.
struct Waiter(Arc<AtomicBool>);

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Gives the thread its earlier flag back, also after a panic, because other work uses the thread next.
struct EarlierFlag(Option<Arc<AtomicBool>>);

impl Drop for EarlierFlag {
    fn drop(&mut self) {
        FLAG.set(self.0.take());
    }
}

/// Runs `work` on a blocking thread, and stops it when the caller drops the future.
///
/// # Errors
/// `work` has panicked, or the runtime stops.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let waiter = Waiter(Arc::default());
    let flag = waiter.0.clone();
    tokio::task::spawn_blocking(move || with_flag(flag, work)).await
}

/// Runs `work` on this thread, and stops it when `flag` is set.
pub fn with_flag<T>(flag: Arc<AtomicBool>, work: impl FnOnce() -> T) -> T {
    let _earlier = EarlierFlag(FLAG.replace(Some(flag)));
    work()
}

/// Whether the work of this thread has to end.
#[must_use]
pub fn is_stopped() -> bool {
    FLAG.with_borrow(|flag| flag.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)))
}

/// The flag of this thread, for further threads of its work.
#[must_use]
pub fn flag() -> Arc<AtomicBool> {
    FLAG.with_borrow(Clone::clone).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;
    use muster_model::artifacts::blob::BlobId;
    use muster_model::jobs::checkpoint::Sha256;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn stoppable_hash_of_a_huge_file_ends_with_its_caller() {
        const SIZE: u64 = 1 << 40;
        for digest in [Digest::Blake3(BlobId::of(b"")), Digest::Sha256(Sha256::default())] {
            let file = tempfile::tempfile().unwrap();
            file.set_len(SIZE).unwrap();
            let (begin, begun) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let hashing = blocking(move || {
                begin.send(()).unwrap();
                end.send(digest.matches(&file, SIZE)).unwrap();
            });

            tokio::select! {
                _ = hashing => panic!("the hash cannot be complete"),
                _ = begun => {}
            }

            assert_eq!(ended.await.unwrap().unwrap_err().kind(), std::io::ErrorKind::Interrupted);
        }
    }

    #[test]
    fn stoppable_flag_ends_with_its_work() {
        assert!(with_flag(Arc::new(AtomicBool::new(true)), is_stopped));
        assert!(!is_stopped());
    }
}
