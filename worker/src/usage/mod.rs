//! Measurements over time. `recent` has the last samples of the machine. For each attempt, a [`Recorder`]
//! collects what its `processes` and GPUs use (`tally`) and the `metrics` that it reports, and keeps them in
//! the object store beside its logs.
//!
//! An attempt gets its recorder with its first sample, so most short attempts cost nothing.

mod copying;
mod fraction;
mod metrics;
pub mod nan_watch;
mod onsets;
pub mod printed;
mod processes;
pub mod recent;
mod step_trail;
mod tally;
pub mod tensorboard;
pub mod unsent;
mod validations;

pub use fraction::Fraction;
use metrics::MetricsFile;
pub use metrics::records;
use muster_blobs::{BlobError, Store};
use muster_documents::MeasuredDoc;
use muster_host::file_clock::modified_at;
use muster_host::file_system::FileSystem;
use muster_model::jobs::usage::MEASURED_FROM_MS;
use muster_model::workers::telemetry::DeviceSample;
use muster_portable::rank_output::LOG_MS;
use parking_lot::Mutex;
pub use processes::Processes;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub use tally::Gpu;
use tally::Tally;

/// The file in the directory of an attempt to which its task writes metrics: `MUSTER_METRICS_FILE`.
pub const METRICS_FILE: &str = "metrics.jsonl";

/// Without new metrics, a running attempt is stored again after a quarter of its age, within these times, ms.
const STORE_AFTER_MS: (u64, u64) = (10_000, 60_000);

/// Values from `TensorBoard` or from the output reach the file of metrics within this time, ms.
const COPIED_MS: u64 = 5_000;

