//! Tells the folders that an attempt has got from those that its task has created or moved. The files in a moved
//! folder keep all their times, so only the folder shows that they are new at their paths. Its own times do not: they
//! also change with its entries, and when a view copies it. All functions block.

use crate::task_paths::placed_at;
use std::collections::HashSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// The file of an attempt with the inode and the path of each folder of its workdir, separated by zero bytes.
pub const RECORD: &str = "folders";
const WORK: &str = "work";

/// The folders of the workdir of one attempt, before its task has started.
#[derive(Debug, Clone, Default)]
pub struct ShippedFolders {
    root: PathBuf,
    placed: (i64, i64),
    /// Empty without a workdir. All files are then the task's own.
    keys: HashSet<Vec<u8>>,
}

impl ShippedFolders {
    /// # Errors
    /// Errors of the file system.
    pub fn record(root: &Path) -> io::Result<()> {
        let mut keys = Vec::new();
        for folder in WalkDir::new(root.join(WORK)).into_iter().filter_entry(is_folder) {
            let folder = folder?;
            keys.push(key(root, folder.path(), &folder.metadata()?));
        }
        std::fs::write(root.join(RECORD), keys.join(&0))
    }

    /// # Errors
    /// The record exists, but cannot be read.
    pub fn of(root: &Path) -> io::Result<Self> {
        let keys = match std::fs::read(root.join(RECORD)) {
            Ok(bytes) => bytes.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => HashSet::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { root: root.to_owned(), placed: placed_at(root), keys })
    }

    /// Whether the task has created this folder of its workdir, or has moved it here.
    #[must_use]
    pub fn has_arrived(&self, folder: &Path) -> bool {
        let is_other = |found: Metadata| {
            found.is_dir()
                && (found.ctime(), found.ctime_nsec()) >= self.placed
                && !self.keys.contains(&key(&self.root, folder, &found))
        };
        !self.keys.is_empty()
            && folder.starts_with(self.root.join(WORK))
            && folder.symlink_metadata().is_ok_and(is_other)
    }

    /// The outermost of those folders.
    #[must_use]
    pub fn arrivals(&self) -> Arrivals {
        let mut all = HashSet::new();
        let mut walk = WalkDir::new(self.root.join(WORK)).into_iter().filter_entry(is_folder);
        while let Some(folder) = walk.next() {
            // Each reader of the files reports a folder that cannot be read.
            if let Some(folder) = folder.ok().filter(|folder| self.has_arrived(folder.path())) {
                all.insert(folder.into_path());
                walk.skip_current_dir();
            }
        }
        Arrivals(all)
    }
}

/// Folders in which each file is a result of the task, whatever its times are.
#[derive(Debug, Clone, Default)]
pub struct Arrivals(HashSet<PathBuf>);

impl Arrivals {
    /// Those of the attempt in `root`. If its record cannot be read, its whole workdir counts, so that no result is lost.
    #[must_use]
    pub fn of(root: &Path) -> Self {
        ShippedFolders::of(root).map_or_else(|_| Self([root.join(WORK)].into()), |shipped| shipped.arrivals())
    }

    #[must_use]
    pub fn contains(&self, path: &Path) -> bool {
        !self.0.is_empty() && path.ancestors().any(|above| self.0.contains(above))
    }
}

fn is_folder(entry: &DirEntry) -> bool {
    entry.file_type().is_dir()
}

fn key(root: &Path, folder: &Path, found: &Metadata) -> Vec<u8> {
    let below = folder.strip_prefix(root).unwrap_or(folder);
    [format!("{} ", found.ino()).as_bytes(), below.as_os_str().as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn moved_and_swapped_folders_have_arrived_also_after_a_write_in_them() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(WORK).join(name);
        for name in ["a/deep", "b", "best", "written", "untouched", "../in/data"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        assert!(!Arrivals::of(top.path()).contains(&at("a")), "there is no record");
        ShippedFolders::record(top.path()).unwrap();

        for (from, to) in [("a", "t"), ("b", "a"), ("t", "b"), ("best", "previous"), ("../in/data", "data")] {
            fs::rename(at(from), at(to)).unwrap();
        }
        fs::write(at("previous/new"), "").unwrap();
        fs::write(at("written/new"), "").unwrap();

        let arrivals = Arrivals::of(top.path());
        assert_eq!(arrivals.0, ["a", "b", "previous", "data"].map(at).into());
        assert!(arrivals.contains(&at("b/deep/file")) && !arrivals.contains(&at("written/old")));
    }
}
