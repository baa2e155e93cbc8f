//! Copies an attempt's output to the store, where it outlives the worker. New output is copied every few
//! seconds, at once if much of it waits, and after the end. Until then, the store marks it as open.
//!
//! Code map: this file decides when · `parts` the objects of a running or long log · `compat` those for members
//! of the last release. `shim::log_backlog` makes a task wait for its upload.

mod compat;
mod parts;

use crate::logs::LogFile;
use crate::shim::client::AttemptDirs;
use crate::shim::log_backlog::{ALL, release, released};
use crate::shim::logs::{head_bytes, segment_bytes, start_of_segment};
use crate::stored_log::StoredLog;
use crate::usage::{printed, unsent};
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, pass};
use muster_host::ballast::is_disk_full;
use muster_model::artifacts::blob::log_key;
use muster_model::ids::IndexRef;
use muster_model::jobs::log_parts::{HEAD_BYTES, open_key};
use muster_model::jobs::usage::usage_key;
use muster_model::values::backoff::Backoff;
use parts::{NEW_BYTES, Parts};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two copies of running attempts.
pub const EVERY: Duration = Duration::from_secs(5);
/// A log up to this size is one object after its end.
const WHOLE_BYTES: u64 = 8 << 20;
/// Stored output that the shim still keeps: the start of a line for `metrics.pattern`, or of a secret.
const CONTEXT_BYTES: u64 = 512 << 10;
/// How long the upload of a fast log waits for more output, and how often it looks.
const QUIET: Duration = Duration::from_millis(300);
const QUIET_POLL: Duration = Duration::from_millis(5);
/// Pauses between two attempts to copy a log after the end. They double from the first to the last.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(10);
/// How long the logs of an ended attempt wait for the store if the disk is full, or if they cannot be
/// read. Otherwise they wait without a limit.
const PATIENCE: Duration = Duration::from_secs(600);

/// A file in the directory of an attempt whose logs are not in the store yet: postcard of its index,
/// number and rank, and of whether they are stored whole. A restarted worker continues with it.
pub const UNSENT: &str = "unsent-logs";
/// Exists while the store may have the mark of open logs, also that of an earlier agent.
const OPEN: &str = "unsent-logs.open";

/// The two logs of one attempt, and how much of each is in the store.
#[derive(Debug)]
pub struct AttemptLogs {
    whose: (IndexRef, u32, u32),
    root: PathBuf,
    streams: [(LogFile, String); 2],
    /// False if the members cannot read parts. The store then gets only what the cap leaves.
    is_whole: bool,
    sent: tokio::sync::Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    streams: [Sent; 2],
    /// Whether this agent has marked the logs as open in the store.
    is_open: bool,
    /// Whether the last copy has failed. Only the rounds try again then.
    is_failing: bool,
}

/// What the store has of a log.
#[derive(Debug, Default)]
struct Sent {
    length: u64,
    /// Whether the copy after the end is done.
    is_final: bool,
    /// `None` until the store was asked for them.
    parts: Option<Parts>,
    /// The length at the last copy of the whole log.
    whole: u64,
    /// For `compat`, where the last continuation begins: in the stream, and in the stored log.
    continued: (u64, u64),
    /// The keys of the objects that the next copy of the whole log replaces.
    pieces: Vec<String>,
}

impl Sent {
    fn is_all(&self, file: &LogFile) -> bool {
        let length = file.end().unwrap_or(0);
        length == self.length && (self.is_final || length == 0)
    }

    /// Whether so much output waits that the shim may soon hold the task back.
    fn is_pressing(&self, file: &LogFile) -> bool {
        let waiting = file.end().unwrap_or(0).saturating_sub(self.length);
        self.length < HEAD_BYTES && !self.is_final && waiting >= NEW_BYTES.min(segment_bytes(file.cap) / 2)
    }
}

