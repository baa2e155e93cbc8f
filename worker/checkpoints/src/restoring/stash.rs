//! `stash/`: the files that this worker keeps for the next attempt of an index. No other index can get them, and
//! each one is verified when it is used. Unlike the copies of local checkpoints, they can be dropped at any time.

use super::verified::Verification;
use crate::fetch::{WantedFile, copy_content};
use crate::known::has_digest;
use muster_host::clock::wall_ms;
use muster_host::spare_disk::SpareDisk;
use muster_host::views;
use muster_model::artifacts::tree::times::Modified;
use muster_model::ids::IndexRef;
use muster_proto::tasks::blocking;
use muster_store::Digest;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A smaller file is copied into a view faster than it is moved there.
const COPIED_INTO_VIEW: u64 = 1 << 20;
/// The name of the directory in the worker's data directory. Only the worker's user can enter it.
pub const DIRECTORY: &str = "stash";

/// Where the files of restored checkpoints came from.
#[derive(Debug, Default)]
pub struct RestoredBytes {
    pub downloaded: AtomicU64,
    pub reused: AtomicU64,
}

/// The files of all indices. The default has no directory, and keeps nothing.
#[derive(Debug, Default)]
pub struct Stash {
    root: Option<PathBuf>,
    pub(super) disk: SpareDisk,
    pub(super) indices: Mutex<BTreeMap<IndexRef, Arc<IndexStash>>>,
    pub(super) holds: Mutex<Vec<Weak<IndexRef>>>,
    pub(super) added: Notify,
    next: AtomicU64,
}

/// The files of one index. They are removed with the last reference.
#[derive(Debug)]
pub(crate) struct IndexStash {
    pub(super) dir: PathBuf,
    pub(super) left: Mutex<HashMap<FileVersion, Vec<LeftFile>>>,
    /// A download has the lock of its file, so an attempt waits for it.
    fetched: Mutex<HashMap<Digest, Arc<tokio::sync::Mutex<FetchState>>>>,
    /// The size of all files, also of those that are on their way.
    pub bytes: AtomicU64,
    /// When it last had a hold or got files.
    pub(super) wanted_at: Mutex<Instant>,
    /// Ends the downloads.
    pub(super) closed: CancellationToken,
}

/// Selects the left files that may be a file of a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FileVersion {
    pub size: u64,
    pub modified: Modified,
}

/// A file that an attempt has left.
#[derive(Debug, Clone)]
pub(super) struct LeftFile {
    /// Its path in the directory of that attempt.
    pub origin: PathBuf,
    pub place: PathBuf,
}

#[derive(Debug, Default)]
pub(super) enum FetchState {
    #[default]
    Absent,
    Present(Box<Verification>),
    /// An attempt has taken the file, or gets it by itself.
    Claimed,
}

impl Stash {
    /// Removes what an earlier agent has left, because only its memory knew the files.
    #[must_use]
    pub fn open(data_dir: &Path, disk: SpareDisk) -> Self {
        let root = data_dir.join(DIRECTORY);
        for entry in std::fs::read_dir(&root).into_iter().flatten().flatten() {
            remove_later(entry.path());
        }
        Self { root: Some(root), disk, ..Self::default() }
    }

    pub(crate) fn get(&self, at: IndexRef) -> Option<Arc<IndexStash>> {
        self.indices.lock().get(&at).cloned()
    }

    pub(super) fn get_or_create(&self, at: IndexRef) -> io::Result<Arc<IndexStash>> {
        let root = self.root.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let mut indices = self.indices.lock();
        if let Some(stash) = indices.get(&at) {
            *stash.wanted_at.lock() = Instant::now();
            return Ok(stash.clone());
        }
        // An earlier directory of the index may still be in its removal.
        let dir = root.join(format!("{}-{}-{}", at.job.0, wall_ms(), self.next.fetch_add(1, Relaxed)));
        std::fs::create_dir(&dir)?;
        let stash = Arc::new(IndexStash {
            dir,
            left: Mutex::default(),
            fetched: Mutex::default(),
            bytes: AtomicU64::new(0),
            wanted_at: Mutex::new(Instant::now()),
            closed: CancellationToken::new(),
        });
        indices.insert(at, stash.clone());
        self.added.notify_one();
        Ok(stash)
    }

    /// Frees the files of an index. An attempt that is taking them can finish.
    pub(crate) fn close(&self, at: IndexRef) {
        if let Some(stash) = self.indices.lock().remove(&at) {
            stash.closed.cancel();
        }
    }
}

impl IndexStash {
    pub(super) fn fetch_state(&self, digest: Digest) -> Arc<tokio::sync::Mutex<FetchState>> {
        self.fetched.lock().entry(digest).or_default().clone()
    }

