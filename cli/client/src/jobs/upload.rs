//! Sends the objects of a packed tree that the store lacks. They are kept if the connection breaks, so a second
//! try continues where the first one ended.
//!
//! A member answers a complete tree with a proof, which the client keeps for its folder. The next upload presents
//! it, and then neither side asks about the objects that have not changed.

use super::store_wait;
use crate::Client;
use crate::failure::Failure;
use crate::output::progress;
use bytes::Bytes;
use muster_blobs::{BlobError, CacheFile, Packed, Packing, ReusedMemory, StoredObject};
use muster_model::artifacts::blob::BlobId;
use muster_proto::api::{Blob, BlobIds, TreePart, TreeProof};
use std::collections::{BTreeMap, HashSet};
use std::path::Path;

/// Limits of one call, so that it has a few megabytes: IDs in a query, bytes and blobs in an upload.
const IDS_MAX: usize = 50_000;
const CALL_BYTES: usize = 8 << 20;
const CALL_BLOBS: usize = 1_024;
/// A tree of up to this many objects gets no proof. Asking costs as little, and also finds a loss at once.
const FEW_OBJECTS: usize = 8;
/// A member that refuses a proof asks for the manifest, its parts and the files in turn. A prune can add a round.
const ROUNDS_MAX: usize = 6;

/// Why a tree was not uploaded.
pub(super) enum Unshipped {
    File(BlobError),
    Call(Failure),
}

impl From<BlobError> for Unshipped {
    fn from(error: BlobError) -> Self {
        Self::File(error)
    }
}

impl From<Failure> for Unshipped {
    fn from(failure: Failure) -> Self {
        Self::Call(failure)
    }
}

/// The objects and the seal of a proof.
type SavedProof = (Vec<BlobId>, Vec<u8>);

/// An upload that knows what it has to send.
pub(super) struct Upload {
    /// `workdir` or `artifact`.
    what: &'static str,
    manifest: BlobId,
    objects: BTreeMap<BlobId, StoredObject>,
    missing: Vec<BlobId>,
    ending: Ending,
}

enum Ending {
    /// The call that names the tree checks it.
    Unchecked,
    /// A member checks it, and its proof goes to `file`.
    Proof { file: CacheFile, previous: Option<SavedProof> },
}

impl Upload {
    /// Finds out what the store lacks of the files that were packed from `origin`.
    pub async fn plan(
        client: &mut Client,
        what: &'static str,
        origin: &Path,
        packed: &Packed,
    ) -> Result<Self, Failure> {
        let takes_packs = ask(client, &[]).await?.takes_packs;
        let objects = packed.objects(if takes_packs { Packing::Packs } else { Packing::Single });
        let mut ending = Ending::Unchecked;
        let mut proven = HashSet::<BlobId>::new();
        if takes_packs
            && objects.len() > FEW_OBJECTS
            && let Some(file) = CacheFile::about(origin, &proof_topic(client, what))
        {
            let previous = file.read::<SavedProof>();
            proven.extend(previous.iter().flat_map(|(objects, _)| objects));
            ending = Ending::Proof { file, previous };
        }
        let missing = objects.keys().copied().filter(|id| !proven.contains(id)).collect();
        let mut upload = Self { what, manifest: packed.manifest, objects, missing, ending };
        if !upload.is_small_change() {
            let mut missing = Vec::new();
            for part in upload.missing.chunks(IDS_MAX) {
                missing.extend(upload.own_ids(&ask(client, part).await?.ids)?);
            }
            upload.missing = missing;
        }
        Ok(upload)
    }

    /// The blobs that are sent, alone or in packs.
    pub fn contents(&self) -> Vec<BlobId> {
        let of = |id: &BlobId| match &self.objects[id] {
            StoredObject::Blob(_) => vec![*id],
            StoredObject::Pack(_, members) => members.keys().copied().collect(),
        };
        self.missing.iter().flat_map(of).collect()
    }

