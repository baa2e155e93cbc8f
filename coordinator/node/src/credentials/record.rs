//! Writes and reads the record of credentials. Its objects are named by their log entry, and the highest one
//! counts. So each member can write it, and a late write replaces no newer one.
//!
//! A copy of the store lacks what was revoked after it was made. The record therefore has the identity of an
//! object that is written only once, which differs in each copy.

use super::in_force::InForce;
use crate::store::records::damaged;
use bytes::Bytes;
use muster_model::time::Wall;
use muster_storage::util::clock::wall_ms;
use muster_store::{Marker, Store, StoreError};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};

const FOLDER: &str = ".muster-credentials";
const ORIGIN_TEXT: &[u8] = b"A restore tells this store from its copies by this object.\n";

#[derive(Serialize, Deserialize)]
struct Record {
    /// The last log entry that it covers.
    index: u64,
    written_ms: i64,
    /// The identity of the object [`origin_key`].
    origin: Option<String>,
    in_force: InForce,
}

fn origin_key(cluster: &str) -> String {
    format!("{FOLDER}/{cluster}/origin")
}

fn records_folder(cluster: &str) -> String {
    format!("{FOLDER}/{cluster}/at")
}

/// Writes the record for one member.
#[derive(Debug)]
pub struct Recorder {
    store: Store,
    cluster: String,
    /// The number of the last write that has begun, and the highest one that has succeeded.
    begun: AtomicU64,
    done: AtomicU64,
}

impl Recorder {
    #[must_use]
    pub fn new(store: Store, cluster: String) -> Self {
        Self { store, cluster, begun: AtomicU64::new(0), done: AtomicU64::new(0) }
    }

    /// Numbers a write, before the state is read for it.
    pub(crate) fn begin(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Notes that a write needs no repetition.
    pub(crate) fn end(&self, number: u64) {
        self.done.fetch_max(number, Ordering::SeqCst);
    }

    /// Whether the last write has not succeeded.
    pub(crate) fn is_behind(&self) -> bool {
        self.done.load(Ordering::SeqCst) < self.begun.load(Ordering::SeqCst)
    }

    /// Whether this member has seen the marker of the store. Without one, its file system may not be mounted.
    pub(crate) fn has_store(&self) -> bool {
        self.store.is_marked()
    }

    /// Writes the record of the log entry `index`, and deletes earlier ones. `number` is from [`Self::begin`].
    pub(crate) async fn write(&self, number: u64, index: u64, in_force: InForce) -> Result<(), StoreError> {
        let record = Record { index, written_ms: wall_ms(), origin: self.origin().await?, in_force };
        let folder = records_folder(&self.cluster);
        let key = format!("{folder}/{index:020}.json");
        let bytes = serde_json::to_vec(&record).map_err(|error| damaged(&key, &error))?;
        self.store.put_at(&key, bytes.into()).await?;
        self.end(number);
        let all = self.store.list(&folder).await?.into_iter();
        let earlier: Vec<String> = all.map(|(other, _)| other).filter(|other| *other < key).collect();
        self.store.delete(earlier).await
    }

    async fn origin(&self) -> Result<Option<String>, StoreError> {
        let key = origin_key(&self.cluster);
        if let Some(identity) = self.store.identity_of(&key).await? {
            return Ok(Some(identity));
        }
        self.store.create_at(&key, Bytes::from_static(ORIGIN_TEXT)).await?;
        self.store.identity_of(&key).await
    }
}

/// Why a store may lack revocations that followed a backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("the store has no record of them")]
    NoRecord,
    #[error("the store is a copy, which lacks the latest ones")]
    Copy,
    #[error("another cluster has used the store since")]
    TakenOver,
    #[error("their record cannot be read: {0}")]
    Unreadable(String),
}

/// The newest record in a store.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub in_force: InForce,
    pub written: Wall,
    /// `None` if it is the last one that the cluster has written.
    pub gap: Option<Gap>,
}

/// The newest record of `cluster`. `None` if there is none that covers the log entry `index`.
pub(crate) async fn read(store: &Store, cluster: &str, index: u64) -> Result<Option<Found>, StoreError> {
    let Some((key, _)) = store.list(&records_folder(cluster)).await?.pop() else { return Ok(None) };
    let bytes = store.get_at(&key).await?;
    let record: Record = serde_json::from_slice(&bytes).map_err(|error| damaged(&key, &error))?;
    if record.index < index {
        return Ok(None);
    }
    let origin = store.identity_of(&origin_key(cluster)).await?;
    let gap = match store.marker().await? {
        Marker::Of(owner) if owner != cluster => Some(Gap::TakenOver),
        _ if origin.is_none() || origin != record.origin => Some(Gap::Copy),
        _ => None,
    };
    Ok(Some(Found { in_force: record.in_force, written: Wall(record.written_ms), gap }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_token(id: &str) -> InForce {
        let mut in_force = InForce::default();
        in_force.tokens.insert(id.to_owned());
        in_force
    }

    #[tokio::test]
    async fn credential_record_of_the_highest_entry_counts_and_a_copy_is_recognised() {
        let dir = tempfile::tempdir().expect("dir");
        let open =
            |name: &str| Store::open(&format!("file://{}/{name}", dir.path().display())).expect("open");
        let store = open("store");
        let recorder = Recorder::new(store.clone(), "c0ffee".to_owned());
        for (index, token) in [(8, "old"), (10, "new"), (9, "late")] {
            let number = recorder.begin();
            assert!(recorder.is_behind());
            recorder.write(number, index, with_token(token)).await.expect("written");
            assert!(!recorder.is_behind());
        }
        let found = read(&store, "c0ffee", 10).await.expect("read").expect("a record");
        assert_eq!((found.in_force.tokens, found.gap), (with_token("new").tokens, None));
        assert!(read(&store, "c0ffee", 11).await.expect("read").is_none(), "older than the backup");
        assert!(read(&store, "other", 0).await.expect("read").is_none());

        let mut copying = std::process::Command::new("cp");
        assert!(
            copying.current_dir(dir.path()).args(["-a", "store", "copy"]).status().expect("cp").success()
        );
        let copied = read(&open("copy"), "c0ffee", 10).await.expect("read").expect("a record");
        assert_eq!(copied.gap, Some(Gap::Copy));
    }
}
