//! Log readers of running attempts. Each request has its own task, which reads the shim's files.
//!
//! These files have the output as the task wrote it, for `metrics.pattern`. All that leaves the worker comes
//! from [`LogFile::read`], which masks the secrets of the attempt.

use crate::secrets::masking::Masking;
use crate::shim::client::logs::{Chunk, read, tail};
use muster_host::clock::wall_us;
use muster_model::jobs::log_times::encode;
use muster_portable::mask::{PIECE_BYTES as CONTEXT_BYTES, Writing};
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{LogData, LogRequest, WorkerMessage};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio_util::sync::CancellationToken;

/// Size of one piece in bytes.
const PIECE_BYTES: usize = 64 << 10;
/// Polling interval of a followed file.
const POLL: Duration = Duration::from_millis(20);
/// After this silence of a stream, its last text counts as a prompt or a progress bar. In microseconds.
const PAUSE_US: u64 = 3_000_000;
/// What the mask needs on each side of a part of a log, in bytes.
const CONTEXT: u64 = CONTEXT_BYTES as u64;

/// A log on disk.
#[derive(Debug, Clone)]
pub struct LogFile {
    pub path: PathBuf,
    /// The cap under which the log was written, in bytes.
    pub cap: u64,
    pub masking: Arc<Masking>,
}

impl LogFile {
    /// The log at `path`, which is in the directory of its attempt.
    #[must_use]
    pub fn new(path: PathBuf, cap: u64) -> Self {
        let masking = Arc::new(Masking::of(path.parent().unwrap_or(Path::new(""))));
        Self { path, cap, masking }
    }

    /// The offset at which the stream ends.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn end(&self) -> io::Result<u64> {
        tail(&self.path, self.cap, 0)
    }

    /// The offset up to which readers get the stream of a running task. The rest may be the beginning of a secret.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn decided_end(&self) -> io::Result<u64> {
        let end = self.end()?;
        let Some(mask) = self.masking.mask()? else { return Ok(end) };
        let last = self.unmasked(end.saturating_sub(CONTEXT)..end)?;
        let written_us = last.times.last().map_or(0, |time| time.unix_us);
        let writing =
            if wall_us().abs_diff(written_us) < PAUSE_US { Writing::Active } else { Writing::Paused };
        Ok(end - mask.undecided(&last.bytes, writing) as u64)
    }

    /// The first bytes in this range of offsets, at most `max`, without the secrets of the attempt.
    ///
    /// # Errors
    /// Errors of the file system, or the values of the secrets are lost.
    pub fn read(&self, range: Range<u64>, max: usize) -> io::Result<Chunk> {
        let mut chunk = self.first_unmasked(range, max)?;
        let Some(mask) = self.masking.mask()? else { return Ok(chunk) };
        let start = chunk.offset.saturating_sub(CONTEXT);
        let before = self.unmasked(start..chunk.offset)?.bytes;
        let end = self.end()?.min(chunk.next() + CONTEXT);
        let after = self.unmasked(chunk.next()..end)?.bytes;
        let length = chunk.bytes.len();
        // The cap has removed output next to it.
        if start + ((before.len() + length + after.len()) as u64) < end {
            let mut text = [before.as_slice(), chunk.bytes.as_slice(), after.as_slice()].concat();
            mask.hide_in_excerpt(&mut text);
            chunk.bytes.copy_from_slice(&text[before.len()..][..length]);
        } else {
            mask.hide_between(&before, &mut chunk.bytes, &after);
        }
        Ok(chunk)
    }

    /// A read ends with a file of the log.
    fn first_unmasked(&self, range: Range<u64>, max: usize) -> io::Result<Chunk> {
        let until_end = |from: u64| usize::try_from(range.end.saturating_sub(from)).unwrap_or(usize::MAX);
        let mut chunk = read(&self.path, self.cap, range.start, until_end(range.start).min(max))?;
        chunk.bytes.truncate(until_end(chunk.offset));
        Ok(chunk)
    }

    /// The bytes and times in a short range that the cap has left.
    fn unmasked(&self, mut range: Range<u64>) -> io::Result<Chunk> {
        let mut all = Chunk::default();
        while !range.is_empty() {
            let chunk = self.first_unmasked(range.clone(), CONTEXT_BYTES)?;
            if chunk.bytes.is_empty() {
                break;
            }
            range.start = chunk.next();
            all.bytes.extend(chunk.bytes);
            all.times.extend(chunk.times);
        }
        Ok(all)
    }
}

/// Answers `request` with the existing output. With `follow`, also sends new output until `ended`
/// (the attempt has ended and its logs are complete) or `cancelled`.
pub async fn serve(
    request: LogRequest,
    file: LogFile,
    ended: CancellationToken,
    cancelled: CancellationToken,
    out: Sender<WorkerMessage>,
) {
    let work = async {
        let mut offset = request.offset;
        loop {
            // The end is checked before the read, so that output written before the end is still
            // read.
            let has_ended = ended.is_cancelled();
            let last = !request.follow || has_ended;
            offset = match send_all(&request, &file, has_ended, offset, &out).await {
                Ok(Some(offset)) => offset,
                Ok(None) => return,
                Err(error) => {
                    let error = format!("cannot read {}: {error}", file.path.display());
                    let _ = out
                        .send(message(LogData {
                            id: request.id,
                            offset,
                            end: true,
                            error,
                            ..LogData::default()
                        }))
                        .await;
                    return;
                }
            };
            if last {
                let _ = out
                    .send(message(LogData { id: request.id, offset, end: true, ..LogData::default() }))
                    .await;
                return;
            }
            tokio::select! {
                () = ended.cancelled() => {}
                () = tokio::time::sleep(POLL) => {}
            }
        }
    };
    tokio::select! {
        () = work => {}
        () = cancelled.cancelled() => {}
    }
}

