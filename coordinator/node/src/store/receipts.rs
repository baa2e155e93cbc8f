//! Which blobs of the shared store a caller has sent itself.
//!
//! Each blob or pack that a user uploads gets a receipt: a small blob that follows from its ID, the user, the
//! namespace and the secret of the cluster. Without one, it counts as missing for that user. Nothing refers to a
//! receipt, so the store deletes it like any unused upload. Out of scope: the trees that jobs and collections open.

use super::{Store, StoreError};
use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::pack::{PackLayout, Packing};
use muster_model::artifacts::tree::Tree;
use std::collections::BTreeSet;

/// What a receipt confirms.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Blob,
    /// A manifest with all its files.
    Tree,
}

/// The store as one caller sees it.
pub struct Uploader<'a> {
    pub store: &'a Store,
    /// An upload names no namespace, so this key stands for all of the caller's namespaces together.
    pub key: [u8; 32],
    pub reach: Reach,
}

/// The blobs that a caller may use.
pub enum Reach {
    /// It may enter all jobs, and needs no receipts.
    All,
    /// With the key of each of its namespaces, if it has several.
    Own(Vec<[u8; 32]>),
}

fn receipt(key: &[u8; 32], subject: Subject, id: BlobId) -> (BlobId, Bytes) {
    let content = blake3::Hasher::new_keyed(key).update(&[subject as u8]).update(&id.0).finalize();
    (BlobId::of(content.as_bytes()), Bytes::copy_from_slice(content.as_bytes()))
}

impl Uploader<'_> {
    /// `None` if the caller needs none.
    pub(super) fn receipt(&self, subject: Subject, id: BlobId) -> Option<(BlobId, Bytes)> {
        matches!(self.reach, Reach::Own(_)).then(|| receipt(&self.key, subject, id))
    }

    /// For each blob, whether the caller has sent it.
    ///
    /// # Errors
    /// An error of the store, as for all methods.
    pub async fn has_sent(&self, ids: &[BlobId]) -> Result<Vec<bool>, StoreError> {
        if matches!(self.reach, Reach::All) {
            return Ok(vec![true; ids.len()]);
        }
        let receipts: Vec<BlobId> = ids.iter().map(|id| receipt(&self.key, Subject::Blob, *id).0).collect();
        self.store.reuse_all(&receipts).await
    }

    /// Whether the caller has sent each file of a tree, in its pack or alone.
    pub async fn has_sent_files(&self, tree: &Tree) -> Result<bool, StoreError> {
        let objects = tree.objects(Packing::Packs);
        let packs: Vec<BlobId> = objects.packs.iter().map(PackLayout::id).collect();
        let mut singles = Vec::from_iter(objects.singles);
        for (pack, is_sent) in objects.packs.iter().zip(self.has_sent(&packs).await?) {
            if !is_sent {
                singles.extend(pack.members().map(|(id, _)| id));
            }
        }
        Ok(!self.has_sent(&singles).await?.contains(&false))
    }

    /// For each blob, whether the caller can leave it out of an upload.
    pub async fn known(&self, ids: &[BlobId]) -> Result<Vec<bool>, StoreError> {
        let sent = self.has_sent(ids).await?;
        let own: Vec<BlobId> = ids.iter().zip(&sent).filter_map(|(id, has)| has.then_some(*id)).collect();
        let mut stored = self.store.reuse_all(&own).await?.into_iter();
        Ok(sent.into_iter().map(|has| has && stored.next() == Some(true)).collect())
    }

    /// Stores blobs that the caller has sent.
    pub async fn upload(&self, mut blobs: Vec<(BlobId, Bytes)>) -> Result<(), StoreError> {
        let ids: BTreeSet<BlobId> = blobs.iter().map(|(id, _)| *id).collect();
        blobs.extend(ids.into_iter().filter_map(|id| self.receipt(Subject::Blob, id)));
        self.store.put_blobs(blobs).await
    }

    /// Records that the caller may read all files of a manifest.
    pub async fn confirm_tree(&self, id: BlobId) -> Result<(), StoreError> {
        let Some(receipt) = self.receipt(Subject::Tree, id) else { return Ok(()) };
        self.store.put_blobs(vec![receipt]).await
    }

    /// Whether that is recorded, or needs no record.
    pub async fn is_confirmed(&self, id: BlobId) -> Result<bool, StoreError> {
        let Reach::Own(others) = &self.reach else { return Ok(true) };
        for key in std::iter::once(&self.key).chain(others) {
            if self.store.exists(receipt(key, Subject::Tree, id).0).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
