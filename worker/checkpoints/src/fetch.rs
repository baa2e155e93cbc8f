//! Downloads the checkpoint from which an attempt resumes. The checkpoint must be complete and
//! exactly as it was committed, else the attempt does not start.
//!
//! The digest in the log verifies the manifest, and the digests in the manifest verify the files.
//! While the store cannot be read, the download is repeated. Missing or wrong bytes are reported to
//! the coordinators, which then drop the checkpoint.

use crate::known::Base;
use crate::local::Nearest;
use crate::manifest::{FileRow, Manifest, Of};
use crate::packed::{self, Target, by_object, load_of};
use crate::restoring::parts::Sources;
use crate::restoring::stash::{IndexStash, RestoredBytes};
use bytes::Bytes;
use futures::future::BoxFuture;
use muster_blobs::{BlobError, Store, Trouble, outage_reason, patiently, times};
use muster_grading::Habits;
use muster_host::capacity::free_disk;
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::Part;
use muster_proto::tasks::blocking;
use muster_store::Digest;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};
use tokio::sync::OnceCell;

/// The files that are always downloaded in parallel. A cloud gives more while that is faster.
pub(crate) const FILES_AT_ONCE: usize = 8;
/// The name of the files in log lines.
pub(crate) const WHAT: &str = "the checkpoint";

/// A downloaded checkpoint.
#[derive(Debug)]
pub struct Brought {
    /// The files of the checkpoint, so that the next checkpoint need not upload unchanged ones.
    pub base: Base,
    pub habits: Option<Habits>,
}

/// A file of a checkpoint that a rank gets.
#[derive(Clone, Copy)]
pub(crate) struct WantedFile<'a> {
    pub row: &'a FileRow,
    pub modified: Option<Modified>,
    pub near: Option<&'a Nearest>,
}

impl<'a> WantedFile<'a> {
    pub fn target(&self, to: PathBuf) -> Target<'a> {
        let row = self.row;
        Target { key: &row.key, size: row.size, digest: row.digest(), to }
    }
}

/// Files with the same content, of which at most the first is downloaded.
pub(crate) type EqualFiles<'a> = Vec<WantedFile<'a>>;

/// The contents of these files by the object that has them, each group in the order of the digests.
pub(crate) fn by_download<'a>(files: &[WantedFile<'a>]) -> Vec<Vec<EqualFiles<'a>>> {
    let mut by_content: BTreeMap<Digest, EqualFiles<'a>> = BTreeMap::new();
    for file in files {
        by_content.entry(file.row.digest()).or_default().push(*file);
    }
    by_object(by_content.into_values(), |equal| equal[0].row.key.as_str())
}

/// A verified manifest, and how the store has it.
pub(crate) struct ReadManifest {
    pub manifest: Manifest,
    pub bytes: Bytes,
}

/// Gets the files of one checkpoint: from the stash, else from a local checkpoint, else from the store.
pub(crate) struct Fetcher {
    pub patience: Duration,
    pub store: Store,
    pub of: Of,
    pub stash: Option<Arc<IndexStash>>,
    pub restored: Arc<RestoredBytes>,
    /// When the store got the manifest, by its own clock.
    pub committed_at: OnceCell<Option<SystemTime>>,
    /// The packs that the store has lost, and that this worker could not store again.
    pub lost_packs: Mutex<HashSet<String>>,
}

#[cfg(test)]
pub(crate) async fn fetch_within(
    patience: Duration,
    store: &Store,
    of: Of,
    part: &Part,
    to: &Path,
) -> Result<Brought, Outcome> {
    Fetcher::plain(patience, store, of).fetch_part(None, part, to).await
}

impl Fetcher {
    pub fn plain(patience: Duration, store: &Store, of: Of) -> Self {
        Self {
            patience,
            store: store.clone(),
            of,
            stash: None,
            restored: Arc::default(),
            committed_at: OnceCell::new(),
            lost_packs: Mutex::default(),
        }
    }

    /// Puts the part of one rank into the directory `to`, which is created again.
    ///
    /// # Errors
    /// [`Outcome::BadCheckpoint`] if the checkpoint is missing, damaged or belongs to something else.
    /// [`Outcome::Launch`] if the store or this machine's disk fails.
    pub async fn fetch_part(
        &self,
        near: Option<Nearest>,
        part: &Part,
        to: &Path,
    ) -> Result<Brought, Outcome> {
        let manifest =
            read_manifest(self.patience, &self.store, near.as_ref(), self.of, part).await?.manifest;
        let mut sources = Sources::default();
        sources.add(&manifest, near);
        self.fetch_tree(&manifest, &sources, to).await?;
        let base = self.base_of(&manifest.files, to)?;
        Ok(Brought { base, habits: manifest.habits })
    }

