//! The record of the images that a worker has pulled itself, and the decision which of them to remove. An
//! image that is not in the record is never removed.
//!
//! Out of scope: the calls that pull and remove images (`images`, `removal`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_host::replace::replace;
use muster_model::jobs::container::Runtime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How long an image stays after its last use although the images are too large, ms. Otherwise, each task
/// of an array could pull it again.
const RECENT_MS: u64 = 10 * 60_000;
/// Delay until the next try if an image could not be removed, ms.
const RETRY_MS: u64 = 3_600_000;

/// When images are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Maximum size of all pulled images.
    pub bytes: u64,
    /// How long an unused image stays.
    pub unused_ms: u64,
}

/// Keeps an image while an attempt is prepared.
#[derive(Clone, Debug, Default)]
pub struct Hold(Arc<()>);

/// An image that the worker has pulled.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Entry {
    runtime: String,
    /// The ID of the image, or the path of its file.
    id: String,
    bytes: u64,
    /// Wall time of the last use, ms.
    used: u64,
    /// The directories of the attempts that use it. An attempt is over when its directory is gone.
    attempts: BTreeSet<PathBuf>,
    #[serde(skip)]
    hold: Hold,
    /// Wall time before which no removal is tried, ms.
    #[serde(skip)]
    retry_at: u64,
}

impl Entry {
    fn is(&self, runtime: &str, id: &str) -> bool {
        self.runtime == runtime && self.id == id
    }

    fn is_in_use(&self) -> bool {
        !self.attempts.is_empty() || Arc::strong_count(&self.hold.0) > 1
    }
}

/// The image to remove next: the least recently used one, if it is too old or all are too large.
fn next_removal(entries: &[Entry], retention: Retention, now: u64) -> Option<&Entry> {
    let total = entries.iter().fold(0_u64, |sum, entry| sum.saturating_add(entry.bytes));
    let free = entries.iter().filter(|entry| !entry.is_in_use() && entry.retry_at <= now);
    let oldest = free.min_by_key(|entry| entry.used)?;
    let unused = now.saturating_sub(oldest.used);
    (unused >= retention.unused_ms || (total > retention.bytes && unused >= RECENT_MS)).then_some(oldest)
}

/// The images that a worker has pulled. Each change is written to a file.
#[derive(Debug)]
pub(super) struct Pulled {
    file: PathBuf,
    entries: Mutex<Vec<Entry>>,
}

