//! Tests of every call against an S3-compatible server without faults.

use crate::{LARGE, Rig, credentials, digest, open};
use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use muster_store::{Hashes, Marker, Store, StoreError};
use std::io::Seek;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_objects_are_stored_read_listed_and_deleted() {
    let Some(rig) = Rig::new().await else { return };
    let store = &rig.store;
    store.check().await.unwrap();

    let id = store.put(Bytes::from_static(b"hello")).await.unwrap();
    assert_eq!((id, store.get(id).await.unwrap()), (BlobId::of(b"hello"), Bytes::from_static(b"hello")));
    assert!(!store.exists(BlobId::of(b"other")).await.unwrap());
    assert_eq!(store.read_from(&id.store_key(), 2).await.unwrap(), Some(Bytes::from_static(b"llo")));
    assert_eq!(store.read_from("no", 0).await.unwrap(), None);
    assert!(matches!(store.get_at("no").await, Err(StoreError::Missing { key }) if key == "no"));

    for (key, bytes) in [("c/none", 0), ("c/a b#1%2+é", 5), ("c/large", LARGE)] {
        let (file, sha256) = rig.file(bytes);
        let digests = store.put_file(key, file, bytes as u64, Hashes::Both).await.unwrap();
        assert_eq!(digests.sha256, Some(sha256), "{key}");
        let to = rig.place("got");
        store.get_file(key, &to, bytes as u64, muster_store::Digest::Blake3(digests.blake3)).await.unwrap();
        assert_eq!(BlobId::of(&std::fs::read(&to).unwrap()), digests.blake3, "{key}");
        store.get_file(key, &to, bytes as u64, sha256).await.unwrap();
        assert_eq!(digest(&to), sha256, "{key}");
    }
    let parts = rig.server.asked().iter().filter(|asked| asked.target.contains("partNumber=")).count();
    assert_eq!((parts, rig.open_uploads().await), (3, 0));

    let listed = store.list("c").await.unwrap();
    let all = [("c/a b#1%2+é", 5), ("c/large", LARGE as u64), ("c/none", 0)];
    assert_eq!(listed, all.map(|(key, size)| (key.to_owned(), size)));
    assert_eq!(open(&store.url().replace("/prefix", "/other")).list("").await.unwrap(), []);
    assert_eq!(store.folders("").await.unwrap(), ["blobs", "c"]);
    let keys = listed.into_iter().map(|(key, _)| key).chain(["c/was-never-there".to_owned()]);
    store.delete(keys).await.unwrap();
    assert_eq!(store.list("c").await.unwrap(), []);
    assert_eq!((store.remove_below("blobs").await.unwrap(), store.list("").await.unwrap()), (1, vec![]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_object_is_written_from_a_reader() {
    let Some(rig) = Rig::new().await else { return };
    for bytes in [5, LARGE] {
        let (mut file, sha256) = rig.file(bytes);
        file.rewind().unwrap();
        assert_eq!(rig.store.put_from("p/f", file, bytes as u64).await.unwrap().sha256, Some(sha256));
        rig.store.get_file("p/f", &rig.place("got"), bytes as u64, sha256).await.unwrap();
    }
    assert_eq!(rig.store.address_of("p/f"), "s3://bucket/some/prefix/p/f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_transfer_rejects_wrong_size_or_digest() {
    let Some(rig) = Rig::new().await else { return };
    let store = &rig.store;
    for bytes in [100, LARGE] {
        for said in [bytes as u64 - 1, bytes as u64 + 1] {
            let (file, _) = rig.file(bytes);
            let refused = store.put_file("f", file, said, Hashes::Both).await;
            assert!(matches!(refused, Err(StoreError::Changed { .. })), "{refused:?}");
        }
        assert!(!store.exists_at("f").await.unwrap(), "nothing under its name");
    }
    let (file, sha256) = rig.file(100);
    store.put_file("f", file, 100, Hashes::Both).await.unwrap();
    let to = rig.place("got");
    std::fs::write(&to, "before").unwrap();
    for (key, size, sha256) in
        [("f", 99, sha256), ("f", 101, sha256), ("f", LARGE as u64, sha256), ("f", 100, Default::default())]
    {
        let refused = store.get_file(key, &to, size, sha256).await.unwrap_err();
        assert!(matches!(refused, StoreError::Damaged { .. }) && refused.is_lost(), "{size}: {refused:?}");
    }
    let missing = store.get_file("g", &to, 100, sha256).await.unwrap_err();
    assert!(matches!(missing, StoreError::Missing { .. }), "{missing:?}");
    assert_eq!(rig.left_in_dir(), ["got"]);
    assert_eq!(std::fs::read(&to).unwrap(), b"before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_store_of_another_cluster_is_refused() {
    let Some(rig) = Rig::new().await else { return };
    let open = |cluster: &str| {
        std::fs::create_dir_all(rig.place(cluster)).unwrap();
        Store::open_for_in(rig.store.url(), cluster, &rig.place(cluster), &credentials()).unwrap()
    };
    let first = open("c-1");
    assert_eq!((first.marker().await.unwrap(), first.is_marked()), (Marker::Missing, false));
    first.create().await.unwrap();
    first.claim().await.unwrap();
    first.put_at("k", Bytes::from_static(b"1")).await.unwrap();
    assert!(first.is_marked());
    let second = open("c-2");
    let refused = second.check().await.unwrap_err().to_string();
    assert!(refused.contains("belongs to cluster c-1, not to c-2: s3://bucket/some/prefix/.muster-store"));
    assert!(matches!(second.delete(["k".to_owned()]).await, Err(StoreError::Foreign { .. })));
    // A restored cluster takes over the store. The old one notices it and writes nothing more.
    muster_store::inherit_store(&rig.place("c-2"), "c-1", Some(rig.store.url())).unwrap();
    open("c-2").claim().await.unwrap();
    assert!(matches!(first.look().await, Err(StoreError::Foreign { .. })));
    assert!(matches!(first.put_at("k", Bytes::from_static(b"2")).await, Err(StoreError::Foreign { .. })));
    assert!(matches!(first.check_owner().await, Err(StoreError::Foreign { .. })));
    assert_eq!(rig.store.get_at("k").await.unwrap(), "1");
}
