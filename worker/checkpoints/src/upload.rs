//! Uploads a checkpoint: the files first, several in parallel, and the manifest last. An upload
//! that is interrupted at any moment has no manifest and is never used.
//!
//! An existing manifest is never overwritten, because the log may contain its digest. A step that
//! is already stored can be stored again only with the same content.

use crate::CommitError;
use crate::committed::mark;
use crate::known::{Base, KnownFile, sample};
use crate::listing::{Kind, Listing, Stamp};
use crate::manifest::{DirRow, FileRow, LinkRow, MANIFEST_MAX, Manifest, Of, sha256};
use crate::saver::CaptureNamer;
use crate::sent::Sent;
use bytes::Bytes;
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, hit};
use muster_host::clock::wall_ms;
use muster_model::artifacts::tree::stays_inside;
use muster_model::jobs::checkpoint::{Part, Sha256};
use muster_store::{Hashes, Load};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// The files that are always read and uploaded in parallel. A cloud gets more while that is faster.
const FILES_AT_ONCE: usize = 8;
/// Minimum size of a file that is compared with the others. Reading it again takes less time than
/// another upload.
const COPY_MIN: u64 = 1 << 20;
/// Maximum size of a file that is uploaded in a batch, for which a directory waits for its disk once. The
/// manifest has no BLAKE3 hash of such a file: it would save no time.
const SMALL_MAX: u64 = 256 << 10;
/// Maximum size of a batch, which is read into memory, and batches that are uploaded in parallel.
const BATCH_BYTES: u64 = 8 << 20;
const BATCH_FILES: usize = 1_024;
const BATCHES_AT_ONCE: usize = 4;

/// A file of the checkpoint, and stored files that may be identical to it.
pub(crate) struct Wanted {
    /// It has no digests yet.
    row: FileRow,
    stamp: Stamp,
    candidates: Vec<KnownFile>,
    hashes: Hashes,
}

impl Wanted {
    /// The file at `path` of a listing, which becomes the object `key` unless it equals a candidate.
    pub(crate) fn new(path: &str, mode: u32, stamp: Stamp, key: String, candidates: Vec<KnownFile>) -> Self {
        let row = FileRow { path: path.to_owned(), size: stamp.size, mode, sha256: None, blake3: None, key };
        let hashes = if stamp.size > SMALL_MAX { Hashes::Blake3 } else { Hashes::Both };
        Self { row, stamp, candidates, hashes }
    }
}

/// Is told of each file as soon as its upload has ended, for the next try.
pub(crate) type OnSent<'a> = &'a (dyn Fn(&KnownFile) + Sync);

/// The files to store, and the identity of the checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct What<'a> {
    pub of: Of,
    pub attempt: u32,
    /// The attempt's checkpoint directory.
    pub dir: &'a Path,
    pub path: &'a Path,
    /// The files of a folder, in place of those at the path.
    pub held: Option<&'a Arc<Listing>>,
    pub results: Option<&'a CaptureNamer>,
}

/// Files that the store may already have.
#[derive(Debug, Clone, Copy)]
pub struct Have<'a> {
    /// Uploaded files of the same step.
    pub sent: &'a Mutex<Sent>,
    /// Earlier checkpoints. A file of the first one can be reused only if all others name it too,
    /// because each of them may be the newest kept one.
    pub bases: &'a [Base],
}

/// A stored checkpoint of one rank.
#[derive(Debug)]
pub struct Stored {
    pub part: Part,
    /// Identifies the files in the checkpoint directory.
    pub mark: Sha256,
    /// The files of the checkpoint, for the next one.
    pub base: Base,
    /// What the checkpoint lacks.
    pub warnings: Vec<String>,
}