impl AttemptLogs {
    pub fn new(whose: (IndexRef, u32, u32), dirs: &AttemptDirs, cap: u64, is_whole: bool) -> Self {
        let (at, number, rank) = whose;
        let key = |name| log_key(at.job.0, at.task.0, at.index, number, rank, name);
        let stdout = LogFile::new(dirs.stdout(), cap);
        let stderr = LogFile { path: dirs.stderr(), cap, masking: stdout.masking.clone() };
        Self {
            whose,
            is_whole,
            root: dirs.root.clone(),
            streams: [(stdout, key("stdout")), (stderr, key("stderr"))],
            sent: Default::default(),
        }
    }

    /// The logs of an ended attempt that an earlier agent could not send. `None` if there are none.
    pub fn unsent(dirs: &AttemptDirs, cap: u64) -> Option<Self> {
        let bytes = std::fs::read(dirs.root.join(UNSENT)).ok()?;
        let (whose, rest) = postcard::take_from_bytes(&bytes).ok()?;
        // The note of an agent of 0.6.0 ends here.
        Some(Self::new(whose, dirs, cap, postcard::from_bytes::<bool>(rest).unwrap_or(false)))
    }

    /// Sends the logs of an ended attempt, and notes on disk that this is not done.
    pub async fn send_later(&self, (at, number, rank): (IndexRef, u32, u32), store: &Store) {
        self.note((at, number, rank));
        self.resend(store).await;
    }

    /// Notes on disk that the store lacks these logs, so that [`Self::unsent`] finds them.
    pub fn note(&self, whose: (IndexRef, u32, u32)) {
        let note = self.streams[0].0.path.with_file_name(UNSENT);
        let noted = std::fs::write(&note, postcard::to_vec(&(whose, self.is_whole)).unwrap_or_default());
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
        // A slow upload must not delay the end of the attempt.
        let Ok(sent) = self.sent.try_lock() else { return false };
        self.streams.iter().zip(&sent.streams).all(|((file, _), sent)| sent.is_all(file))
            && !sent.is_open
            && !self.root.join(unsent::FILE).exists()
    }

    /// Copies the logs that have grown, while the attempt runs.
    pub async fn upload_running(&self, store: &Store) {
        // Another copy is under way.
        let Ok(mut sent) = self.sent.try_lock() else { return };
        let copied = self.copy_running(&mut sent, store).await;
        self.note_result(&mut sent, copied);
    }

    /// Whether [`Self::upload_pressing`] has something to do.
    pub fn is_pressing(&self) -> bool {
        if !self.is_whole {
            return self.streams.iter().any(|(file, _)| is_long(file) && released(&file.path) != ALL);
        }
        self.sent.try_lock().is_ok_and(|sent| !sent.is_failing && !self.pressing(&sent).is_empty())
    }

    /// Copies output as fast as the task writes it, for at most the time of a round.
    pub async fn upload_pressing(&self, store: &Store) {
        if !self.is_whole {
            self.streams.iter().for_each(|(file, _)| let_shim_remove(file, ALL));
            return;
        }
        let Ok(mut sent) = self.sent.try_lock() else { return };
        let copied = self.copy_pressing(&mut sent, store).await;
        self.note_result(&mut sent, copied);
    }

    fn note_result(&self, sent: &mut Progress, copied: Result<(), BlobError>) {
        sent.is_failing = copied.is_err();
        if let Err(error) = copied {
            tracing::warn!(job = %self.whose.0.job, %error, "cannot upload a task log to the store");
        }
    }

    /// The positions of the streams with much output that waits.
    fn pressing(&self, sent: &Progress) -> Vec<usize> {
        (0..2).filter(|at| sent.streams[*at].is_pressing(&self.streams[*at].0)).collect()
    }

