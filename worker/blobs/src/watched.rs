//! The state of the files of a task's outputs, which shows whether a process still writes them.

use crate::ignored::is_of_tool;
use crate::log_names::is_log;
use crate::read::modified;
use muster_host::task_paths;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// Maximum number of entries that are read of one output. A tree cannot have more.
const ENTRIES_MAX: usize = 1_000_000;

/// Where the outputs of an attempt can be.
#[derive(Clone, Debug)]
pub struct WatchedOutputs {
    /// The directory of the attempt, its output directory, and that in which its program has started.
    pub root: PathBuf,
    pub out: PathBuf,
    pub start: PathBuf,
    /// The paths of the outputs below one of the last two.
    pub paths: Vec<String>,
}

/// A file of an output at one moment. Its `ctime` is left out, because the commit of a checkpoint changes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedFile {
    /// The path of its output, or its own among changed files.
    pub name: String,
    /// Device and inode, which are the same in a sandbox.
    pub id: (u64, u64),
    size: u64,
    modified: Modified,
}

impl WatchedFile {
    fn new(name: &str, found: &Metadata) -> Self {
        Self {
            name: name.to_owned(),
            id: (found.dev(), found.ino()),
            size: found.len(),
            modified: modified(found),
        }
    }
}

impl WatchedOutputs {
    /// The files that the outputs have now. Blocks.
    #[must_use]
    pub fn files(&self) -> BTreeMap<PathBuf, WatchedFile> {
        let mut all = BTreeMap::new();
        for path in &self.paths {
            if path == CHANGED_FILES {
                all.extend(unnamed(&self.start).chain(unnamed(&self.out)));
            } else {
                all.extend(self.named(path));
            }
        }
        all
    }

    fn named(&self, path: &str) -> Vec<(PathBuf, WatchedFile)> {
        let real = |path: &Path| task_paths::canonicalize(path, &self.root).ok();
        let Some(top) = real(&self.out.join(path)).or_else(|| real(&self.start.join(path))) else {
            return Vec::new();
        };
        let entries = WalkDir::new(top).into_iter().filter_entry(|entry| entry.file_name() != "__pycache__");
        let files = entries.flatten().take(ENTRIES_MAX).filter_map(|entry| {
            let file = if entry.path_is_symlink() { real(entry.path())? } else { entry.into_path() };
            let found = file.metadata().ok().filter(Metadata::is_file)?;
            Some((file, WatchedFile::new(path, &found)))
        });
        files.collect()
    }
}

/// The files below `top` that can be among the changed ones. The user has not named them, so the log of a helper
/// is no result.
fn unnamed(top: &Path) -> impl Iterator<Item = (PathBuf, WatchedFile)> {
    let entries =
        WalkDir::new(top).into_iter().filter_entry(|entry| entry.depth() == 0 || !is_of_tool(entry));
    entries.flatten().take(ENTRIES_MAX).filter_map(move |entry| {
        let name = entry.path().strip_prefix(top).ok()?.to_string_lossy().into_owned();
        let found = entry.metadata().ok().filter(|found| found.is_file() && !is_log(&name))?;
        Some((entry.into_path(), WatchedFile::new(&name, &found)))
    })
}