    pub async fn send(self, client: &mut Client) -> Result<(), Unshipped> {
        let mut blobs = Vec::new();
        if self.is_small_change() {
            blobs = self.missing.iter().map(|id| self.blob(*id)).collect::<Result<_, _>>()?;
        } else {
            self.put_blobs(client, self.missing.clone()).await?;
        }
        let Ending::Proof { file, previous } = &self.ending else { return Ok(()) };
        let previous = previous
            .as_ref()
            .map(|(objects, seal)| TreeProof { objects: on_wire(objects), seal: seal.clone().into() });
        let first = TreePart { manifest: self.manifest.0.to_vec().into(), previous, blob: None };
        for _ in 0..ROUNDS_MAX {
            let mut parts = vec![first.clone()];
            parts.extend(blobs.drain(..).map(|blob| TreePart { blob: Some(blob), ..TreePart::default() }));
            let asked = client.call(async |api| api.put_tree(tokio_stream::iter(parts.clone())).await);
            let reply = store_wait::answer(asked).await?;
            if let Some(proof) = reply.proof {
                file.write::<SavedProof>(&(self.own_ids(&proof.objects)?, proof.seal.to_vec()));
                return Ok(());
            }
            self.put_blobs(client, self.own_ids(&reply.missing)?).await?;
        }
        let failure = Failure::new("STORE_FAILED", "the store keeps losing files that were just sent");
        Err(failure.hint("`muster cluster check` shows whether the members can use it").into())
    }

    /// Whether what a proof does not cover fits the call that presents it. That is cheaper than asking about it.
    fn is_small_change(&self) -> bool {
        matches!(self.ending, Ending::Proof { previous: Some(_), .. })
            && self.missing.len() <= CALL_BLOBS
            && self.bytes_of(&self.missing) <= CALL_BYTES
    }

    fn bytes_of(&self, ids: &[BlobId]) -> usize {
        ids.iter().map(|id| self.objects[id].length()).sum()
    }

    fn blob(&self, id: BlobId) -> Result<Blob, BlobError> {
        Ok(Blob { id: id.0.to_vec().into(), bytes: self.objects[&id].read(id)? })
    }

    async fn put_blobs(&self, client: &mut Client, mut ids: Vec<BlobId>) -> Result<(), Unshipped> {
        if ids.is_empty() {
            return Ok(());
        }
        // The manifest is sent last, so that every blob it names exists before it.
        ids.sort_by_key(|id| (*id == self.manifest, *id));
        let total = self.bytes_of(&ids) as u64;
        let _memory = ReusedMemory::for_transfer(total);
        let bar = progress::bar(self.what, total);
        let (mut call, mut bytes) = (Vec::new(), 0);
        for (at, id) in ids.iter().enumerate() {
            let blob = self.blob(*id)?;
            bytes += blob.bytes.len();
            call.push(blob);
            if bytes >= CALL_BYTES || call.len() >= CALL_BLOBS || at + 1 == ids.len() {
                client.call(async |api| api.put_blobs(tokio_stream::iter(call.clone())).await).await?;
                bar.inc(std::mem::take(&mut bytes) as u64);
                call.clear();
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// The IDs of an answer, which are all of this tree.
    fn own_ids(&self, ids: &[Bytes]) -> Result<Vec<BlobId>, Failure> {
        let own = |id: &Bytes| id[..].try_into().ok().map(BlobId).filter(|id| self.objects.contains_key(id));
        ids.iter()
            .map(own)
            .collect::<Option<_>>()
            .ok_or_else(|| Failure::new("BAD_ANSWER", "the coordinator's response has an invalid blob ID"))
    }
}

/// Each cluster and user has its own proof. A wrong one only costs time.
fn proof_topic(client: &Client, what: &str) -> String {
    let cluster = client.context.as_deref().or(client.settings.addresses.first().map(String::as_str));
    format!("proof 1 {what} {} {}", cluster.unwrap_or_default(), crate::user())
}

fn on_wire(ids: &[BlobId]) -> Vec<Bytes> {
    ids.iter().map(|id| id.0.to_vec().into()).collect()
}

async fn ask(client: &mut Client, ids: &[BlobId]) -> Result<BlobIds, Failure> {
    let ids = BlobIds { ids: on_wire(ids), ..BlobIds::default() };
    store_wait::answer(client.call(async |api| api.missing_blobs(ids.clone()).await)).await
}