/// Stores the files at a path as the checkpoint of a step, or finds that it is already stored.
///
/// # Errors
/// [`CommitError`]. If it is transient, a later retry may succeed.
pub async fn store_checkpoint(store: &Store, what: What<'_>, have: Have<'_>) -> Result<Stored, CommitError> {
    // 1. List the files, and check whether the step was stored before.
    let (dir, path) = (what.dir.to_owned(), what.path.to_owned());
    let listing = match what.held {
        Some(held) => held.clone(),
        None => Arc::new(blocking(move || Listing::of(&dir, &path)).await?),
    };
    let manifest_key = what.of.manifest_key();
    let before = match store.get_at(&manifest_key).await {
        Ok(bytes) => Some(bytes),
        Err(BlobError::Missing { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let (known, earlier) = match &before {
        None => (None, None),
        Some(bytes) => {
            let step = what.of.step;
            let stored = Manifest::decode(bytes, what.of, None);
            let stored = stored.map_err(|source| CommitError::Stored { step, source })?;
            (Some(Base::of_manifest(&stored)), Some((stored.times, stored.results)))
        }
    };
    // 2. Upload the files. If the step was stored before, all files must already be in the store.
    hit(Point::CheckpointFiles).map_err(CommitError::Failpoint)?;
    let copies = if known.is_some() {
        HashMap::new()
    } else {
        let listing = listing.clone();
        blocking(move || Ok(copies(&listing))).await?
    };
    let wanted = |path: &str, mode: u32, stamp: &Stamp, original: Option<KnownFile>| {
        let mut candidates: Vec<KnownFile> = Vec::new();
        if let Some(known) = &known {
            candidates.extend(known.candidates(path, stamp));
        } else {
            candidates.extend(original);
            candidates.extend(have.sent.lock().get(path).filter(|file| file.size == stamp.size).cloned());
            if let Some((first, others)) = have.bases.split_first() {
                let named = |file: &KnownFile| others.iter().all(|base| base.names(&file.key));
                candidates.extend(first.candidates(path, stamp).filter(named));
                let former = listing.former(path).and_then(|former| first.file(former));
                candidates.extend(former.filter(|file| file.size == stamp.size && named(file)).cloned());
            }
        }
        Wanted::new(path, mode, *stamp, what.of.file_key(path), candidates)
    };
    let on_sent = |known: &KnownFile| have.sent.lock().add(known.clone());
    let taken = known.is_some().then_some(what.of.step);
    // A batch that fails may have replaced some objects, so it has none that an earlier try has recorded.
    let (small, single): (Vec<_>, Vec<_>) = listing
        .files()
        .filter(|(path, ..)| listing.stored(path).is_none())
        .partition(|(path, _, stamp)| stamp.size <= SMALL_MAX && have.sent.lock().get(path).is_none());
    let mut files: Vec<(u32, KnownFile)> = Vec::new();
    for (path, mode, stamp) in listing.files() {
        let Some(digest) = listing.stored(path) else { continue };
        let mut candidates = wanted(path, mode, stamp, None).candidates.into_iter();
        let same = candidates.find(|file| file.digest() == digest);
        let missing = || taken.map_or_else(|| listing.changed(path), |step| CommitError::StepTaken { step });
        files.push((mode, KnownFile { path: path.to_owned(), ..same.ok_or_else(missing)? }));
    }
    for is_copy in [false, true] {
        let mut sending = Vec::new();
        files.sort_by(|(_, a), (_, b)| a.path.cmp(&b.path));
        for &(path, mode, stamp) in &single {
            let original = copies.get(path);
            if original.is_some() == is_copy {
                let sent = original.and_then(|it| files.binary_search_by(|(_, file)| file.path.cmp(it)).ok());
                sending.push(wanted(path, mode, stamp, sent.map(|at| files[at].1.clone())));
            }
        }
        files.extend(send_each(store, &listing, sending, taken, &on_sent).await?);
    }
    let small: Vec<Wanted> =
        small.iter().map(|&(path, mode, stamp)| wanted(path, mode, stamp, None)).collect();
    files.extend(send_batches(store, &listing, small, taken, &on_sent).await?);
    files.sort_by(|(_, a), (_, b)| a.path.cmp(&b.path));
    // 3. Check that no file has changed since the listing.
    let again = listing.clone();
    blocking(move || again.check()).await?;
    // 4. Store the manifest.
    let mut manifest = manifest_of(&what, &listing, &files);
    match (earlier, what.results) {
        // The same files are the same checkpoint, even if they were written again.
        (Some(earlier), _) => (manifest.times, manifest.results) = earlier,
        (None, Some(namer)) => manifest.results = namer.name().await,
        (None, None) => {}
    }
    let bytes = manifest.encode();
    if bytes.len() > MANIFEST_MAX {
        return Err(CommitError::LargeManifest { bytes: bytes.len() });
    }
    let digest = sha256(&bytes);
    match before {
        Some(before) if before != bytes => return Err(CommitError::StepTaken { step: what.of.step }),
        Some(_) => {}
        None => {
            hit(Point::CheckpointManifest).map_err(CommitError::Failpoint)?;
            store.put_at(&manifest_key, bytes.into()).await?;
        }
    }
    hit(Point::CheckpointStored).map_err(CommitError::Failpoint)?;
    let count = u32::try_from(manifest.files.len()).unwrap_or(u32::MAX);
    Ok(Stored {
        part: Part {
            manifest: digest,
            size: manifest.size(),
            files: count,
            revision: what.of.revision,
            lacks_sha256: manifest.files.iter().any(|file| file.sha256.is_none()),
            ..Part::default()
        },
        mark: mark(&listing.entries),
        base: Base::new(what.of, files.into_iter().map(|(_, file)| file)),
        warnings: listing.warnings.iter().map(ToString::to_string).collect(),
    })
}

/// Large files that seem to be copies of other ones, with the paths of those. Many programs save
/// `last.ckpt` as a copy of the newest checkpoint. Files that cannot be read are left out, because
/// their upload fails. Blocks.
fn copies(listing: &Listing) -> HashMap<String, String> {
    let mut by_size: HashMap<u64, Vec<(&str, &Stamp)>> = HashMap::new();
    for (path, _, stamp) in listing.files().filter(|(_, _, stamp)| stamp.size >= COPY_MIN) {
        by_size.entry(stamp.size).or_default().push((path, stamp));
    }
    let (mut originals, mut copies) = (HashMap::new(), HashMap::new());
    for (path, stamp) in by_size.into_values().filter(|files| files.len() > 1).flatten() {
        let sampled = listing.open(path, stamp).ok().and_then(|file| sample(&file, stamp.size).ok());
        let Some(sampled) = sampled else { continue };
        match originals.get(&(stamp.size, sampled)) {
            Some(original) => drop(copies.insert(path.to_owned(), String::clone(original))),
            None => drop(originals.insert((stamp.size, sampled), path.to_owned())),
        }
    }
    copies
}

/// Opens a file and compares it with its candidates. Returns the identical one too, if there is one.
/// `taken` is the step if it was stored before, so that there must be one. Blocks.
fn look(
    listing: &Listing,
    wanted: &Wanted,
    taken: Option<u64>,
) -> Result<(File, Option<KnownFile>), CommitError> {
    let Wanted { row, stamp, candidates, .. } = wanted;
    let changed = |_| listing.changed(&row.path);
    let mut file = listing.open(&row.path, stamp)?;
    for known in candidates {
        if known.is(&file, stamp).map_err(changed)? {
            let row =
                FileRow { sha256: known.sha256, blake3: known.blake3, key: known.key.clone(), ..row.clone() };
            let known = KnownFile::of(&row, &file, *stamp, now_ms()).map_err(changed)?;
            return Ok((file, Some(known)));
        }
    }
    if !candidates.is_empty() {
        // A file that has changed meanwhile is no other content of the step.
        file = listing.open(&row.path, stamp)?;
    }
    taken.map_or(Ok((file, None)), |step| Err(CommitError::StepTaken { step }))
}

/// Uploads those of the `files` that the store lacks. Returns all, in any order.
pub(crate) async fn send_all(
    store: &Store,
    listing: &Arc<Listing>,
    files: Vec<Wanted>,
    on_sent: OnSent<'_>,
) -> Result<Vec<KnownFile>, CommitError> {
    let (small, large): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.stamp.size <= SMALL_MAX);
    let mut sent = send_each(store, listing, large, None, on_sent).await?;
    sent.extend(send_batches(store, listing, small, None, on_sent).await?);
    Ok(sent.into_iter().map(|(_, file)| file).collect())
}

async fn send_each(
    store: &Store,
    listing: &Arc<Listing>,
    files: Vec<Wanted>,
    taken: Option<u64>,
    on_sent: OnSent<'_>,
) -> Result<Vec<(u32, KnownFile)>, CommitError> {
    let mut sending = Vec::new();
    for file in files {
        sending.push((Load::of_upload(file.stamp.size), send_file(store, listing, file, taken, on_sent)));
    }
    store.transfer_all(FILES_AT_ONCE, sending).await
}

async fn send_batches(
    store: &Store,
    listing: &Arc<Listing>,
    small: Vec<Wanted>,
    taken: Option<u64>,
    on_sent: OnSent<'_>,
) -> Result<Vec<(u32, KnownFile)>, CommitError> {
    let count = small.len();
    let (mut sending, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (number, file) in small.into_iter().enumerate() {
        bytes += file.stamp.size;
        batch.push(file);
        if bytes >= BATCH_BYTES || batch.len() == BATCH_FILES || number + 1 == count {
            let load = Load::of_objects(batch.len(), bytes);
            sending.push((load, send_batch(store, listing, std::mem::take(&mut batch), taken, on_sent)));
            bytes = 0;
        }
    }
    Ok(store.transfer_all(BATCHES_AT_ONCE, sending).await?.into_iter().flatten().collect())
}

/// Uploads a file unless the store has it. Returns it with its mode.
async fn send_file(
    store: &Store,
    listing: &Arc<Listing>,
    wanted: Wanted,
    taken: Option<u64>,
    on_sent: OnSent<'_>,
) -> Result<(u32, KnownFile), CommitError> {
    let (row, stamp, listed) = (wanted.row.clone(), wanted.stamp, listing.clone());
    let mode = row.mode;
    let hashes = wanted.hashes;
    let (file, found) = blocking(move || look(&listed, &wanted, taken)).await?;
    if let Some(found) = found {
        return Ok((mode, found));
    }
    let reading =
        file.try_clone().map_err(|source| CommitError::Read { path: row.path.clone().into(), source })?;
    let digests = store.put_file(&row.key, reading, row.size, hashes).await;
    // If the file changed while it was read, this is the reason to report, whatever the store
    // returned.
    if Stamp::of_file(&file).ok() != Some(stamp) {
        return Err(listing.changed(&row.path));
    }
    let digests = digests?;
    let row =
        FileRow { sha256: digests.sha256, blake3: (row.size > SMALL_MAX).then_some(digests.blake3), ..row };
    let listing = listing.clone();
    let known = move || KnownFile::of(&row, &file, stamp, now_ms()).map_err(|_| listing.changed(&row.path));
    let known = blocking(known).await?;
    on_sent(&known);
    Ok((mode, known))
}

/// As [`send_file`], for small files, which become durable together.
async fn send_batch(
    store: &Store,
    listing: &Arc<Listing>,
    batch: Vec<Wanted>,
    taken: Option<u64>,
    on_sent: OnSent<'_>,
) -> Result<Vec<(u32, KnownFile)>, CommitError> {
    let listing = listing.clone();
    let read = blocking(move || {
        let (mut old, mut new, mut objects) = (Vec::new(), Vec::new(), Vec::new());
        for wanted in batch {
            let (file, found) = look(&listing, &wanted, taken)?;
            let Wanted { mut row, stamp, .. } = wanted;
            if let Some(found) = found {
                old.push((row.mode, found));
                continue;
            }
            let mut bytes = vec![0; row.size as usize];
            let read = file.read_exact_at(&mut bytes, 0);
            row.sha256 = Some(sha256(&bytes));
            let known = read.and_then(|()| KnownFile::of(&row, &file, stamp, now_ms()));
            if Stamp::of_file(&file).ok() != Some(stamp) {
                return Err(listing.changed(&row.path));
            }
            new.push((
                row.mode,
                known.map_err(|source| CommitError::Read { path: row.path.into(), source })?,
            ));
            objects.push((row.key, Bytes::from(bytes)));
        }
        Ok((old, new, objects))
    });
    let (mut files, new, objects) = read.await?;
    store.put_all(objects).await.map_err(BlobError::from)?;
    for (_, known) in &new {
        on_sent(known);
    }
    files.extend(new);
    Ok(files)
}

fn manifest_of(what: &What<'_>, listing: &Listing, files: &[(u32, KnownFile)]) -> Manifest {
    let mut manifest = Manifest::new(what.of, what.attempt);
    let rows = files.iter().map(|(mode, file)| FileRow {
        path: file.path.clone(),
        size: file.size,
        mode: *mode,
        sha256: file.sha256,
        blake3: file.blake3,
        key: file.key.clone(),
    });
    manifest.files = rows.collect();
    if let Some(snapshot) = listing.snapshot() {
        manifest.folder.clone_from(&snapshot.notes);
        manifest.habits.clone_from(&snapshot.habits);
        manifest.doubt.clone_from(&snapshot.doubt);
    }
    // Both are sorted by path.
    manifest.times = listing.files().map(|(_, _, stamp)| stamp.modified).collect();
    let mut dir_times = Vec::new();
    for entry in &listing.entries {
        let path = entry.path.clone();
        match &entry.kind {
            Kind::Dir { mode } => {
                dir_times.push(listing.dir_times.get(&path).copied().unwrap_or_default());
                manifest.dirs.push(DirRow { path, mode: *mode });
            }
            Kind::Link { to } if stays_inside(&path, to) => {
                manifest.links.push(LinkRow { path, to: to.clone() })
            }
            Kind::Link { to } => manifest.outside.push(LinkRow { path, to: to.clone() }),
            Kind::File { .. } => {}
        }
    }
    manifest.times.append(&mut dir_times);
    manifest
}

fn now_ms() -> i64 {
    i64::try_from(wall_ms()).unwrap_or(i64::MAX)
}

/// Runs file operations on a thread that may block. A comparison of contents ends with the commit.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommitError> + Send + 'static,
) -> Result<T, CommitError> {
    muster_store::stoppable::blocking(work).await.unwrap_or(Err(CommitError::Over))
}
