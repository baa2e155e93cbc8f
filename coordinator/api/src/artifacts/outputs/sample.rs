//! An output that is a directory, for the tests of downloads and copies.

use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::{Entry, EntryKind};
use muster_node::store::Store;
use tempfile::TempDir;

/// The store with the content of the files. It is deleted with the first value.
pub struct Sample {
    pub dir: TempDir,
    pub store: Store,
    /// The content `hello`.
    pub hello: BlobId,
    /// The directory `d` with the file `a` and the link `l`, and the file `empty`.
    pub entries: Vec<Entry>,
}

pub async fn sample() -> Sample {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Store::open(&format!("file://{}", dir.path().display())).expect("a store");
    let hello = store.put(Bytes::from_static(b"hello")).await.expect("stored");
    let entries = vec![
        Entry { path: "d".to_owned(), mode: 0o755, kind: EntryKind::Dir },
        file("d/a", 5, vec![hello]),
        Entry::link("d/l".to_owned(), "/etc/hosts").expect("a link"),
        file("empty", 0, Vec::new()),
    ];
    Sample { dir, store, hello, entries }
}

pub fn file(path: &str, size: u64, chunks: Vec<BlobId>) -> Entry {
    Entry { path: path.to_owned(), mode: 0o640, kind: EntryKind::File { size, chunks } }
}
