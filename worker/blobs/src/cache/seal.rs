//! Notices damage to cached files without reading them at each start. After their download or their hashes, the
//! files get a seal: a digest of their sizes and times. Without a seal that holds, they are hashed again.
//!
//! - Sealed files have a modification time in the past. A write therefore changes it even within one tick of the file
//!   system's clock, and no time is compared with a clock. The ctime shows a program that sets it back later.
//! - A seal holds only in its own boot. A power cut can destroy what was not synced, and a sync would delay starts.
//! - A seal expires, because a fault of the disk changes no time.
//!
//! All functions block.

use super::parallel::in_parallel;
use crate::times;
use muster_host::clock::boot_ms;
use muster_model::artifacts::blob::BlobId;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const NAME: &str = "seal";
/// The modification time of the file of an entry, in seconds since 1970. It is even, so each file system can store it.
const SEALED_TIME: i64 = 1_000_000_000;
const VALID_MS: u64 = 7 * 24 * 3_600_000;

/// The files of a layer or of an entry of the cache.
#[derive(Debug)]
pub(super) struct SealedFiles {
    seal: PathBuf,
    files: Vec<PathBuf>,
    /// The time that a seal gives them. `None` if they keep their own.
    time: Option<i64>,
}

impl SealedFiles {
    /// The entries of the layer of the tree with the directory `top`.
    pub fn of_layer(top: &Path, files: Vec<PathBuf>) -> Self {
        Self { seal: top.join(NAME), files, time: None }
    }

    /// The only file of the entry with the directory `top`.
    pub fn of_file(top: &Path, path: PathBuf) -> Self {
        Self { seal: top.join(NAME), files: vec![path], time: Some(SEALED_TIME) }
    }

    /// Whether the files are as they were when they were last verified.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed_at(boot_ms())
    }

    fn is_sealed_at(&self, now_ms: u64) -> bool {
        let Ok(seal) = fs::read_to_string(&self.seal) else { return false };
        let Some((sealed_ms, stamps)) = seal.split_once(' ') else { return false };
        let age_ms = sealed_ms.parse().ok().and_then(|sealed_ms: u64| now_ms.checked_sub(sealed_ms));
        age_ms.is_some_and(|age_ms| age_ms < VALID_MS) && self.stamps().as_deref() == Some(stamps)
    }

    /// Seals the files if `has_content` confirms them. Returns whether they are intact.
    pub fn seal_if(&self, has_content: impl FnOnce() -> bool) -> bool {
        // The new times could make the old seal fit again.
        if let Err(error) = fs::remove_file(&self.seal)
            && error.kind() != io::ErrorKind::NotFound
        {
            return false;
        }
        if let Some(time) = self.time {
            self.files.iter().for_each(|file| times::set(file, (time, 0)));
        }
        // The stamps are older than the check, so a write during the check breaks the seal.
        let stamps = self.stamps();
        if !has_content() {
            return false;
        }
        if let Some(stamps) = stamps {
            // Without a seal, the next use hashes the files again.
            let _ = fs::write(&self.seal, format!("{} {stamps}", boot_ms()));
        }
        true
    }

    /// The boot, and the digest of all stamps. `None` if a file is missing.
    fn stamps(&self) -> Option<String> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let stamp = |found: fs::Metadata| {
            [found.len().cast_signed(), found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()]
                .map(i64::to_le_bytes)
        };
        let stamps = in_parallel(&self.files, |file| file.symlink_metadata().map(stamp)).ok()?;
        Some(format!("{} {}", boot.trim(), BlobId::of(stamps.as_flattened().as_flattened())))
    }
}

/// Makes the next use of the tree in `top` hash its files.
pub(super) fn doubt(top: &Path) {
    // The tree may have no seal.
    let _ = fs::remove_file(top.join(NAME));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(top: &Path) -> SealedFiles {
        fs::write(top.join("a"), "right").unwrap();
        let files = SealedFiles::of_file(top, top.join("a"));
        assert!(files.seal_if(|| true) && files.is_sealed());
        files
    }

    #[test]
    fn seal_holds_only_in_its_boot_and_for_a_week() {
        let top = tempfile::tempdir().unwrap();
        let files = sealed(top.path());
        assert!(!files.is_sealed_at(boot_ms() + VALID_MS));
        let seal = fs::read_to_string(&files.seal).unwrap();
        fs::write(&files.seal, seal.replace(seal.split(' ').nth(1).unwrap(), "earlier-boot")).unwrap();
        assert!(!files.is_sealed());
    }

    #[test]
    fn seal_breaks_at_a_write_also_if_the_time_is_set_back() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("a");
        let files = sealed(top.path());
        let changed = || path.metadata().map(|it| (it.ctime(), it.ctime_nsec())).unwrap();
        let before = changed();
        fs::write(&path, "wrong").unwrap();
        assert!(!files.is_sealed());
        // The clock of a file system has ticks.
        while changed() == before {
            fs::write(&path, "wrong").unwrap();
        }
        times::set(&path, (SEALED_TIME, 0));
        assert!(!files.is_sealed());
        assert!(!files.seal_if(|| false) && !files.is_sealed());
    }
}
