//! When the verification of a download still counts. A second pass over its bytes would delay the start for which
//! the file was fetched ahead.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

/// A fault of the disk changes no time. An attempt may wait as long between its own download and its start.
const VALID_FOR: Duration = Duration::from_secs(300);
/// A smaller file is hashed again in a few milliseconds.
const BYTES_MIN: u64 = 8 << 20;

/// A file as it was when its download had verified it.
#[derive(Debug)]
pub(super) struct Verification {
    pub file: Metadata,
    pub at: Instant,
}

impl Verification {
    /// Each write changes the ctime, which no program can set back.
    pub fn holds_for(&self, found: &Metadata, now: Instant) -> bool {
        let stamp = |it: &Metadata| (it.ino(), it.len(), it.ctime(), it.ctime_nsec());
        found.len() >= BYTES_MIN && now < self.at + VALID_FOR && stamp(found) == stamp(&self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn stash_verifies_again_after_a_write_or_a_long_wait() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(BYTES_MIN).unwrap();
        let found = || file.metadata().unwrap();
        let known = Verification { file: found(), at: Instant::now() };
        assert!(known.holds_for(&found(), known.at));
        assert!(!known.holds_for(&found(), known.at + VALID_FOR));
        // The clock of a file system has ticks.
        while found().modified().unwrap() == known.file.modified().unwrap() {
            file.write_all_at(b"x", 7).unwrap();
        }
        file.set_modified(known.file.modified().unwrap()).unwrap();
        assert!(!known.holds_for(&found(), known.at));
    }
}
