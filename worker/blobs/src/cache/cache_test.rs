//! The cache with a store on the disk.

use super::*;
use crate::{pack, times, upload};
use std::os::unix::fs::{FileExt, PermissionsExt};

struct Rig {
    top: tempfile::TempDir,
    store: Store,
}

impl Rig {
    fn new() -> Self {
        Self::within(tempfile::tempdir().unwrap())
    }

    fn within(top: tempfile::TempDir) -> Self {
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

    /// A folder with 300 small files, a model of three chunks, and links.
    fn project(&self) -> PathBuf {
        let dir = self.top.path().join("project");
        std::fs::create_dir_all(dir.join("lib/old")).unwrap();
        for n in 0..300 {
            std::fs::write(dir.join(format!("lib/{n}")), format!("file {n}")).unwrap();
        }
        let model: Vec<u8> = (1..=3).flat_map(|byte| vec![byte; 1 << 20]).collect();
        std::fs::write(dir.join("model"), model).unwrap();
        std::fs::write(dir.join("lib/old/a"), "a").unwrap();
        std::fs::write(dir.join("main.sh"), "one").unwrap();
        std::fs::set_permissions(dir.join("main.sh"), PermissionsExt::from_mode(0o755)).unwrap();
        std::os::unix::fs::symlink("../model", dir.join("lib/link")).unwrap();
        dir
    }

    /// Stores the folder, except for these contents.
    async fn submitted(&self, dir: &Path, lacking: &[&[u8]]) -> BlobId {
        let packed = pack(dir).unwrap();
        for id in packed.blobs.keys() {
            self.store.put_as(*id, packed.read(*id).unwrap()).await.unwrap();
        }
        for bytes in lacking {
            let blob = self.top.path().join("store").join(BlobId::of(bytes).store_key());
            assert!(std::fs::remove_file(&blob).is_ok() || !blob.exists());
        }
        packed.manifest
    }

    /// Checks that an attempt gets the tree with all its modes, times and links.
    async fn assert_placed(&self, cache: &Arc<Cache>, id: BlobId) {
        let placed = self.place(cache, id, &format!("in/{}", rand::random::<u64>())).await.unwrap();
        assert_eq!(pack(&placed).unwrap().manifest, id);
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

#[tokio::test]
async fn cache_replaces_a_damaged_tree() {
    let rig = Rig::new();
    let id = rig.stored("a", 100).await;
    let cache = rig.cache(1000);
    rig.place(&cache, id, "in/first").await.unwrap();
    let cached = cache.files(id).join("a");
    for damage in ["emptied", "overwritten", "removed", "prepared"] {
        match damage {
            "overwritten" => std::fs::write(&cached, [0; 100]).unwrap(),
            "removed" => std::fs::remove_file(&cached).unwrap(),
            _ => std::fs::write(&cached, "").unwrap(),
        }
        if damage == "prepared" {
            cache.fetch_ahead(&[id], DownloadPurpose::Start).await.unwrap();
            std::fs::remove_dir_all(rig.top.path().join("store")).unwrap();
        }
        let placed = rig.place(&cache, id, &format!("in/{damage}")).await.unwrap();
        assert_eq!(std::fs::read(placed).unwrap(), [b'a'; 100], "{damage}");
    }
    assert_eq!(cache.usage(), CacheUse { bytes: 100, bytes_max: 1000, hits: 1, misses: 5 });
}

/// As after a reboot.
#[tokio::test]
async fn cache_hashes_a_tree_without_a_seal_and_needs_no_store_for_it() {
    let rig = Rig::new();
    let id = rig.stored("a", (1 << 20) + 7).await;
    rig.place(&rig.cache(2 << 20), id, "in/1").await.unwrap();
    let top = rig.top.path().join(format!("cache/{id}"));
    seal::doubt(&top);
    std::fs::remove_dir_all(rig.top.path().join("store")).unwrap();
    rig.place(&rig.cache(2 << 20), id, "in/2").await.unwrap();
    assert!(rig.cache(2 << 20).sealed(id).await.unwrap().is_some());
}

#[tokio::test]
async fn cache_takes_no_reserved_disk() {
    let rig = Rig::new();
    let ids = [rig.stored("a", 100).await, rig.stored("b", 100).await];
    let cache = rig.cache(1000);
    rig.place(&cache, ids[0], "in/1").await.unwrap();
    cache.disk().set_reserved(u64::MAX);
    assert!(cache.fetch_ahead(&ids, DownloadPurpose::Preparation).await.is_err());
    assert_eq!(cache.usage().bytes, 100);
    assert_eq!(cache.give_way(cache.disk().shortfall()), 100);
    let large = rig.stored("c", 5 << 20).await;
    assert!(cache.check_unreserved_room(ids[1]).await.is_ok());
    assert!(matches!(cache.check_unreserved_room(large).await, Err(BlobError::Reserved { .. })));
    let placed = rig.place(&cache, ids[1], "in/2").await.unwrap();
    assert_eq!((std::fs::read(placed).unwrap().len(), cache.usage().bytes), (100, 0));
}

#[tokio::test]
async fn preparation_displaces_a_tree_only_if_its_attempt_comes() {
    for comes in [false, true] {
        let rig = Rig::new();
        let ids = [rig.stored("a", 100).await, rig.stored("b", 100).await, rig.stored("c", 10).await];
        let cache = rig.cache(150);
        rig.place(&cache, ids[0], "in/1").await.unwrap();
        cache.expect(ids[1], 7).unwrap();
        cache.fetch_ahead(&ids[1..2], DownloadPurpose::Preparation).await.unwrap();
        rig.place(&cache, ids[2], "in/2").await.unwrap();
        assert_eq!(cache.usage().bytes, 210);
        if comes {
            cache.confirm_all(7);
        }
        cache.release(7).await;
        let kept = ids.map(|id| rig.top.path().join(format!("cache/{id}")).exists());
        assert_eq!(kept, [!comes, comes, true]);
    }
}

#[tokio::test]
async fn cache_entry_notices_a_damaged_file() {
    let rig = Rig::new();
    let entry = rig.cache(1000).entry(BlobId([1; 32])).await.unwrap();
    let file = entry.dir().join("object");
    std::fs::write(&file, "right").unwrap();
    entry.keep_file(&file, 5).unwrap();
    let digest = muster_store::Digest::Blake3(BlobId::of(b"right"));
    seal::doubt(entry.dir().parent().unwrap());
    assert!(entry.has_file(&file, digest).await);
    std::fs::write(&file, "wrong").unwrap();
    assert!(!entry.has_file(&file, digest).await);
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

fn parent_of(cache: &Cache, id: BlobId) -> Option<BlobId> {
    cache.state.lock().slots[&id].record.as_ref().unwrap().parent
}

#[tokio::test]
async fn edited_tree_is_a_small_layer_over_its_base() {
    let rig = Rig::new();
    let (cache, dir) = (rig.cache(100 << 20), rig.project());
    let base = rig.submitted(&dir, &[]).await;
    rig.assert_placed(&cache, base).await;
    let before = cache.usage().bytes;
    std::fs::remove_dir_all(dir.join("lib/old")).unwrap();
    for text in ["two", "six"] {
        std::fs::write(dir.join("main.sh"), text).unwrap();
        let edit = rig.submitted(&dir, &[&vec![1; 1 << 20], b"file 7"]).await;
        rig.assert_placed(&cache, edit).await;
        assert_eq!(parent_of(&cache, edit), Some(base));
        // As after a reboot.
        seal::doubt(&cache.top(edit));
        let restarted = rig.cache(100 << 20);
        rig.assert_placed(&restarted, edit).await;
        assert_eq!(restarted.usage(), CacheUse { hits: 1, misses: 0, ..cache.usage() });
    }
    assert!(cache.usage().bytes - before < 64 << 10, "{:?}", cache.usage());
}

#[tokio::test]
async fn changed_and_renamed_file_takes_its_other_chunks_from_the_cache() {
    let rig = Rig::new();
    let (cache, dir) = (rig.cache(100 << 20), rig.project());
    rig.assert_placed(&cache, rig.submitted(&dir, &[]).await).await;
    std::fs::rename(dir.join("model"), dir.join("weights")).unwrap();
    let file = std::fs::File::options().write(true).open(dir.join("weights")).unwrap();
    file.write_all_at(b"new", 1 << 20).unwrap();
    rig.assert_placed(&cache, rig.submitted(&dir, &[&vec![1; 1 << 20], &vec![3; 1 << 20]]).await).await;
}

#[tokio::test]
async fn damaged_base_gives_no_wrong_byte_to_a_layer() {
    for is_damaged_first in [true, false] {
        let rig = Rig::new();
        let (cache, dir) = (rig.cache(100 << 20), rig.project());
        let base = rig.submitted(&dir, &[]).await;
        rig.assert_placed(&cache, base).await;
        std::fs::write(dir.join("main.sh"), "two").unwrap();
        let edit = rig.submitted(&dir, &[]).await;
        if !is_damaged_first {
            rig.assert_placed(&cache, edit).await;
        }
        std::fs::write(cache.files(base).join("lib/7"), "fail 7").unwrap();
        rig.assert_placed(&cache, edit).await;
        assert_eq!(parent_of(&cache, edit), None);
    }
}

#[tokio::test]
async fn base_stays_while_a_layer_lies_over_it_or_a_view_holds_it() {
    let rig = Rig::new();
    let (cache, dir) = (rig.cache(100 << 20), rig.project());
    let base = rig.submitted(&dir, &[]).await;
    rig.assert_placed(&cache, base).await;
    std::fs::write(dir.join("main.sh"), "two").unwrap();
    let edit = rig.submitted(&dir, &[]).await;
    rig.assert_placed(&cache, edit).await;
    let holder = tempfile::tempdir_in(rig.top.path()).unwrap();
    entry::hold(&cache.top(edit), edit, holder.path()).unwrap();

    let restarted = rig.cache(100 << 20);
    assert_eq!(restarted.give_way(u64::MAX), 0);
    drop(holder);
    assert_eq!(restarted.give_way(u64::MAX), cache.usage().bytes);
}

#[tokio::test]
async fn earlier_copy_gives_only_its_unchanged_files_and_only_to_its_user() {
    let rig = Rig::new();
    let (cache, dir) = (rig.cache(100 << 20), rig.project());
    let place = async |user: &str, id: BlobId, attempt: &str| {
        let to = rig.top.path().join(attempt).join("work");
        cache.place_for(Some(user), id, &to, &CancellationToken::new()).await.unwrap();
        assert_eq!(pack(&to).unwrap().manifest, id);
        to
    };
    let first = place("ann", rig.submitted(&dir, &[]).await, "1").await;
    // The open file keeps its inode from being given to another one.
    let model = std::fs::File::open(first.join("model")).unwrap();
    let has_model =
        |work: &Path| work.join("model").metadata().unwrap().ino() == model.metadata().unwrap().ino();
    let time = muster_host::file_clock::modified_at(&first.join("lib/7").metadata().unwrap());
    std::fs::write(first.join("lib/7"), "fail 7").unwrap();
    times::set(&first.join("lib/7"), time);
    std::fs::rename(first.join("lib/old"), first.join("lib/new")).unwrap();
    std::fs::rename(first.join("lib/1"), first.join("lib/2")).unwrap();
    std::fs::write(first.join("result"), "r").unwrap();
    let result = std::fs::File::open(first.join("result")).unwrap();
    cache.take_back(&rig.top.path().join("1"));
    assert_eq!(result.metadata().unwrap().nlink(), 0, "the cache does not count what a task has written");

    std::fs::write(dir.join("main.sh"), "two").unwrap();
    let edit = rig.submitted(&dir, &[]).await;
    assert!(!has_model(&place("bob", edit, "2").await));
    assert!(has_model(&place("ann", edit, "3").await));
}

/// On tmpfs, a write through a mapping changes no time.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn earlier_copy_on_tmpfs_is_not_used_again() {
    let rig = Rig::within(tempfile::tempdir_in("/dev/shm").unwrap());
    let cache = rig.cache(100 << 20);
    let id = rig.submitted(&rig.project(), &[]).await;
    let mut models = Vec::new();
    for attempt in ["1", "2"].map(|name| rig.top.path().join(name)) {
        cache.place_for(Some("ann"), id, &attempt.join("work"), &CancellationToken::new()).await.unwrap();
        models.push(std::fs::File::open(attempt.join("work/model")).unwrap());
        cache.take_back(&attempt);
    }
    assert_ne!(models[0].metadata().unwrap().ino(), models[1].metadata().unwrap().ino());
}

#[tokio::test]
async fn tree_with_a_database_or_a_folder_that_a_view_could_not_rename_is_copied() {
    let rig = Rig::new();
    let (cache, dir) = (rig.cache(1 << 30), rig.project());
    assert!(cache.is_worth_a_view(rig.submitted(&dir, &[]).await).await.unwrap());
    std::fs::write(dir.join("study.db"), "rows").unwrap();
    assert!(!cache.is_worth_a_view(rig.submitted(&dir, &[]).await).await.unwrap());
    std::fs::remove_file(dir.join("study.db")).unwrap();
    std::fs::create_dir_all(dir.join("deep/".repeat(66))).unwrap();
    assert!(!cache.is_worth_a_view(rig.submitted(&dir, &[]).await).await.unwrap());
}