    /// Replaces the directory `to` with a tree.
    pub async fn fetch_tree(&self, tree: &Manifest, sources: &Sources, to: &Path) -> Result<(), Outcome> {
        // 1. Create the directories. They contain no files from elsewhere.
        make(to, tree).map_err(|error| unwritten(&error))?;
        // 2. Get the files.
        self.fetch_files(&sources.files(tree), to).await?;
        // 3. Set links and modes last, because a directory may be read-only.
        finish(to, tree).map_err(|error| unwritten(&error))
    }

    /// Puts files into their directories below `to`.
    pub async fn fetch_files(&self, files: &[WantedFile<'_>], to: &Path) -> Result<(), Outcome> {
        let bytes: u64 = files.iter().map(|file| file.row.size).sum();
        if let Some(stash) = &self.stash
            && free_disk(to) / 2 < bytes
        {
            stash.retain(files).await;
        }
        // 1. Get the contents.
        let objects = by_download(files);
        let mut fetches = Vec::new();
        for contents in &objects {
            let row = contents[0][0].row;
            fetches.push((load_of(&row.key, row.size), self.fetch_contents(contents, to)));
        }
        let unread = self.store.transfer_all(FILES_AT_ONCE, fetches).await?;
        // 2. Later commits also name the objects that no download has verified.
        let unread = by_object(unread.into_iter().flatten(), |file| file.row.key.as_str());
        let mut repairs = Vec::new();
        for files in &unread {
            repairs.push((load_of(&files[0].row.key, 0), Box::pin(self.repair(files, to))));
        }
        self.store.transfer_all(FILES_AT_ONCE, repairs).await?;
        // 3. Last, because a mode may keep the worker from reading a file.
        let all: Vec<_> =
            files.iter().map(|file| (to.join(&file.row.path), file.row.mode, file.modified)).collect();
        let restore_all =
            move || all.iter().try_for_each(|(path, mode, modified)| restore(path, *mode, modified.as_ref()));
        on_thread(restore_all).await
    }

    /// Gets the contents of one object by at most one download. Returns the files whose keys that has not read.
    async fn fetch_contents<'a>(
        &self,
        contents: &[EqualFiles<'a>],
        to: &Path,
    ) -> Result<Vec<WantedFile<'a>>, Outcome> {
        let mut unread: Vec<WantedFile<'a>> = Vec::new();
        let mut downloads = Vec::new();
        let mut copies: Vec<(PathBuf, PathBuf)> = Vec::new();
        for equal in contents {
            let mut original: Option<PathBuf> = None;
            let mut lacking = Vec::new();
            for file in equal {
                let path = to.join(&file.row.path);
                if let Some(stash) = &self.stash
                    && stash.take(file, &path).await
                {
                    self.restored.reused.fetch_add(file.row.size, Relaxed);
                    original = Some(path);
                } else {
                    lacking.push(path);
                }
            }
            let original = if let Some(original) = original {
                unread.extend_from_slice(equal);
                original
            } else {
                let path = lacking.remove(0);
                downloads.push(equal[0].target(path.clone()));
                unread.extend(equal.iter().filter(|file| file.row.key != equal[0].row.key).copied());
                path
            };
            copies.extend(lacking.into_iter().map(|path| (original.clone(), path)));
        }
        self.download(contents[0][0], &downloads).await?;
        if !copies.is_empty() {
            on_thread(move || copies.iter().try_for_each(|(from, to)| copy_content(from, to))).await?;
        }
        Ok(unread)
    }

    /// Downloads and verifies files of the object of `first`. The box keeps the futures of many objects small.
    pub fn download<'a>(
        &'a self,
        first: WantedFile<'a>,
        files: &'a [Target<'a>],
    ) -> BoxFuture<'a, Result<(), Outcome>> {
        Box::pin(async move {
            if files.is_empty() {
                return Ok(());
            }
            if let Some(near) = first.near
                && near.files(first.row, files).await?
            {
                return Ok(());
            }
            let get = || packed::download(&self.store, files);
            patiently(self.patience, WHAT, get).await.map_err(|error| ended(self.of, &error))?;
            self.restored.downloaded.fetch_add(files.iter().map(|file| file.size).sum(), Relaxed);
            Ok(())
        })
    }
}

