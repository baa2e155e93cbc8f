//! Copies an attempt's output to the store, where it outlives the worker. It is copied every few
//! seconds while the attempt runs, and again after its end. Until then, the store marks it as open.

use crate::logs::LogFile;
use crate::shim::client::AttemptDirs;
use crate::stored_log::StoredLog;
use crate::usage::unsent;
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, pass};
use muster_host::ballast::is_disk_full;
use muster_model::artifacts::blob::log_key;
use muster_model::ids::IndexRef;
use muster_model::jobs::log_parts::{open_key, part_key};
use muster_model::jobs::usage::usage_key;
use muster_model::values::backoff::Backoff;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two copies of running attempts.
pub const EVERY: Duration = Duration::from_secs(5);
/// Logs above this size are copied as a whole only when they have grown by a quarter. In between, their
/// new output is stored in parts.
const WHOLE_BYTES: u64 = 8 << 20;
/// The last part is replaced until it has this size, so that a slow log has few objects.
const PART_BYTES: u64 = 1 << 20;
/// Pauses between two attempts to copy a log after the end. They double from the first to the last.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(10);
/// How long the logs of an ended attempt wait for the store if the disk is full, or if they cannot be
/// read. Otherwise they wait without a limit.
const PATIENCE: Duration = Duration::from_secs(600);

/// A file in the directory of an attempt whose logs are not in the store yet: postcard of its index,
/// number and rank. A restarted worker continues with it.
pub const UNSENT: &str = "unsent-logs";
/// Exists while the store may have the mark of open logs, also that of an earlier agent.
const OPEN: &str = "unsent-logs.open";

/// The two logs of one attempt, and how much of each is in the store.
#[derive(Debug)]
pub struct AttemptLogs {
    whose: (IndexRef, u32, u32),
    root: PathBuf,
    streams: [(LogFile, String); 2],
    sent: tokio::sync::Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    streams: [Sent; 2],
    /// Whether this agent has marked the logs as open in the store.
    is_open: bool,
}

/// What the store has of a log.
#[derive(Debug, Default)]
struct Sent {
    length: u64,
    /// Whether it has the times of the lines. They are an object of their own, which is only written at the
    /// end, so that each copy of a running attempt costs one request.
    times: bool,
    /// The length at the last copy of the whole log.
    whole: u64,
    /// Where the last part begins: in the stream, and in the stored log.
    part: (u64, u64),
    /// The keys of the parts.
    parts: Vec<String>,
}

impl Sent {
    fn is_all(&self, file: &LogFile) -> bool {
        let length = file.end().unwrap_or(0);
        length == self.length && (self.times || length == 0)
    }
}

