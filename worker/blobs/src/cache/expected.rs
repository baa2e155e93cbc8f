//! Trees and entries for attempts that may come. The limit of the cache spares them, but they give way on a full
//! disk. What was fetched only for such an attempt has the mark `DIR/cache/<id>.ahead`. It does not count for the
//! limit, and is removed if the attempt does not come, or the agent restarts.

use super::{Cache, State, entry};
use muster_model::artifacts::blob::BlobId;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const MARK: &str = "ahead";

impl Cache {
    /// Announces that this preparation is about to use `id`.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn expect(&self, id: BlobId, preparation: u64) -> io::Result<()> {
        self.state.lock().expected.entry(id).or_default().insert(preparation);
        if place_of(&self.dir, id).exists() { Ok(()) } else { fs::write(self.mark(id), "") }
    }

    /// Records that an attempt uses `id`, so that it outlasts the preparation that has fetched it.
    pub fn confirm(&self, id: BlobId) {
        let _ = fs::remove_file(self.mark(id));
    }

    /// Records that the attempt of this preparation has come.
    pub fn confirm_all(&self, preparation: u64) {
        let state = self.state.lock();
        for (id, _) in state.expected.iter().filter(|(_, all)| all.contains(&preparation)) {
            self.confirm(*id);
        }
    }

    /// Ends a preparation, and removes what only it has needed.
    pub async fn release(&self, preparation: u64) {
        let mut ended = Vec::new();
        self.state.lock().expected.retain(|id, all| {
            all.remove(&preparation);
            if all.is_empty() {
                ended.push(*id);
            }
            !all.is_empty()
        });
        for id in ended {
            if self.mark(id).exists() {
                // A thread of a cancelled build may still have the entry.
                let _alone = self.touch(id).write_owned().await;
                self.remove_if_marked(id);
            }
        }
        self.apply_limit();
    }

    /// What was fetched only for preparations.
    pub(super) fn prepared(&self, state: &State) -> BTreeSet<BlobId> {
        state.expected.keys().copied().filter(|id| self.mark(*id).exists()).collect()
    }

    pub(super) fn prepared_bytes(&self) -> u64 {
        let state = self.state.lock();
        let prepared = self.prepared(&state);
        let slots: Vec<_> = prepared.iter().filter_map(|id| state.slots.get(id)).collect();
        let linked = state.linked.bytes_only_of(slots.iter().flat_map(|slot| &slot.linked).copied());
        slots.iter().map(|slot| slot.bytes).sum::<u64>() + linked
    }

    fn remove_if_marked(&self, id: BlobId) {
        let mut state = self.state.lock();
        if !state.expected.contains_key(&id) && discard_marked(&self.mark(id), &place_of(&self.dir, id)) {
            // The slot stays, because an attempt may wait for its lock.
            let slot = state.slots.entry(id).or_default();
            slot.bytes = 0;
            slot.record = None;
            let inodes = std::mem::take(&mut slot.linked);
            state.linked.remove(&inodes);
        }
    }

    fn mark(&self, id: BlobId) -> PathBuf {
        self.dir.join(format!("{id}.{MARK}"))
    }
}

/// The directory of a tree or an entry of the cache in `dir`.
pub(super) fn place_of(dir: &Path, id: BlobId) -> PathBuf {
    let shared = dir.with_file_name(entry::SHARED).join(id.to_string());
    if shared.exists() { shared } else { dir.join(id.to_string()) }
}

/// Returns whether `place` had the mark, and is gone.
fn discard_marked(mark: &Path, place: &Path) -> bool {
    fs::remove_file(mark).is_ok() && !entry::is_held(place) && Cache::discard(place).is_ok()
}

/// Removes what the preparations of an earlier agent have left.
pub(super) fn sweep(dir: &Path) {
    for found in fs::read_dir(dir).into_iter().flatten().flatten() {
        let mark = found.path();
        if mark.extension().is_some_and(|it| it == MARK)
            && let Some(id) = mark.file_stem().and_then(|it| it.to_str()?.parse::<BlobId>().ok())
        {
            discard_marked(&mark, &place_of(dir, id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use std::sync::Arc;

    fn open(top: &Path) -> Arc<Cache> {
        let store = Store::open(&format!("file://{}/store", top.display())).unwrap();
        Arc::new(Cache::open(top.join("cache"), store, 100).unwrap())
    }

    /// Fills an entry of this size for these preparations.
    async fn fill(cache: &Arc<Cache>, bytes: u8, preparations: &[u64]) -> BlobId {
        let id = BlobId([bytes; 32]);
        for preparation in preparations {
            cache.expect(id, *preparation).unwrap();
        }
        cache.entry(id).await.unwrap().keep(bytes.into()).unwrap();
        id
    }

    #[tokio::test]
    async fn preparation_frees_only_what_nobody_else_needs() {
        let top = tempfile::tempdir().unwrap();
        let cache = open(top.path());
        fill(&cache, 1, &[]).await;
        fill(&cache, 1, &[7]).await;
        cache.confirm(fill(&cache, 2, &[7]).await);
        fill(&cache, 4, &[7, 8]).await;
        fill(&cache, 8, &[9]).await;
        let useless = fill(&cache, 16, &[7]).await;
        cache.confirm_all(9);
        cache.release(9).await;
        cache.release(7).await;
        assert_eq!(cache.usage().bytes, 1 + 2 + 4 + 8);
        assert!(!place_of(&cache.dir, useless).exists());
        assert_eq!(open(top.path()).usage().bytes, 1 + 2 + 8, "a restart ends preparation 8");
    }

    #[tokio::test]
    async fn preparation_outlasts_the_limit_but_not_a_full_disk() {
        let top = tempfile::tempdir().unwrap();
        let cache = open(top.path());
        fill(&cache, 60, &[7]).await;
        let of_task = fill(&cache, 70, &[]).await;
        assert_eq!(cache.usage().bytes, 130);
        assert!(cache.entry(of_task).await.unwrap().displace(60));
        assert_eq!(cache.usage().bytes, 70);
    }
}
