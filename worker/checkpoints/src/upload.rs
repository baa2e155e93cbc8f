//! Uploads a checkpoint: the files first, several in parallel, and the manifest last. An upload
//! that is interrupted at any moment has no manifest and is never used.
//!
//! An existing manifest is never overwritten, because the log may contain its digest. A step that
//! is already stored can be stored again only with the same content.

use crate::CommitError;
use crate::committed::mark;
use crate::known::{Base, ByContent, KnownFile, SMALL_MAX, sample};
use crate::listing::{Kind, Listing, Stamp};
use crate::lookups::missing;
use crate::manifest::{DirRow, FileRow, LinkRow, MANIFEST_MAX, Manifest, Of, is_uploaded_by, sha256};
use crate::packed::sparse_packs;
use crate::saver::CaptureNamer;
use crate::sending::{Sender, Wanted};
use crate::sent::Sent;
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, hit};
use muster_model::artifacts::file_key::FileKey;
use muster_model::artifacts::pack::Packing;
use muster_model::artifacts::tree::stays_inside;
use muster_model::jobs::checkpoint::{Part, Sha256};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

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
    pub packing: Packing,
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
    let files =
        Box::pin(store_files(store, what, &listing, Reusable { have, same_step: known.as_ref() })).await?;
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
        base: Base::new(what.of, files),
        warnings: listing.warnings.iter().map(ToString::to_string).collect(),
    })
}

/// The stored files that a manifest may name.
#[derive(Clone, Copy)]
struct Reusable<'a> {
    have: Have<'a>,
    /// The step as it was stored before. No other file counts then.
    same_step: Option<&'a Base>,
}

impl<'a> Reusable<'a> {
    /// The earlier checkpoint whose files count.
    fn base(self) -> Option<&'a Base> {
        self.have.bases.first().filter(|_| self.same_step.is_none())
    }

    /// Whether no collection can remove this file of the base.
    fn is_lasting(self, file: &KnownFile) -> bool {
        self.have.bases.iter().skip(1).all(|base| base.names(&file.key))
    }

    /// The files that a path or a stamp suggests, the most likely one first.
    fn candidates(self, listing: &Listing, path: &str, stamp: &Stamp) -> Vec<KnownFile> {
        if let Some(same_step) = self.same_step {
            return same_step.candidates(path, stamp).collect();
        }
        let sent = self.have.sent.lock().get(path).filter(|file| file.size == stamp.size).cloned();
        let mut candidates = Vec::from_iter(sent);
        if let Some(base) = self.base() {
            let former = listing.former(path).and_then(|former| base.file(former));
            let former = former.filter(|file| file.size == stamp.size).cloned();
            candidates
                .extend(base.candidates(path, stamp).chain(former).filter(|file| self.is_lasting(file)));
        }
        candidates
    }

    /// The files that may equal one that has to be read. Those of other ranks are left out, because a resume tells by
    /// the key which rank a file belongs to.
    fn by_content(self, listing: &Listing, rank: u32) -> ByContent {
        let read = listing.files().filter(|(path, ..)| listing.stored(path).is_none());
        let sizes: HashSet<u64> = read.map(|(_, _, stamp)| stamp.size).collect();
        let files = self.base().into_iter().flat_map(|base| base.files());
        let files = files.filter(|file| sizes.contains(&file.size) && is_uploaded_by(&file.key, rank));
        ByContent::of(files.filter(|file| self.is_lasting(file)))
    }
}

/// The files of a listing, by what their upload needs.
#[derive(Default)]
struct SortedFiles {
    /// The snapshot does not hold them, because the store has them.
    unchanged: Vec<KnownFile>,
    /// The same, but a checkpoint without a verdict has moved them out of their packs.
    endangered: Vec<KnownFile>,
    originals: Vec<Wanted>,
    /// Each with the path of its original.
    copies: Vec<(Wanted, String)>,
}

impl SortedFiles {
    fn of(
        listing: &Listing,
        reusable: Reusable<'_>,
        mut copies: HashMap<String, String>,
    ) -> Result<Self, CommitError> {
        let mut sorted = Self::default();
        for (path, _, stamp) in listing.files() {
            let candidates = reusable.candidates(listing, path, stamp);
            let Some(digest) = listing.stored(path) else {
                let wanted = Wanted { path: path.to_owned(), stamp: *stamp, candidates };
                match copies.remove(path) {
                    Some(original) => sorted.copies.push((wanted, original)),
                    None => sorted.originals.push(wanted),
                }
                continue;
            };
            if let Some(same) = candidates.into_iter().find(|file| file.digest() == digest) {
                sorted.unchanged.push(KnownFile { path: path.to_owned(), ..same });
            } else if let Some(same_step) = reusable.same_step {
                return Err(CommitError::StepTaken { step: same_step.step });
            } else {
                let earlier = reusable.base().and_then(|base| base.file(path));
                let earlier = earlier.filter(|file| file.size <= SMALL_MAX && file.digest() == digest);
                sorted.endangered.push(earlier.ok_or_else(|| listing.changed(path))?.clone());
            }
        }
        Ok(sorted)
    }
}

