//! Finds the objects of earlier checkpoints that the store has lost, so that no new manifest names them. Out of scope:
//! damaged objects, which only a download finds.

use futures::{StreamExt, TryStreamExt};
use muster_blobs::{BlobError, Store};
use std::collections::{BTreeSet, HashSet};

/// Maximum number of objects that one upload looks up, and of those in parallel.
const LOOKUPS_MAX: usize = 256;
const AT_ONCE: usize = 16;

/// What the uploads of an attempt know of the objects that they take over.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    /// The one that has waited longest comes first.
    waiting: Vec<String>,
    /// A later try needs them, because it looks up other objects.
    lost: HashSet<String>,
}

impl Lookups {
    /// Those of the `objects` whose turn it is.
    pub fn due(&mut self, mut objects: BTreeSet<&str>) -> Vec<String> {
        objects.retain(|object| !self.lost.contains(*object));
        self.waiting.retain(|object| objects.remove(object.as_str()));
        self.waiting.extend(objects.into_iter().map(str::to_owned));
        self.waiting.iter().take(LOOKUPS_MAX).cloned().collect()
    }

    /// Records that the due objects were looked up.
    pub fn record(&mut self, missing: Vec<String>) {
        let count = self.waiting.len().min(LOOKUPS_MAX);
        self.waiting.rotate_left(count);
        self.lost.extend(missing);
    }

    pub fn is_lost(&self, object: &str) -> bool {
        self.lost.contains(object)
    }
}

/// Those of the `objects` that the store lacks.
pub(crate) async fn missing(store: &Store, objects: Vec<String>) -> Result<Vec<String>, BlobError> {
    let mut lookups = Vec::new();
    for object in objects {
        lookups.push(if_missing(store, object));
    }
    let found: Vec<_> = futures::stream::iter(lookups).buffer_unordered(AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

async fn if_missing(store: &Store, object: String) -> Result<Option<String>, BlobError> {
    if store.exists_at(&object).await? {
        return Ok(None);
    }
    tracing::warn!(%object, "the store has lost files of a checkpoint; storing them again");
    Ok(Some(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_objects_get_their_turn_and_a_lost_one_is_remembered() {
        let objects: Vec<String> = (0..600).map(|number| format!("{number:03}")).collect();
        let mut lookups = Lookups::default();
        let mut seen = BTreeSet::new();
        for _ in 0..3 {
            let due = lookups.due(objects.iter().map(String::as_str).collect());
            assert_eq!(due.len(), LOOKUPS_MAX);
            lookups.record(vec![due[0].clone()]);
            seen.extend(due);
        }
        assert_eq!(seen.len(), objects.len());
        assert!(lookups.is_lost("000") && !lookups.is_lost("001"));
    }
}
