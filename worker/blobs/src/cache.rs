//! The worker's cache of file trees, so that a thousand indices of an array download their workdir
//! once. Layout: `DIR/cache/<manifest>/{tree,manifest}`, and `list` if the manifest names the parts
//! of a long list of files.
//!
//! Each attempt gets its own copy, which shares blocks if the file system supports it. Tasks never
//! access the cached tree. The size is limited, and the least recently used trees are removed
//! first.

mod entry;
mod expected;
mod linked;

pub use entry::CacheEntry;
pub use linked::DiskUse;

use crate::unpack::{copy, unpack, unpack_stored};
use crate::{BlobError, Store};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::names::on_disk;
use muster_model::artifacts::tree::{Manifest, PART_BYTES, Tree};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

/// The file with a long list.
const LIST: &str = "list";

/// The cache for one store.
#[derive(Debug)]
pub struct Cache {
    dir: PathBuf,
    store: Store,
    /// Maximum size of all trees together, in bytes.
    bytes_max: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    slots: HashMap<BlobId, Slot>,
    /// The preparations that need each tree or entry.
    expected: HashMap<BlobId, BTreeSet<u64>>,
    linked: linked::LinkedFiles,
    uses: u64,
    hits: u64,
    misses: u64,
}

/// How the cache is used, for `/metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CacheUse {
    /// Size of all trees in bytes, and its maximum.
    pub bytes: u64,
    pub bytes_max: u64,
    /// Number of trees that the cache had, and of those that came from the store.
    pub hits: u64,
    pub misses: u64,
}

#[derive(Debug, Default)]
struct Slot {
    /// Locked for reading while a tree is copied, and for writing while it is created or removed.
    lock: Arc<RwLock<()>>,
    bytes: u64,
    /// The inodes of the files that other entries may have too. `bytes` does not include them.
    linked: Vec<u64>,
    used: u64,
}

/// Why entries are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shortage {
    Limit,
    Disk,
}

