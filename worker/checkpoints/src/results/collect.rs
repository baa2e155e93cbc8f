//! Removes the objects of a rank's results that no capture needs any more.
//!
//! A manifest names only objects of the upload before it, or newer ones. So an object from before the reported capture
//! that no kept capture names is never named again, and its removal needs no lock.

use super::manifest::{Document, RankKeys, ResultsManifest};
use super::snapshot::ResultsSnapshot;
use muster_blobs::{BlobError, Store};
use muster_model::training::results::ResultsId;
use muster_store::StoreError;
use std::collections::{BTreeMap, BTreeSet, HashSet};

#[derive(Debug)]
pub(super) struct Garbage {
    keys: RankKeys,
    /// The objects that may exist. It has those of earlier attempts and agents once they are listed.
    existing: BTreeSet<String>,
    is_listed: bool,
    /// An upload has begun and not ended. Only a listing finds its objects.
    is_uploading: bool,
    /// The last capture whose list is among them.
    expected: Option<u64>,
    /// The objects that the manifests name, as far as they were read or written.
    named: BTreeMap<ResultsId, HashSet<String>>,
    last_upload: Option<ResultsId>,
}

impl Garbage {
    pub fn new(keys: RankKeys) -> Self {
        Self {
            keys,
            existing: BTreeSet::new(),
            is_listed: false,
            is_uploading: false,
            expected: None,
            named: BTreeMap::new(),
            last_upload: None,
        }
    }

    /// Records that an upload begins.
    pub fn expect(&mut self, snapshot: &ResultsSnapshot) {
        self.is_listed &= !self.is_uploading;
        self.is_uploading = true;
        let keys = self.keys;
        let id = snapshot.id;
        self.existing.insert(keys.document(id, Document::Manifest));
        for &serial in snapshot.serials.iter().filter(|serial| Some(**serial) > self.expected) {
            self.existing.insert(keys.document(ResultsId { serial, ..id }, Document::List));
        }
        self.expected = self.expected.max(Some(id.serial));
    }

    pub fn uploaded(&mut self, id: ResultsId, objects: HashSet<String>) {
        self.is_uploading = false;
        self.existing.extend(objects.iter().cloned());
        self.named.insert(id, objects);
        self.last_upload = Some(id);
    }

    /// `needed`: further objects that stay.
    pub async fn collect(
        &mut self,
        store: &Store,
        reported: ResultsId,
        kept: &[ResultsId],
        needed: &HashSet<String>,
    ) -> Result<(), BlobError> {
        // 1. Read which objects the kept captures name.
        let ids: BTreeSet<ResultsId> =
            kept.iter().copied().chain([reported]).chain(self.last_upload).collect();
        self.named.retain(|id, _| ids.contains(id));
        for &id in &ids {
            if !self.named.contains_key(&id) {
                let objects = self.read(store, id).await?;
                self.named.extend(objects.map(|objects| (id, objects)));
            }
        }
        // 2. Find the other objects.
        if !self.is_listed || self.is_uploading {
            let listed = store.list(&self.keys.prefix()).await?;
            self.existing.extend(listed.into_iter().map(|(key, _)| key));
            self.is_listed = true;
            self.is_uploading = false;
        }
        let is_useless = |key: &&String| {
            let is_past = self.keys.capture_of(key).is_some_and(|id| id < reported);
            let is_kept_document = self.keys.document_at(key).is_some_and(|(id, _)| ids.contains(&id));
            is_past
                && !is_kept_document
                && !needed.contains(*key)
                && !self.named.values().any(|objects| objects.contains(*key))
        };
        let useless: Vec<String> = self.existing.iter().filter(is_useless).cloned().collect();
        // 3. Delete them.
        if !useless.is_empty() {
            store.delete(useless.clone()).await?;
        }
        for key in &useless {
            self.existing.remove(key);
        }
        Ok(())
    }

    /// `None` for a capture whose upload has not ended. Its list names no object.
    async fn read(&self, store: &Store, id: ResultsId) -> Result<Option<HashSet<String>>, BlobError> {
        let key = self.keys.document(id, Document::Manifest);
        let bytes = match store.get_fixed(&key).await {
            Err(BlobError::Missing { .. }) => return Ok(None),
            read => read?,
        };
        let manifest = ResultsManifest::decode(&bytes, self.keys, id, None)
            .map_err(|bad| BlobError::Store(StoreError::Damaged { key, reason: bad.to_string() }))?;
        Ok(Some(manifest.objects().map(str::to_owned).collect()))
    }
}
