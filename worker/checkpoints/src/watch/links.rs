//! Directories of links to the files of one checkpoint, which are committed like any other
//! directory. Hard links also keep the files as they are, if the program replaces or removes them.

use super::group::names;
use super::names::{Pattern, WHOLE, since_1970};
use super::whole_copy;
use crate::committed::mark;
use crate::listing::{Kind, Listing};
use muster_blobs::times;
use muster_isolation::with_rights_of;
use muster_model::jobs::checkpoint::Sha256;
use std::fs::{DirBuilder, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::Instant;

/// Begin of the names of these directories, inside the checkpoint directory.
const OWN: &str = ".muster-";
/// The directory for a checkpoint that is being committed.
pub const GROUP: &str = ".muster-group";
/// The directory for copies of a save that waits until an earlier one is committed.
pub const SPARE: &str = ".muster-spare";
/// Smaller descriptions and logs are copied, because a program may write to them during the upload.
const COPIED_MAX: u64 = 1 << 30;

/// Whether a directory of links has this name.
pub fn is_own(name: &str) -> bool {
    name.starts_with(OWN)
}

/// A file of a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Relative to the checkpoint directory.
    pub path: String,
    /// A file of at most this size is copied, because the program may write to it at any time.
    pub copied_max: u64,
}

impl Part {
    /// The part with what identifies it, as [`super::seen::Seen::marks`] lists it.
    pub fn of((path, _, is_minor): &(String, Sha256, bool)) -> Self {
        Self { path: path.clone(), copied_max: if *is_minor { COPIED_MAX } else { 0 } }
    }
}

/// Creates the directory `to` in the checkpoint directory `dir`, with links to these files and to
/// everything in these directories. Returns whether all of them will stay as they are when the
/// program replaces them. Blocks.
///
/// # Errors
/// Errors of the file system, also if a file has been removed.
pub fn create(dir: &Path, to: &str, parts: &[Part], aliases: &[(String, String)]) -> io::Result<bool> {
    remove(dir, to);
    // The task can replace each name on the way by a link to files of the worker.
    with_rights_of(dir, || link_parts(dir, to, parts, aliases))
}

fn link_parts(dir: &Path, to: &str, parts: &[Part], aliases: &[(String, String)]) -> io::Result<bool> {
    let top = dir.join(to);
    DirBuilder::new().mode(0o700).create(&top)?;
    let paths: Vec<String> = parts.iter().map(|part| part.path.clone()).collect();
    let mut is_kept = true;
    let end = Instant::now() + whole_copy::PATIENCE;
    for (part, name) in parts.iter().zip(names(&paths)) {
        let (from, place) = (dir.join(&part.path), top.join(name));
        if let Some(parent) = place.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let found = from.symlink_metadata()?;
        if found.is_dir() {
            if link_tree(dir, &part.path, &place).is_ok() {
                // The worker must be able to remove it.
                std::fs::set_permissions(&place, Permissions::from_mode((found.mode() & 0o777) | 0o700))?;
                keep_time(&found, &place);
            } else {
                // The listing of a checkpoint follows this link.
                let _ = std::fs::remove_dir_all(&place);
                symlink(&from, &place)?;
                is_kept = false;
            }
        } else if found.len() <= part.copied_max && part.copied_max == COPIED_MAX {
            let Some(copied) = whole_copy::copy(dir, &part.path, &place, end)? else {
                tracing::warn!(path = %part.path, "a checkpoint lacks a file that is never whole");
                continue;
            };
            keep_time(&copied, &place);
        } else if found.len() <= part.copied_max {
            // The caller checks whether it has changed meanwhile.
            std::fs::copy(&from, &place)?;
            keep_time(&found, &place);
        } else if let Err(error) = std::fs::hard_link(&from, &place) {
            if error.kind() == io::ErrorKind::NotFound {
                return Err(error);
            }
            // Some file systems have no hard links.
            symlink(&from, &place)?;
            is_kept = false;
        }
        for (_, alias) in aliases.iter().filter(|(target, _)| *target == part.path) {
            let target = place.file_name().unwrap_or_default();
            symlink(target, place.with_file_name(alias))?;
        }
    }
    Ok(is_kept)
}

/// Creates the directory `to` in the checkpoint directory `dir`, with links to everything in its
/// directory `path`. Returns whether this is possible: not without hard links, nor for symbolic
/// links, which would lead elsewhere. Blocks.
pub fn create_tree(dir: &Path, to: &str, path: &str) -> bool {
    remove(dir, to);
    let is_created = with_rights_of(dir, || link_tree(dir, path, &dir.join(to))).is_ok();
    if !is_created {
        remove(dir, to);
    }
    is_created
}

/// Creates the directory `top` with links to everything in the directory `path` of `dir`.
fn link_tree(dir: &Path, path: &str, top: &Path) -> io::Result<()> {
    let unsupported = || io::Error::from(io::ErrorKind::Unsupported);
    let listing = Listing::of(dir, Path::new(path)).map_err(|_| unsupported())?;
    // The checkpoint directory cannot contain itself.
    if !listing.warnings.is_empty() || path == WHOLE {
        return Err(unsupported());
    }
    DirBuilder::new().mode(0o700).create(top)?;
    for entry in &listing.entries {
        let (from, place) = (dir.join(path).join(&entry.path), top.join(&entry.path));
        let found = from.symlink_metadata()?;
        match &entry.kind {
            Kind::Dir { mode } if found.is_dir() => {
                std::fs::create_dir(&place)?;
                // The worker must be able to remove it.
                std::fs::set_permissions(&place, Permissions::from_mode(mode | 0o700))?;
            }
            Kind::File { .. } if found.is_file() => std::fs::hard_link(&from, &place)?,
            _ => return Err(unsupported()),
        }
    }
    // New entries have changed the times of the directories.
    listing.dir_times.iter().for_each(|(path, modified)| times::set(&top.join(path), *modified));
    Ok(())
}

