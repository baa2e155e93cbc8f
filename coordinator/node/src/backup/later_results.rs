//! The results of a checkpoint that a restore adopts. Its manifests name their captures. Those that the store lacks
//! count as pending, so that no attempt resumes without them unnoticed.

use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::results::{RankResults, ResultsId, StoredResults, results_prefix};
use muster_store::{Store, StoreError};
use serde::Deserialize;
use sha2::Digest;
use std::collections::BTreeSet;

/// The field `results` in the manifest of a save.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct NamedCapture {
    token: u64,
    serial: u64,
}

/// The fields of a capture's manifest that the log records.
#[derive(Deserialize)]
struct CaptureManifest {
    size: u64,
    files_count: u32,
}

/// The results of each rank, `None` where nothing is known. `named` has what the manifest of each part names, and
/// `keys` all objects of the job.
pub(super) async fn find(
    store: &Store,
    at: IndexRef,
    named: &[Option<NamedCapture>],
    keys: &BTreeSet<String>,
) -> Result<Vec<Option<RankResults>>, StoreError> {
    let mut all = Vec::new();
    for (rank, capture) in (0..).zip(named) {
        let Some(NamedCapture { token, serial }) = *capture else {
            all.push(Some(RankResults::Empty));
            continue;
        };
        let id = ResultsId { token: Token(token), serial };
        let key = format!("{}/manifest.json", id.prefix(at, rank));
        let stored = if keys.contains(&key) { read(id, &store.get_at(&key).await?) } else { None };
        all.push(Some(stored.map_or(RankResults::Pending(id), RankResults::Stored)));
    }
    // Only the lost log knew which capture of a rank without a part belongs to the save.
    if named.len() == 1 {
        let folder = format!("{}/", results_prefix(at));
        let below = keys.range(folder.clone()..).map_while(|key| key.strip_prefix(&folder));
        let ranks = below.filter_map(|key| key.split('/').next()?.parse::<u16>().ok());
        for rank in ranks.map(usize::from).filter(|rank| *rank > 0) {
            all.resize(all.len().max(rank + 1), Some(RankResults::Empty));
            all[rank] = None;
        }
    }
    Ok(all)
}

fn read(id: ResultsId, bytes: &[u8]) -> Option<StoredResults> {
    let CaptureManifest { size, files_count } = serde_json::from_slice(bytes).ok()?;
    Some(StoredResults { id, manifest: Sha256(sha2::Sha256::digest(bytes).into()), size, files: files_count })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo};

    #[tokio::test]
    async fn adopted_results_are_stored_only_if_their_manifest_exists() {
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let at = IndexRef::new(JobId(1), TaskNo(0), 0);
        let id = ResultsId { token: Token(5), serial: 2 };
        let text = r#"{"size": 7, "files_count": 3}"#;
        let keys = BTreeSet::from([0, 2].map(|rank| format!("{}/manifest.json", id.prefix(at, rank))));
        for key in &keys {
            store.put_at(key, text.into()).await.expect("written");
        }
        let manifest = Sha256(sha2::Sha256::digest(text).into());
        let stored = Some(RankResults::Stored(StoredResults { id, manifest, size: 7, files: 3 }));
        let (named, empty) = (Some(NamedCapture { token: 5, serial: 2 }), Some(RankResults::Empty));
        for (parts, expected) in [
            (vec![named, named, None], vec![stored, Some(RankResults::Pending(id)), empty]),
            (vec![named], vec![stored, empty, None]),
        ] {
            assert_eq!(find(&store, at, &parts, &keys).await.expect("read"), expected);
        }
    }
}