impl Pulled {
    /// Reads the record. The images of a damaged one stay on the machine.
    pub(super) fn open(file: PathBuf) -> Self {
        let read = std::fs::read(&file).and_then(|text| Ok(serde_json::from_slice::<Vec<Entry>>(&text)?));
        let entries = read.unwrap_or_else(|error| {
            if error.kind() != std::io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read the record of pulled images; remove them by hand");
            }
            Vec::new()
        });
        Self { file, entries: Mutex::new(entries) }
    }

    /// Records an image that a pull has brought to this machine.
    pub(super) fn add(&self, runtime: Runtime, id: &str, bytes: u64, now: u64) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.iter_mut().find(|entry| entry.is(runtime.as_str(), id)) {
            (entry.bytes, entry.used) = (bytes, now);
        } else {
            let (runtime, id) = (runtime.as_str().to_owned(), id.to_owned());
            entries.push(Entry { runtime, id, bytes, used: now, ..Entry::default() });
        }
        self.write(&entries);
    }

    /// Keeps an image until the result is dropped.
    pub(super) fn hold(&self, runtime: Runtime, id: &str) -> Hold {
        let entries = self.entries.lock();
        let entry = entries.iter().find(|entry| entry.is(runtime.as_str(), id));
        entry.map(|entry| entry.hold.clone()).unwrap_or_default()
    }

    /// Keeps an image as long as the directory of this attempt exists.
    pub(super) fn assign(&self, runtime: Runtime, id: &str, attempt: &Path, now: u64) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.iter_mut().find(|entry| entry.is(runtime.as_str(), id)) else { return };
        entry.attempts.insert(attempt.to_owned());
        entry.used = now;
        self.write(&entries);
    }

    /// Notes the use of images until now, and forgets the attempts that are over.
    pub(super) fn refresh(&self, now: u64) {
        let mut entries = self.entries.lock();
        let mut has_changed = false;
        for entry in entries.iter_mut().filter(|entry| entry.is_in_use()) {
            entry.attempts.retain(|attempt| attempt.exists());
            entry.used = now;
            has_changed = true;
        }
        if has_changed {
            self.write(&entries);
        }
    }

    /// The runtime and the ID of the image to remove next. It is not returned again for a while.
    pub(super) fn take_due(&self, retention: Retention, now: u64) -> Option<(String, String)> {
        let mut entries = self.entries.lock();
        let (runtime, id) =
            next_removal(&entries, retention, now).map(|entry| (entry.runtime.clone(), entry.id.clone()))?;
        entries.iter_mut().find(|entry| entry.is(&runtime, &id))?.retry_at = now.saturating_add(RETRY_MS);
        Some((runtime, id))
    }

    /// Forgets an image that is gone.
    pub(super) fn removed(&self, runtime: &str, id: &str) {
        let mut entries = self.entries.lock();
        entries.retain(|entry| !entry.is(runtime, id));
        self.write(&entries);
    }

    fn write(&self, entries: &[Entry]) {
        let text = serde_json::to_vec(entries).map_err(std::io::Error::from);
        if let Err(error) = text.and_then(|text| replace(&self.file, text)) {
            tracing::warn!(%error, "cannot write the record of pulled images");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const RETENTION: Retention = Retention { bytes: 100, unused_ms: 24 * HOUR };

    fn entry(id: &str, bytes: u64, used: u64) -> Entry {
        Entry { id: id.into(), bytes, used, ..Entry::default() }
    }

    fn next(entries: &[Entry], now: u64) -> Option<&str> {
        next_removal(entries, RETENTION, now).map(|entry| entry.id.as_str())
    }

    #[test]
    fn image_removal_by_size_takes_the_least_recently_used() {
        assert_eq!(next(&[entry("new", 50, 2), entry("old", 50, 1)], HOUR), None);
        let large = [entry("new", 51, 2), entry("old", 50, 1)];
        assert_eq!(next(&large, RECENT_MS), None);
        assert_eq!(next(&large, RECENT_MS + 1), Some("old"));
    }

    #[test]
    fn image_removal_by_age_counts_from_the_last_use() {
        let entries = [entry("a", 1, HOUR)];
        assert_eq!(next(&entries, 25 * HOUR - 1), None);
        assert_eq!(next(&entries, 25 * HOUR), Some("a"));
        // The clock was set back.
        assert_eq!(next(&entries, 0), None);
    }

    #[test]
    fn image_removal_spares_images_in_use_but_counts_their_size() {
        let running = Entry { attempts: BTreeSet::from([PathBuf::from("7")]), ..entry("running", 60, 1) };
        let entries = [running, entry("awaited", 60, 2), entry("free", 1, 3)];
        let hold = entries[1].hold.clone();
        assert_eq!(next(&entries, HOUR), Some("free"));
        assert_eq!(next(&entries[..2], 99 * HOUR), None);
        drop(hold);
        assert_eq!(next(&entries, HOUR), Some("awaited"));
    }

    #[test]
    fn image_record_survives_a_restart_with_its_attempts() {
        let top = tempfile::tempdir().unwrap();
        let (file, attempt) = (top.path().join("pulled.json"), top.path().join("7"));
        std::fs::create_dir(&attempt).unwrap();
        let pulled = Pulled::open(file.clone());
        pulled.add(Runtime::Podman, "own", 1, 0);
        pulled.assign(Runtime::Podman, "own", &attempt, 0);
        pulled.assign(Runtime::Podman, "foreign", &attempt, 0);

        let pulled = Pulled::open(file.clone());
        pulled.refresh(HOUR);
        assert_eq!(pulled.take_due(RETENTION, 30 * HOUR), None);
        std::fs::remove_dir(&attempt).unwrap();
        pulled.refresh(30 * HOUR);
        assert_eq!(pulled.take_due(RETENTION, 53 * HOUR), None);
        let own = Some(("podman".to_owned(), "own".to_owned()));
        assert_eq!(pulled.take_due(RETENTION, 54 * HOUR), own);
        // A removal that has failed is repeated later.
        assert_eq!(pulled.take_due(RETENTION, 54 * HOUR), None);
        assert_eq!(pulled.take_due(RETENTION, 54 * HOUR + RETRY_MS), own);
        pulled.removed("podman", "own");
        assert_eq!(Pulled::open(file.clone()).take_due(RETENTION, 99 * HOUR), None);

        std::fs::write(&file, "[{").unwrap();
        assert_eq!(Pulled::open(file).take_due(RETENTION, 99 * HOUR), None);
    }
}