/// Returns all files of the listing with their keys, in its order.
async fn store_files(
    store: &Store,
    what: What<'_>,
    listing: &Arc<Listing>,
    reusable: Reusable<'_>,
) -> Result<Vec<KnownFile>, CommitError> {
    let on_sent = |files: &[KnownFile]| reusable.have.sent.lock().add(files);
    let sender = Sender {
        store,
        listing,
        folder: what.of.files_folder(),
        packing: what.packing,
        stored: Arc::new(reusable.by_content(listing, what.of.rank)),
        taken: reusable.same_step.map(|base| base.step),
        on_sent: &on_sent,
    };
    let listed = listing.clone();
    let is_new = sender.taken.is_none();
    let copies = if is_new { blocking(move || Ok(copies(&listed))).await? } else { HashMap::new() };
    let SortedFiles { unchanged: mut files, mut endangered, originals, copies } =
        SortedFiles::of(listing, reusable, copies)?;
    // 1. The originals come before their copies, which can then name them.
    files.extend(sender.send(originals).await?);
    files.sort_by(|a, b| a.path.cmp(&b.path));
    let mut later = Vec::new();
    for (mut copy, original) in copies {
        if let Ok(at) = files.binary_search_by(|file| file.path.cmp(&original)) {
            copy.candidates.insert(0, files[at].clone());
        }
        later.push(copy);
    }
    files.extend(sender.send(later).await?);
    if is_new {
        // 2. Leave the objects that the store has lost.
        endangered.extend(take_lost(&sender, reusable, &mut files).await?);
        // 3. Leave the packs that are mostly unused. The files of another rank keep the keys that show their rank.
        let mut sparse = sparse_packs(files.iter().map(|file| file.key.as_str()));
        sparse.retain(|object| is_uploaded_by(object, what.of.rank));
        endangered.extend(files.extract_if(.., |file| sparse.contains(FileKey::parse(&file.key).object)));
        files.extend(sender.relocate(endangered).await?);
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// Looks up objects that the `files` take over from the base, and takes out the files of the lost ones.
///
/// # Errors
/// [`CommitError::Changed`] if the listing does not hold such a file, so that the next snapshot does.
async fn take_lost(
    sender: &Sender<'_>,
    reusable: Reusable<'_>,
    files: &mut Vec<KnownFile>,
) -> Result<Vec<KnownFile>, CommitError> {
    let Some(base) = reusable.base() else { return Ok(Vec::new()) };
    let objects: BTreeSet<&str> = files
        .iter()
        .filter(|file| base.names(&file.key))
        .map(|file| FileKey::parse(&file.key).object)
        .collect();
    let due = reusable.have.sent.lock().lookups.due(objects);
    let absent = missing(sender.store, due).await?;
    let mut sent = reusable.have.sent.lock();
    sent.lookups.record(absent);
    let lost: Vec<_> =
        files.extract_if(.., |file| sent.lookups.is_lost(FileKey::parse(&file.key).object)).collect();
    if let Some(file) = lost.iter().find(|file| sender.listing.stamp_of(&file.path).is_none()) {
        return Err(sender.listing.changed(&file.path));
    }
    Ok(lost)
}

/// Large files that seem to be copies of other ones, with the paths of those. Many programs save
/// `last.ckpt` as a copy of the newest checkpoint. Files that cannot be read are left out, because
/// their upload fails. Blocks.
fn copies(listing: &Listing) -> HashMap<String, String> {
    let mut by_size: HashMap<u64, Vec<(&str, &Stamp)>> = HashMap::new();
    for (path, _, stamp) in listing.files().filter(|(_, _, stamp)| stamp.size > SMALL_MAX) {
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

fn manifest_of(what: &What<'_>, listing: &Listing, files: &[KnownFile]) -> Manifest {
    let mut manifest = Manifest::new(what.of, what.attempt);
    // Both are sorted by path.
    let rows = files.iter().zip(listing.files()).map(|(file, (_, mode, _))| FileRow {
        path: file.path.clone(),
        size: file.size,
        mode,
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

/// Runs file operations on a thread that may block. A comparison of contents ends with the commit.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommitError> + Send + 'static,
) -> Result<T, CommitError> {
    muster_store::stoppable::blocking(work).await.unwrap_or(Err(CommitError::Over))
}