    pub(super) fn place_of(&self, digest: Digest) -> PathBuf {
        self.dir.join(digest.to_string())
    }

    /// The left file that has the name, the size and the time of `wanted`.
    pub(super) fn left_like(&self, wanted: &WantedFile<'_>) -> Option<LeftFile> {
        let version = FileVersion { size: wanted.row.size, modified: wanted.modified? };
        let left = self.left.lock();
        let alike = left.get(&version)?.iter().rev().filter(|file| file.origin.ends_with(&wanted.row.path));
        // `out/a/model` also ends with `model`.
        alike.min_by_key(|file| file.origin.components().count()).cloned()
    }

    /// Moves the file to `to`, if the stash has it intact. Waits for its download.
    pub async fn take(&self, wanted: &WantedFile<'_>, to: &Path) -> bool {
        let digest = wanted.row.digest();
        let size = wanted.row.size;
        let state = self.fetch_state(digest);
        let before = std::mem::replace(&mut *state.lock().await, FetchState::Claimed);
        let from = match self.left_like(wanted) {
            _ if matches!(before, FetchState::Present(_)) => self.place_of(digest),
            Some(left) => left.place,
            None => return false,
        };
        let to = to.to_owned();
        let taken = blocking(move || {
            let is_verified = match before {
                FetchState::Present(known) => known.holds_for(&from.symlink_metadata()?, Instant::now()),
                FetchState::Absent | FetchState::Claimed => false,
            };
            let moved = move_file(&from, &to);
            let is_intact =
                moved.and_then(|()| Ok(is_verified || has_digest(&File::open(&to)?, size, digest)?));
            if !matches!(is_intact, Ok(true)) {
                // The download reports what is wrong with the place.
                let _ = std::fs::remove_file(&to);
            }
            is_intact
        });
        match taken.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(true) => return true,
            Ok(false) => tracing::warn!(
                file = wanted.row.path,
                "the local copy of a checkpoint's file is damaged or changed; downloading it"
            ),
            Err(error) => tracing::debug!(%error, "cannot use the local copy of a checkpoint's file"),
        }
        false
    }

    /// Removes all other files. Returns the size of those that it lacks.
    pub async fn retain(&self, wanted: &[WantedFile<'_>]) -> u64 {
        let digests: HashSet<Digest> = wanted.iter().map(|file| file.row.digest()).collect();
        let places: HashSet<PathBuf> =
            wanted.iter().filter_map(|file| Some(self.left_like(file)?.place)).collect();
        let mut useless = Vec::new();
        self.left.lock().retain(|_, files| {
            useless.extend(files.extract_if(.., |file| !places.contains(&file.place)).map(|file| file.place));
            !files.is_empty()
        });
        self.fetched.lock().retain(|digest, _| {
            useless.extend((!digests.contains(digest)).then(|| self.place_of(*digest)));
            digests.contains(digest)
        });
        // What stays by an error is removed with the directory.
        let _ = blocking(move || useless.into_iter().for_each(|file| drop(std::fs::remove_file(file)))).await;
        let mut lacking = 0;
        for file in wanted {
            let state = self.fetch_state(file.row.digest());
            let is_present = state.try_lock().is_ok_and(|state| matches!(*state, FetchState::Present(_)));
            if !is_present && self.left_like(file).is_none() {
                lacking += file.row.size;
            }
        }
        lacking
    }
}

impl Drop for IndexStash {
    fn drop(&mut self) {
        remove_later(std::mem::take(&mut self.dir));
    }
}

/// Renames a file. One that keeps another name is copied, because the attempt will own and change it. So is one
/// for an attempt with a file system of its own. Blocks.
fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    if !found.is_file() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    // A worker without root cannot restore the mode of a file that a container's user owns.
    let can_set_mode =
        || std::fs::set_permissions(from, Permissions::from_mode(found.mode() & 0o777)).is_ok();
    let rename =
        || if found.len() < COPIED_INTO_VIEW { std::fs::rename(from, to) } else { views::rename(from, to) };
    if found.nlink() == 1 && can_set_mode() && rename().is_ok() {
        return Ok(());
    }
    copy_content(from, to)?;
    std::fs::remove_file(from)
}

/// Large files take seconds to remove.
fn remove_later(dir: PathBuf) {
    let remove = move || {
        // A cancelled download may just have created its file.
        if let Err(error) = std::fs::remove_dir_all(&dir).or_else(|_| std::fs::remove_dir_all(&dir)) {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove the local copies of a checkpoint");
        }
    };
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(remove)),
        Err(_) => remove(),
    }
}