    async fn copy_pressing(&self, sent: &mut Progress, store: &Store) -> Result<(), BlobError> {
        let began = Instant::now();
        // The rounds leave this attempt out meanwhile, and its other stream may be slow.
        self.copy_running(sent, store).await?;
        let mut copied = Instant::now();
        while sent.is_open && began.elapsed() < EVERY && copied.elapsed() < QUIET {
            let pressing = self.pressing(sent);
            if pressing.is_empty() {
                tokio::time::sleep(QUIET_POLL).await;
            }
            for at in pressing {
                let until = decided_end(&self.streams[at].0)?;
                self.copy_part(at, until, &mut sent.streams[at], store).await?;
                copied = Instant::now();
            }
        }
        Ok(())
    }

    async fn copy_running(&self, sent: &mut Progress, store: &Store) -> Result<(), BlobError> {
        // This also reads the mask of a silent task, before a cleanup of `/dev/shm` can remove it.
        if self.file(false).masking.is_lost() {
            return Ok(());
        }
        // A slow round can reach an attempt after its last upload.
        if self.is_empty() || sent.streams.iter().any(|sent| sent.is_final) {
            return Ok(());
        }
        self.open(sent, store).await?;
        if !self.is_whole {
            for ((file, key), sent) in self.streams.iter().zip(&mut sent.streams) {
                compat::copy(file, key, store, sent).await?;
            }
            return Ok(());
        }
        let ends = [decided_end(self.file(false))?, decided_end(self.file(true))?];
        // The streams take turns, because the shim waits only for an upload that makes progress.
        while sent.streams.iter().zip(ends).any(|(sent, until)| sent.length < until) {
            for (at, sent) in sent.streams.iter_mut().enumerate() {
                if sent.length < ends[at] {
                    self.copy_part(at, ends[at], sent, store).await?;
                }
            }
        }
        Ok(())
    }

    /// Stores the next part of the stream `at`, and lets the shim remove what the store has.
    async fn copy_part(
        &self,
        at: usize,
        until: u64,
        sent: &mut Sent,
        store: &Store,
    ) -> Result<(), BlobError> {
        let (file, key) = &self.streams[at];
        let parts = match &mut sent.parts {
            Some(parts) => parts,
            unknown => unknown.insert(Parts::load(key, store).await?),
        };
        sent.length = parts.add(file, until, store).await?;
        if sent.length >= HEAD_BYTES {
            let_shim_remove(file, ALL);
        } else if is_long(file) {
            // `metrics.pattern` reads the files too.
            let root = self.root.clone();
            tokio::task::spawn_blocking(move || printed::copy(&root, false))
                .await
                .map_err(|_| BlobError::Stopped)?;
            let_shim_remove(file, sent.length.saturating_sub(CONTEXT_BYTES.min(segment_bytes(file.cap) / 2)));
        }
        Ok(())
    }