/// Sets the modification time of a copy to that of the original.
pub fn keep_time(original: &Metadata, copy: &Path) {
    if let Some(modified) = original.modified().ok().and_then(since_1970) {
        times::set(copy, modified);
    }
}

/// Whether the program has not changed these paths since they were marked, as
/// [`super::seen::Seen::marks`] lists them. Minor ones may change. Blocks.
pub fn are_current(dir: &Path, marks: &[(String, Sha256, bool)]) -> bool {
    let is_current = |path: &str, expected: Sha256| {
        Listing::of(dir, Path::new(path)).is_ok_and(|found| mark(&found.entries) == expected)
    };
    marks.iter().all(|(path, mark, is_minor)| *is_minor || is_current(path, *mark))
}

/// Removes a directory of links.
pub fn remove(dir: &Path, name: &str) {
    // Usually, it does not exist.
    let _ = std::fs::remove_dir_all(dir.join(name));
}

/// The watched symbolic links in the same directory as one of these files that lead to it: the path
/// of the file, and the name of the link. Some programs create such a link as `last.ckpt`. Blocks.
pub fn aliases(dir: &Path, pattern: &Pattern, parts: &[Part]) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let Some(first) = parts.first() else { return all };
    let parent = first.path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let Ok(top) = dir.canonicalize() else { return all };
    for entry in std::fs::read_dir(dir.join(parent)).into_iter().flatten().flatten() {
        if !entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
            continue;
        }
        let Some(name) = entry.file_name().to_str().map(str::to_owned) else { continue };
        let path = if parent.is_empty() { name.clone() } else { format!("{parent}/{name}") };
        let root = top.parent().unwrap_or(&top);
        let Ok(target) = muster_host::task_paths::canonicalize(&entry.path(), root) else { continue };
        let target = target.strip_prefix(&top).ok().and_then(Path::to_str);
        if pattern.is_match(&path)
            && let Some(part) = parts.iter().find(|part| Some(part.path.as_str()) == target)
        {
            all.push((part.path.clone(), name));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_files_stay_when_they_are_replaced() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().canonicalize().unwrap().join("ckpt");
        let write = |name: &str, text: &str| {
            std::fs::write(dir.join("new"), text).unwrap();
            std::fs::rename(dir.join("new"), dir.join(name)).unwrap();
        };
        std::fs::create_dir_all(dir.join("run")).unwrap();
        write("run/step=5.ckpt", "weights");
        write("run/config.json", "{}");
        symlink("step=5.ckpt", dir.join("run/last.ckpt")).unwrap();
        symlink(dir.join("run/config.json"), dir.join("run/other")).unwrap();
        let part = |path: &str, copied_max| Part { path: path.to_owned(), copied_max };
        let parts = [part("run/config.json", COPIED_MAX), part("run/step=5.ckpt", 0)];
        let aliases = aliases(&dir, &Pattern::new("run/*.ckpt").unwrap(), &parts);
        assert_eq!(aliases, [("run/step=5.ckpt".to_owned(), "last.ckpt".to_owned())]);
        assert!(create(&dir, GROUP, &parts, &aliases).unwrap());
        write("run/step=5.ckpt", "others");
        std::fs::write(dir.join("run/config.json"), "{\"a\": 1}").unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.join(GROUP).join(name)).unwrap();
        assert_eq!(["config.json", "last.ckpt", "step=5.ckpt"].map(read), ["{}", "weights", "weights"]);
        let listing = Listing::of(&dir, Path::new(GROUP)).unwrap();
        assert_eq!((listing.entries.len(), listing.warnings.len()), (3, 0));
        assert!(create(&dir, GROUP, &[part("gone", 0)], &[]).is_err());
        remove(&dir, GROUP);
        assert!(!dir.join(GROUP).exists());
    }

    #[test]
    fn checkpoint_of_an_isolated_task_has_no_files_of_the_worker() {
        if !rustix::process::geteuid().is_root() {
            muster_skip::skip("only root can use files as another user");
            return;
        }
        let top = tempfile::tempdir().unwrap();
        let (dir, private) = (top.path().join("ckpt"), top.path().join("private"));
        for (path, mode) in [(top.path(), 0o711), (dir.as_path(), 0o700), (private.as_path(), 0o700)] {
            std::fs::create_dir_all(path).unwrap();
            std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        std::fs::write(private.join("secret"), "token").unwrap();
        symlink(&private, dir.join("run")).unwrap();
        let parts = [Part { path: "run/secret".to_owned(), copied_max: 0 }];
        assert!(create(&dir, GROUP, &parts, &[]).is_ok(), "the worker's own user");
        std::os::unix::fs::chown(&dir, Some(5_001), Some(5_001)).unwrap();
        std::fs::create_dir(top.path().join(muster_isolation::ROOM)).unwrap();
        assert!(create(&dir, GROUP, &parts, &[]).is_err());
    }
}
