//! Sends those files of a listing that the store lacks: large ones one by one, and small ones in batches. Saves and
//! their results both use it. Out of scope: which stored files a manifest may name, and the manifest itself.

use crate::CommitError;
use crate::known::{ByContent, KnownFile, SMALL_MAX};
use crate::listing::{Listing, Stamp};
use crate::manifest::{FileRow, sha256};
use crate::packed::{NewObjects, PackRead, by_object};
use crate::snapshot::scan::now_ms;
use crate::snapshot::spool::SpoolReader;
use crate::upload::blocking;
use bytes::Bytes;
use muster_blobs::{BlobError, Store, Trouble};
use muster_model::artifacts::pack::{Packing, SMALL_BYTES};
use muster_store::{Hashes, Load};
use std::sync::Arc;

/// The files that are always read and uploaded in parallel. A cloud gets more while that is faster.
const FILES_AT_ONCE: usize = 8;
/// Maximum size of a batch, which is read into memory, and batches that are uploaded in parallel. A directory waits
/// for its disk once for each batch.
const BATCH_BYTES: u64 = 8 << 20;
const BATCH_FILES: usize = 1_024;
const BATCHES_AT_ONCE: usize = 4;
/// For an estimate of the requests of a batch.
const USUAL_PACK_BYTES: u64 = 1 << 20;

/// A file of a listing, and stored files that may be identical to it.
pub(crate) struct Wanted {
    pub path: String,
    pub stamp: Stamp,
    pub candidates: Vec<KnownFile>,
}

/// Is told of files as soon as their upload has ended, for the next try.
pub(crate) type OnSent<'a> = &'a (dyn Fn(&[KnownFile]) + Sync);

/// One upload.
#[derive(Clone)]
pub(crate) struct Sender<'a> {
    pub store: &'a Store,
    pub listing: &'a Arc<Listing>,
    /// The prefix of the keys of new objects.
    pub folder: String,
    pub packing: Packing,
    /// Further candidates, whatever their paths.
    pub stored: Arc<ByContent>,
    /// The step if it was stored before, so that each file must equal a candidate.
    pub taken: Option<u64>,
    pub on_sent: OnSent<'a>,
}

/// The key of a large file. Each upload of the same path has the same key, so a retry overwrites the objects of an
/// interrupted upload.
pub(crate) fn key_in(folder: &str, path: &str) -> String {
    format!("{folder}/{}", &sha256(path.as_bytes()).to_string()[..32])
}

/// Cuts items into batches, each with its load. `weigh` returns the number of files of an item, and their bytes.
fn batches<T>(items: Vec<T>, packing: Packing, weigh: impl Fn(&T) -> (usize, u64)) -> Vec<(Load, Vec<T>)> {
    let mut all = Vec::new();
    let mut batch = Vec::new();
    let mut files = 0;
    let mut bytes = 0;
    let mut singles = 0;
    let count = items.len();
    for (number, item) in items.into_iter().enumerate() {
        let weight = weigh(&item);
        files += weight.0;
        bytes += weight.1;
        let is_packed = packing == Packing::Packs && weight.1 <= SMALL_BYTES * weight.0 as u64;
        singles += if is_packed { 0 } else { weight.0 };
        batch.push(item);
        if bytes >= BATCH_BYTES || files >= BATCH_FILES || number + 1 == count {
            let packs = (files - singles).min(bytes.div_ceil(USUAL_PACK_BYTES).max(1) as usize);
            all.push((Load::of_objects(singles + packs, bytes), std::mem::take(&mut batch)));
            (files, bytes, singles) = (0, 0, 0);
        }
    }
    all
}

