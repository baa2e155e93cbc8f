//! Blobs: which ones are missing, and uploads.

use bytes::Bytes;
use muster_api::service::Service;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::pack::has_id;
use muster_node::error::ApiError;
use muster_node::store::patience::{deadline, patiently};
use muster_node::store::tree_upload::{TreeProof, TreeState, TreeUpload};
use muster_proto::api::{self, Blob, BlobIds, PutTreeReply, TreePart};
use std::collections::BTreeMap;
use tonic::{Response, Status, Streaming};

/// Maximum number of blob IDs in a request.
const BLOB_IDS_MAX: usize = 200_000;
/// Uploaded blobs are stored in batches of this size, because each batch waits for the disk once.
const BATCH_BYTES: usize = 16 << 20;
const BATCH_BLOBS: usize = 1_024;

/// # Errors
/// These are not the 32 bytes of an ID.
pub fn blob_id(bytes: &[u8]) -> Result<BlobId, ApiError> {
    bytes.try_into().map(BlobId).map_err(|_| ApiError::BadRequest("a blob ID must have 32 bytes".to_owned()))
}

/// The IDs of which the store has no blob.
///
/// # Errors
/// There are too many IDs, one is invalid, or the store fails.
pub async fn missing(service: &Service, ids: Vec<Bytes>) -> Result<Response<BlobIds>, Status> {
    if ids.len() > BLOB_IDS_MAX {
        let message = format!("{} blob IDs in one request; the maximum is {BLOB_IDS_MAX}", ids.len());
        return Err(ApiError::BadRequest(message).into());
    }
    let until = deadline();
    patiently(until, || service.store.check_owner()).await.map_err(ApiError::from)?;
    let uploader = service.uploader();
    let mut missing = Vec::new();
    for some in ids.chunks(BATCH_BLOBS) {
        let asked = some.iter().map(|bytes| blob_id(bytes)).collect::<Result<Vec<_>, _>>()?;
        let found = patiently(until, || uploader.known(&asked)).await.map_err(ApiError::from)?;
        missing.extend(some.iter().zip(found).filter(|(_, exists)| !exists).map(|(id, _)| id.clone()));
    }
    Ok(Response::new(BlobIds { ids: missing, takes_packs: service.takes_packs() }))
}

/// Stores the blobs.
///
/// # Errors
/// The ID of a blob does not fit its bytes, or the store fails.
pub async fn put(service: &Service, mut blobs: Streaming<Blob>) -> Result<Response<BlobIds>, Status> {
    let (mut ids, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    while let Some(blob) = blobs.message().await? {
        let id = verified(&blob)?;
        bytes += blob.bytes.len();
        batch.push((id, blob.bytes));
        ids.push(blob.id);
        if bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOBS {
            service.uploader().upload(std::mem::take(&mut batch)).await.map_err(ApiError::from)?;
            bytes = 0;
        }
    }
    service.uploader().upload(batch).await.map_err(ApiError::from)?;
    Ok(Response::new(BlobIds { ids, ..BlobIds::default() }))
}

/// Stores the new objects of a tree, and checks the others.
///
/// # Errors
/// A message is invalid, the call has too many objects, or the store fails.
pub async fn put_tree(
    service: &Service,
    mut parts: Streaming<TreePart>,
) -> Result<Response<PutTreeReply>, Status> {
    if !service.takes_packs() {
        return Err(
            ApiError::BadRequest("the cluster takes no packs until its upgrade ends".to_owned()).into()
        );
    }
    let first = parts.message().await?.unwrap_or_default();
    let manifest = blob_id(&first.manifest)?;
    let previous = match first.previous {
        Some(proof) => {
            let objects = proof.objects.iter().map(|id| blob_id(id)).collect::<Result<Vec<_>, _>>()?;
            Some(TreeProof { objects, seal: proof.seal })
        }
        None => None,
    };
    let (mut sent, mut bytes, mut next) = (BTreeMap::new(), 0, first.blob);
    loop {
        if let Some(blob) = next {
            bytes += blob.bytes.len();
            sent.insert(verified(&blob)?, blob.bytes);
        }
        if bytes > BATCH_BYTES || sent.len() > BATCH_BLOBS {
            let message = format!("PutTree takes at most {BATCH_BLOBS} objects and {BATCH_BYTES} bytes");
            return Err(ApiError::BadRequest(message).into());
        }
        let Some(part) = parts.message().await? else { break };
        next = part.blob;
    }
    let on_wire = |ids: Vec<BlobId>| -> Vec<Bytes> { ids.iter().map(|id| id.0.to_vec().into()).collect() };
    let state = service.uploader().put_tree(TreeUpload { manifest, previous, sent }).await?;
    Ok(Response::new(match state {
        TreeState::Complete(TreeProof { objects, seal }) => PutTreeReply {
            proof: Some(api::TreeProof { objects: on_wire(objects), seal }),
            missing: Vec::new(),
        },
        TreeState::Lacks(missing) => PutTreeReply { proof: None, missing: on_wire(missing) },
    }))
}

/// The ID of a blob or a pack, if its bytes have it.
fn verified(blob: &Blob) -> Result<BlobId, ApiError> {
    let id = blob_id(&blob.id)?;
    if has_id(&blob.bytes, id) { Ok(id) } else { Err(ApiError::WrongBlob(id.to_string())) }
}

/// The working directory of a request. `None` if it has none.
pub(super) fn workdir(id: &[u8]) -> Result<Option<BlobId>, Status> {
    Ok(if id.is_empty() { None } else { Some(blob_id(id)?) })
}