impl Cache {
    /// Opens the cache in `dir`, with the trees of an earlier agent.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(dir: PathBuf, store: Store, bytes_max: u64) -> Result<Self, BlobError> {
        std::fs::create_dir_all(&dir).map_err(BlobError::file("make", &dir))?;
        expected::sweep(&dir);
        let mut state = State::default();
        for entry in std::fs::read_dir(&dir).map_err(BlobError::file("read", &dir))?.flatten() {
            let id = entry.file_name().to_str().and_then(|name| name.parse().ok());
            match id.and_then(|id: BlobId| Some((id, read_manifest(&entry.path(), id)?))) {
                Some((id, tree)) => {
                    drop(state.slots.insert(id, Slot { bytes: tree.size(), ..Slot::default() }))
                }
                // An incomplete tree, or an unknown directory.
                None => entry::remove(&entry.path()),
            }
        }
        entry::restore(&dir.with_file_name(entry::SHARED), &mut state);
        Ok(Self { dir, store, bytes_max, state: Mutex::new(state) })
    }

    /// The store from which it downloads.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Places the tree `manifest` at `to`: a directory, or for a single file a directory that
    /// contains the file. Returns the path for the task.
    ///
    /// # Errors
    /// The tree is missing in the store, is damaged or cannot be written, or `stop` was cancelled.
    pub async fn place(
        self: &Arc<Self>,
        manifest: BlobId,
        to: &Path,
        stop: &CancellationToken,
    ) -> Result<PathBuf, BlobError> {
        tokio::select! {
            placed = self.place_now(manifest, to, stop) => placed,
            () = stop.cancelled() => Err(BlobError::Stopped),
        }
    }

    /// The list of the files of a tree.
    ///
    /// # Errors
    /// It is neither in the cache nor readable in the store.
    pub async fn tree(&self, manifest: BlobId) -> Result<Tree, BlobError> {
        match read_manifest(&self.dir.join(manifest.to_string()), manifest) {
            Some(tree) => Ok(tree),
            None => self.store.tree(manifest).await,
        }
    }

    /// Downloads those of the trees that fit into the cache together.
    ///
    /// # Errors
    /// A tree is missing in the store, is damaged or cannot be written.
    pub async fn fetch_ahead(&self, manifests: &[BlobId]) -> Result<(), BlobError> {
        let mut left = self.bytes_max;
        for manifest in manifests.iter().copied() {
            let dir = self.dir.join(manifest.to_string());
            let lock = self.touch(manifest);
            // The lock of a cached tree would wait for all who copy it.
            if let Some(tree) = read_manifest(&dir, manifest) {
                left = left.saturating_sub(tree.size());
                continue;
            }
            let _alone = lock.write_owned().await;
            if let Some(tree) = read_manifest(&dir, manifest) {
                left = left.saturating_sub(tree.size());
                continue;
            }
            let tree = self.store.tree(manifest).await?;
            if tree.size() <= left {
                left -= tree.size();
                self.state.lock().misses += 1;
                self.fill(manifest, &tree, &dir).await?;
            }
        }
        Ok(())
    }

    async fn place_now(
        self: &Arc<Self>,
        manifest: BlobId,
        to: &Path,
        stop: &CancellationToken,
    ) -> Result<PathBuf, BlobError> {
        let dir = self.dir.join(manifest.to_string());
        let mut is_hit = true;
        loop {
            let lock = self.touch(manifest);
            let shared = lock.clone().read_owned().await;
            let Some(tree) = read_manifest(&dir, manifest) else {
                drop(shared);
                let _alone = lock.write().await;
                // Another attempt may have created the tree in the meantime.
                if read_manifest(&dir, manifest).is_none() {
                    is_hit = false;
                    self.state.lock().misses += 1;
                    let tree = self.store.tree(manifest).await?;
                    if tree.size() > self.bytes_max {
                        unpack(&tree, to, &self.store).await?;
                        return Ok(told(&tree, to));
                    }
                    self.fill(manifest, &tree, &dir).await?;
                }
                continue;
            };
            self.state.lock().hits += u64::from(is_hit);
            let (from, target, stop) = (dir.join("tree"), to.to_owned(), stop.clone());
            let copied = tokio::task::spawn_blocking(move || {
                // The lock is held until the copy ends, even if the caller has stopped waiting.
                let _shared = shared;
                copy(&tree, &from, &target, || stop.is_cancelled()).map(|()| told(&tree, &target))
            });
            return copied.await.unwrap_or(Err(BlobError::Stopped));
        }
    }

    async fn fill(&self, manifest: BlobId, tree: &Tree, dir: &Path) -> Result<(), BlobError> {
        let _ = std::fs::remove_dir_all(dir);
        std::fs::create_dir_all(dir).map_err(BlobError::file("make", dir))?;
        self.make_room(manifest, tree.size());
        unpack_stored(tree, &dir.join("tree"), &self.store).await?;
        let (manifest, parts) = tree.to_blobs()?;
        let write = |name: &str, bytes: Vec<u8>| {
            let file = dir.join(name);
            std::fs::write(&file, bytes).map_err(BlobError::file("write", &file))
        };
        if !parts.is_empty() {
            write(LIST, parts.concat())?;
        }
        // The manifest is written last, because it marks the tree as complete.
        write("manifest", manifest)
    }

    /// How the cache is used now.
    #[must_use]
    pub fn usage(&self) -> CacheUse {
        let state = self.state.lock();
        let bytes = state.slots.values().map(|slot| slot.bytes).sum::<u64>() + state.linked.bytes;
        CacheUse { bytes, bytes_max: self.bytes_max, hits: state.hits, misses: state.misses }
    }

    fn touch(&self, manifest: BlobId) -> Arc<RwLock<()>> {
        let mut state = self.state.lock();
        state.uses += 1;
        let used = state.uses;
        let slot = state.slots.entry(manifest).or_default();
        slot.used = used;
        slot.lock.clone()
    }

    fn make_room(&self, manifest: BlobId, bytes: u64) {
        self.state.lock().slots.entry(manifest).or_default().bytes = bytes;
        self.evict(self.usage().bytes.saturating_sub(self.bytes_max), Shortage::Limit);
    }

    /// Removes the least recently used entries until `bytes` are free. Returns whether they are.
    fn evict(&self, mut bytes: u64, shortage: Shortage) -> bool {
        let mut state = self.state.lock();
        // An entry stays while an attempt has its lock or waits for it.
        let unused = state.slots.iter().filter(|(_, slot)| Arc::strong_count(&slot.lock) == 1);
        let unused = unused.filter(|(id, _)| shortage == Shortage::Disk || !state.expected.contains_key(*id));
        let mut oldest: Vec<_> = unused.map(|(id, slot)| (slot.used, *id, slot.bytes)).collect();
        oldest.sort_unstable();
        for (_, id, size) in oldest {
            if bytes == 0 {
                break;
            }
            let dir = expected::place_of(&self.dir, id);
            if !entry::is_held(&dir) && Self::discard(&dir).is_ok() {
                let inodes = state.slots.remove(&id).map(|slot| slot.linked).unwrap_or_default();
                bytes = bytes.saturating_sub(size + state.linked.remove(&inodes));
            }
        }
        bytes == 0
    }
}