impl Sender<'_> {
    /// Uploads those of the `files` that the store lacks. Returns all, in any order.
    pub async fn send(&self, files: Vec<Wanted>) -> Result<Vec<KnownFile>, CommitError> {
        let (small, large): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| file.stamp.size <= SMALL_MAX);
        let mut singles = Vec::new();
        for file in large {
            singles.push((Load::of_upload(file.stamp.size), self.send_file(file)));
        }
        let mut sent = self.store.transfer_all(FILES_AT_ONCE, singles).await?;
        let mut sending = Vec::new();
        for (load, batch) in batches(small, self.packing, |file| (1, file.stamp.size)) {
            sending.push((load, self.send_batch(batch)));
        }
        sent.extend(self.store.transfer_all(BATCHES_AT_ONCE, sending).await?.into_iter().flatten());
        Ok(sent)
    }

    /// Stores files again, in new objects. Those that the listing does not hold come from their old objects, and must
    /// be small.
    ///
    /// # Errors
    /// [`CommitError::Changed`] if such an object is lost, so that the next snapshot holds its files.
    pub async fn relocate(&self, files: Vec<KnownFile>) -> Result<Vec<KnownFile>, CommitError> {
        let mut held = Vec::new();
        let mut others = Vec::new();
        for file in files {
            match self.listing.stamp_of(&file.path) {
                Some(stamp) => held.push(Wanted { path: file.path, stamp, candidates: Vec::new() }),
                None => others.push(file),
            }
        }
        let without_candidates = Self { stored: Arc::default(), ..self.clone() };
        let mut moved = without_candidates.send(held).await?;
        let objects = by_object(others, |file| file.key.as_str());
        let mut moving = Vec::new();
        let weigh = |files: &Vec<KnownFile>| (files.len(), files.iter().map(|it| it.size).sum());
        for (load, batch) in batches(objects, self.packing, weigh) {
            moving.push((load, self.relocate_batch(batch)));
        }
        moved.extend(self.store.transfer_all(BATCHES_AT_ONCE, moving).await?.into_iter().flatten());
        Ok(moved)
    }

    async fn send_file(&self, wanted: Wanted) -> Result<KnownFile, CommitError> {
        let Wanted { path, stamp, candidates } = wanted;
        let key = key_in(&self.folder, &path);
        // A known file has no mode.
        let mut row =
            FileRow { path: path.clone(), size: stamp.size, mode: 0, sha256: None, blake3: None, key };
        // 1. Compare it with the stored files.
        let (listing, stored) = (self.listing.clone(), self.stored.clone());
        let look = move || {
            let file = listing.open(&path, &stamp)?;
            let found =
                stored.find_large(&candidates, &file, stamp.size).map_err(|_| listing.changed(&path))?;
            // A file that has changed meanwhile is no other content of the step.
            let file = if found.is_some() { file } else { listing.open(&path, &stamp)? };
            Ok((file, found.cloned()))
        };
        let (file, found) = blocking(look).await?;
        let is_new = found.is_none();
        // 2. Upload it, unless one is identical.
        if let Some(found) = found {
            (row.sha256, row.blake3, row.key) = (found.sha256, found.blake3, found.key);
        } else if let Some(step) = self.taken {
            return Err(CommitError::StepTaken { step });
        } else {
            let reading = file.try_clone();
            let reading =
                reading.map_err(|source| CommitError::Read { path: row.path.clone().into(), source })?;
            let digests = self.store.put_file(&row.key, reading, row.size, Hashes::Blake3).await;
            // If the file changed while it was read, this is the reason to report, whatever the store returned.
            if Stamp::of_file(&file).ok() != Some(stamp) {
                return Err(self.listing.changed(&row.path));
            }
            row.blake3 = Some(digests?.blake3);
        }
        let listing = self.listing.clone();
        let known =
            move || KnownFile::of(&row, &file, stamp, now_ms()).map_err(|_| listing.changed(&row.path));
        let known = blocking(known).await?;
        if is_new {
            (self.on_sent)(std::slice::from_ref(&known));
        }
        Ok(known)
    }

    /// Each file is read once, and its hash finds an identical one.
    async fn send_batch(&self, batch: Vec<Wanted>) -> Result<Vec<KnownFile>, CommitError> {
        let (listing, stored) = (self.listing.clone(), self.stored.clone());
        let taken = self.taken;
        let read = move || {
            let mut old = Vec::new();
            let mut new = Vec::new();
            let mut reader = SpoolReader::default();
            for Wanted { path, stamp, candidates } in batch {
                let bytes = listing.read(&mut reader, &path, &stamp)?;
                let hash = sha256(&bytes);
                match (stored.find_small(&candidates, stamp.size, hash), taken) {
                    (Some(found), _) => old.push(KnownFile { path, stamp: None, ..found.clone() }),
                    (None, Some(step)) => return Err(CommitError::StepTaken { step }),
                    (None, None) => new.push((KnownFile::small(path, stamp.size, hash), Bytes::from(bytes))),
                }
            }
            Ok((old, new))
        };
        let (mut files, new) = blocking(read).await?;
        files.extend(self.put(new).await?);
        Ok(files)
    }

    async fn relocate_batch(&self, objects: Vec<Vec<KnownFile>>) -> Result<Vec<KnownFile>, CommitError> {
        let mut contents = Vec::new();
        for files in objects {
            let read = match self.read_stored(&files).await {
                Err(error) if matches!(error.trouble(), Trouble::Gone | Trouble::Damaged) => {
                    tracing::warn!(%error, "the store has lost files of a checkpoint; storing them again");
                    return Err(self.listing.changed(&files[0].path));
                }
                read => read?,
            };
            contents.extend(files.into_iter().zip(read));
        }
        self.put(contents).await
    }

    /// The contents of small files of one object.
    async fn read_stored(&self, files: &[KnownFile]) -> Result<Vec<Bytes>, BlobError> {
        let pack = PackRead::of(files.iter().map(|file| (file.key.as_str(), file.digest())));
        if let Some(pack) = pack {
            return pack.fetch(self.store).await;
        }
        let bytes = self.store.get_at(&files[0].key).await?;
        files[0].digest().verify(&bytes, &files[0].key)?;
        Ok(vec![bytes; files.len()])
    }

    /// Stores small files, which become durable together. Returns them with their keys.
    async fn put(&self, contents: Vec<(KnownFile, Bytes)>) -> Result<Vec<KnownFile>, CommitError> {
        if contents.is_empty() {
            return Ok(Vec::new());
        }
        let (folder, packing) = (self.folder.clone(), self.packing);
        let NewObjects { files, objects } =
            blocking(move || Ok(NewObjects::of(&folder, packing, contents))).await?;
        self.store.put_all(objects).await.map_err(BlobError::from)?;
        (self.on_sent)(&files);
        Ok(files)
    }
}
