//! Uploads files and large objects to a cloud in parts, several in parallel. Each part is hashed and
//! retried separately.

use crate::StoreError;
use crate::digest::{Digests, Hashes};
use crate::limits::{PART_BYTES, PART_TRIES, RETRY_PAUSE, part_bytes};
use crate::local::blocking;
use crate::open::Client;
use crate::pace::{Lane, PartPermit};
use crate::payload::{PayloadSender, Writer};
use crate::segments::{self, SegmentHash};
use crate::store::not_put;
use bytes::Bytes;
use muster_model::jobs::checkpoint::Sha256;
use muster_model::values::backoff::Backoff;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, PutPayload};
use sha2::Digest as _;
use std::fs::File;
use std::io::{Read, Seek};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The data to upload, read in order, piece by piece.
pub(crate) struct Source {
    from: From,
    key: String,
    size: u64,
    left: u64,
    sha256: Option<sha2::Sha256>,
}

enum From {
    File(File),
    Reader(Box<dyn Read + Send>),
    Bytes(Bytes),
}

impl Source {
    fn new(from: From, key: &str, size: u64, hashes: Hashes) -> Self {
        let sha256 = (hashes == Hashes::Both).then(sha2::Sha256::new);
        Self { from, key: key.to_owned(), size, left: size, sha256 }
    }

    pub(crate) fn file(key: &str, file: File, size: u64, hashes: Hashes) -> Self {
        Self::new(From::File(file), key, size, hashes)
    }

    /// Exactly `size` bytes of a reader, which may block.
    pub(crate) fn reader(key: &str, reader: Box<dyn Read + Send>, size: u64) -> Self {
        Self::new(From::Reader(reader), key, size, Hashes::Both)
    }

    pub(crate) fn bytes(bytes: Bytes) -> Self {
        let size = bytes.len() as u64;
        Self::new(From::Bytes(bytes), "", size, Hashes::Blake3)
    }

    fn finish(self, hashes: Vec<SegmentHash>) -> Digests {
        let sha256 = self.sha256.map(|hasher| Sha256(hasher.finalize().into()));
        Digests { sha256, blake3: segments::root(hashes) }
    }

    /// Reads the next `bytes`, or the rest, into the empty buffer `piece`. Blocks.
    fn next(&mut self, bytes: u64, mut piece: Vec<u8>) -> Result<Bytes, StoreError> {
        let bytes = bytes.min(self.left);
        let first = self.left == self.size;
        self.left -= bytes;
        let key = &self.key;
        let read = |error| StoreError::of_source(key, error);
        let from: &mut dyn Read = match &mut self.from {
            From::Bytes(all) => return Ok(all.split_to(usize::try_from(bytes).unwrap_or(all.len()))),
            From::Reader(reader) => reader,
            From::File(file) => {
                if first {
                    file.rewind().map_err(read)?;
                }
                file
            }
        };
        piece.reserve_exact(usize::try_from(bytes).unwrap_or_default());
        from.take(bytes).read_to_end(&mut piece).map_err(read)?;
        let longer = self.left == 0 && from.read(&mut [0]).map_err(read)? > 0;
        if piece.len() as u64 != bytes || longer {
            return Err(StoreError::Changed { key: key.clone(), bytes: self.size });
        }
        if let Some(hasher) = &mut self.sha256 {
            sha2::Digest::update(hasher, &piece);
        }
        Ok(piece.into())
    }
}

/// Reads the next piece on a blocking thread.
async fn read(mut source: Source, bytes: u64, buffer: Vec<u8>) -> Result<(Source, Bytes), StoreError> {
    blocking(move |_| source.next(bytes, buffer).map(|piece| (source, piece))).await
}

/// Uploads `source` whole or in parts, and returns the digests of the bytes.
pub(crate) async fn send(
    client: &Client,
    path: &Key,
    key: &str,
    source: Source,
    lane: &Lane,
) -> Result<Digests, StoreError> {
    if source.size > PART_BYTES {
        return in_parts(client, path, key, source, lane).await;
    }
    let size = source.size;
    let PartPermit { mut space, turn } = lane.permit(size).await;
    let mut turn = Some(turn);
    let (source, bytes) = read(source, size, space.buffer()).await?;
    let hashes = hash(bytes.clone(), 0, size).await?;
    let put = |writer: Writer| {
        let payload: PutPayload = bytes.clone().into();
        lane.request_in_crowd(turn.take(), move || {
            let objects = writer.objects.clone();
            let payload = payload.clone();
            async move { objects.put(path, payload).await.map_err(not_put(key)) }
        })
    };
    client.payloads.send(put).await?;
    Ok(source.finish(hashes))
}

/// Hashes the bytes of a file from `start` on, on a blocking thread.
async fn hash(bytes: Bytes, start: u64, file_bytes: u64) -> Result<Vec<SegmentHash>, StoreError> {
    blocking(move |_| Ok(segments::hash_all(&bytes, start, file_bytes))).await
}