impl AttemptLogs {
    pub fn new(at: IndexRef, number: u32, rank: u32, dirs: &AttemptDirs, cap: u64) -> Self {
        let key = |name| log_key(at.job.0, at.task.0, at.index, number, rank, name);
        let stdout = LogFile::new(dirs.stdout(), cap);
        let stderr = LogFile { path: dirs.stderr(), cap, masking: stdout.masking.clone() };
        Self {
            whose: (at, number, rank),
            root: dirs.root.clone(),
            streams: [(stdout, key("stdout")), (stderr, key("stderr"))],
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
        let noted = std::fs::write(&note, postcard::to_vec(&whose).unwrap_or_default());
        if let Err(error) = noted {
            tracing::warn!(file = %note.display(), %error, "cannot note that task logs are not stored yet");
        }
    }

    /// Continues [`Self::send_later`].
    pub async fn resend(&self, store: &Store) {
        self.upload_last(store).await;
        let key = usage_key(self.whose.0, self.whose.1, self.whose.2);
        self.retry("the metrics", store, || unsent::send(&self.root, &key, store)).await;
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

    /// Whether the store has all output and all measurements of an ended attempt.
    pub async fn is_sent(&self) -> bool {
        let sent = self.sent.lock().await;
        self.streams.iter().zip(&sent.streams).all(|((file, _), sent)| sent.is_all(file))
            && !sent.is_open
            && !self.root.join(unsent::FILE).exists()
    }

    /// Copies the logs that have grown, while the attempt runs.
    pub async fn upload_running(&self, store: &Store) {
        if let Err(error) = self.copy_running(store).await {
            tracing::warn!(job = %self.whose.0.job, %error, "cannot upload a task log to the store");
        }
    }

    async fn copy_running(&self, store: &Store) -> Result<(), BlobError> {
        let mut sent = self.sent.lock().await;
        // This also reads the mask of a silent task, before a cleanup of `/dev/shm` can remove it.
        if self.file(false).masking.is_lost() {
            return Ok(());
        }
        // A slow round can reach an attempt after its last upload.
        if self.is_empty() || sent.streams.iter().any(|sent| sent.times) {
            return Ok(());
        }
        self.open(&mut sent, store).await?;
        for ((file, key), sent) in self.streams.iter().zip(&mut sent.streams) {
            let length = file.end().unwrap_or(0);
            if length <= sent.length {
                continue;
            }
            if length.min(file.cap) <= WHOLE_BYTES || length > sent.whole + (sent.whole / 4).min(file.cap) {
                upload(file, key, store, sent, false).await?;
            } else {
                upload_part(file, key, store, sent).await?;
            }
        }
        Ok(())
    }

    /// Marks the logs as open, and finds the parts that an earlier agent has stored.
    async fn open(&self, sent: &mut Progress, store: &Store) -> Result<(), BlobError> {
        if sent.is_open {
            return Ok(());
        }
        if self.root.join(OPEN).exists() {
            for ((_, key), sent) in self.streams.iter().zip(&mut sent.streams) {
                let mut end = store.size_at(key).await?.unwrap_or(0);
                sent.parts.clear();
                while let Some(size @ 1..) = store.size_at(&part_key(key, end)).await? {
                    sent.parts.push(part_key(key, end));
                    end += size;
                }
            }
        }
        // On a full disk, only a later agent misses the file.
        let _ = std::fs::File::create_new(self.root.join(OPEN));
        store.put_soon(&self.open_key(), Vec::<u8>::new().into()).await?;
        sent.is_open = true;
        Ok(())
    }

    fn open_key(&self) -> String {
        open_key(self.whose.0, self.whose.1, self.whose.2)
    }

    /// Copies the logs after the attempt's end.
    pub async fn upload_last(&self, store: &Store) {
        self.retry("a log", store, || self.copy_last(store)).await;
    }

    async fn copy_last(&self, store: &Store) -> Result<(), BlobError> {
        let mut sent = self.sent.lock().await;
        if self.root.join(OPEN).exists() {
            self.open(&mut sent, store).await?;
        }
        if !self.is_empty() && self.file(false).masking.is_lost() {
            let job = self.whose.0.job;
            tracing::warn!(%job, "the end of a task log is not stored, because a reboot has lost the secrets to mask");
            // The mark tells readers that the logs are incomplete.
            return self.open(&mut sent, store).await;
        }
        for (at, (file, key)) in self.streams.iter().enumerate() {
            if sent.streams[at].is_all(file) {
                continue;
            }
            let uploaded = upload(file, key, store, &mut sent.streams[at], true).await;
            if uploaded.is_err() {
                // A full store often still takes the empty mark.
                let _ = self.open(&mut sent, store).await;
                return uploaded;
            }
        }
        if sent.is_open {
            store.delete(vec![self.open_key()]).await?;
            sent.is_open = false;
            let _ = std::fs::remove_file(self.root.join(OPEN));
        }
        Ok(())
    }

    /// Repeats `send` until the store has `what`, or until this worker cannot keep it.
    async fn retry<F: Future<Output = Result<(), BlobError>>>(
        &self,
        what: &str,
        store: &Store,
        send: impl Fn() -> F,
    ) {
        let began = Instant::now();
        let job = self.whose.0.job;
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
        // The attempt is `DIR/attempts/TOKEN`.
        let dir = self.root.ancestors().nth(2).unwrap_or(&self.root);
        while let Err(error) = send().await {
            if is_given_up(&error, began.elapsed(), || is_disk_full(dir, false)) {
                tracing::error!(%job, what, %error, "cannot upload a result to the store; it is lost");
                store.given_up().add(format!("{what} of job {job}"));
                return;
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

fn is_given_up(error: &BlobError, waited: Duration, is_full: impl FnOnce() -> bool) -> bool {
    waited >= PATIENCE && (matches!(error, BlobError::File { .. }) || is_full())
}

async fn read(file: &LogFile, from: u64, has_ended: bool) -> Result<StoredLog, BlobError> {
    let source = file.clone();
    match tokio::task::spawn_blocking(move || StoredLog::read(&source, from, has_ended)).await {
        Ok(read) => read.map_err(|source| BlobError::File { what: "read", path: file.path.clone(), source }),
        Err(_) => Err(BlobError::Stopped),
    }
}

/// Stores the whole log in one object, which replaces its parts.
async fn upload(
    file: &LogFile,
    key: &str,
    store: &Store,
    sent: &mut Sent,
    is_last: bool,
) -> Result<(), BlobError> {
    let log = read(file, 0, is_last).await?;
    pass(Point::LogUploadBefore);
    if is_last {
        log.put_times(key, store).await?;
    }
    if log.length != sent.whole {
        let (length, size) = (log.length, log.size);
        log.put(key, store).await?;
        (sent.length, sent.whole, sent.part) = (length, length, (length, size));
    }
    if !sent.parts.is_empty() {
        store.delete(sent.parts.clone()).await?;
        sent.parts.clear();
    }
    sent.times = is_last;
    pass(Point::LogUploadAfter);
    Ok(())
}

async fn upload_part(file: &LogFile, key: &str, store: &Store, sent: &mut Sent) -> Result<(), BlobError> {
    let log = read(file, sent.part.0, false).await?;
    // The new output may be the beginning of a secret.
    if log.length <= sent.length {
        return Ok(());
    }
    let (key, length, size) = (part_key(key, sent.part.1), log.length, log.size);
    if sent.parts.last() != Some(&key) {
        sent.parts.push(key.clone());
    }
    log.put(&key, store).await?;
    sent.length = length;
    if size >= PART_BYTES {
        sent.part = (length, sent.part.1 + size);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo};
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

    #[tokio::test]
    async fn stored_log_has_no_secret_also_after_a_reboot() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        let value = muster_model::access::secret::SecretValue::new(b"made-up-token".to_vec());
        crate::secrets::masking::remember(&dirs.root, &vec![("KEY".to_owned(), value)]).unwrap();
        let agent = || AttemptLogs::new(IndexRef::new(JobId(7), TaskNo(1), 2), 4, 0, &dirs, 1 << 20);
        std::fs::write(dirs.stdout(), "made-up-token, made-up-to").unwrap();
        agent().upload_running(&store).await;

        std::fs::write(dirs.stdout(), "made-up-token, made-up-token").unwrap();
        crate::secrets::masking::forget(&dirs.root).unwrap();
        agent().upload_last(&store).await;

        assert_eq!(store.get_at("logs/7/1/2/4.stdout").await.unwrap(), "*************, ");
        assert!(store.exists_at(&agent().open_key()).await.unwrap());
    }

    #[tokio::test]
    async fn large_log_grows_by_parts_that_a_later_agent_removes() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let agent = || AttemptLogs::new(IndexRef::new(JobId(7), TaskNo(1), 2), 4, 0, &dirs, 64 << 20);
        let (logs, file) = (agent(), std::fs::File::create(dirs.stdout()).unwrap());
        let (key, end) = ("logs/7/1/2/4.stdout", WHOLE_BYTES + PART_BYTES);
        for length in [WHOLE_BYTES, WHOLE_BYTES + 1, end, end + 5] {
            file.set_len(length).unwrap();
            logs.upload_running(&store).await;
        }
        assert_eq!(store.size_at(&part_key(key, WHOLE_BYTES)).await.unwrap(), Some(PART_BYTES));
        assert_eq!(store.size_at(&part_key(key, end)).await.unwrap(), Some(5));
        assert!(store.exists_at(&logs.open_key()).await.unwrap());
        agent().upload_last(&store).await;
        assert_eq!(store.list("logs").await.unwrap(), [(key.to_owned(), end + 5)]);
    }

    #[test]
    fn logs_wait_for_the_store_while_the_disk_has_space() {
        let error = BlobError::Missing { key: String::new() };
        assert!(!is_given_up(&error, PATIENCE * 1_000, || false));
        assert!(!is_given_up(&error, PATIENCE / 2, || true) && is_given_up(&error, PATIENCE, || true));
    }
}
