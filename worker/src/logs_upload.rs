//! Copies an attempt's output to the store, where it outlives the worker. It is copied every few
//! seconds while the attempt runs, and again after its end.

use crate::logs::LogFile;
use crate::shim::client::AttemptDirs;
use crate::shim::client::logs::tail;
use crate::stored_log::StoredLog;
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, pass};
use muster_model::artifacts::blob::log_key;
use muster_model::ids::{IndexRef, JobId};
use std::time::Duration;
use tokio::time::Instant;

/// Time between two copies of running attempts, for logs up to [`WHOLE_BYTES`].
pub const EVERY: Duration = Duration::from_secs(5);
/// Logs above this size are copied only when they have grown by a quarter, because objects cannot
/// be appended to and each copy uploads the whole log.
const WHOLE_BYTES: u64 = 8 << 20;
/// Pauses between two attempts to copy a log after the end. They double from the first to the last.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(10);
/// How long the worker tries to send the logs of an ended attempt. Outages of stores usually take
/// seconds to minutes.
const PATIENCE: Duration = Duration::from_secs(600);

/// A file in the directory of an attempt whose logs are not in the store yet: postcard of its index,
/// number and rank. A restarted worker continues with it.
pub const UNSENT: &str = "unsent-logs";

/// The two logs of one attempt, and how much of each is in the store.
#[derive(Debug)]
pub struct AttemptLogs {
    job: JobId,
    streams: [(LogFile, String); 2],
    sent: tokio::sync::Mutex<[Sent; 2]>,
}

/// What the store has of a log.
#[derive(Debug, Default)]
struct Sent {
    length: u64,
    /// Whether it has the times of the lines. They are an object of their own, which is only written at the
    /// end, so that each copy of a running attempt costs one request.
    times: bool,
}

impl Sent {
    fn is_all(&self, file: &LogFile) -> bool {
        let length = tail(&file.path, file.cap, 0).unwrap_or(0);
        length == self.length && (self.times || length == 0)
    }
}

impl AttemptLogs {
    pub fn new(at: IndexRef, number: u32, rank: u32, dirs: &AttemptDirs, cap: u64) -> Self {
        let stream =
            |path, name| (LogFile { path, cap }, log_key(at.job.0, at.task.0, at.index, number, rank, name));
        Self {
            job: at.job,
            streams: [stream(dirs.stdout(), "stdout"), stream(dirs.stderr(), "stderr")],
            sent: Default::default(),
        }
    }

    /// The logs of an ended attempt that an earlier agent could not send. `None` if there are none.
    pub fn unsent(dirs: &AttemptDirs, cap: u64) -> Option<Self> {
        let bytes = std::fs::read(dirs.root.join(UNSENT)).ok()?;
        let (at, number, rank) = postcard::from_bytes(&bytes).ok()?;
        Some(Self::new(at, number, rank, dirs, cap))
    }

    /// Sends the logs of an ended attempt, and notes on disk that this is not done.
    pub async fn send_later(&self, (at, number, rank): (IndexRef, u32, u32), store: &Store) {
        self.note((at, number, rank));
        self.resend(store).await;
    }

    /// Notes on disk that the store lacks these logs, so that [`Self::unsent`] finds them.
    pub fn note(&self, whose: (IndexRef, u32, u32)) {
        let note = self.streams[0].0.path.with_file_name(UNSENT);
        let noted = std::fs::write(&note, postcard::to_stdvec(&whose).unwrap_or_default());
        if let Err(error) = noted {
            tracing::warn!(file = %note.display(), %error, "cannot note that task logs are not stored yet");
        }
    }

    /// Continues [`Self::send_later`].
    pub async fn resend(&self, store: &Store) {
        self.upload_last(store).await;
        let _ = std::fs::remove_file(self.streams[0].0.path.with_file_name(UNSENT));
    }

    /// The file of one log.
    pub fn file(&self, stderr: bool) -> &LogFile {
        &self.streams[usize::from(stderr)].0
    }

    /// Whether the attempt has written no output. The files are created at the first byte.
    pub fn is_empty(&self) -> bool {
        self.streams.iter().all(|(file, _)| !file.path.exists())
    }

    /// Whether the store has all output of an ended attempt.
    pub async fn is_sent(&self) -> bool {
        let sent = self.sent.lock().await;
        self.streams.iter().zip(sent.iter()).all(|((file, _), sent)| sent.is_all(file))
    }

