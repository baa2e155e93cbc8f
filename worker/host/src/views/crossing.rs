//! Reaches the disk beneath a view. The kernel neither renames nor links between a view and another mount, and it does
//! not rename the directory on which a view is mounted.

use super::kernel;
use super::mounting::{SKELETON, record_of};
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use walkdir::{DirEntry, WalkDir};

/// The file that the root has while its view is mounted.
pub(super) const MARK: &str = ".muster-view";

/// Whether a view is mounted on the directory of an attempt, which is otherwise on the device of its parent.
#[must_use]
pub fn is_view(root: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    device(root).zip(device(&root.join(".."))).is_some_and(|(own, above)| own != above)
}

/// Runs `work` where the directory of an attempt has only what was written there. It must not change what the view has
/// looked up. With a view, this takes about a millisecond.
///
/// # Errors
/// That of `work`, or the kernel refuses.
pub fn beneath<T: Send>(root: &Path, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    if !is_view(root) {
        return work();
    }
    kernel::with_own_mounts(|| kernel::detach(root).and_then(|()| work()))
}

/// The entries of `dir` that are not from the cache, each directory after its content. `dir` is directly in the
/// directory of an attempt. `None` if it shows no tree.
///
/// # Errors
/// Errors of the file system.
pub fn written(dir: &Path) -> io::Result<Option<Vec<PathBuf>>> {
    let (Some(root), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(None) };
    if !is_view(root) || !record_of(root).join(SKELETON).join(name).exists() {
        return Ok(None);
    }
    beneath(root, || {
        let all = WalkDir::new(dir).contents_first(true).into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(Some(all.into_iter().filter(|entry| !is_whiteout(entry)).map(DirEntry::into_path).collect()))
    })
}

/// Whether the entry only hides one of a lower layer.
pub(super) fn is_whiteout(entry: &DirEntry) -> bool {
    entry.file_type().is_char_device() && entry.metadata().is_ok_and(|found| found.rdev() == 0)
}

/// As [`fs::rename`], also into a view, or out of one. What leaves a view has only the files that were written there.
///
/// # Errors
/// Errors of the file system. The entry may then be at neither place.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let refusal = match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => error,
        renamed => return renamed,
    };
    match (root_above(from), root_above(to)) {
        (Some(root), None) => {
            let passage = new_name(root);
            fs::rename(from, &passage)?;
            beneath(root, || fs::rename(&passage, to))
        }
        (None, Some(root)) => import(root, to, |passage| {
            kernel::forget_origin(from);
            fs::rename(from, passage)
        }),
        _ => Err(refusal),
    }
}

/// As [`fs::hard_link`], also into a view. There it replaces a file at `to`.
///
/// # Errors
/// Errors of the file system.
pub fn hard_link(from: &Path, to: &Path) -> io::Result<()> {
    match root_above(to) {
        Some(root) => import(root, to, |passage| fs::hard_link(from, passage)),
        None => fs::hard_link(from, to),
    }
}

/// Lets `create` make an entry beneath the view, under a name that the view does not remember as missing.
fn import(root: &Path, to: &Path, create: impl FnOnce(&Path) -> io::Result<()> + Send) -> io::Result<()> {
    let passage = new_name(root);
    beneath(root, || create(&passage))?;
    fs::rename(&passage, to)
}

/// The outermost directory counts, because a task can create the mark in its own ones.
fn root_above(path: &Path) -> Option<&Path> {
    let above: Vec<&Path> = path.ancestors().skip(1).collect();
    above.into_iter().rfind(|dir| dir.join(MARK).exists() && is_view(dir))
}

fn new_name(root: &Path) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    root.join(format!("{MARK}-{}-{}", crate::clock::wall_ms(), NEXT.fetch_add(1, Relaxed)))
}
