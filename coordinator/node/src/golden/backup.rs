//! Golden bytes of backup files: metadata, the files of a state, and the chain of checksums.

use crate::backup::{Head, verify, write};
use muster_golden::Codec;
use muster_storage::Checkpoint;

#[test]
fn golden_encoding_of_backups() {
    let mut golden = super::open("backup");
    let file = Codec::<Head> {
        encode: |head| {
            let dir = tempfile::tempdir().expect("dir");
            let files = dir.path().join("files");
            std::fs::create_dir(&files).expect("made");
            std::fs::write(files.join("CURRENT"), "MANIFEST-000005\n").expect("written");
            let mut bytes = Vec::new();
            let each = |_, part: bytes::Bytes| {
                bytes.extend_from_slice(&part);
                true
            };
            write(&Checkpoint::adopt(files), head.clone(), each).expect("written");
            bytes
        },
        decode: |bytes| {
            let dir = tempfile::tempdir().expect("dir");
            let path = dir.path().join("b.muster");
            std::fs::write(&path, bytes).expect("written");
            verify(&path, |_| {}).map(|verified| verified.head).map_err(|error| error.to_string())
        },
    };
    let head = Head {
        cluster_id: "c0ffee".to_owned(),
        member: 301,
        index: 302,
        term: 303,
        created: "2026-12-18T17:00:00Z".to_owned(),
        version: "0.1.0".to_owned(),
        store_url: "s3://muster/store".to_owned(),
        // Set during the write.
        files: 0,
        size: 0,
    };
    golden.coded("backup", &head, &file);
    golden.finish();
}