    /// Copies the logs that have grown, while the attempt runs.
    pub async fn upload_running(&self, store: &Store) {
        let mut sent = self.sent.lock().await;
        for ((file, key), sent) in self.streams.iter().zip(sent.iter_mut()) {
            let length = tail(&file.path, file.cap, 0).unwrap_or(0);
            let due = if length > WHOLE_BYTES { sent.length + sent.length / 4 } else { sent.length };
            if length > due
                && let Err(error) = upload(file, key, store, sent, false).await
            {
                tracing::warn!(key, %error, "cannot upload a task log to the store");
            }
        }
    }

    /// Copies the logs after the attempt's end. If the store does not return within [`PATIENCE`], the
    /// output is lost with this worker.
    pub async fn upload_last(&self, store: &Store) {
        let began = Instant::now();
        let mut sent = self.sent.lock().await;
        for ((file, key), sent) in self.streams.iter().zip(sent.iter_mut()) {
            if sent.is_all(file) {
                continue;
            }
            let mut pause = PAUSE_FIRST;
            loop {
                match upload(file, key, store, sent, true).await {
                    Ok(()) => break,
                    Err(error) if began.elapsed() >= PATIENCE => {
                        tracing::error!(key, %error, "cannot upload a task log to the store; it is lost");
                        store.given_up().add(format!("a log of job {}", self.job));
                        break;
                    }
                    Err(_) => tokio::time::sleep(pause).await,
                }
                pause = (pause * 2).min(PAUSE_LAST);
            }
        }
    }
}

async fn upload(
    file: &LogFile,
    key: &str,
    store: &Store,
    sent: &mut Sent,
    is_last: bool,
) -> Result<(), BlobError> {
    let source = file.clone();
    let log = match tokio::task::spawn_blocking(move || StoredLog::read(&source)).await {
        Ok(Ok(log)) => log,
        Ok(Err(source)) => return Err(BlobError::File { what: "read", path: file.path.clone(), source }),
        Err(_) => return Err(BlobError::Stopped),
    };
    pass(Point::LogUploadBefore);
    if is_last {
        log.put_times(key, store).await?;
    }
    if log.length != sent.length {
        let length = log.length;
        log.put(key, store).await?;
        sent.length = length;
    }
    sent.times = is_last;
    pass(Point::LogUploadAfter);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::TaskNo;
    use muster_model::jobs::log_times::{LogTime, encode, log_times_key};

    #[tokio::test]
    async fn log_upload_stores_output_and_skips_empty_logs() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let logs = AttemptLogs::new(IndexRef::new(JobId(7), TaskNo(1), 2), 4, 0, &dirs, 1 << 20);
        assert!(logs.is_empty());
        std::fs::write(dirs.stderr(), "one").unwrap();
        let written = encode(&[LogTime { offset: 0, unix_us: 1 }]);
        std::fs::write(dirs.stderr().with_added_extension("times"), &written).unwrap();
        logs.upload_running(&store).await;
        assert_eq!(store.get_at("logs/7/1/2/4.stderr").await.unwrap(), "one");
        let times = log_times_key("logs/7/1/2/4.stderr");
        assert!(matches!(store.get_at(&times).await, Err(BlobError::Missing { .. })));
        std::fs::write(dirs.stderr(), "one two").unwrap();
        logs.upload_last(&store).await;
        assert_eq!(store.get_at("logs/7/1/2/4.stderr").await.unwrap(), "one two");
        assert_eq!(store.get_at(&times).await.unwrap(), written);
        assert!(logs.is_sent().await);
        assert!(matches!(store.get_at("logs/7/1/2/4.stdout").await, Err(BlobError::Missing { .. })));
    }

    #[tokio::test]
    async fn logs_are_sent_after_a_restart_of_the_agent() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        std::fs::write(dirs.stdout(), "done").unwrap();
        let whose = (IndexRef::new(JobId(7), TaskNo(1), 2), 4, 0);
        let logs = AttemptLogs::new(whose.0, whose.1, whose.2, &dirs, 1 << 20);
        assert!(AttemptLogs::unsent(&dirs, 1 << 20).is_none());
        // The agent ends while the store cannot be reached.
        std::fs::remove_dir_all(top.path().join("store")).unwrap();
        std::fs::write(top.path().join("store"), "").unwrap();
        let sending = tokio::time::timeout(Duration::from_millis(100), logs.send_later(whose, &store)).await;
        assert!(sending.is_err());
        std::fs::remove_file(top.path().join("store")).unwrap();
        std::fs::create_dir(top.path().join("store")).unwrap();
        let logs = AttemptLogs::unsent(&dirs, 1 << 20).expect("noted");
        logs.resend(&store).await;
        assert_eq!(store.get_at("logs/7/1/2/4.stdout").await.unwrap(), "done");
        assert!(AttemptLogs::unsent(&dirs, 1 << 20).is_none());
    }
}
