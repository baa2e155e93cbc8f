//! A directory as an object store. Writes are durable before they are acknowledged, and the
//! directory is never created again after its disk has disappeared. [`crate::marker`] has the rules
//! by which it is recognised.

use crate::StoreError;
use crate::copy::{CopyError, copy_out};
use crate::digest::{Digest, Digests};
use crate::limits::REUSE_AGE_MAX;
use crate::marker::{self, MARKER, Marker};
use crate::parallel::fetch_file;
use crate::private;
use crate::staged::{Staged, write_all};
use crate::stoppable;
use crate::target::Target;
use bytes::Bytes;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

pub(crate) struct Local {
    root: PathBuf,
    /// Opened when the directory is used for the first time. It may be missing at the start.
    files: OnceLock<Files>,
}

/// The directory as the client of object stores sees it.
struct Files {
    durable: LocalFileSystem,
    /// The same directory, but writes do not wait for the disk.
    soon: LocalFileSystem,
    /// Its path without links, as these two have it.
    root: PathBuf,
}

impl Local {
    /// The directory `root`, which may be missing. Does not access the disk.
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), files: OnceLock::new() }
    }

    /// Creates the directory if it is missing.
    pub(crate) fn create(&self) -> Result<(), StoreError> {
        let unusable = |source| StoreError::Unusable { path: self.root.clone(), source };
        private::create(&self.root).map_err(unusable)?;
        let files = Files::open(&self.root).map_err(unusable)?;
        self.files.get_or_init(|| files);
        Ok(())
    }

    pub(crate) fn objects(&self, key: &str) -> Result<&dyn ObjectStore, StoreError> {
        Ok(&self.files(key)?.durable)
    }

    pub(crate) fn soon(&self, key: &str) -> Result<&dyn ObjectStore, StoreError> {
        Ok(&self.files(key)?.soon)
    }

    fn files(&self, key: &str) -> Result<&Files, StoreError> {
        if let Some(files) = self.files.get() {
            return Ok(files);
        }
        exists(&self.root, key)?;
        let files = Files::open(&self.root).map_err(|error| away(&self.root, key, &error))?;
        Ok(self.files.get_or_init(|| files))
    }

    fn place(&self, path: &Key, key: &str) -> Result<PathBuf, StoreError> {
        let (files, text): (_, &str) = (self.files(key)?, path.as_ref());
        // The client converts through a URL, which takes as long as a look at the file.
        if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'/' | b'-')) {
            return Ok(files.root.join(text));
        }
        let place = files.durable.path_to_filesystem(path);
        place.map_err(|error| StoreError::of(key, &error))
    }

    /// Reads the marker. `key` is named in errors, among them that the directory is missing.
    pub(crate) async fn marker(&self, key: &str) -> Result<Marker, StoreError> {
        let (root, key) = (self.root.clone(), key.to_owned());
        blocking(move |_| match std::fs::read(root.join(MARKER)) {
            Ok(bytes) => Ok(Marker::parse(&bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                exists(&root, &key).map(|()| Marker::Missing)
            }
            Err(error) => Err(away(&root, &key, &error)),
        })
        .await
    }

    /// The inode of an object and its last change, which no copy can keep. `None` if there is no such object.
    pub(crate) async fn inode_of(&self, path: &Key, key: &str) -> Result<Option<String>, StoreError> {
        use std::os::unix::fs::MetadataExt;
        let place = self.place(path, key)?;
        let key = key.to_owned();
        blocking(move |_| match std::fs::metadata(place) {
            Ok(found) => Ok(Some(format!("{} {}.{:09}", found.ino(), found.ctime(), found.ctime_nsec()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::of_disk(&key, &error)),
        })
        .await
    }

    /// Writes the marker of this cluster.
    pub(crate) async fn mark(&self, cluster: &str) -> Result<(), StoreError> {
        let (place, text) = (self.root.join(MARKER), marker::text(cluster));
        blocking(move |_| marker::write(&place, &text).map_err(|error| StoreError::of_disk(MARKER, &error)))
            .await
    }

    /// The age of each object that a writer can use. An old one gets the current time. That fails if it was just
    /// deleted, or belongs to another user. `key` is named in errors.
    pub(crate) async fn reuse(
        &self,
        paths: Vec<Key>,
        key: &str,
    ) -> Result<Vec<Option<Duration>>, StoreError> {
        let places = paths.iter().map(|path| self.place(path, key)).collect::<Result<Vec<_>, _>>()?;
        let reuse = |place: PathBuf| -> io::Result<Option<Duration>> {
            let found = match std::fs::metadata(&place) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                found => found?,
            };
            // A time in the future is one of a clock that is ahead.
            let age = found.modified()?.elapsed().unwrap_or_default();
            let is_old = age >= REUSE_AGE_MAX;
            let renew = || File::open(&place)?.set_modified(SystemTime::now());
            let is_usable = found.is_file() && found.len() > 0 && (!is_old || renew().is_ok());
            Ok(is_usable.then_some(if is_old { Duration::ZERO } else { age }))
        };
        let key = key.to_owned();
        blocking(move |_| {
            let found: io::Result<_> = places.into_iter().map(reuse).collect();
            found.map_err(|error| StoreError::of_disk(&key, &error))
        })
        .await
    }

    /// Removes the remaining files of a folder whose objects are deleted: uploads that a crashed
    /// machine left incomplete.
    pub(crate) async fn remove_folder(&self, path: &Key, key: &str) -> Result<(), StoreError> {
        let folder = self.place(path, key)?;
        let key = key.to_owned();
        blocking(move |_| match std::fs::remove_dir_all(folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StoreError::of_disk(&key, &error)),
            _ => Ok(()),
        })
        .await
    }

    /// Writes an object of exactly `size` bytes, which `copy` puts into a new file until it is stopped.
    pub(crate) async fn put_with(
        &self,
        path: &Key,
        key: &str,
        size: u64,
        copy: impl FnOnce(&File, &AtomicBool) -> Result<Digests, CopyError> + Send + 'static,
    ) -> Result<Digests, StoreError> {
        let place = self.place(path, key)?;
        let key = key.to_owned();
        blocking(move |stop| {
            let staged = Staged::beside(&place).map_err(|error| StoreError::of_disk(&key, &error))?;
            let copied = copy(&staged.file, stop);
            let digest = copied.map_err(|error| match error {
                CopyError::Read(error) => StoreError::of_source(&key, error),
                CopyError::Write(error) => StoreError::of_disk(&key, &error),
                CopyError::Length => StoreError::Changed { key: key.clone(), bytes: size },
                CopyError::Stopped => stopped(&key),
            })?;
            staged.publish(&place).map_err(|error| StoreError::of_disk(&key, &error))?;
            Ok(digest)
        })
        .await
    }

    /// Writes several objects, which are durable together. `key` is named in errors.
    pub(crate) async fn put_all(&self, objects: Vec<(Key, Bytes)>, key: &str) -> Result<(), StoreError> {
        let place = |(path, bytes): (Key, Bytes)| Ok((self.place(&path, key)?, bytes));
        let files = objects.into_iter().map(place).collect::<Result<Vec<_>, StoreError>>()?;
        let key = key.to_owned();
        blocking(move |stop| {
            let syncs = write_all(&files, stop).map_err(|error| StoreError::of_disk(&key, &error))?;
            tracing::debug!(files = files.len(), syncs, "stored a batch");
            Ok(())
        })
        .await
    }

    pub(crate) async fn get_file(
        &self,
        path: &Key,
        key: &str,
        to: &Path,
        (size, digest): (u64, Digest),
    ) -> Result<(), StoreError> {
        let place = self.place(path, key)?;
        let (name, to) = (key.to_owned(), to.to_owned());
        blocking(move |stop| {
            let key = &name;
            let of_disk = |error| StoreError::of_disk(key, &error);
            let mut file = File::open(place).map_err(of_disk)?;
            let found = file.metadata().map_err(of_disk)?.len();
            if found != size {
                return Err(StoreError::damaged(key, format!("it has {found} bytes, not {size}")));
            }
            let target = Target::beside(&to)?;
            let copied = match digest {
                Digest::Blake3(_) => fetch_file(&file, &target.file, size, stop).map(Digest::Blake3),
                Digest::Sha256(_) => copy_out(&mut file, &mut &target.file, size, stop).map(Digest::Sha256),
            };
            let copied = copied.map_err(|error| match error {
                CopyError::Read(error) => of_disk(error),
                CopyError::Write(error) => StoreError::local("write", &to)(error),
                CopyError::Length => StoreError::damaged(key, "it changed while it was read"),
                CopyError::Stopped => stopped(key),
            })?;
            digest.check(copied, key)?;
            target.keep_as(&to)
        })
        .await
    }
}

