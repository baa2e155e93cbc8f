//! The disk space that no task has reserved. What a worker prepares or keeps has to fit into it. Out of scope: who
//! measures the tasks, and which files give way.

use crate::capacity::free_disk;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// What a preparation leaves to tasks without a reservation. A download writes less than this between two looks.
const MARGIN: u64 = 2 << 30;

/// The unreserved space on the disk of a worker. Clones share their state. The default has no space.
#[derive(Debug, Clone, Default)]
pub struct SpareDisk(Arc<DiskBooks>);

#[derive(Debug, Default)]
struct DiskBooks {
    dir: PathBuf,
    /// The bytes that tasks have reserved, and not yet written.
    reserved: AtomicU64,
    /// The whole size of the downloads that are under way.
    claimed: AtomicU64,
}

/// Why the worker downloads files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DownloadPurpose {
    /// An attempt that is starting needs them.
    Start,
    /// An attempt may need them.
    Preparation,
}

/// The space of a download. Other downloads cannot count on it until this is dropped.
#[derive(Debug)]
pub struct DiskClaim {
    disk: SpareDisk,
    bytes: u64,
}

impl SpareDisk {
    /// The disk of `dir`, without reservations.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self(Arc::new(DiskBooks { dir: dir.to_owned(), ..DiskBooks::default() }))
    }

    /// Sets the bytes that tasks have reserved, and not yet written.
    pub fn set_reserved(&self, bytes: u64) {
        self.0.reserved.store(bytes, Relaxed);
    }

    /// Whether tasks have reserved bytes that they have not yet written.
    #[must_use]
    pub fn has_reservations(&self) -> bool {
        self.0.reserved.load(Relaxed) > 0
    }

    /// The free bytes that no task has reserved. For a preparation, a small disk also keeps a tenth free.
    #[must_use]
    pub fn bytes(&self, purpose: DownloadPurpose) -> u64 {
        let Ok(disk) = rustix::fs::statvfs(&self.0.dir) else { return 0 };
        let margin = match purpose {
            DownloadPurpose::Start => 0,
            DownloadPurpose::Preparation => MARGIN.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10),
        };
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        free.saturating_sub(margin).saturating_sub(self.0.reserved.load(Relaxed))
    }

    /// Takes the space for a download of this size.
    ///
    /// # Errors
    /// The number of bytes that it lacks.
    pub fn claim(&self, bytes: u64, purpose: DownloadPurpose) -> Result<DiskClaim, u64> {
        let spare = self.bytes(purpose);
        let add = |claimed: u64| (bytes <= spare.saturating_sub(claimed)).then(|| claimed + bytes);
        match self.0.claimed.try_update(Relaxed, Relaxed, add) {
            Ok(_) => Ok(DiskClaim { disk: self.clone(), bytes }),
            Err(claimed) => Err(claimed.saturating_add(bytes) - spare),
        }
    }

    /// The bytes that tasks have reserved, and that the disk does not have.
    #[must_use]
    pub fn shortfall(&self) -> u64 {
        match self.0.reserved.load(Relaxed) {
            0 => 0,
            reserved => reserved.saturating_sub(free_disk(&self.0.dir)),
        }
    }

    /// At least the shortfall that there will be after the downloads that are under way.
    #[must_use]
    pub fn shortfall_after_downloads(&self) -> u64 {
        let promised = self.0.reserved.load(Relaxed).saturating_add(self.0.claimed.load(Relaxed));
        promised.saturating_sub(free_disk(&self.0.dir))
    }
}

impl Drop for DiskClaim {
    fn drop(&mut self) {
        self.disk.0.claimed.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::DownloadPurpose::Start;
    use super::*;

    #[test]
    fn spare_disk_is_without_reservations_and_other_downloads() {
        let dir = tempfile::tempdir().unwrap();
        let disk = SpareDisk::of(dir.path());
        // Other tests write to the same disk, so each step has a wide tolerance.
        let tenth = free_disk(dir.path()) / 10;
        disk.set_reserved(5 * tenth);
        assert!(disk.claim(7 * tenth, Start).is_err());
        let first = disk.claim(3 * tenth, Start).unwrap();
        assert!(disk.claim(4 * tenth, Start).is_err());
        disk.set_reserved(9 * tenth);
        assert!(disk.shortfall() == 0 && disk.shortfall_after_downloads() > 0);
        drop(first);
        assert_eq!(disk.shortfall_after_downloads(), 0);
        disk.set_reserved(12 * tenth);
        assert!(disk.shortfall() > 0 && disk.claim(1, Start).is_err());
    }
}
