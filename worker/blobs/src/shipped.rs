//! Finds out whether a folder of a working directory has files that a job gets.

use crate::filter::Filter;
use crate::{BlobError, Workdir};
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

impl Workdir<'_> {
    /// The first file below `folder` that is shipped. Hidden files, such as `.gitkeep`, do not count.
    ///
    /// # Errors
    /// The directory cannot be read, or a pattern is invalid.
    pub fn first_shipped_in(&self, folder: &Path) -> Result<Option<PathBuf>, BlobError> {
        if !self.dir.join(folder).is_dir() {
            return Ok(None);
        }
        let mut filter = Filter::new(self.dir, self.ignore, self.gitignore)?;
        let mut walk = WalkDir::new(self.dir).min_depth(1).sort_by_file_name().into_iter();
        while let Some(entry) = walk.next() {
            // Packing reports an entry that cannot be read.
            let Ok(entry) = entry else { continue };
            let below = entry.path().strip_prefix(self.dir).unwrap_or(entry.path());
            let is_inside = below.starts_with(folder);
            let is_wanted = (is_inside || folder.starts_with(below)) && !filter.excludes(&entry, below);
            if entry.file_type().is_dir() {
                if !is_wanted {
                    walk.skip_current_dir();
                }
            } else if is_wanted && is_inside && !entry.file_name().to_string_lossy().starts_with('.') {
                return Ok(Some(below.to_owned()));
            }
        }
        Ok(None)
    }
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
    }
}