impl Files {
    fn open(root: &Path) -> io::Result<Self> {
        let root = root.canonicalize().map_err(io::Error::other)?;
        let soon = LocalFileSystem::new_with_prefix(&root).map_err(io::Error::other)?;
        Ok(Self { durable: soon.clone().with_fsync(true).with_automatic_cleanup(true), soon, root })
    }
}

/// Checks that the directory exists. `key` is named in the error.
fn exists(root: &Path, key: &str) -> Result<(), StoreError> {
    let is_dir = |meta: std::fs::Metadata| {
        if meta.is_dir() { Ok(()) } else { Err(io::ErrorKind::NotADirectory.into()) }
    };
    std::fs::metadata(root).and_then(is_dir).map_err(|error| away(root, key, &error))
}

/// Converts an error of the directory itself.
fn away(root: &Path, key: &str, error: &io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::NotFound => StoreError::Unmounted { key: key.to_owned(), marker: root.join(MARKER) },
        _ => StoreError::unreachable(key, format!("{}: {error}", root.display())),
    }
}

fn stopped(key: &str) -> StoreError {
    StoreError::unreachable(key, "the caller no longer waits for the result")
}

/// Runs `work` on a blocking thread, and sets the stop flag when the caller drops the future.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match stoppable::blocking(move || work(&stoppable::flag())).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(stopped("a file")),
    }
}
