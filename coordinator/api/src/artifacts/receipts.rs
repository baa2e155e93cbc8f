//! A hash opens a workdir only for the user who has uploaded it or may enter its job, and an artifact only in its
//! namespace, although all share one store.
//!
//! Each blob that a user uploads gets a receipt: a small blob that follows from the blob's ID, the user, the
//! namespace and the secret of the cluster. Without one, the blob counts as missing for that user. Nothing
//! refers to a receipt, so the store deletes it like any unused upload.

use crate::access::visible::sees_job;
use crate::jobs::enter::{may_enter, may_enter_runs_of};
use crate::service::Service;
use bytes::Bytes;
use muster_model::access::grants::Role;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::{EntryKind, Manifest};
use muster_security::access::call;
use muster_state::State;
use muster_store::StoreError;
use std::collections::BTreeSet;

/// What a receipt confirms.
#[derive(Clone, Copy)]
enum Proof {
    Blob,
    /// A manifest with all its files.
    Tree,
}

/// The keys of a caller's receipts. An upload names no namespace, so it gets the first key, which stands for
/// all of the caller's namespaces together. The others are those of each one.
struct Keys(Vec<[u8; 32]>);

fn receipt(key: &[u8; 32], proof: Proof, id: BlobId) -> (BlobId, Bytes) {
    let content = blake3::Hasher::new_keyed(key).update(&[proof as u8]).update(&id.0).finalize();
    (BlobId::of(content.as_bytes()), Bytes::copy_from_slice(content.as_bytes()))
}

/// Whether this is the manifest of an artifact that the caller sees, or of the workdir of jobs that it may enter.
fn is_referenced(state: &State, id: BlobId) -> bool {
    let mut jobs = state.jobs().filter(|job| sees_job(state, job.id));
    let mut stored = state.definitions().heads().keys().filter(|of| call::sees(&of.namespace));
    let mut collections = state.catalog().collections().keys().filter(|of| call::sees(&of.namespace));
    stored.any(|of| {
        state
            .definitions()
            .versions(of)
            .any(|(_, it)| it.workdir == Some(id) && may_enter_runs_of(state, of, it))
    }) || collections.any(|of| state.catalog().versions_of(of).any(|(_, version)| version.manifest == id))
        || jobs.any(|job| {
            let indices = job.tasks().iter().map(|task| &task.indices);
            let mut outputs = indices.flat_map(|all| all.with_artifacts().flat_map(|i| all.artifacts(i)));
            (job.spec.workdir == Some(id) && may_enter(state, job))
                || outputs.any(|output| output.manifest == id)
        })
}

impl Service {
    /// `None` for a caller who may enter all jobs.
    fn receipt_keys(&self) -> Option<Keys> {
        let call = call::current().filter(|_| !call::has(Role::Admin, None))?;
        let seen = call.caller.grants.iter().filter(|grant| grant.role.includes(Role::Contributor));
        let names: BTreeSet<&str> = seen.filter_map(|grant| grant.namespace.as_deref()).collect();
        let (all, secret) = (Vec::from_iter(names.iter().copied()).join(","), self.gate.secret());
        let scopes = std::iter::once(all.as_str()).chain(names.iter().copied().filter(|name| *name != all));
        Some(Keys(scopes.map(|scope| secret.receipt_key(&call.caller.user, scope)).collect()))
    }

    async fn have_receipts(&self, key: &[u8; 32], ids: &[BlobId]) -> Result<Vec<bool>, StoreError> {
        self.store.reuse_all(&ids.iter().map(|id| receipt(key, Proof::Blob, *id).0).collect::<Vec<_>>()).await
    }

    /// For each blob, whether the caller can leave it out of an upload.
    pub async fn known_blobs(&self, ids: &[BlobId]) -> Result<Vec<bool>, StoreError> {
        let Some(Keys(keys)) = self.receipt_keys() else { return self.store.reuse_all(ids).await };
        let receipts = self.have_receipts(&keys[0], ids).await?;
        let own: Vec<BlobId> = ids.iter().zip(&receipts).filter_map(|(id, has)| has.then_some(*id)).collect();
        let mut stored = self.store.reuse_all(&own).await?.into_iter();
        Ok(receipts.into_iter().map(|has| has && stored.next() == Some(true)).collect())
    }

    /// Stores blobs that the caller has sent.
    pub async fn upload_blobs(&self, mut blobs: Vec<(BlobId, Bytes)>) -> Result<(), StoreError> {
        if let Some(Keys(keys)) = self.receipt_keys() {
            let ids: BTreeSet<BlobId> = blobs.iter().map(|(id, _)| *id).collect();
            blobs.extend(ids.into_iter().map(|id| receipt(&keys[0], Proof::Blob, id)));
        }
        self.store.put_blobs(blobs).await
    }

    /// Records that the caller may read all files of a manifest.
    pub(crate) async fn confirm_tree(&self, id: BlobId) -> Result<(), StoreError> {
        let Some(Keys(keys)) = self.receipt_keys() else { return Ok(()) };
        self.store.put_blobs(vec![receipt(&keys[0], Proof::Tree, id)]).await
    }

    /// Whether the caller may name a manifest.
    pub(crate) async fn may_name(&self, id: BlobId) -> Result<bool, StoreError> {
        let Some(Keys(keys)) = self.receipt_keys() else { return Ok(true) };
        for key in &keys {
            if self.store.exists(receipt(key, Proof::Tree, id).0).await? {
                return Ok(true);
            }
        }
        let may = self.has_sent(&keys[0], id).await? || self.forward.read(|state| is_referenced(state, id));
        if may {
            self.confirm_tree(id).await?;
        }
        Ok(may)
    }

    /// Whether a manifest and each blob that it names have receipts. A client can list any blob in one.
    async fn has_sent(&self, key: &[u8; 32], id: BlobId) -> Result<bool, StoreError> {
        if self.have_receipts(key, &[id]).await?.contains(&false) {
            return Ok(false);
        }
        match Manifest::decode(&self.store.get(id).await?) {
            Ok(Manifest::Parts(parts)) if self.have_receipts(key, &parts).await?.contains(&false) => {
                return Ok(false);
            }
            Ok(_) => {}
            Err(_) => return Ok(false),
        }
        let mut all = Vec::new();
        for entry in self.tree(id).await?.entries {
            if let EntryKind::File { chunks, .. } = entry.kind {
                all.extend(chunks);
            }
        }
        Ok(!self.have_receipts(key, &all).await?.contains(&false))
    }
}
