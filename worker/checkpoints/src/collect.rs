//! Removes the objects of the store that no kept checkpoint needs.
//!
//! The rule is in `core/model/checkpoint.rs`: an object that is older than the newest kept
//! checkpoint and that no kept checkpoint names is never named again. The removal therefore needs
//! no lock, may run late, twice, or on a disconnected worker, and removes nothing from a commit in
//! progress. If the manifest of a kept checkpoint cannot be read, nothing is removed.

use crate::manifest::{Manifest, Of};
use futures::{StreamExt, TryStreamExt};
use muster_blobs::{BlobError, Store};
use muster_model::ids::IndexRef;
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin, prefix};
use muster_store::StoreError;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of manifests that are read in parallel.
const AT_ONCE: usize = 8;

/// The keys of the checkpoints of one index that were kept at the last collection, manifests
/// included.
#[derive(Debug, Default)]
pub struct Garbage {
    kept: BTreeMap<(ObjectOrigin, u32), BTreeSet<String>>,
    /// Whether all older objects were listed and removed.
    is_swept: bool,
    /// Listed objects that no checkpoint names, but a later one may. A repeated commit leaves such packs.
    undecided: Vec<String>,
}

impl Garbage {
    /// Records that an object was stored but not committed. The next collection lists all objects.
    pub fn left(&mut self) {
        self.is_swept = false;
    }

    /// Removes the objects of the index `at` that the `kept` checkpoints (oldest first) do not
    /// need.
    ///
    /// # Errors
    /// Errors of the store. A later collection removes the remaining objects.
    pub async fn collect(
        &mut self,
        store: &Store,
        at: IndexRef,
        kept: &[Checkpoint],
    ) -> Result<usize, BlobError> {
        if kept.is_empty() {
            return Ok(0);
        }
        // 1. Read which objects the kept checkpoints name.
        let parts: Vec<_> = kept
            .iter()
            .filter(|one| one.is_stored() && one.origin.is_none())
            .flat_map(|one| {
                (0..).zip(&one.parts).map(move |(rank, part)| ((ObjectOrigin::of(one), rank), part))
            })
            .collect();
        let unknown = parts.iter().filter(|(id, _)| !self.kept.contains_key(id));
        let reads = unknown.map(|(id, part)| {
            let (ObjectOrigin { token, step, revision }, rank) = *id;
            let of = Of { at, token, rank, step, revision };
            async move {
                let key = of.manifest_key();
                let bytes = store.get_at(&key).await?;
                let manifest = Manifest::decode(&bytes, of, Some(part.manifest)).map_err(|bad| {
                    BlobError::Store(StoreError::Damaged { key: key.clone(), reason: bad.to_string() })
                })?;
                let objects = manifest.objects().into_iter().map(|(file, _)| file.object.to_owned());
                let keys = objects.chain([key]).collect();
                Ok::<_, BlobError>((*id, keys))
            }
        });
        let reads: Vec<_> = reads.collect();
        let read: Vec<_> = futures::stream::iter(reads).buffer_unordered(AT_ONCE).try_collect().await?;
        self.kept.extend(read);
        let ids: BTreeSet<(ObjectOrigin, u32)> = parts.iter().map(|(id, _)| *id).collect();
        let (named, gone): (Vec<_>, Vec<_>) = self.kept.iter().partition(|(id, _)| ids.contains(*id));
        let named: BTreeSet<&String> = named.into_iter().flat_map(|(_, keys)| keys).collect();
        // 2. Find the other objects.
        let there: Vec<String> = if self.is_swept {
            gone.into_iter().flat_map(|(_, keys)| keys).chain(&self.undecided).cloned().collect()
        } else {
            store.list(&prefix(at)).await?.into_iter().map(|(key, _)| key).collect()
        };
        let (useless, undecided): (Vec<String>, Vec<String>) = there
            .into_iter()
            .filter(|key| !named.contains(key))
            .partition(|key| ObjectOrigin::is_past(at, key, kept));
        // 3. Delete them.
        let count = useless.len();
        if count > 0 {
            store.delete(useless).await?;
        }
        self.kept.retain(|id, _| ids.contains(id));
        self.is_swept = true;
        self.undecided = undecided;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo, Token};
    use muster_model::jobs::checkpoint::{Part, step_prefix};
    use muster_model::training::copies::Copies;

    #[tokio::test]
    async fn pack_of_a_failed_try_is_removed_once_its_step_is_past() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}", top.path().display())).unwrap();
        let at = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };
        let key = format!("{}/rank-0/pack-a", step_prefix(at, Token(1), 1));
        store.put_at(&key, "pack".into()).await.unwrap();
        // A local checkpoint has no manifest in the store.
        let part = Part { copies: Copies { is_pending: true, ..Copies::default() }, ..Part::default() };
        let mut garbage = Garbage::default();
        for (step, stays) in [(1, true), (2, false)] {
            let kept = [Checkpoint { step, token: Token(1), parts: vec![part], ..Checkpoint::default() }];
            garbage.collect(&store, at, &kept).await.unwrap();
            assert_eq!(store.exists_at(&key).await.unwrap(), stays);
        }
    }
}