async fn on_thread(write: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), Outcome> {
    let written = blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    written.map_err(|error| unwritten(&error))
}

/// Unlike `fs::copy`, it does not give a task's mode, which may have the setuid bit, to a file of the worker. Blocks.
pub(crate) fn copy_content(from: &Path, to: &Path) -> io::Result<()> {
    io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop)
}

/// Reads a manifest, which must be the committed one.
pub(crate) async fn read_manifest(
    patience: Duration,
    store: &Store,
    near: Option<&Nearest>,
    of: Of,
    part: &Part,
) -> Result<ReadManifest, Outcome> {
    let read = read_manifest_by_digest(patience, store, near, of, part).await?;
    if (read.manifest.size(), read.manifest.files.len()) != (part.size, part.files as usize) {
        let reason = "its manifest does not match the committed files".to_owned();
        return Err(Outcome::BadCheckpoint { step: of.step, reason });
    }
    Ok(read)
}

/// The same for a part of which only the digest is known.
pub(crate) async fn read_manifest_by_digest(
    patience: Duration,
    store: &Store,
    near: Option<&Nearest>,
    of: Of,
    part: &Part,
) -> Result<ReadManifest, Outcome> {
    let bad = |reason: String| Outcome::BadCheckpoint { step: of.step, reason };
    let key = of.manifest_key();
    let copy = if let Some(near) = near { near.manifest().await } else { None };
    let bytes = match copy {
        Some(bytes) => bytes,
        None => patiently(patience, WHAT, || store.get_fixed(&key)).await.map_err(|error| match error {
            BlobError::Missing { .. } if part.copies.is_pending => {
                bad("both of its local copies were lost before the upload".into())
            }
            error => ended(of, &error),
        })?,
    };
    let manifest = Manifest::decode(&bytes, of, Some(part.manifest)).map_err(|why| bad(why.to_string()))?;
    Ok(ReadManifest { manifest, bytes })
}

pub(crate) fn ended(of: Of, error: &BlobError) -> Outcome {
    if let Some(reason) = outage_reason(error) {
        return Outcome::Launch(reason);
    }
    match error.trouble() {
        Trouble::Gone | Trouble::Damaged => {
            Outcome::BadCheckpoint { step: of.step, reason: error.to_string() }
        }
        _ => CauseKind::Machine
            .because(format!("the worker cannot write the checkpoint: {error}"))
            .by(error)
            .into(),
    }
}

pub(crate) fn unwritten(error: &io::Error) -> Outcome {
    CauseKind::Machine.because(format!("the worker cannot write the checkpoint: {error}")).by(error).into()
}

pub(crate) fn make(to: &Path, manifest: &Manifest) -> io::Result<()> {
    match std::fs::remove_dir_all(to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut dirs: Vec<_> = manifest.dirs.iter().map(|dir| dir.path.as_str()).collect();
    // Parent directories sort before their content.
    dirs.sort_unstable();
    let mut builder = std::fs::DirBuilder::new();
    builder.mode(0o700);
    builder.create(to)?;
    dirs.into_iter().try_for_each(|dir| builder.create(to.join(dir)))
}

/// Gives a downloaded file its mode and its time.
pub(crate) fn restore(path: &Path, mode: u32, modified: Option<&Modified>) -> io::Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(mode & 0o777))?;
    if let Some(modified) = modified {
        times::set(path, *modified);
    }
    Ok(())
}

pub(crate) fn finish(to: &Path, manifest: &Manifest) -> io::Result<()> {
    for link in manifest.links.iter().chain(&manifest.outside) {
        std::os::unix::fs::symlink(&link.to, to.join(&link.path))?;
    }
    if let Some(notes) = &manifest.folder {
        notes.restore_links(to, manifest)?;
    }
    let mut dirs: Vec<_> = manifest.dirs.iter().enumerate().collect();
    dirs.sort_unstable_by(|(_, a), (_, b)| b.path.cmp(&a.path));
    for (number, dir) in dirs {
        let path = to.join(&dir.path);
        // The worker must be able to remove the directory later.
        std::fs::set_permissions(&path, Permissions::from_mode((dir.mode & 0o777) | 0o700))?;
        if let Some(modified) = manifest.times.get(manifest.files.len() + number) {
            times::set(&path, *modified);
        }
    }
    manifest.folder.as_ref().map_or(Ok(()), |notes| notes.restore_top(to))
}
