//! Tests of a directory as a store.

use crate::{LARGE, digest, file};
use bytes::Bytes;
use muster_store::{Hashes, Marker, Store, StoreError, inherit_store};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

struct Rig {
    top: tempfile::TempDir,
    root: PathBuf,
    store: Store,
}

impl Rig {
    fn new() -> Self {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("a store");
        let store = Store::open(&format!("file://{}", root.display())).unwrap();
        Self { top, root, store }
    }
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn directory_files_round_trip_and_leave_no_residue() {
    let Rig { top, root, store } = &Rig::new();
    store.check().await.unwrap();
    let to = top.path().join("got");
    for (key, bytes) in [("c/none", 0), ("c/d/a b#1%2", 5), ("c/large", LARGE)] {
        let (file, sha256) = file(top.path(), bytes);
        assert_eq!(
            store.put_file(key, file, bytes as u64, Hashes::Both).await.unwrap().sha256,
            Some(sha256),
            "{key}"
        );
        store.get_file(key, &to, bytes as u64, sha256).await.unwrap();
        assert_eq!(digest(&to), sha256, "{key}");
    }
    let listed = store.list("c").await.unwrap();
    let all = [("c/d/a b#1%2", 5), ("c/large", LARGE as u64), ("c/none", 0)];
    assert_eq!(listed, all.map(|(key, size)| (key.to_owned(), size)));
    store.put_soon("c/log", Bytes::from_static(b"1")).await.unwrap();
    assert_eq!(store.get_at("c/log").await.unwrap(), Bytes::from_static(b"1"));
    let keys = listed.into_iter().map(|(key, _)| key);
    store.delete(keys.chain(["c/log".to_owned(), "c/was-never-there".to_owned()])).await.unwrap();
    assert_eq!((store.list("").await.unwrap(), names(root)), (vec![], vec![]));
}

#[tokio::test]
async fn object_is_written_from_a_reader_or_not_at_all() {
    struct Lost;
    impl Read for Lost {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other(StoreError::Missing { key: "blobs/x".to_owned() }))
        }
    }
    let Rig { top, root, store } = &Rig::new();
    let (mut sent, sha256) = file(top.path(), LARGE);
    sent.rewind().unwrap();
    assert_eq!(store.put_from("p/f", sent, LARGE as u64).await.unwrap().sha256, Some(sha256));
    assert_eq!(store.address_of("p/f"), format!("file://{}/p/f", root.display()));
    assert_eq!(digest(&root.join("p/f")), sha256);
    let lost = store.put_from("p/g", Read::chain(&b"ab"[..], Lost), 3).await;
    assert!(matches!(&lost, Err(StoreError::Missing { key }) if key == "blobs/x"), "{lost:?}");
    assert_eq!(names(&root.join("p")), ["f"]);
}

#[tokio::test]
async fn remove_below_deletes_incomplete_uploads_too() {
    let Rig { root, store, .. } = &Rig::new();
    for key in ["c/1/a/x", "c/1/y", "c/2/z", "c/file", "d/1"] {
        store.put_at(key, Bytes::from_static(b"1")).await.unwrap();
    }
    std::fs::write(root.join("c/1/a/never#17"), "half").unwrap();
    assert_eq!(store.folders("c").await.unwrap(), ["1", "2"]);
    assert_eq!(store.remove_below("c/1").await.unwrap(), 2);
    assert_eq!(
        (store.folders("c").await.unwrap(), names(&root.join("c"))),
        (vec!["2".into()], vec!["2".into(), "file".into()])
    );
    assert_eq!((store.remove_below("c/1").await.unwrap(), store.folders("e").await.unwrap()), (0, vec![]));
}

