//! A file in the user's cache folder. One that is missing, damaged or cannot be written only costs time, so no
//! method fails.

use muster_model::artifacts::blob::BlobId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Limits of the folder. The hashes of a tree of the largest size take about 80 MiB.
const FILES_MAX: usize = 512;
const BYTES_MAX: u64 = 256 << 20;

/// Holds one value, after the hash of its bytes.
#[derive(Debug, Clone)]
pub struct CacheFile {
    folder: PathBuf,
    name: String,
}

impl CacheFile {
    /// The file about `subject`, a file or folder of this machine. `topic` names the type of its value, and must
    /// change with that. `None` if the user has no cache folder, or one that would be sent along with `subject`.
    #[must_use]
    pub fn about(subject: &Path, topic: &str) -> Option<Self> {
        let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
        let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
        Self::within(cache.join("muster/uploads"), subject, topic)
    }

    pub(crate) fn within(folder: PathBuf, subject: &Path, topic: &str) -> Option<Self> {
        let subject = subject.canonicalize().ok()?;
        let existing = folder.ancestors().find_map(|dir| dir.canonicalize().ok())?;
        // After `sudo -E`, root would leave folders in a home that its user cannot write.
        let is_foreign = own_id() == 0 && existing.metadata().ok()?.uid() != 0;
        if is_foreign || existing.starts_with(&subject) {
            return None;
        }
        // Machines that share a home have their own numbers for devices.
        let host = muster_host::capacity::host_name();
        let key = [topic.as_bytes(), host.as_bytes(), subject.as_os_str().as_bytes()].join(&0);
        Some(Self { folder, name: BlobId::of(&key).to_string() })
    }

    #[must_use]
    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        let mut options = File::options();
        options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let mut file = options.open(self.folder.join(&self.name)).ok()?;
        let meta = file.metadata().ok()?;
        // Another user must not choose what this one submits.
        if !meta.is_file() || meta.uid() != own_id() || meta.mode() & 0o022 != 0 || meta.len() > BYTES_MAX {
            return None;
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).ok()?;
        let (hash, content) = bytes.split_first_chunk::<32>()?;
        if BlobId::of(content).0 != *hash {
            return None;
        }
        // Its time only orders the eviction.
        let _ = file.set_modified(SystemTime::now());
        postcard::from_bytes(content).ok()
    }

    /// Replaces the value at once. It needs no sync, because its hash shows what a power cut has done.
    pub fn write<T: Serialize>(&self, value: &T) {
        if let Err(error) = self.replace(value).and_then(|()| evict(&self.folder)) {
            tracing::debug!(folder = %self.folder.display(), %error, "cannot write to the cache folder");
        }
    }

    fn replace<T: Serialize>(&self, value: &T) -> io::Result<()> {
        let content = postcard::to_vec(value).map_err(|error| io::Error::other(error.to_string()))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.folder)?;
        file.write_all(&BlobId::of(&content).0)?;
        file.write_all(&content)?;
        file.persist(self.folder.join(&self.name))?;
        Ok(())
    }
}

fn own_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Removes the least recently used files beyond the limits. Other commands may do the same meanwhile.
fn evict(folder: &Path) -> io::Result<()> {
    let described = |entry: fs::DirEntry| {
        let meta = entry.metadata().ok()?;
        Some((meta.modified().ok()?, meta.len(), entry.path()))
    };
    let mut files: Vec<_> = folder.read_dir()?.flatten().filter_map(described).collect();
    files.sort_by_key(|(used, ..)| Reverse(*used));
    let mut total = 0;
    for (at, (_, bytes, path)) in files.into_iter().enumerate() {
        total += bytes;
        if at >= FILES_MAX || total > BYTES_MAX {
            let _ = fs::remove_file(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_dir::directory;
    use std::os::unix::fs::PermissionsExt;

    fn cache_file(top: &Path) -> CacheFile {
        CacheFile::within(top.join("cache"), &top.join("project"), "test").unwrap()
    }

    #[test]
    fn cache_file_is_private_and_unused_if_damaged_or_open_to_others() {
        let top = directory(&["project/a"]);
        let file = cache_file(top.path());
        let path = file.folder.join(&file.name);
        assert_eq!(file.read::<u32>(), None);
        file.write(&7_u32);
        assert_eq!(file.read::<u32>(), Some(7));
        assert_eq!([&file.folder, &path].map(|it| it.metadata().unwrap().mode() & 0o777), [0o700, 0o600]);
        let good = fs::read(&path).unwrap();
        for damaged in [Vec::new(), good[..32].to_vec(), [&good[..32], &[8_u8][..]].concat()] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(file.read::<u32>(), None);
        }
        file.write(&7_u32);
        fs::set_permissions(&path, PermissionsExt::from_mode(0o666)).unwrap();
        assert_eq!(file.read::<u32>(), None);
    }

    #[test]
    fn cache_file_is_optional() {
        let top = directory(&["project/a", "cache"]);
        let file = cache_file(top.path());
        file.write(&7_u32);
        assert_eq!(file.read::<u32>(), None, "a file is in the place of the folder");
        let project = top.path().join("project");
        assert!(CacheFile::within(project.join(".cache/muster"), &project, "test").is_none());
    }

    #[test]
    fn cache_folder_loses_its_least_recently_used_files() {
        let top = directory(&["project/a", "cache/recent"]);
        let old = File::create(top.path().join("cache/old")).unwrap();
        old.set_len(BYTES_MAX).unwrap();
        old.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        cache_file(top.path()).write(&7_u32);
        assert_eq!(["old", "recent"].map(|name| top.path().join("cache").join(name).exists()), [false, true]);
    }
}