/// The path for the task: the single file, or the directory.
fn told(tree: &Tree, to: &Path) -> PathBuf {
    tree.single_name().map_or_else(|| to.to_owned(), |name| to.join(on_disk(name)))
}

fn read_manifest(dir: &Path, id: BlobId) -> Option<Tree> {
    let bytes = std::fs::read(dir.join("manifest")).ok().filter(|bytes| BlobId::of(bytes) == id)?;
    match Manifest::decode(&bytes).ok()? {
        Manifest::Whole(tree) => Some(tree),
        Manifest::Parts(parts) => {
            let list = std::fs::read(dir.join(LIST)).ok()?;
            let is_same = list.chunks(PART_BYTES).map(BlobId::of).eq(parts);
            is_same.then(|| Tree::decode(&list).ok()).flatten()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{pack, times, upload};
    use muster_model::artifacts::tree::{Entry, EntryKind};

    struct Rig {
        top: tempfile::TempDir,
        store: Store,
    }

    impl Rig {
        fn new() -> Self {
            let top = tempfile::tempdir().unwrap();
            let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
            Self { top, store }
        }

        fn cache(&self, bytes_max: u64) -> Arc<Cache> {
            Arc::new(Cache::open(self.top.path().join("cache"), self.store.clone(), bytes_max).unwrap())
        }

        /// Stores a file of `bytes` bytes.
        async fn stored(&self, name: &str, bytes: usize) -> BlobId {
            let path = self.top.path().join(name);
            std::fs::write(&path, name.repeat(bytes / name.len())).unwrap();
            let packed = pack(&path).unwrap();
            for id in packed.blobs.keys() {
                self.store.put_as(*id, packed.read(*id).unwrap()).await.unwrap();
            }
            packed.manifest
        }

        async fn place(&self, cache: &Arc<Cache>, manifest: BlobId, to: &str) -> Result<PathBuf, BlobError> {
            cache.place(manifest, &self.top.path().join(to), &CancellationToken::new()).await
        }
    }

    #[tokio::test]
    async fn cache_downloads_a_tree_once_and_copies_it_per_attempt() {
        let rig = Rig::new();
        let id = rig.stored("a", 100).await;
        let cache = rig.cache(1000);
        let first = rig.place(&cache, id, "in/1").await.unwrap();
        std::fs::write(&first, "changed").unwrap();
        std::fs::remove_dir_all(rig.top.path().join("store")).unwrap();
        let second = rig.place(&cache, id, "in/2").await.unwrap();
        assert_eq!(second, rig.top.path().join("in/2/a"));
        assert_eq!(std::fs::read(second).unwrap().len(), 100);
        let usage = CacheUse { bytes: 100, bytes_max: 1000, hits: 1, misses: 1 };
        assert_eq!(cache.usage(), usage);
        let third = rig.place(&rig.cache(1000), id, "in/3").await;
        assert!(third.is_ok(), "found again after a restart: {third:?}");
    }

    /// Two attempts get the times of their own trees, although the files have the same content.
    #[tokio::test]
    async fn cache_keeps_the_times_of_equal_trees_apart() {
        let rig = Rig::new();
        let cache = rig.cache(1000);
        let modified = |path: &Path| std::fs::metadata(path).unwrap().modified().unwrap();
        let dir = rig.top.path().join("dir");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("a"), "a").unwrap();
        for (n, time) in [(1, 1_600_000_000), (2, 1_500_000_000), (3, 1_600_000_000)] {
            times::set(&dir.join("a"), (time, 3));
            let packed = pack(&dir).unwrap();
            upload(&packed, &rig.store).await.unwrap();
            let placed = rig.place(&cache, packed.manifest, &format!("in/{n}")).await.unwrap();
            assert_eq!(modified(&placed.join("a")), modified(&dir.join("a")));
            assert_eq!(std::fs::read_dir(&placed).unwrap().count(), 1);
        }
        let blobs = walkdir::WalkDir::new(rig.top.path().join("store/blobs")).into_iter().flatten();
        let contents = blobs.filter(|entry| std::fs::read(entry.path()).is_ok_and(|bytes| bytes == b"a"));
        assert_eq!(contents.count(), 1);
    }

    #[tokio::test]
    async fn cache_finds_a_tree_with_a_long_list_again() {
        let rig = Rig::new();
        let path = |n: usize| format!("{n:05}{}", "x".repeat(240));
        let entry =
            |n| Entry { path: path(n), mode: 0o644, kind: EntryKind::File { size: 0, chunks: vec![] } };
        let tree = Tree { single: false, entries: (0..18_000).map(entry).collect() };
        let (manifest, parts) = tree.to_blobs().unwrap();
        assert!(parts.len() > 1, "{}", parts.len());
        for part in parts {
            rig.store.put(part.into()).await.unwrap();
        }
        let id = rig.store.put(manifest.into()).await.unwrap();
        assert_eq!(rig.store.tree(id).await.unwrap(), tree);
        let dir = rig.top.path().join("cached");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("manifest"), rig.store.get(id).await.unwrap()).unwrap();
        assert_eq!(read_manifest(&dir, id), None);
        std::fs::write(dir.join(LIST), tree.encode().unwrap()).unwrap();
        assert_eq!(read_manifest(&dir, id), Some(tree));
    }

    #[tokio::test]
    async fn cache_entry_survives_a_restart_and_stays_while_an_attempt_holds_it() {
        let rig = Rig::new();
        let ids = [1, 2, 3].map(|n| BlobId([n; 32]));
        for id in ids {
            let cache = rig.cache(250);
            let entry = cache.entry(id).await.unwrap();
            entry.keep(100).unwrap();
            if id == ids[0] {
                entry.hold(rig.top.path()).unwrap();
            }
        }
        let cache = rig.cache(250);
        for (id, is_kept) in ids.into_iter().zip([true, false, true]) {
            assert_eq!(cache.entry(id).await.unwrap().is_kept(), is_kept);
        }
    }

    #[tokio::test]
    async fn cache_counts_a_linked_file_once_until_its_last_entry_is_removed() {
        let rig = Rig::new();
        // Each step opens the cache again. The third entry displaces both others, which share a file.
        for (n, inode, expected) in [(1, 7, 110), (2, 7, 120), (3, 8, 110)] {
            let cache = rig.cache(150);
            let size = DiskUse { own: 10, linked: [(inode, 100)].into() };
            cache.entry(BlobId([n; 32])).await.unwrap().keep_linked(&size).unwrap();
            assert_eq!(cache.usage().bytes, expected);
        }
    }

    #[tokio::test]
    async fn cache_evicts_least_recently_used_and_skips_too_large() {
        let rig = Rig::new();
        let cache = rig.cache(250);
        let ids = [rig.stored("a", 100).await, rig.stored("b", 100).await, rig.stored("c", 100).await];
        for (n, id) in [(1, 0), (2, 1), (3, 0), (4, 2)] {
            rig.place(&cache, ids[id], &format!("in/{n}")).await.unwrap();
        }
        let kept = |id: usize| rig.top.path().join("cache").join(ids[id].to_string()).exists();
        assert_eq!([kept(0), kept(1), kept(2)], [true, false, true]);
        let large = rig.stored("d", 300).await;
        let placed = rig.place(&cache, large, "in/5").await.unwrap();
        assert_eq!(std::fs::read(placed).unwrap().len(), 300);
        assert!(!rig.top.path().join("cache").join(large.to_string()).exists());
    }
}