#[tokio::test]
async fn damaged_objects_and_changed_files_are_detected() {
    let Rig { top, root, store } = &Rig::new();
    let to = top.path().join("got");
    for bytes in [100, LARGE] {
        for said in [bytes as u64 - 1, bytes as u64 + 1] {
            let refused = store.put_file("f", file(top.path(), bytes).0, said, Hashes::Both).await;
            assert!(matches!(refused, Err(StoreError::Changed { .. })), "{refused:?}");
        }
    }
    assert_eq!(names(root), [""; 0]);
    let (sent, sha256) = file(top.path(), LARGE);
    store.put_file("f", sent, LARGE as u64, Hashes::Both).await.unwrap();
    let mut bytes = std::fs::read(root.join("f")).unwrap();
    bytes[LARGE / 2] ^= 1;
    std::fs::write(root.join("f"), &bytes).unwrap();
    let damaged = store.get_file("f", &to, LARGE as u64, sha256).await.unwrap_err();
    assert!(matches!(damaged, StoreError::Damaged { .. }), "{damaged:?}");
    std::fs::write(root.join("f"), &bytes[..1_000]).unwrap();
    let damaged = store.get_file("f", &to, LARGE as u64, sha256).await.unwrap_err();
    assert!(damaged.to_string().contains("1000 bytes, not"), "{damaged}");
    let missing = store.get_file("g", &to, 1, sha256).await.unwrap_err();
    assert!(matches!(missing, StoreError::Missing { .. }), "{missing:?}");
    assert_eq!(names(top.path()), ["a store"]);
}

#[tokio::test]
async fn missing_directory_is_temporary_and_never_created_again() {
    let Rig { top, root, .. } = &Rig::new();
    let store = &Store::open_for(&format!("file://{}", root.display()), "c-1", top.path()).unwrap();
    store.claim().await.unwrap();
    store.put_at("d/k", Bytes::from_static(b"1")).await.unwrap();
    let aside = top.path().join("aside");
    std::fs::rename(root, &aside).unwrap();
    let (sent, sha256) = file(top.path(), 10);
    let passing = |error: StoreError| assert!(error.is_passing() && !error.is_lost(), "{error:?}");
    let all_pass = async || {
        passing(store.get_at("d/k").await.unwrap_err());
        passing(store.get_file("d/k", &top.path().join("got"), 1, sha256).await.unwrap_err());
        passing(store.exists_at("d/k").await.unwrap_err());
        passing(store.read_from("d/k", 0).await.unwrap_err());
        passing(store.put_at("d/l", Bytes::new()).await.unwrap_err());
        passing(store.put_file("d/m", sent.try_clone().unwrap(), 10, Hashes::Both).await.unwrap_err());
        passing(store.list("d").await.unwrap_err());
        passing(store.delete(["d/k".to_owned()]).await.unwrap_err());
        passing(store.check().await.unwrap_err());
    };
    all_pass().await;
    assert!(!root.exists());
    // An empty directory in place of a mounted disk.
    std::fs::create_dir(root).unwrap();
    all_pass().await;
    assert_eq!(names(root), [""; 0]);
    std::fs::remove_dir(root).unwrap();
    std::fs::rename(&aside, root).unwrap();
    assert_eq!(store.get_at("d/k").await.unwrap(), Bytes::from_static(b"1"));
}

#[tokio::test]
async fn unmounted_directory_is_recognised_after_a_restart() {
    let top = tempfile::tempdir().unwrap();
    let [root, aside, data] = ["nfs/store", "aside", "data"].map(|name| top.path().join(name));
    std::fs::create_dir(&data).unwrap();
    let start = || Store::open_for(&format!("file://{}", root.display()), "c-1", &data).unwrap();
    let is_away = async |store: &Store| {
        let error = store.put_at("d/l", Bytes::new()).await.unwrap_err();
        assert!(error.is_passing() && error.to_string().contains(".muster-store does not exist"), "{error}");
        assert!(store.get_at("d/k").await.unwrap_err().is_passing());
        assert!(store.check().await.unwrap_err().is_passing());
    };
    // The daemon joins a cluster whose store must exist.
    is_away(&start()).await;
    assert!(!root.exists());
    let first = start();
    first.create().await.unwrap();
    first.check().await.unwrap();
    first.claim().await.unwrap();
    first.put_at("d/k", Bytes::from_static(b"1")).await.unwrap();

    // The store's directory is missing, then the empty one below the mount point.
    std::fs::rename(&root, &aside).unwrap();
    let second = start();
    is_away(&second).await;
    assert!(!root.exists());
    std::fs::create_dir(&root).unwrap();
    is_away(&second).await;
    assert_eq!(names(&root), [""; 0]);

    // Both daemons use the store again when it is back.
    std::fs::remove_dir(&root).unwrap();
    std::fs::rename(&aside, &root).unwrap();
    for store in [&first, &second] {
        assert_eq!(store.get_at("d/k").await.unwrap(), Bytes::from_static(b"1"));
        store.put_at("d/l", Bytes::new()).await.unwrap();
    }
}

