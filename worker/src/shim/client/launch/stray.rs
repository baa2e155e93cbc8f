//! Finds the files that a program has probably meant to be stored, and that are not.

use super::AttemptDirs;
use super::left::RESUMED;
use muster_checkpoints::{RESUME_ALL, committed};
use muster_model::jobs::flaw::{Flaw, Remnant, listed};
use std::collections::HashSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// The files below `dir`, with their relative names. Hidden entries are caches and temporary files.
fn files(dir: PathBuf, except: Vec<PathBuf>) -> impl Iterator<Item = (String, Metadata)> {
    let except: HashSet<PathBuf> = except.into_iter().collect();
    let counts = move |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        !(name.starts_with('.') || name == "__pycache__" || except.contains(entry.path()))
    };
    let walk = WalkDir::new(&dir).follow_root_links(false).sort_by_file_name();
    walk.into_iter().filter_entry(counts).flatten().filter_map(move |entry| {
        let found = entry.metadata().ok().filter(Metadata::is_file)?;
        Some((entry.path().strip_prefix(&dir).ok()?.display().to_string(), found))
    })
}

/// The first `most` files in the output directory, if it has any.
pub(crate) fn written(out: &Path, most: usize) -> Option<Remnant> {
    let names = files(out.to_owned(), Vec::new()).take(most).map(|(name, _)| listed(std::iter::once(name)));
    let names: Vec<String> = names.collect();
    (!names.is_empty()).then_some(Remnant::Written(names))
}

/// The copies of the resumed checkpoint, with the first files that were saved there after the last commit.
pub(super) fn misplaced(dirs: &AttemptDirs) -> Vec<(&'static str, String)> {
    let modified = |found: &Metadata| (found.mtime(), found.mtime_nsec());
    let time = |name: &str| dirs.root.join(name).metadata().ok().map(|found| modified(&found));
    let Some(resumed) = time(RESUMED) else { return Vec::new() };
    let since = resumed.max(time(committed::FILE).unwrap_or_default());
    // A hard link changes one of the times, and a download gets the other one from another clock.
    let is_new = |found: &Metadata| modified(found).min((found.ctime(), found.ctime_nsec())) >= since;
    let copies = ["resume", RESUME_ALL].into_iter().map(|copy| {
        let new =
            files(dirs.root.join(copy), Vec::new()).filter(|(_, found)| found.len() > 0 && is_new(found));
        (copy, listed(new.map(|(name, _)| format!("{copy}/{name}"))))
    });
    copies.filter(|(_, names)| !names.is_empty()).collect()
}

/// The flaws of a rank that has succeeded. `outputs`: the names and paths of all declared outputs. `stored`: the
/// paths of all that the store has.
pub(crate) fn flaws(dirs: &AttemptDirs, outputs: &[(String, String)], stored: &[String]) -> Vec<Remnant> {
    let names = |dir: PathBuf, except: Vec<PathBuf>| {
        let full = files(dir, except).filter(|(_, found)| found.len() > 0);
        Some(listed(full.map(|(name, _)| name))).filter(|text| !text.is_empty())
    };
    let declared = super::left::stored_paths(
        &dirs.out,
        outputs.iter().map(|(_, path)| path).chain(stored).map(String::as_str),
    );
    let mut all = Vec::new();
    all.extend(names(dirs.out.clone(), declared).map(|files| Flaw::Undeclared { files }));
    all.extend(misplaced(dirs).into_iter().map(|(_, files)| Flaw::Misplaced { files }));
    if !dirs.root.join(committed::FILE).exists() {
        // The state knows whether a checkpoint was expected.
        all.extend(names(dirs.ckpt.clone(), Vec::new()).map(|files| Flaw::Uncommitted { files }));
    }
    all.into_iter().map(Remnant::Flaw).collect()
}
