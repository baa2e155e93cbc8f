//! Spreads the work on many files over some threads.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A disk answers this many requests at once, whatever the number of cores.
const THREADS_MAX: usize = 8;
/// The files for which a thread is worth its start.
const FILES_PER_THREAD: usize = 64;

/// The result of `work` for each item, in their order, or an error of it. Blocks.
pub(super) fn in_parallel<T: Sync, R: Send, E: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let next = AtomicUsize::new(0);
    let work_on_some = || -> Result<Vec<(usize, R)>, E> {
        let mut done = Vec::new();
        loop {
            let at = next.fetch_add(1, Relaxed);
            let Some(item) = items.get(at) else { return Ok(done) };
            done.push((at, work(item).inspect_err(|_| next.store(items.len(), Relaxed))?));
        }
    };
    let mut all = std::thread::scope(|scope| -> Result<Vec<(usize, R)>, E> {
        let others = (items.len() / FILES_PER_THREAD).min(THREADS_MAX - 1);
        let others: Vec<_> = (0..others).map(|_| scope.spawn(work_on_some)).collect();
        let mut all = work_on_some()?;
        for thread in others {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })?;
    all.sort_by_key(|(at, _)| *at);
    Ok(all.into_iter().map(|(_, result)| result).collect())
}
