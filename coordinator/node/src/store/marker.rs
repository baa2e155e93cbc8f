//! Keeps the marker of the store. The leader adds it after it has found data of its own cluster there:
//! stores of version 0.1.0 have no marker, and a lifecycle rule of a bucket can delete it. It also notes
//! every minute that the cluster uses the store, so that no restored cluster takes it over.
//!
//! An empty directory is not marked if the cluster has stored something before, because its file system
//! may not be mounted. [`muster_store`] decides what daemons may do with a store until then.

use crate::core_machine::CoreMachine;
use crate::store::references::manifests;
use crate::store::{Store, StoreError};
use muster_model::artifacts::blob::BlobId;
use muster_raft::{Node, Role};
use muster_state::State;
use muster_store::Marker;
use muster_store::limits::USE_NOTED_EVERY;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between checks whether this member leads. It is short, because a stopped member must close
/// its databases soon.
const LOOK: Duration = Duration::from_secs(1);
/// Interval after the store was not recognised.
const AGAIN: Duration = Duration::from_secs(10);
/// Number of stored blobs that are looked for, from the newest jobs.
const BLOBS_MAX: usize = 16;

/// Marks the store while this member leads and recognises it. Ends when the member stops.
pub async fn run(node: Node<CoreMachine>, store: Store) {
    let mut told = false;
    let mut next = Instant::now();
    while node.status().borrow().role != Role::Stopped {
        tokio::time::sleep(LOOK).await;
        if node.status().borrow().role != Role::Leader {
            next = Instant::now();
            continue;
        }
        if Instant::now() < next {
            continue;
        }
        match mark(&node, &store).await {
            Ok(true) => {
                told = false;
                next = Instant::now() + USE_NOTED_EVERY;
                continue;
            }
            Ok(false) if !told => {
                tracing::error!(
                    url = store.url(),
                    hint = "mount its file system or correct store.url; if the store is meant to be new, \
                        create an empty object .muster-store in it",
                    "the store has no marker and no data of this cluster"
                );
                told = true;
            }
            // `store_outage` reports that the store is away.
            Err(error) if !told && !error.is_passing() => {
                tracing::warn!(%error, hint = error.hint(), "cannot mark the store yet");
                told = true;
            }
            _ => {}
        }
        next = Instant::now() + AGAIN;
    }
}

/// Marks the store unless it is marked already, and notes its use. Returns false if it has no data of
/// this cluster.
async fn mark(node: &Node<CoreMachine>, store: &Store) -> Result<bool, StoreError> {
    if store.marker().await? == Marker::Missing {
        let content = store.unguarded()?;
        let mut jobs: Vec<u64> = Vec::new();
        for folder in ["logs", "checkpoints"] {
            jobs.extend(content.folders(folder).await?.iter().filter_map(|name| name.parse::<u64>().ok()));
        }
        // Read after the folders, so that it knows the jobs of all of them.
        let known = Known::of(node.machine().read().state());
        if !is_own(&content, &jobs, &known, store.is_marked()).await? {
            return Ok(false);
        }
    }
    store.claim().await?;
    store.note_use().await?;
    Ok(true)
}

/// What the state says about the content of the store.
#[derive(Debug, Default)]
struct Known {
    last_job: u64,
    /// Jobs in the state.
    jobs: BTreeSet<u64>,
    /// Blobs that the newest jobs have stored.
    blobs: Vec<BlobId>,
}

impl Known {
    fn of(state: &State) -> Self {
        Self {
            last_job: state.last_job().0,
            jobs: state.jobs().map(|job| job.id.0).chain(state.archived().keys().map(|id| id.0)).collect(),
            blobs: state.jobs().rev().flat_map(manifests).take(BLOBS_MAX).collect(),
        }
    }
}

/// Whether the content of a store without a marker belongs to this cluster. `had_marker`: this member
/// has seen the store with a marker.
async fn is_own(
    store: &muster_store::Store,
    jobs: &[u64],
    known: &Known,
    had_marker: bool,
) -> Result<bool, StoreError> {
    // 1. Blobs are named by their content.
    for blob in &known.blobs {
        if store.exists(*blob).await? {
            return Ok(true);
        }
    }
    // 2. Output is named by the number of its job. Another cluster has other numbers.
    if !jobs.is_empty() {
        let all_assigned = jobs.iter().all(|job| *job <= known.last_job);
        let some_known = known.jobs.is_empty() || jobs.iter().any(|job| known.jobs.contains(job));
        return Ok(all_assigned && some_known);
    }
    // 3. An empty store is right if this cluster has stored nothing. If it had a marker, it is the
    //    directory below the mount point.
    Ok(!had_marker && known.blobs.is_empty() && store.folders("blobs").await?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[tokio::test]
    async fn marker_is_added_only_to_a_store_with_data_of_this_cluster() {
        let dir = tempfile::tempdir().expect("dir");
        let open = |name: &str| {
            let url = format!("file://{}", dir.path().join(name).display());
            muster_store::Store::open(&url).expect("open")
        };
        let (empty, full) = (open("empty"), open("full"));
        let blob = full.put(Bytes::from_static(b"workdir")).await.expect("put");
        let known = |last_job, jobs: &[u64], blobs: &[BlobId]| Known {
            last_job,
            jobs: jobs.iter().copied().collect(),
            blobs: blobs.to_vec(),
        };
        let other = BlobId::of(b"other");
        for (store, jobs, known, had_marker, own) in [
            // Content that this cluster has stored.
            (&full, vec![], known(9, &[9], &[other, blob]), true, true),
            (&full, vec![], known(9, &[9], &[other]), false, false),
            // Output of known jobs, and of more jobs than this cluster ever had.
            (&empty, vec![3, 9], known(9, &[9], &[other]), true, true),
            (&empty, vec![3], known(9, &[9], &[]), false, false),
            (&empty, vec![3, 10], known(9, &[3], &[]), false, false),
            // An empty directory, which may be below a mount point.
            (&empty, vec![], known(0, &[], &[]), false, true),
            (&empty, vec![], known(9, &[9], &[]), false, true),
            (&empty, vec![], known(9, &[9], &[]), true, false),
            (&empty, vec![], known(9, &[9], &[other]), false, false),
            // Another cluster's blobs.
            (&full, vec![], known(0, &[], &[]), false, false),
        ] {
            let found = is_own(store, &jobs, &known, had_marker).await.expect("read");
            assert_eq!(found, own, "{jobs:?} {known:?} {had_marker}");
        }
    }
}
