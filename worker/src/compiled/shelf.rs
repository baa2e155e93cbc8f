//! `compiled/`: the caches of attempts that have ended. Each is moved into one attempt at a time.

use super::places::CachePlaces;
use super::repair::remove_unfinished;
use muster_host::clock::wall_ms;
use muster_model::ids::IndexRef;
use parking_lot::Mutex;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use walkdir::WalkDir;

/// The name of the directory in the worker's data directory. Only the worker's user can enter it.
pub const DIRECTORY: &str = "compiled";
const KEPT_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Each start looks through the caches, so their number is limited too.
const CACHES_MAX: usize = 1_024;

/// The default has no directory, and keeps nothing.
#[derive(Debug, Default)]
pub struct CompiledShelf {
    dir: Option<PathBuf>,
    bytes_max: u64,
    /// The oldest first.
    caches: Mutex<Vec<ShelvedCache>>,
}

/// The kernels of an attempt whose processes have ended.
#[derive(Debug)]
pub(crate) struct LeftKernels {
    pub token: u64,
    pub at: IndexRef,
    pub has_succeeded: bool,
    pub places: CachePlaces,
    /// The output directory of the attempt, which belongs to its user.
    pub out: PathBuf,
}

/// Which other attempts may get the kernels of an index that has succeeded, and needs them no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    WithinTask,
    /// Without isolation, all jobs would also share the default caches in `/tmp` and the home directory.
    AmongJobs,
}

/// Why kernels are not kept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("they need {} MiB, and the worker keeps {} MiB, a quarter of `worker.cache`", .bytes >> 20, .max >> 20)]
    TooLarge { bytes: u64, max: u64 },
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// A directory on the shelf. What it still has is removed with this value.
#[derive(Debug)]
pub(crate) struct ShelvedCache {
    at: IndexRef,
    has_succeeded: bool,
    owner: u32,
    since: Instant,
    dir: PathBuf,
    pub bytes: u64,
}

impl CompiledShelf {
    /// Removes what an earlier agent has left: compilers do not sync their files, so a reboot may have cut them.
    #[must_use]
    pub fn open(data_dir: &Path, bytes_max: u64) -> Self {
        let dir = data_dir.join(DIRECTORY);
        for entry in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            remove_later(entry.path());
        }
        Self { dir: Some(dir), bytes_max, caches: Mutex::default() }
    }

    /// Takes over the kernels of an attempt. The oldest ones make room for them. Blocks.
    pub(crate) fn keep(&self, left: &LeftKernels, now: Instant) -> Result<(), Refusal> {
        let Some(shelf) = &self.dir else { return Ok(()) };
        let owner = left.places.dir.symlink_metadata()?.uid();
        // A cache of an earlier agent may still be in its removal.
        let dir = shelf.join(format!("{}-{}", left.token, wall_ms()));
        std::fs::create_dir(&dir)?;
        let mut cache =
            ShelvedCache { at: left.at, has_succeeded: left.has_succeeded, owner, since: now, bytes: 0, dir };
        for part in left.places.parts() {
            muster_isolation::with_rights_of(&left.out, || remove_unfinished(&part))?;
            cache.add(&part)?;
        }
        cache.bytes = disk_space(&cache.dir);
        if cache.bytes > self.bytes_max {
            return Err(Refusal::TooLarge { bytes: cache.bytes, max: self.bytes_max });
        }
        let mut caches = self.caches.lock();
        caches.push(cache);
        while caches.len() > CACHES_MAX || caches.iter().map(|it| it.bytes).sum::<u64>() > self.bytes_max {
            // An index that may run again needs its kernels more.
            let next = caches.iter().position(|it| it.has_succeeded).unwrap_or(0);
            caches.remove(next);
        }
        Ok(())
    }

    /// Takes the best cache for an attempt of `at` that runs as the user `owner`.
    pub(crate) fn take(
        &self,
        at: IndexRef,
        sharing: Sharing,
        owner: impl Fn() -> u32,
    ) -> Option<ShelvedCache> {
        let mut caches = self.caches.lock();
        let fitting = caches.iter().enumerate().filter_map(|(place, it)| Some((it.fit(at, sharing)?, place)));
        let (_, place) = fitting.filter(|(_, place)| caches[*place].owner == owner()).max()?;
        Some(caches.remove(place))
    }

    /// Removes the caches that are too old, and then the oldest ones until `lacking` bytes are free. Returns the
    /// bytes that it has freed.
    pub(crate) fn tidy(&self, lacking: u64, now: Instant) -> u64 {
        let mut freed = 0;
        self.caches.lock().retain(|cache| {
            let stays = freed >= lacking && now.duration_since(cache.since) < KEPT_FOR;
            if !stays {
                freed += cache.bytes;
            }
            stays
        });
        freed
    }
}

/// How well a cache suits an attempt, the worst first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    OtherTask,
    OtherIndex,
    OwnIndex,
}

impl ShelvedCache {
    /// `None` if an attempt of `at` must not get it.
    fn fit(&self, at: IndexRef, sharing: Sharing) -> Option<Fit> {
        if self.at == at {
            return Some(Fit::OwnIndex);
        }
        if !self.has_succeeded {
            return None;
        }
        if self.at.job == at.job && self.at.task == at.task {
            return Some(Fit::OtherIndex);
        }
        (sharing == Sharing::AmongJobs).then_some(Fit::OtherTask)
    }

    fn add(&self, part: &Path) -> io::Result<()> {
        let to = self.dir.join(part.file_name().unwrap_or_default());
        muster_host::views::rename(part, &to)?;
        // Only now can the task no longer replace it by a link.
        if to.symlink_metadata()?.is_dir() { Ok(()) } else { std::fs::remove_file(&to) }
    }

    /// Moves the kernels into an attempt.
    pub(crate) fn move_to(self, places: &CachePlaces) -> io::Result<()> {
        for part in std::fs::read_dir(&self.dir)? {
            let part = part?;
            if let Some(to) = places.of_part(&part.file_name()) {
                muster_host::views::rename(&part.path(), &to)?;
            }
        }
        Ok(())
    }
}

impl Drop for ShelvedCache {
    fn drop(&mut self) {
        remove_later(std::mem::take(&mut self.dir));
    }
}

fn disk_space(dir: &Path) -> u64 {
    let entries = WalkDir::new(dir).into_iter().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|found| found.blocks() * 512).sum()
}

/// A cache has thousands of files.
fn remove_later(dir: PathBuf) {
    let remove = move || {
        if let Err(error) = std::fs::remove_dir_all(&dir) {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove compiled kernels");
        }
    };
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(remove)),
        Err(_) => remove(),
    }
}

#[cfg(test)]
#[path = "shelf_test.rs"]
mod tests;
