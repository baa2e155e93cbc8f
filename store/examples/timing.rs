//! Temporary timings of the store: `timing URL large FILE` or `timing URL small DIR BATCH AT_ONCE`.
#![allow(clippy::print_stdout)]

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use muster_core::model::blob::BlobId;
use muster_store::{Digest, Store};
use std::fs::File;
use std::time::Instant;

#[tokio::main]
async fn main() {
    let args: Vec<String> = std::env::args().collect();
    let store = Store::open(&args[1]).unwrap();
    let start = Instant::now();
    if args[2] == "large" {
        let file = File::open(&args[3]).unwrap();
        let size = file.metadata().unwrap().len();
        let digests = store.put_file("large", file, size).await.unwrap();
        println!("up {:?}", start.elapsed());
        for digest in [Digest::Blake3(digests.blake3), Digest::Sha256(digests.sha256)] {
            let to = format!("{}.back", args[3]);
            let start = Instant::now();
            store.get_file("large", to.as_ref(), size, digest).await.unwrap();
            println!("back {:?} {digest:?}", start.elapsed());
            std::fs::remove_file(to).unwrap();
        }
        return;
    }
    let mut blobs = std::collections::BTreeMap::new();
    for folder in std::fs::read_dir(&args[3]).unwrap() {
        for file in std::fs::read_dir(folder.unwrap().path()).unwrap() {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            blobs.insert(BlobId(*blake3::hash(&bytes).as_bytes()), Bytes::from(bytes));
        }
    }
    let read = start.elapsed();
    store.reuse_all(&blobs.keys().copied().collect::<Vec<_>>()).await.unwrap();
    let looked = start.elapsed();
    let all: Vec<_> = blobs.into_iter().map(|(id, bytes)| (id.store_key(), bytes)).collect();
    let puts: Vec<_> =
        all.chunks(args[4].parse().unwrap()).map(|some| store.put_all(some.to_vec())).collect();
    futures::stream::iter(puts).buffer_unordered(args[5].parse().unwrap()).try_collect::<()>().await.unwrap();
    println!("read {read:?} looked {looked:?} all {:?}", start.elapsed());
}
