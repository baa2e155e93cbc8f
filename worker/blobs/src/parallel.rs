//! Work on many files or chunks with all cores. Everything here blocks.

use muster_store::stoppable;
use std::sync::atomic::{AtomicUsize, Ordering};

/// More threads would only wait for the disk or for the kernel's locks.
const THREADS_MAX: usize = 8;

/// The results of `work` in the order of `items`. A thread takes `batch` items at once, so that a single batch
/// needs no further thread.
pub(crate) fn map<T: Sync, R: Send>(items: &[T], batch: usize, work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let batches: Vec<&[T]> = items.chunks(batch).collect();
    if batches.len() <= 1 {
        return items.iter().map(work).collect();
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let next = AtomicUsize::new(0);
    let take_turns = || {
        let mut done = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(batch) = batches.get(at) else { return done };
            done.push((at, batch.iter().map(&work).collect::<Vec<R>>()));
        }
    };
    let mut done = std::thread::scope(|scope| {
        // Without room for another thread, the others do its share.
        let start = |_| {
            let flag = stoppable::flag();
            std::thread::Builder::new()
                .spawn_scoped(scope, move || stoppable::with_flag(flag, take_turns))
                .ok()
        };
        let others: Vec<_> = (1..threads.min(batches.len())).filter_map(start).collect();
        let mut done = take_turns();
        for other in others {
            done.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        done
    });
    done.sort_unstable_by_key(|(at, _)| *at);
    let mut all = Vec::with_capacity(items.len());
    all.extend(done.into_iter().flat_map(|(_, results)| results));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_results_keep_the_order_of_their_items() {
        for count in [0, 7, 1_000] {
            let items: Vec<u32> = (0..count).collect();
            assert_eq!(map(&items, 7, |item| item + 1), (1..=count).collect::<Vec<_>>());
        }
    }
}
