//! The merged files of a checkpoint on the machine of a client. Out of scope: how the bytes get there.

use crate::fetch::{finish, make, restore};
use crate::folder::notes::drop_stale;
use crate::known::has_digest;
use crate::manifest::Manifest;
use crate::merge::merge;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// A download in a temporary directory, which is removed unless the download is finished.
#[derive(Debug)]
pub struct Download {
    merged: Manifest,
    dir: PathBuf,
}

impl Download {
    /// Creates the directories in the temporary `dir`. `manifests` are in the order of the ranks.
    ///
    /// # Errors
    /// A manifest is invalid, or the directories cannot be created.
    pub fn begin(manifests: &[Vec<u8>], dir: PathBuf) -> io::Result<Self> {
        let mut parts = Vec::new();
        for bytes in manifests {
            let part: Manifest = serde_json::from_slice(bytes)?;
            part.check(part.named()).map_err(io::Error::other)?;
            parts.push(part);
        }
        let of = parts.first().ok_or_else(|| io::Error::other("the checkpoint has no parts"))?.named();
        let folder = drop_stale(&mut parts);
        if let Some(shared) = folder.as_ref().and_then(|notes| notes.shared.as_deref()) {
            return Err(io::Error::other(format!(
                "Muster has no copy of it, because `checkpoint.dir` is on a shared file system; the saves that \
                 the program has kept are in {shared:?}"
            )));
        }
        let download = Self { merged: Manifest { folder, ..merge(of, &parts) }, dir };
        make(&download.dir, &download.merged)?;
        Ok(download)
    }

    /// The size of all files in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.merged.size()
    }

    /// The key of each file in the store, and where the caller has to write it.
    pub fn files(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.merged.files.iter().map(|row| (row.key.as_str(), self.dir.join(&row.path)))
    }

    /// Verifies the files and renames the directory. Blocks.
    ///
    /// # Errors
    /// A file is not the committed one, or an error of the file system.
    pub fn finish(self, to: &Path) -> io::Result<()> {
        for (number, row) in self.merged.files.iter().enumerate() {
            let path = self.dir.join(&row.path);
            if !has_digest(&File::open(&path)?, row.size, row.digest())? {
                return Err(io::Error::other(format!("{:?} is damaged in the store", row.path)));
            }
            restore(row, &path, self.merged.times.get(number))?;
        }
        finish(&self.dir, &self.merged)?;
        std::fs::rename(&self.dir, to)
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