/// Creates the empty file of metrics for a task with its own user, who cannot write to the directory `root`.
///
/// # Errors
/// Errors of the file system.
pub fn give_metrics_file(root: &Path, uid: u32, gid: u32) -> std::io::Result<()> {
    let file = root.join(METRICS_FILE);
    // A reused file keeps its ctime, which shows at the end of the attempt that it is still empty.
    if file.symlink_metadata().is_ok_and(|found| found.is_file() && found.uid() == uid && found.gid() == gid)
    {
        return Ok(());
    }
    let mut options = std::fs::OpenOptions::new();
    options.append(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    std::os::unix::fs::fchown(options.open(file)?, Some(uid), Some(gid))
}

/// Whether the task of the attempt in `root` has written to its file of metrics.
#[must_use]
pub fn has_metrics(root: &Path) -> bool {
    std::fs::symlink_metadata(root.join(METRICS_FILE)).is_ok_and(|file| file.len() > 0 || !file.is_file())
}

/// When the task last wrote metrics, in ms since 1970. It is early enough that only later writes come after a line
/// of the log.
#[must_use]
pub fn metrics_written_ms(root: &Path) -> Option<u64> {
    let file = std::fs::symlink_metadata(root.join(METRICS_FILE)).ok().filter(|file| file.len() > 0)?;
    let written = u64::try_from(FileSystem::of(root).clock.earliest_ms(modified_at(&file))).ok()?;
    let is_copied = [tensorboard::FILE, printed::FILE].iter().any(|source| root.join(source).exists());
    Some(written.saturating_sub(if is_copied { COPIED_MS } else { LOG_MS }))
}

/// Collects the measurements of one attempt.
#[derive(Debug)]
pub struct Recorder {
    key: String,
    root: PathBuf,
    tally: Mutex<Tally>,
    metrics: Mutex<MetricsFile>,
    excess: Mutex<Option<Excess>>,
    /// Locked during a write to the store, so that the newest measurements are written last.
    stored: tokio::sync::Mutex<Stored>,
}

/// The last time that an attempt has used more than its part of a GPU.
#[derive(Debug)]
struct Excess {
    note: String,
    /// Whether that was in the latest sample.
    is_current: bool,
}

/// What the store has of an attempt.
#[derive(Debug, Default)]
struct Stored {
    /// An earlier agent may have stored samples, which are not in the tally yet.
    has_earlier: bool,
    /// The age of the attempt at the last write, ms.
    age_ms: Option<u64>,
    /// The revision of the metrics at the last write.
    revision: u64,
    /// Whether the attempt has ended.
    is_final: bool,
}

impl Stored {
    fn is_due(&self, age_ms: u64, revision: u64) -> bool {
        let after = |last: u64| last + (last / 4).clamp(STORE_AFTER_MS.0, STORE_AFTER_MS.1);
        revision != self.revision || age_ms >= self.age_ms.map_or(MEASURED_FROM_MS, after)
    }
}

/// An attempt whose processes run.
#[derive(Debug)]
pub struct Running {
    pub recorder: Arc<Recorder>,
    /// Its first process.
    pub pid: u32,
    pub age_ms: u64,
    /// Its part of a GPU, unless MPS enforces it.
    pub fraction: Option<Fraction>,
}

/// Takes one sample of each attempt, and stores those that are due. `unix_ms` is the time of `devices`.
pub async fn sample(running: Vec<Running>, devices: Vec<DeviceSample>, unix_ms: i64, store: Store) {
    let sampled = tokio::task::spawn_blocking(move || {
        let all = Processes::read();
        let sample = |Running { recorder, pid, age_ms, fraction }| {
            if let Some(used) = all.of(pid) {
                recorder.tally.lock().add(unix_ms, age_ms, &used, &devices);
                recorder.set_excess(fraction.and_then(|part| part.excess(&used.pids, &devices)));
            }
            let revision = recorder.metrics.lock().read(false);
            let step = recorder.metrics.lock().step();
            recorder.tally.lock().set_step(step);
            (recorder, age_ms, revision)
        };
        running.into_iter().map(sample).collect::<Vec<_>>()
    });
    for (recorder, age_ms, revision) in sampled.await.unwrap_or_default() {
        let store = store.clone();
        // A slow store must not delay the next sample.
        muster_proto::tasks::spawn(async move {
            let Ok(mut stored) = recorder.stored.try_lock() else { return };
            if stored.is_due(age_ms, revision) && recorder.store(&mut stored, &store).await {
                (stored.age_ms, stored.revision) = (Some(age_ms), revision);
            }
        });
    }
}

impl Recorder {
    /// A recorder for the attempt in `root`, whose measurements have this key in the store. `is_adopted`: an
    /// earlier agent has started it.
    #[must_use]
    pub fn new(key: String, root: PathBuf, gpus: Vec<Gpu>, is_adopted: bool) -> Self {
        Self {
            key,
            tally: Mutex::new(Tally::new(gpus)),
            excess: Mutex::default(),
            metrics: Mutex::new(MetricsFile::new(root.join(METRICS_FILE))),
            stored: tokio::sync::Mutex::new(Stored { has_earlier: is_adopted, ..Stored::default() }),
            root,
        }
    }

    /// Whether metrics of the attempt were read. Its task may have removed their file since.
    #[must_use]
    pub fn has_metrics(&self) -> bool {
        // The lock is held while the file is read, and the event loop must not wait for that.
        self.metrics.try_lock().is_some_and(|file| !file.docs().0.is_empty())
    }

    fn set_excess(&self, note: Option<String>) {
        let mut excess = self.excess.lock();
        if let Some(note) = note {
            *excess = Some(Excess { note, is_current: true });
        } else if let Some(earlier) = excess.as_mut() {
            earlier.is_current = false;
        }
    }

    /// The note of an attempt that exceeds its part of a GPU in the latest sample.
    #[must_use]
    pub fn current_excess(&self) -> Option<String> {
        self.excess.lock().as_ref().filter(|excess| excess.is_current).map(|excess| excess.note.clone())
    }

    /// Reads the last metrics of an ended attempt and stores everything. `largest_process`: the most memory
    /// that one of its processes has ever used, in bytes, which also covers the time between samples.
    /// What the store does not take is left to [`unsent`].
    pub async fn finish(self: Arc<Self>, largest_process: u64, store: Store) {
        let recorder = self.clone();
        let _ = muster_proto::tasks::blocking(move || {
            copying::copy(&recorder.root, true);
            recorder.metrics.lock().read(true)
        })
        .await;
        self.tally.lock().raise_memory_peak(largest_process);
        unsent::note(&self.root, &self.json(true));
        let mut stored = self.stored.lock().await;
        stored.is_final = true;
        if self.store(&mut stored, &store).await {
            let _ = std::fs::remove_file(self.root.join(unsent::FILE));
        }
    }

    /// Returns whether the store has accepted the measurements.
    async fn store(&self, stored: &mut Stored, store: &Store) -> bool {
        if stored.has_earlier {
            match store.get_at(&self.key).await {
                Ok(bytes) => self.tally.lock().continues(&serde_json::from_slice(&bytes).unwrap_or_default()),
                Err(BlobError::Missing { .. }) => {}
                Err(_) => return false,
            }
            stored.has_earlier = false;
        }
        store.put_soon(&self.key, self.json(stored.is_final).into()).await.is_ok()
    }

    fn json(&self, is_final: bool) -> Vec<u8> {
        let (summary, points) = self.tally.lock().docs();
        let mut doc = self.metrics.lock().doc();
        doc.notes.extend(self.excess.lock().as_ref().map(|excess| excess.note.clone()));
        doc.notes.extend(tensorboard::notes(&self.root));
        doc.notes.extend(printed::note(&self.root));
        let incomplete = !is_final && !doc.metrics.is_empty();
        let metrics_written_ms = metrics_written_ms(&self.root);
        serde_json::to_vec(&MeasuredDoc { summary, points, incomplete, metrics_written_ms, ..doc })
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_stored_less_often_with_age_unless_metrics_are_new() {
        let at = |age_ms| Stored { age_ms, ..Stored::default() };
        assert!(!at(None).is_due(9_000, 0) && at(None).is_due(10_000, 0) && at(None).is_due(3_000, 1));
        assert!(!at(Some(10_000)).is_due(15_000, 0) && at(Some(10_000)).is_due(20_000, 0));
        assert!(!at(Some(900_000)).is_due(950_000, 0) && at(Some(900_000)).is_due(960_000, 0));
    }

    #[tokio::test]
    async fn usage_of_an_earlier_agent_is_continued() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        std::fs::write(top.path().join(METRICS_FILE), "{\"loss\": 2}\n").unwrap();
        assert!(has_metrics(top.path()));
        for (is_adopted, memory) in [(false, 100), (true, 300)] {
            let recorder = Recorder::new("logs/1.usage".into(), top.path().into(), Vec::new(), is_adopted);
            let used = processes::Used { memory, ..processes::Used::default() };
            recorder.tally.lock().add(memory as i64, 5_000, &used, &[]);
            Arc::new(recorder).finish(350, store.clone()).await;
        }
        let doc: MeasuredDoc = serde_json::from_slice(&store.get_at("logs/1.usage").await.unwrap()).unwrap();
        let memory = doc.summary.memory.unwrap();
        assert_eq!((doc.summary.samples, memory.mean, memory.peak, doc.points.len()), (2, 200, 350, 2));
        assert_eq!((doc.metrics[0].count, doc.metrics[0].last), (1, Some(2.0)));
    }
}
