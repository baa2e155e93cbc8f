//! Removes the objects of the store that no kept checkpoint needs.
//!
//! The rule is in `core/model/checkpoint.rs`: an object that is older than the newest kept
//! checkpoint and that no kept checkpoint names is never named again. The removal therefore needs
//! no lock, may run late, twice, or on a disconnected worker, and removes nothing from a commit in
//! progress. If the manifest of a kept checkpoint cannot be read, nothing is removed.

use crate::manifest::{Manifest, Of};
use futures::{StreamExt, TryStreamExt};
use muster_blobs::{BlobError, Store};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Checkpoint, prefix};
use muster_store::StoreError;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of manifests that are read in parallel.
const AT_ONCE: usize = 8;

/// The keys of the checkpoints of one index that were kept at the last collection, manifests
/// included.
#[derive(Debug, Default)]
pub struct Garbage {
    kept: BTreeMap<(Origin, u32), BTreeSet<String>>,
    /// Whether all older objects were listed and removed.
    is_swept: bool,
}

/// The checkpoint under which an object was stored. Later ones are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    token: Token,
    step: u64,
    revision: u32,
}

impl Origin {
    fn of(checkpoint: &Checkpoint) -> Self {
        let revision = checkpoint.parts.first().map_or(0, |part| part.revision);
        Self { token: checkpoint.token, step: checkpoint.step, revision }
    }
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
        let Some(newest) = kept.last().map(Origin::of) else { return Ok(0) };
        // 1. Read which objects the kept checkpoints name.
        let parts: Vec<_> = kept
            .iter()
            .filter(|one| one.is_stored() && one.origin.is_none())
            .flat_map(|one| (0..).zip(&one.parts).map(move |(rank, part)| ((Origin::of(one), rank), part)))
            .collect();
        let unknown = parts.iter().filter(|(id, _)| !self.kept.contains_key(id));
        let reads = unknown.map(|(id, part)| {
            let (Origin { token, step, revision }, rank) = *id;
            let of = Of { at, token, rank, step, revision };
            async move {
                let key = of.manifest_key();
                let bytes = store.get_at(&key).await?;
                let manifest = Manifest::decode(&bytes, of, Some(part.manifest)).map_err(|bad| {
                    BlobError::Store(StoreError::Damaged { key: key.clone(), reason: bad.to_string() })
                })?;
                let keys = manifest.keys().map(str::to_owned).chain([key]).collect();
                Ok::<_, BlobError>((*id, keys))
            }
        });
        let reads: Vec<_> = reads.collect();
        let read: Vec<_> = futures::stream::iter(reads).buffer_unordered(AT_ONCE).try_collect().await?;
        self.kept.extend(read);
        let ids: BTreeSet<(Origin, u32)> = parts.iter().map(|(id, _)| *id).collect();
        let (named, gone): (Vec<_>, Vec<_>) = self.kept.iter().partition(|(id, _)| ids.contains(*id));
        let named: BTreeSet<&String> = named.into_iter().flat_map(|(_, keys)| keys).collect();
        // 2. Find the other objects.
        let there: Vec<String> = if self.is_swept {
            gone.into_iter().flat_map(|(_, keys)| keys.iter().cloned()).collect()
        } else {
            store.list(&prefix(at)).await?.into_iter().map(|(key, _)| key).collect()
        };
        // A local checkpoint that is still being uploaded names only its own objects.
        let is_pending = |made: Origin| kept.iter().any(|one| Origin::of(one) == made && !one.is_stored());
        let is_old = |key: &String| made_by(at, key).is_some_and(|made| made < newest && !is_pending(made));
        let useless: Vec<String> =
            there.into_iter().filter(|key| is_old(key) && !named.contains(key)).collect();
        // 3. Delete them.
        let count = useless.len();
        if count > 0 {
            store.delete(useless).await?;
        }
        self.kept.retain(|id, _| ids.contains(id));
        self.is_swept = true;
        Ok(count)
    }
}

/// The origin of a key such as `TOKEN/STEP/rank-0.json` or `TOKEN/STEP/rank-0.v2/NAME` below the index.
fn made_by(at: IndexRef, key: &str) -> Option<Origin> {
    let below = key.strip_prefix(&prefix(at))?.strip_prefix('/')?;
    let mut names = below.split('/');
    let token = Token(names.next()?.parse().ok()?);
    let step = names.next()?.parse().ok()?;
    let part = names.next().unwrap_or_default().trim_end_matches(".json");
    let revision = part.split_once(".v").map_or(Some(0), |(_, revision)| revision.parse().ok())?;
    Some(Origin { token, step, revision })
}
