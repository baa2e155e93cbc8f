//! Finds out what the store has of the results that one rank had at a save. What it lacks becomes a debt, so the
//! attempt starts in any case. Only an outage of the store keeps it from that.

use super::debts::Proof;
use super::manifest::{Document, FileFacts, Layout, RankKeys, ResultsManifest};
use muster_blobs::{BlobError, STORE_PATIENCE, Store, Trouble, patiently};
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::results::{RankResults, ResultsId};
use std::collections::BTreeMap;

/// The name of the files in log lines.
pub(super) const WHAT: &str = "the results";
/// Maximum number of older documents that are read for one purpose.
const OLDER_MAX: usize = 4;

/// What can come back. Each file names its object.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Recovered {
    pub files: BTreeMap<String, FileFacts>,
    pub layout: Layout,
}

pub(super) struct Recovery<'a> {
    pub store: &'a Store,
    pub keys: RankKeys,
    /// The attempt that is blamed if nothing is known.
    pub earlier_attempt: u32,
}

impl Recovered {
    /// Makes a debt of a file that cannot come back.
    pub fn lose(&mut self, path: &str, file: &FileFacts) {
        let proof = Proof::of_lost(path, file.was_rewritten, Some(file.content));
        self.layout.debts.add(path, file.origin.attempt, proof);
    }

    fn of(manifest: ResultsManifest) -> Self {
        let mut recovered = Self { files: BTreeMap::new(), layout: manifest.layout };
        for (path, file) in manifest.files {
            if file.object.is_some() {
                recovered.files.insert(path, file);
            } else {
                recovered.lose(&path, &file);
            }
        }
        recovered
    }
}

/// Whether the store has answered, and has no usable object.
pub(super) fn is_lost(error: &BlobError) -> bool {
    matches!(error.trouble(), Trouble::Gone | Trouble::Damaged)
}

impl Recovery<'_> {
    pub async fn recover(&self, results: Option<RankResults>) -> Result<Recovered, BlobError> {
        let (id, digest) = match results {
            None => return Ok(self.unknown()),
            Some(RankResults::Empty) => return Ok(Recovered::default()),
            // The upload may have ended without a report.
            Some(RankResults::Pending(id)) => (id, None),
            Some(RankResults::Stored(stored)) => (stored.id, Some(stored.manifest)),
        };
        if let Some(manifest) = self.read(id, Document::Manifest, digest).await? {
            return Ok(Recovered::of(manifest));
        }
        let prefix = self.keys.prefix();
        let listed = patiently(STORE_PATIENCE, WHAT, || self.store.list(&prefix)).await?;
        let mut documents: Vec<(ResultsId, Document)> =
            listed.iter().filter_map(|(key, _)| self.keys.document_at(key)).collect();
        documents.retain(|document| *document != (id, Document::Manifest));
        documents.sort_unstable_by_key(|document| std::cmp::Reverse(*document));
        match self.read(id, Document::List, None).await? {
            Some(list) => self.fill(list, &documents).await,
            None => self.owe_newest(&documents).await,
        }
    }

    /// Gives the files of a list the objects that other captures have of the same versions.
    async fn fill(
        &self,
        mut list: ResultsManifest,
        documents: &[(ResultsId, Document)],
    ) -> Result<Recovered, BlobError> {
        let manifests: Vec<ResultsId> =
            documents.iter().filter(|it| it.1 == Document::Manifest).map(|it| it.0).take(OLDER_MAX).collect();
        for id in manifests {
            let Some(manifest) = self.read(id, Document::Manifest, None).await? else { continue };
            for (path, stored) in manifest.files {
                if let Some(file) = list.files.get_mut(&path)
                    && file.object.is_none()
                    && (file.origin, file.content) == (stored.origin, stored.content)
                {
                    file.object = stored.object;
                }
            }
        }
        Ok(Recovered::of(list))
    }

    /// Without the list of the capture, any file may have changed since the newest one that is known.
    async fn owe_newest(&self, documents: &[(ResultsId, Document)]) -> Result<Recovered, BlobError> {
        for &(id, document) in &documents[..documents.len().min(OLDER_MAX)] {
            let Some(known) = self.read(id, document, None).await? else { continue };
            let layout = Layout { debts: known.layout.debts, ..Layout::default() };
            let mut recovered = Recovered { files: BTreeMap::new(), layout };
            for (path, file) in &known.files {
                recovered.lose(path, file);
            }
            // A program that writes these again also writes the later ones. Without any, nothing shows that.
            return Ok(if recovered.layout.debts.is_empty() { self.unknown() } else { recovered });
        }
        Ok(self.unknown())
    }

    fn unknown(&self) -> Recovered {
        let mut recovered = Recovered::default();
        recovered.layout.debts.unknown = Some(self.earlier_attempt);
        recovered
    }

    /// `None` if the document is missing or cannot be used.
    async fn read(
        &self,
        id: ResultsId,
        document: Document,
        digest: Option<Sha256>,
    ) -> Result<Option<ResultsManifest>, BlobError> {
        let key = self.keys.document(id, document);
        let bytes = match patiently(STORE_PATIENCE, WHAT, || self.store.get_fixed(&key)).await {
            Err(error) if is_lost(&error) => return Ok(None),
            read => read?,
        };
        let decoded = ResultsManifest::decode(&bytes, self.keys, id, digest);
        Ok(decoded.inspect_err(|error| tracing::warn!(key, %error, "cannot use a capture of results")).ok())
    }
}