/// Uploads `source` in parts. A failed or dropped upload is aborted in the store too.
pub(crate) async fn in_parts(
    client: &Client,
    path: &Key,
    key: &str,
    mut source: Source,
    lane: &Lane,
) -> Result<Digests, StoreError> {
    let bytes = part_bytes(source.size);
    let create = || async { client.parts.create_multipart(path).await.map_err(not_put(key)) };
    let id = tried(|| lane.request_in_crowd(None, create)).await?;
    let mut upload = Upload {
        store: client.parts.clone(),
        payloads: client.payloads.clone(),
        lane: lane.clone(),
        path: path.clone(),
        id,
        size: source.size,
        open: true,
    };
    let mut sent: Vec<SentPart> = Vec::new();
    let mut sending = JoinSet::new();
    while source.left > 0 {
        // The first part that fails ends the whole upload.
        while let Some(part) = sending.try_join_next() {
            sent.push(joined(part, key)?);
        }
        let mut permit = lane.permit(bytes).await;
        let (rest, piece) = read(source, bytes, permit.space.buffer()).await?;
        let number = sent.len() + sending.len();
        sending.spawn(upload.part(key, number, piece, permit));
        source = rest;
    }
    while let Some(part) = sending.join_next().await {
        sent.push(joined(part, key)?);
    }
    sent.sort_unstable_by_key(|part| part.number);
    let hashes: Vec<SegmentHash> = sent.iter().flat_map(|part| part.hashes.clone()).collect();
    let parts = sent.into_iter().map(|part| part.id).collect();
    complete(client, key, &upload, parts).await?;
    upload.open = false;
    Ok(source.finish(hashes))
}

/// Completes an upload. If the response is lost, the object shows whether the store has
/// completed it: a second request would fail, because the upload no longer exists.
async fn complete(client: &Client, key: &str, upload: &Upload, parts: Vec<PartId>) -> Result<(), StoreError> {
    let Upload { path, id, size, lane, .. } = upload;
    // The tag changes when the object is replaced. An object that does not exist has none.
    let look = || async {
        match client.objects.head(path).await {
            Ok(found) => Some((found.e_tag, found.size)),
            Err(object_store::Error::NotFound { .. }) => Some((None, 0)),
            Err(_) => None,
        }
    };
    let before = look().await;
    let finish =
        || async { client.completer.complete_multipart(path, id, parts.clone()).await.map_err(not_put(key)) };
    let Err(error) = lane.request_in_crowd(None, finish).await else { return Ok(()) };
    match (before, look().await) {
        (Some((old, _)), Some((Some(new), found))) if found == *size && old.as_ref() != Some(&new) => {
            tracing::info!(key, %error, "the store has completed an upload, but its response was lost");
            Ok(())
        }
        _ => Err(error),
    }
}

struct SentPart {
    number: usize,
    id: PartId,
    hashes: Vec<SegmentHash>,
}

fn joined(
    part: Result<Result<SentPart, StoreError>, tokio::task::JoinError>,
    key: &str,
) -> Result<SentPart, StoreError> {
    part.unwrap_or_else(|error| Err(StoreError::unreachable(key, error.to_string())))
}

/// A multipart upload that exists in the store.
struct Upload {
    store: Arc<dyn MultipartStore>,
    payloads: PayloadSender,
    lane: Lane,
    path: Key,
    id: String,
    /// The size of the whole object.
    size: u64,
    open: bool,
}

impl Upload {
    fn part(
        &self,
        key: &str,
        number: usize,
        bytes: Bytes,
        PartPermit { space, turn }: PartPermit,
    ) -> impl Future<Output = Result<SentPart, StoreError>> + Send + 'static {
        let payloads = self.payloads.clone();
        let path = self.path.clone();
        let id = self.id.clone();
        let key = key.to_owned();
        let size = self.size;
        let lane = self.lane.clone();
        async move {
            // A later try waits for a new turn, of which there are fewer if the store has pushed back.
            let mut turn = Some(turn);
            let hashes = hash(bytes.clone(), number as u64 * part_bytes(size), size).await?;
            // Each try borrows them.
            let path = &path;
            let id = &id;
            let key = key.as_str();
            let put = |writer: Writer| {
                let payload: PutPayload = bytes.clone().into();
                lane.request_in_crowd(turn.take(), move || {
                    let parts = writer.parts.clone();
                    let payload = payload.clone();
                    async move { parts.put_part(path, id, number, payload).await.map_err(not_put(key)) }
                })
            };
            let part = payloads.send(put).await?;
            space.give_back(bytes.try_into_mut().map(Into::into).unwrap_or_default());
            Ok(SentPart { number, id: part, hashes })
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if !self.open {
            return;
        }
        // Without a runtime, the upload cannot be aborted. A lifecycle rule of the bucket removes
        // its parts (docs/src/reference/store.md).
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let (store, path, id) = (self.store.clone(), self.path.clone(), std::mem::take(&mut self.id));
            runtime.spawn(async move {
                if let Err(error) = store.abort_multipart(&path, &id).await {
                    tracing::warn!(%path, %error, "cannot remove the parts of a failed upload from the store");
                }
            });
        }
    }
}

/// Retries a call up to [`PART_TRIES`] times while its error is temporary.
pub(crate) async fn tried<T, F: Future<Output = Result<T, StoreError>>>(
    mut attempt: impl FnMut() -> F,
) -> Result<T, StoreError> {
    let mut backoff = Backoff::unlimited(RETRY_PAUSE);
    for _ in 1..PART_TRIES {
        match attempt().await {
            Err(error) if error.is_passing() => tracing::debug!(%error, "tried again"),
            done => return done,
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
    attempt().await
}
