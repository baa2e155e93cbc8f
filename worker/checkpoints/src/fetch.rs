//! Downloads the checkpoint from which an attempt resumes. The checkpoint must be complete and
//! exactly as it was committed, else the attempt does not start.
//!
//! The digest in the log verifies the manifest, and the digests in the manifest verify the files.
//! While the store cannot be read, the download is repeated. Missing or wrong bytes are reported to
//! the coordinators, which then drop the checkpoint.

use crate::known::{Base, KnownFile};
use crate::listing::Stamp;
use crate::local::Nearest;
use crate::manifest::{FileRow, Manifest, Of};
use futures::{StreamExt, TryStreamExt};
use muster_blobs::{BlobError, Store, Trouble, outage_reason, patiently, times};
use muster_grading::Habits;
use muster_host::clock::wall_ms;
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::Part;
use std::collections::HashMap;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

/// Maximum number of files that are downloaded in parallel.
pub(crate) const FILES_AT_ONCE: usize = 8;
/// The name of the files in log lines.
const WHAT: &str = "the checkpoint";

/// A downloaded checkpoint.
#[derive(Debug)]
pub struct Brought {
    /// The files of the checkpoint, so that the next checkpoint need not upload unchanged ones.
    pub base: Base,
    pub habits: Option<Habits>,
}

#[cfg(test)]
pub(crate) async fn fetch_within(
    patience: Duration,
    store: &Store,
    of: Of,
    part: &Part,
    to: &Path,
) -> Result<Brought, Outcome> {
    fetch_nearest(patience, store, None, of, part, to).await
}

/// Downloads the checkpoint `of` into the directory `to`, which is created again.
///
/// # Errors
/// [`Outcome::BadCheckpoint`] if the checkpoint is missing, damaged or belongs to something else.
/// [`Outcome::Launch`] if the store or this machine's disk fails.
pub(crate) async fn fetch_nearest(
    patience: Duration,
    store: &Store,
    near: Option<&Nearest>,
    of: Of,
    part: &Part,
    to: &Path,
) -> Result<Brought, Outcome> {
    // 1. Read the manifest.
    let manifest = read_manifest(patience, store, near, of, part).await?;
    // 2. Create the directories. They contain no files from elsewhere.
    make(to, &manifest).map_err(|error| unwritten(&error))?;
    // 3. Download the files.
    let modified: HashMap<&str, Modified> =
        manifest.files.iter().map(|row| row.path.as_str()).zip(manifest.times.iter().copied()).collect();
    let bring = async |row: &FileRow| {
        let path = to.join(&row.path);
        download(patience, store, near, of, row, &path).await?;
        known(row, &path, modified.get(row.path.as_str())).map_err(|error| unwritten(&error))
    };
    let brings: Vec<_> = manifest.files.iter().map(bring).collect();
    let files: Vec<KnownFile> =
        futures::stream::iter(brings).buffer_unordered(FILES_AT_ONCE).try_collect().await?;
    // 4. Set links and modes last, because a directory may be read-only.
    finish(to, &manifest).map_err(|error| unwritten(&error))?;
    Ok(Brought { base: Base::new(of, files), habits: manifest.habits })
}

/// Reads a manifest, which must be the committed one.
pub(crate) async fn read_manifest(
    patience: Duration,
    store: &Store,
    near: Option<&Nearest>,
    of: Of,
    part: &Part,
) -> Result<Manifest, Outcome> {
    let bad = |reason: String| Outcome::BadCheckpoint { step: of.step, reason };
    let key = of.manifest_key();
    let copy = if let Some(near) = near { near.manifest().await } else { None };
    let bytes = match copy {
        Some(bytes) => bytes,
        None => patiently(patience, WHAT, || store.get_at(&key)).await.map_err(|error| match error {
            BlobError::Missing { .. } if part.copies.is_pending => {
                bad("both of its local copies were lost before the upload".into())
            }
            error => ended(of, &error),
        })?,
    };
    let manifest = Manifest::decode(&bytes, of, Some(part.manifest)).map_err(|why| bad(why.to_string()))?;
    if (manifest.size(), manifest.files.len()) != (part.size, part.files as usize) {
        return Err(bad("its manifest does not match the committed files".into()));
    }
    Ok(manifest)
}

/// Downloads and verifies a file.
pub(crate) async fn download(
    patience: Duration,
    store: &Store,
    near: Option<&Nearest>,
    of: Of,
    row: &FileRow,
    path: &Path,
) -> Result<(), Outcome> {
    let digest = row.digest();
    if let Some(near) = near
        && near.file(row, digest, path).await?
    {
        return Ok(());
    }
    let get = || store.get_file(&row.key, path, (row.size, digest));
    patiently(patience, WHAT, get).await.map_err(|error| ended(of, &error))?;
    Ok(())
}

fn ended(of: Of, error: &BlobError) -> Outcome {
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
pub(crate) fn restore(row: &FileRow, path: &Path, modified: Option<&Modified>) -> io::Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(row.mode & 0o777))?;
    if let Some(modified) = modified {
        times::set(path, *modified);
    }
    Ok(())
}

fn known(row: &FileRow, path: &Path, modified: Option<&Modified>) -> io::Result<KnownFile> {
    restore(row, path, modified)?;
    // The task's own mode may prevent the worker from reading the file.
    let Ok(file) = File::open(path) else { return Ok(KnownFile::untold(row)) };
    let stamp = Stamp::of_file(&file)?;
    KnownFile::of(row, &file, stamp, i64::try_from(wall_ms()).unwrap_or(i64::MAX))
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
