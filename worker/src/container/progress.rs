//! The progress of pulls. Engines print no sizes without a terminal, so the progress is the number of bytes
//! that the process of the pull has written: the layers as it downloads them, and again as it unpacks them.
//!
//! Out of scope: docker, whose service does the work.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use muster_blobs::Store;

/// Interval between two reports.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// The running pulls, by the name of the image in the job.
#[derive(Debug, Default)]
pub(super) struct Pulls(Mutex<BTreeMap<String, Weak<AtomicU32>>>);

impl Pulls {
    /// The place for the process ID of a pull. The pull counts as running until the result is dropped.
    pub(super) fn begin(&self, image: &str) -> Arc<AtomicU32> {
        let pid = Arc::new(AtomicU32::new(0));
        let mut all = self.0.lock();
        all.retain(|_, pull| pull.strong_count() > 0);
        all.insert(image.to_owned(), Arc::downgrade(&pid));
        pid
    }

    /// The process of the pull. `None` if none runs.
    pub(super) fn pid(&self, image: &str) -> Option<u32> {
        let pid = self.0.lock().get(image)?.upgrade()?.load(Ordering::Relaxed);
        (pid != 0).then_some(pid)
    }

    /// Bytes that the pull has written. `None` if no pull runs.
    pub(super) fn written(&self, image: &str) -> Option<u64> {
        let pid = self.pid(image)?;
        let text = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok())
    }

    /// Writes the progress to `key` until the future is dropped.
    pub(super) async fn report(&self, image: &str, store: &Store, key: &str) -> Infallible {
        let mut reported = 0;
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            // Less is only messages, as with docker. After an error, the next round tries again.
            if let Some(bytes) = self.written(image).filter(|bytes| *bytes >= 1 << 20 && *bytes != reported)
                && store.put_at(key, Bytes::from(bytes.to_string())).await.is_ok()
            {
                reported = bytes;
            }
        }
    }
}