    /// Marks the logs as open.
    async fn open(&self, sent: &mut Progress, store: &Store) -> Result<(), BlobError> {
        if sent.is_open {
            return Ok(());
        }
        if !self.is_whole && self.root.join(OPEN).exists() {
            for ((_, key), sent) in self.streams.iter().zip(&mut sent.streams) {
                sent.pieces = compat::continuations(key, store).await?;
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
        for (at, (file, _)) in self.streams.iter().enumerate() {
            if sent.streams[at].is_all(file) {
                continue;
            }
            let uploaded = self.copy_rest(at, &mut sent, store).await;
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

    /// Completes the stream `at` of an attempt that has ended.
    async fn copy_rest(&self, at: usize, progress: &mut Progress, store: &Store) -> Result<(), BlobError> {
        let (file, key) = &self.streams[at];
        let sent = &mut progress.streams[at];
        if !self.is_whole {
            return upload(file, key, store, sent, true).await;
        }
        let end = file.end().map_err(unreadable(file))?;
        // Until it begins its fourth file, the shim removes none.
        if end <= WHOLE_BYTES.min(start_of_segment(file.cap, 3)) {
            if !progress.is_open {
                return upload(file, key, store, sent, true).await;
            }
            let parts = Parts::load(key, store).await?;
            // After a power failure, the store can have more than the disk.
            if parts.end() <= end {
                sent.parts = None;
                sent.pieces = parts.into_keys();
                return upload(file, key, store, sent, true).await;
            }
        }
        self.open(progress, store).await?;
        let sent = &mut progress.streams[at];
        while sent.length < end {
            self.copy_part(at, end, sent, store).await?;
        }
        sent.is_final = true;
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

/// Whether the log has outgrown its first file.
fn is_long(file: &LogFile) -> bool {
    file.end().is_ok_and(|end| end > head_bytes(file.cap))
}

fn let_shim_remove(file: &LogFile, offset: u64) {
    if let Err(error) = release(&file.path, offset) {
        tracing::warn!(file = %file.path.display(), %error, "cannot note how much of a log is stored; its task may wait");
    }
}

fn unreadable(file: &LogFile) -> impl FnOnce(std::io::Error) -> BlobError {
    |source| BlobError::File { what: "read", path: file.path.clone(), source }
}

fn decided_end(file: &LogFile) -> Result<u64, BlobError> {
    file.decided_end().map_err(unreadable(file))
}

async fn read(file: &LogFile, from: u64, has_ended: bool) -> Result<StoredLog, BlobError> {
    let source = file.clone();
    match tokio::task::spawn_blocking(move || StoredLog::read(&source, from, has_ended)).await {
        Ok(read) => read.map_err(unreadable(file)),
        Err(_) => Err(BlobError::Stopped),
    }
}

/// Stores the whole log in one object, which replaces its pieces. Its times are stored at the end.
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
        (sent.length, sent.whole, sent.continued) = (length, length, (length, size));
    }
    if !sent.pieces.is_empty() {
        store.delete(sent.pieces.clone()).await?;
        sent.pieces.clear();
    }
    sent.is_final = is_last;
    pass(Point::LogUploadAfter);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::log_parts::{StoredPart, continuation_key, parts_folder};
    use muster_model::jobs::log_times::{LogTime, encode, log_times_key};
    use std::io::Write;

    const STDOUT: &str = "logs/7/1/2/4.stdout";

    fn whose() -> (IndexRef, u32, u32) {
        (IndexRef::new(JobId(7), TaskNo(1), 2), 4, 0)
    }

    /// The offset and the output of each part.
    async fn stored_parts(store: &Store, key: &str) -> Vec<(u64, String)> {
        let mut all = Vec::new();
        for part in StoredPart::in_order(&store.list(&parts_folder(key)).await.unwrap()) {
            let bytes = store.read_range(&part.key(key), 0, part.length()).await.unwrap();
            all.push((part.start, String::from_utf8(bytes.to_vec()).unwrap()));
        }
        all
    }

    #[tokio::test]
    async fn log_upload_stores_output_and_skips_empty_logs() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let logs = AttemptLogs::new(whose(), &dirs, 1 << 20, true);
        assert!(logs.is_empty());
        std::fs::write(dirs.stderr(), "one").unwrap();
        let written = encode(&[LogTime { offset: 0, unix_us: 1 }]);
        std::fs::write(dirs.stderr().with_added_extension("times"), &written).unwrap();
        logs.upload_running(&store).await;
        assert_eq!(stored_parts(&store, "logs/7/1/2/4.stderr").await, [(0, "one".to_owned())]);
        let times = log_times_key("logs/7/1/2/4.stderr");
        assert!(matches!(store.get_at(&times).await, Err(BlobError::Missing { .. })));
        std::fs::write(dirs.stderr(), "one two").unwrap();
        logs.upload_last(&store).await;
        assert_eq!(store.get_at("logs/7/1/2/4.stderr").await.unwrap(), "one two");
        assert_eq!(store.get_at(&times).await.unwrap(), written);
        assert!(logs.is_sent().await);
        assert_eq!(store.list("logs").await.unwrap().len(), 2, "the parts and the mark are gone");
        assert!(matches!(store.get_at("logs/7/1/2/4.stdout").await, Err(BlobError::Missing { .. })));
    }

    #[tokio::test]
    async fn logs_are_sent_after_a_restart_of_the_agent() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        std::fs::write(dirs.stdout(), "done").unwrap();
        let logs = AttemptLogs::new(whose(), &dirs, 1 << 20, true);
        assert!(AttemptLogs::unsent(&dirs, 1 << 20).is_none());
        // The agent ends while the store cannot be reached.
        std::fs::remove_dir_all(top.path().join("store")).unwrap();
        std::fs::write(top.path().join("store"), "").unwrap();
        let sending =
            tokio::time::timeout(Duration::from_millis(100), logs.send_later(whose(), &store)).await;
        assert!(sending.is_err());
        std::fs::remove_file(top.path().join("store")).unwrap();
        std::fs::create_dir(top.path().join("store")).unwrap();
        let logs = AttemptLogs::unsent(&dirs, 1 << 20).expect("noted");
        assert!(logs.is_whole);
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
        let agent = || AttemptLogs::new(whose(), &dirs, 1 << 20, true);
        std::fs::write(dirs.stdout(), "made-up-token, made-up-to").unwrap();
        agent().upload_running(&store).await;

        std::fs::write(dirs.stdout(), "made-up-token, made-up-token").unwrap();
        crate::secrets::masking::forget(&dirs.root).unwrap();
        agent().upload_last(&store).await;

        assert_eq!(stored_parts(&store, STDOUT).await, [(0, "*************, ".to_owned())]);
        assert!(store.exists_at(&agent().open_key()).await.unwrap());
    }

    #[tokio::test]
    async fn running_log_stores_only_new_output_and_merges_small_parts() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let mut file = std::fs::File::create(dirs.stdout()).unwrap();
        let start = "x".repeat(1_000);
        for text in [start.as_str(), "1", "2", "3", "4", "5", "6", "7", "8", "9"] {
            file.write_all(text.as_bytes()).unwrap();
            // Each agent continues the work of the one before.
            AttemptLogs::new(whose(), &dirs, 1 << 20, true).upload_running(&store).await;
        }
        let expected = [(0, start), (1_000, "12345678".to_owned()), (1_008, "9".to_owned())];
        assert_eq!(stored_parts(&store, STDOUT).await, expected);
        assert_eq!(store.list(&parts_folder(STDOUT)).await.unwrap().len(), 3);
    }

    #[tokio::test]
    async fn log_that_the_cap_has_cut_is_stored_with_its_gap() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let head = "a".repeat(2_048);
        std::fs::write(dirs.stdout(), &head).unwrap();
        std::fs::write(dirs.stdout().with_added_extension("3"), "last").unwrap();
        let logs = AttemptLogs::new(whose(), &dirs, 4_096, true);
        assert!(logs.is_pressing());
        logs.upload_last(&store).await;
        assert_eq!(stored_parts(&store, STDOUT).await, [(0, head), (4_096, "last".to_owned())]);
        assert!(logs.is_sent().await && !logs.is_pressing());
        assert_eq!(released(&dirs.stdout()), 4_100 - 512);
    }

    #[tokio::test]
    async fn large_log_for_older_members_is_continued_and_ends_as_one_object() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let dirs = AttemptDirs::below(top.path(), 3);
        std::fs::create_dir_all(&dirs.root).unwrap();
        let agent = || AttemptLogs::new(whose(), &dirs, 64 << 20, false);
        let (logs, file) = (agent(), std::fs::File::create(dirs.stdout()).unwrap());
        let key = STDOUT;
        let end = WHOLE_BYTES + (1 << 20);
        for length in [WHOLE_BYTES, WHOLE_BYTES + 1, end, end + 5] {
            file.set_len(length).unwrap();
            logs.upload_running(&store).await;
        }
        assert_eq!(store.size_at(&continuation_key(key, WHOLE_BYTES)).await.unwrap(), Some(1 << 20));
        assert_eq!(store.size_at(&continuation_key(key, end)).await.unwrap(), Some(5));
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
