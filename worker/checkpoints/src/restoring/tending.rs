//! Frees the stash when it is useless or its space is needed. A worker without a stash does nothing.

use super::stash::IndexStash;
use crate::savers::Savers;
use muster_host::ballast::is_disk_full;
use muster_host::capacity::free_disk;
use muster_model::ids::IndexRef;
use muster_model::training::copies::{Duty, Question};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(2);
/// After this wait in the queue, a download adds little.
const KEEP_MAX: Duration = Duration::from_secs(1_800);

impl Savers {
    /// Runs until the future is dropped.
    pub async fn tend_stash(self: Arc<Self>) {
        loop {
            let is_empty = self.stash.indices.lock().is_empty();
            if is_empty {
                self.stash.added.notified().await;
            }
            sleep(EVERY).await;
            let undecided = self.free_useless();
            let Some(shelf) = self.shelf.get().filter(|_| !undecided.is_empty()) else { continue };
            let Ok(answer) = timeout(EVERY, shelf.ask(Question::Stashes(undecided.clone()))).await else {
                continue;
            };
            for (at, duty) in undecided.into_iter().zip(answer.duties) {
                if duty == Duty::Remove && !self.is_expected(at) {
                    self.stash.close(at);
                }
            }
        }
    }

    /// The size of the files that wait for the next attempt of an index.
    #[must_use]
    pub fn stashed_bytes(&self, at: IndexRef) -> u64 {
        self.stash.get(at).map_or(0, |stash| stash.bytes.load(Relaxed))
    }

    /// Frees stashes with this many bytes, for tasks that have reserved the space. Those of `starting` indices
    /// stay, because they are about to be files of their attempts. Returns the bytes that will be free soon.
    pub fn give_way(&self, bytes: u64, starting: &BTreeSet<IndexRef>) -> u64 {
        let mut all: Vec<_> = self.stash.indices.lock().clone().into_iter().collect();
        all.retain(|(at, _)| !starting.contains(at));
        all.sort_by_cached_key(|(_, stash)| *stash.wanted_at.lock());
        let mut freed = 0;
        for (at, stash) in all {
            if freed >= bytes {
                break;
            }
            freed += stash.bytes.load(Relaxed);
            self.stash.close(at);
        }
        freed
    }

    /// Frees what this worker knows to be useless. Returns the indices about which only a member knows.
    pub(super) fn free_useless(&self) -> Vec<IndexRef> {
        let all = self.stash.indices.lock().clone();
        let mut staying = 0;
        let mut undecided = Vec::new();
        for (at, stash) in all {
            let is_expected = self.is_expected(at);
            let is_useless = stash.left.lock().is_empty() || stash.wanted_at.lock().elapsed() >= KEEP_MAX;
            if (is_useless && !is_expected) || !has_room(&stash, staying) {
                self.stash.close(at);
                continue;
            }
            staying += stash.bytes.load(Relaxed);
            if is_expected {
                *stash.wanted_at.lock() = Instant::now();
            } else {
                undecided.push(at);
            }
        }
        undecided
    }

    /// Whether the worker prepares for the index, or has an attempt of it that will take or add files.
    fn is_expected(&self, at: IndexRef) -> bool {
        let is_held = self.stash.holds.lock().iter().any(|hold| hold.upgrade().is_some_and(|it| *it == at));
        let uses_stash = |saver: &Arc<crate::Saver>| {
            !saver.stashed.is_cancelled() && (saver.whose.resumed.is_some() || saver.is_over())
        };
        is_held || self.of_index(at).iter().any(uses_stash)
    }
}

/// All stashes together take at most half of the space that is free without them.
fn has_room(stash: &IndexStash, others: u64) -> bool {
    others + stash.bytes.load(Relaxed) <= free_disk(&stash.dir) && !is_disk_full(&stash.dir, false)
}