/// The answer for an attempt that is not on this worker.
#[must_use]
pub fn absent(request: &LogRequest) -> Up {
    let error = format!("attempt {} is not on this worker", request.token);
    Up::Log(LogData { id: request.id, offset: request.offset, end: true, error, ..LogData::default() })
}

/// Sends the existing output. `None` if the receiver is closed.
async fn send_all(
    request: &LogRequest,
    file: &LogFile,
    has_ended: bool,
    mut offset: u64,
    out: &Sender<WorkerMessage>,
) -> io::Result<Option<u64>> {
    let mut end = file.end()?;
    if offset < end && !has_ended {
        end = file.decided_end()?;
    }
    while offset < end {
        let chunk = file.read(offset..end, PIECE_BYTES)?;
        if chunk.bytes.is_empty() {
            break;
        }
        offset = chunk.next();
        let data = LogData {
            id: request.id,
            offset: chunk.offset,
            bytes: chunk.bytes.into(),
            times: encode(&chunk.times).into(),
            ..LogData::default()
        };
        if out.send(message(data)).await.is_err() {
            return Ok(None);
        }
    }
    Ok(Some(offset))
}

fn message(data: LogData) -> WorkerMessage {
    WorkerMessage { kind: Some(Up::Log(data)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::masking::{forget, remember};
    use crate::shim::logs::CAP_MIN;
    use muster_model::access::secret::SecretValue;
    use muster_model::jobs::log_times::LogTime;
    use std::io::Write;
    use tokio::sync::mpsc::{Receiver, channel};

    struct Reader {
        incoming: Receiver<WorkerMessage>,
        ended: CancellationToken,
        cancelled: CancellationToken,
    }

    impl Reader {
        fn of(path: PathBuf, offset: u64, follow: bool) -> Self {
            let (out, incoming) = channel(64);
            let (ended, cancelled) = (CancellationToken::new(), CancellationToken::new());
            let request = LogRequest { id: 9, token: 1, offset, follow, ..LogRequest::default() };
            tokio::spawn(serve(request, LogFile::new(path, 1 << 20), ended.clone(), cancelled.clone(), out));
            Self { incoming, ended, cancelled }
        }

        async fn next(&mut self) -> Option<(u64, String, bool)> {
            match self.incoming.recv().await?.kind? {
                Up::Log(data) => {
                    Some((data.offset, String::from_utf8_lossy(&data.bytes).into_owned(), data.end))
                }
                _ => None,
            }
        }
    }

    #[tokio::test]
    async fn log_follower_gets_new_output_and_the_end() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("stdout.log");
        let mut reader = Reader::of(path.clone(), 0, true);
        let mut file = std::fs::File::create(path).unwrap();
        file.write_all(b"one\n").unwrap();
        assert_eq!(reader.next().await, Some((0, "one\n".into(), false)));
        file.write_all(b"two\n").unwrap();
        reader.ended.cancel();
        assert_eq!(reader.next().await, Some((4, "two\n".into(), false)));
        assert_eq!(reader.next().await, Some((8, String::new(), true)));
        assert_eq!(reader.next().await, None);
    }

    fn log_with_secret(root: &Path) -> LogFile {
        remember(root, &vec![("KEY".to_owned(), SecretValue::new(b"made-up-token".to_vec()))]).unwrap();
        LogFile::new(root.join("stdout.log"), CAP_MIN)
    }

    #[test]
    fn secret_is_masked_across_reads_and_files_and_at_a_gap() {
        let top = tempfile::tempdir().unwrap();
        let file = log_with_secret(top.path());
        let write = |name: &str, text: String| std::fs::write(top.path().join(name), text).unwrap();
        write("stdout.log", format!("{:.>2048}", "made-up-to"));
        write("stdout.log.3", format!("e-up-token{:.>1014}", "made-"));
        write("stdout.log.4", "up-token made-up-token!".to_owned());
        for max in [3, 100, 4_096] {
            let mut text = Vec::new();
            let mut offset = 0;
            while offset < file.end().unwrap() {
                let chunk = file.read(offset..u64::MAX, max).unwrap();
                offset = chunk.next();
                text.extend(chunk.bytes);
            }
            let text = String::from_utf8(text).unwrap();
            assert_eq!((text.replace(['.', '*'], "").as_str(), text.len()), (" !", 3_095), "{max}");
        }
        forget(top.path()).unwrap();
    }

    #[test]
    fn beginning_of_a_secret_waits_for_the_next_write_or_a_pause() {
        let top = tempfile::tempdir().unwrap();
        let file = log_with_secret(top.path());
        for (text, silence_us, expected) in
            [("is made", 0, 3), ("is made", PAUSE_US, 7), ("is made it", 0, 10)]
        {
            std::fs::write(&file.path, text).unwrap();
            let time = LogTime { offset: 0, unix_us: wall_us() - silence_us };
            std::fs::write(file.path.with_added_extension("times"), encode(&[time])).unwrap();
            assert_eq!(file.decided_end().unwrap(), expected, "{text}");
        }
        forget(top.path()).unwrap();
    }

    #[tokio::test]
    async fn log_reader_ends_without_follow_or_when_cancelled() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("stdout.log");
        let mut silent = Reader::of(path.clone(), 0, false);
        assert_eq!(silent.next().await, Some((0, String::new(), true)));
        std::fs::write(&path, "12345").unwrap();
        let mut from = Reader::of(path.clone(), 3, false);
        assert_eq!(from.next().await, Some((3, "45".into(), false)));
        let mut follower = Reader::of(path, 5, true);
        follower.cancelled.cancel();
        assert_eq!(follower.next().await, None);
    }
}