#[tokio::test]
async fn remounted_directory_is_recognised_by_its_marker() {
    let Rig { top, root, .. } = &Rig::new();
    let store = Store::open_for(&format!("file://{}", root.display()), "c-1", top.path()).unwrap();
    store.claim().await.unwrap();
    // The number of the device can change when a file system is mounted again. Here, the number of
    // the directory does.
    let marker = std::fs::read(root.join(".muster-store")).unwrap();
    std::fs::rename(root, top.path().join("aside")).unwrap();
    std::fs::create_dir(root).unwrap();
    assert!(store.put_at("k", Bytes::new()).await.unwrap_err().is_passing());
    std::fs::write(root.join(".muster-store"), marker).unwrap();
    store.put_at("k", Bytes::new()).await.unwrap();
    // An empty marker, which an operator has created, gets the name of the cluster.
    std::fs::write(root.join(".muster-store"), "").unwrap();
    store.put_at("k", Bytes::new()).await.unwrap();
    store.claim().await.unwrap();
    assert_eq!(store.marker().await.unwrap(), Marker::Of("c-1".to_owned()));
}

#[tokio::test]
async fn store_of_another_cluster_is_refused_with_both_ids() {
    let Rig { top, root, .. } = &Rig::new();
    let [a, b] = ["a", "b"].map(|name| top.path().join(name));
    std::fs::create_dir(&a).unwrap();
    std::fs::create_dir(&b).unwrap();
    let open =
        |cluster, data: &Path| Store::open_for(&format!("file://{}", root.display()), cluster, data).unwrap();
    open("c-1", &a).claim().await.unwrap();
    let second = open("c-2", &b);
    for refused in [second.create().await, second.claim().await, second.check().await] {
        let error = refused.unwrap_err();
        assert!(!error.is_passing() && error.hint().contains("store.url"), "{error:?}");
        let text = error.to_string();
        assert!(
            text.contains("belongs to cluster c-1, not to c-2") && text.contains("a store/.muster-store")
        );
    }
    assert!(matches!(second.put_at("k", Bytes::new()).await, Err(StoreError::Foreign { .. })));
    // The cluster that continues the first one takes over its store.
    // Not while the first one uses it, unless the operator confirms it for this store.
    open("c-1", &a).note_use().await.unwrap();
    inherit_store(&b, "c-1", Some("file:///another/store")).unwrap();
    let error = open("c-2", &b).claim().await.unwrap_err();
    assert!(matches!(&error, StoreError::InUse { theirs, ours, .. } if theirs == "c-1" && ours == "c-2"));
    assert!(error.hint().contains("--take-over-store"));
    open("c-1", &a).check().await.unwrap();
    let used = std::fs::File::open(root.join(".muster-store-used")).unwrap();
    used.set_modified(std::time::SystemTime::now() - std::time::Duration::from_secs(660)).unwrap();
    open("c-2", &b).check_unused("c-1").await.unwrap();
    open("c-1", &a).note_use().await.unwrap();
    inherit_store(&b, "c-1", Some(second.url())).unwrap();
    let heir = open("c-2", &b);
    heir.claim().await.unwrap();
    assert!(matches!(open("c-1", &a).check().await, Err(StoreError::Probe { .. })));
}

#[tokio::test]
async fn local_disk_error_does_not_mean_a_lost_object() {
    let Rig { top, root, store } = &Rig::new();
    store.put_at("f", Bytes::from_static(b"12345")).await.unwrap();
    let to = top.path().join("no/such/directory");
    let local = store.get_file("f", &to, 5, digest(&root.join("f"))).await.unwrap_err();
    assert!(matches!(local, StoreError::Local { .. }) && !local.is_lost(), "{local:?}");
}

#[tokio::test]
async fn directory_tells_for_each_of_many_blobs_whether_it_exists() {
    let Rig { top: _top, store, .. } = &Rig::new();
    let blobs: Vec<_> = (0..500).map(|n| Bytes::from(format!("{n}"))).collect();
    let ids: Vec<_> = blobs.iter().map(|bytes| muster_model::artifacts::blob::BlobId::of(bytes)).collect();
    let stored = ids.iter().zip(blobs).step_by(3).map(|(id, bytes)| (id.store_key(), bytes));
    store.put_all(stored.collect()).await.unwrap();
    let expected: Vec<_> = (0..500).map(|n| n % 3 == 0).collect();
    assert_eq!(store.reuse_all(&ids).await.unwrap(), expected);
    assert!(store.reuse_all(&[]).await.unwrap().is_empty());
}
