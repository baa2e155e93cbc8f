//! Finds out which files of a working directory a job gets, without reading them.

use crate::select::Scope;
use crate::{BlobError, Selection, Workdir};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::path::{Component, Path, PathBuf};

/// An amount of shipped files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShippedSize {
    pub files: u64,
    pub bytes: u64,
}

/// The shipped files exceed a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooLarge {
    /// The entry at the top with the largest share of it.
    pub largest: PathBuf,
}

impl Workdir<'_> {
    /// As [`Self::select`], unless the shipped files exceed the `limit`. The walk ends there, because the directory
    /// can be of any size.
    ///
    /// # Errors
    /// As for [`Self::select`].
    pub fn select_within(&self, limit: ShippedSize) -> Result<Result<Selection, TooLarge>, BlobError> {
        let selection = self.select_in(Scope::FilesUpTo(limit.files))?;
        Ok(too_large(&selection, limit).map_or(Ok(selection), Err))
    }

    /// The first file below `folder` that is shipped. Hidden files, such as `.gitkeep`, do not count.
    ///
    /// # Errors
    /// As for [`Self::select`].
    pub fn first_shipped_in(&self, folder: &Path) -> Result<Option<PathBuf>, BlobError> {
        if !self.dir.join(folder).is_dir() {
            return Ok(None);
        }
        let folder = &plain(folder);
        let entries = self.select_in(Scope::Only(folder))?.entries.into_iter();
        let mut files = entries.filter(|entry| !entry.kind.is_dir()).map(|entry| entry.name);
        let is_hidden =
            |name: &Path| name.file_name().is_some_and(|last| last.as_encoded_bytes().starts_with(b"."));
        Ok(files.find(|name| name.starts_with(folder) && !is_hidden(name)))
    }

    /// Whether a job gets the file or folder with this relative path.
    ///
    /// # Errors
    /// As for [`Self::select`].
    pub fn ships(&self, path: &Path) -> Result<bool, BlobError> {
        let path = plain(path);
        Ok(self.select_in(Scope::Only(&path))?.entries.iter().any(|entry| entry.name == path))
    }
}

fn too_large(selection: &Selection, limit: ShippedSize) -> Option<TooLarge> {
    let mut total = ShippedSize::default();
    let mut parts = BTreeMap::<&OsStr, ShippedSize>::new();
    let entries = selection.entries.iter().zip(selection.metadata());
    for (file, meta) in entries.filter(|(entry, _)| entry.kind.is_file()) {
        // Packing reports a file that cannot be read.
        let bytes = meta.as_ref().map_or(0, Metadata::len);
        for size in [&mut total, parts.entry(file.name.iter().next().unwrap_or_default()).or_default()] {
            size.files += 1;
            size.bytes += bytes;
        }
        if total.files > limit.files || total.bytes > limit.bytes {
            let share = |size: &ShippedSize| if total.files > limit.files { size.files } else { size.bytes };
            let (largest, _) = parts.into_iter().max_by_key(|(_, size)| share(size))?;
            return Some(TooLarge { largest: largest.into() });
        }
    }
    None
}

/// The path without `.`.
pub(crate) fn plain(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shipped_file_of_a_folder_is_neither_hidden_nor_ignored() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("out")).unwrap();
        for name in ["a.py", "out/.gitkeep", "out/last.pkl"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let first = |ignore: &[String]| {
            let workdir = Workdir { dir: dir.path(), ignore, gitignore: false, times: false };
            workdir.first_shipped_in(Path::new("out")).unwrap()
        };
        assert_eq!(first(&[]), Some(PathBuf::from("out/last.pkl")));
        assert_eq!(first(&["*.pkl".to_owned()]), None);
        assert_eq!(first(&["/out/".to_owned()]), None);
        let workdir =
            Workdir { dir: dir.path(), ignore: &["*.pkl".to_owned()], gitignore: true, times: false };
        let ships =
            ["./a.py", "out", "out/last.pkl", "gone"].map(|path| workdir.ships(Path::new(path)).unwrap());
        assert_eq!(ships, [true, true, false, false]);
    }
}
