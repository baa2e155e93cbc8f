//! Writes one output stream of a task from its pipe into log files of limited size.
//!
//! On disk, `stdout.log` takes the first half of the cap and is never rotated. Later output is
//! written to `stdout.log.1`, `stdout.log.2` … with a quarter of the cap each. Only the newest two
//! of them are kept, and `log_backlog` makes the task wait until the store has an older one. The
//! beginning and the end of the output therefore survive an outage of the store, and `cat` in this
//! order reads correctly. When an old file is removed for the first time, the line [`CUT_MARK`] is
//! appended to `stdout.log`, where the gap is. The logical offsets of the stream follow from file
//! names and sizes alone (`shim::client::logs` reads them). A task without output has no log file.
//! `log_times` records when the output was read.
//!
//! The average rate of a stream is limited to [`RATE_BYTES_PER_S`], with a burst. Above the limit,
//! the pipe stays full and the task blocks in `write`. Each turn of the loop reads one buffer from
//! each stream, so a flood of output delays neither timers nor other tasks.
//!
//! On a full disk, the task continues. The newest 64 KiB of output stay in memory. They are written
//! when there is space again, or at the end of the task with space from the worker's [`ballast`]. A
//! line says how much was lost.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::log_backlog::{UploadWait, released};
use super::log_times::{TimesWriter, times_path};
use muster_host::ballast;
use muster_host::clock::wall_us;

/// The line that marks the gap, at the end of the first file.
pub const CUT_MARK: &str = "\n[muster] output cut here: the log reached its cap, the newest part follows\n";

/// Sustained rate of one stream.
pub const RATE_BYTES_PER_S: u64 = 32 << 20;
/// Burst size: the amount that a stream may write before the rate limit applies.
pub const BURST_BYTES: u64 = 16 << 20;

/// Time between two looks of a stream that waits for its upload, ms.
const UPLOAD_POLL_MS: u64 = 10;

/// How much output of a stream stays in memory while it cannot be written.
const HELD_MAX: usize = 64 << 10;

/// Smallest useful cap. With a smaller one, the files would be shorter than a line.
pub const CAP_MIN: u64 = 4 << 10;

/// Size of the first file under `cap`.
#[must_use]
pub fn head_bytes(cap: u64) -> u64 {
    cap.max(CAP_MIN) / 2
}

/// Size of each later file under `cap`.
#[must_use]
pub fn segment_bytes(cap: u64) -> u64 {
    cap.max(CAP_MIN) / 4
}

/// Size of segment `number` under `cap`.
#[must_use]
pub fn size_of_segment(cap: u64, number: u64) -> u64 {
    if number == 0 { head_bytes(cap) } else { segment_bytes(cap) }
}

/// Offset in the stream at which segment `number` begins under `cap`.
#[must_use]
pub fn start_of_segment(cap: u64, number: u64) -> u64 {
    match number.checked_sub(1) {
        Some(before) => head_bytes(cap) + before * segment_bytes(cap),
        None => 0,
    }
}

/// The file of segment `number` (0 is the first) of the log at `path`.
#[must_use]
pub fn segment_path(path: &str, number: u64) -> PathBuf {
    if number == 0 { PathBuf::from(path) } else { PathBuf::from(format!("{path}.{number}")) }
}

/// Result of one [`Stream::pump`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pumped {
    /// There may be more data.
    More,
    /// The pipe is empty.
    Dry,
    /// The stream is over its rate, or ahead of its upload. Call `pump` again after this many milliseconds.
    Wait(u64),
    /// All write ends are closed.
    End,
}

/// One output stream.
#[derive(Debug)]
pub struct Stream {
    pipe: OwnedFd,
    log: Log,
    budget: u64,
    filled_ms: u64,
}

impl Stream {
    /// Reads from `pipe` (non-blocking) into the log at `path`.
    #[must_use]
    pub fn new(pipe: OwnedFd, path: String, cap: u64, now_ms: u64) -> Self {
        Self { pipe, log: Log::new(path, cap), budget: BURST_BYTES, filled_ms: now_ms }
    }

    /// The read end.
    #[must_use]
    pub fn pipe(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }

    /// Moves at most one `buffer` from the pipe to the log.
    pub fn pump(&mut self, buffer: &mut [u8], now_ms: u64) -> Pumped {
        let earned = now_ms.saturating_sub(self.filled_ms) * (RATE_BYTES_PER_S / 1_000);
        self.budget = (self.budget + earned).min(BURST_BYTES);
        self.filled_ms = now_ms;
        let want = buffer.len() as u64;
        if self.budget < want {
            return Pumped::Wait((want - self.budget) / (RATE_BYTES_PER_S / 1_000) + 1);
        }
        if !self.log.trim(now_ms) {
            return Pumped::Wait(UPLOAD_POLL_MS);
        }
        match rustix::io::read(&self.pipe, &mut *buffer) {
            Ok(0) => Pumped::End,
            Ok(n) => {
                self.budget -= n as u64;
                self.log.write(&buffer[..n]);
                self.log.trim(now_ms);
                if n < buffer.len() { Pumped::Dry } else { Pumped::More }
            }
            Err(Errno::AGAIN | Errno::INTR) => Pumped::Dry,
            Err(_) => Pumped::End,
        }
    }

    /// The other stream of the task has written something. The time of the next output is then recorded,
    /// so that the order of both streams is known.
    pub fn interrupt(&mut self) {
        self.log.times.interrupt();
    }

    /// Whether output waits in memory because it could not be written.
    #[must_use]
    pub fn is_delayed(&self) -> bool {
        self.log.lost > 0 || !self.log.held.is_empty() || !self.log.notice.is_empty()
    }

    /// Writes output that waits in memory, if there is space again.
    pub fn retry(&mut self) {
        self.log.catch_up();
    }

    /// Adds a line of the shim to the log.
    pub fn remark(&mut self, line: &str) {
        let start = if self.log.in_line { "\n" } else { "" };
        self.interrupt();
        self.log.write(format!("{start}{line}\n").as_bytes());
        self.log.finish();
    }

    /// Reads the rest of the pipe after the process group has ended, and writes what is still in
    /// memory.
    pub fn drain(&mut self, buffer: &mut [u8]) {
        // The rest of the other stream may have been read just before.
        self.interrupt();
        self.read_rest(buffer);
        self.log.finish();
    }

    /// The amount is limited, because a process outside the group may still hold the write end.
    fn read_rest(&mut self, buffer: &mut [u8]) {
        let mut left = 4u64 << 20;
        while left > 0 {
            match rustix::io::read(&self.pipe, &mut *buffer) {
                Ok(0) => return,
                Ok(n) => {
                    self.log.write(&buffer[..n]);
                    left = left.saturating_sub(n as u64);
                }
                Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }
}

/// The log files of one stream. A failed write (a full disk) does not affect the task.
#[derive(Debug)]
struct Log {
    path: String,
    cap: u64,
    file: Option<File>,
    number: u64,
    /// Remaining bytes of the current file.
    room: u64,
    /// The first of the later files that still exists.
    oldest: u64,
    upload: UploadWait,
    /// Whether `room` accounts for the lines that the agent wrote before the start.
    has_begun: bool,
    /// The last byte was not the end of a line.
    in_line: bool,
    /// The same for the last byte in the files.
    file_in_line: bool,
    /// The newest output, while it cannot be written.
    held: Vec<u8>,
    /// Number of bytes before `held` that are lost.
    lost: u64,
    /// The rest of a line about lost output of which a part is written.
    notice: Vec<u8>,
    /// Why the last write failed.
    reason: ErrorKind,
    times: TimesWriter,
}

impl Log {
    fn new(path: String, cap: u64) -> Self {
        Self {
            path,
            cap,
            file: None,
            number: 0,
            room: head_bytes(cap),
            oldest: 1,
            upload: UploadWait::default(),
            has_begun: false,
            in_line: false,
            file_in_line: false,
            held: Vec::new(),
            lost: 0,
            notice: Vec::new(),
            reason: ErrorKind::StorageFull,
            times: TimesWriter::default(),
        }
    }

    fn write(&mut self, bytes: &[u8]) {
        let Some(last) = bytes.last() else { return };
        self.in_line = *last != b'\n';
        let stored = if self.catch_up() { self.store(bytes) } else { 0 };
        self.held.extend_from_slice(&bytes[stored..]);
        let excess = self.held.len().saturating_sub(HELD_MAX);
        self.held.drain(..excess);
        self.lost += excess as u64;
    }

    /// Writes what is in memory, at the end of the task.
    fn finish(&mut self) {
        // The log is `DIR/attempts/TOKEN/NAME`.
        let worker_dir = Path::new(&self.path).ancestors().nth(3).map(Path::to_owned);
        while !self.catch_up()
            && ballast::is_no_space(self.reason)
            && worker_dir.as_deref().is_some_and(ballast::release)
        {}
    }

    /// Writes what earlier writes have left. Returns whether nothing is left.
    fn catch_up(&mut self) -> bool {
        while self.lost > 0 || !self.notice.is_empty() {
            let is_begun = !self.notice.is_empty();
            let notice = if is_begun { std::mem::take(&mut self.notice) } else { self.lost_line() };
            let stored = self.store(&notice);
            // A line of which nothing is written is made again, because the number may grow.
            if is_begun || stored > 0 {
                self.notice = notice[stored..].to_vec();
            }
            if stored == 0 {
                return false;
            }
            if !is_begun {
                self.lost = 0;
            }
        }
        if !self.held.is_empty() {
            let mut held = std::mem::take(&mut self.held);
            let stored = self.store(&held);
            if stored < held.len() {
                held.drain(..stored);
                self.held = held;
            }
        }
        self.held.is_empty()
    }

    fn lost_line(&self) -> Vec<u8> {
        let start = if self.file_in_line { "\n" } else { "" };
        let reason = match self.reason {
            kind if ballast::is_no_space(kind) => "no space left on device".to_owned(),
            kind => kind.to_string(),
        };
        format!("{start}[muster: {} bytes of output were lost: {reason}]\n", self.lost).into_bytes()
    }

    /// Writes to the files. Returns how many bytes are written.
    fn store(&mut self, bytes: &[u8]) -> usize {
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(earlier) = std::fs::metadata(&self.path).ok().filter(|found| found.len() > 0)
        {
            self.room = self.room.saturating_sub(earlier.len());
            self.times.follow_agent();
        }
        let mut stored = 0;
        while stored < bytes.len() {
            if self.room == 0 {
                self.rotate();
            }
            self.mark_time();
            let room = usize::try_from(self.room).unwrap_or(usize::MAX);
            let now = &bytes[stored..];
            // Readers calculate offsets from the sizes of the files, so only written bytes count.
            match self.store_part(&now[..room.min(now.len())]) {
                Ok(0) => break,
                Ok(written) => {
                    stored += written;
                    self.room -= written as u64;
                    self.file_in_line = bytes[stored - 1] != b'\n';
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.reason = error.kind();
                    self.file = None;
                    break;
                }
            }
        }
        stored
    }

    /// Records the time of the next output. Output that waited in memory gets the time at which it is
    /// written.
    fn mark_time(&mut self) {
        let written = size_of_segment(self.cap, self.number) - self.room;
        let offset = start_of_segment(self.cap, self.number) + written;
        self.times.mark(|| times_path(&self.path, self.number), offset, written, wall_us());
    }

    fn store_part(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if let Some(file) = &mut self.file {
            return file.write(bytes);
        }
        let path = segment_path(&self.path, self.number);
        // Other users can enter the attempt's directory.
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        self.file.insert(file).write(bytes)
    }

    fn rotate(&mut self) {
        self.number += 1;
        self.room = segment_bytes(self.cap);
        self.file = None;
        self.times.rotate();
    }

    /// Removes the files beyond the cap. Returns false if one of them still waits for its upload.
    fn trim(&mut self, now_ms: u64) -> bool {
        while self.oldest + 2 <= self.number {
            let end = start_of_segment(self.cap, self.oldest + 1);
            if !self.upload.is_over(released(Path::new(&self.path)), end, now_ms) {
                return false;
            }
            let _ = std::fs::remove_file(segment_path(&self.path, self.oldest));
            let _ = std::fs::remove_file(times_path(&self.path, self.oldest));
            if self.oldest == 1
                && let Ok(mut head) = OpenOptions::new().append(true).open(segment_path(&self.path, 0))
            {
                let _ = head.write_all(CUT_MARK.as_bytes());
            }
            self.oldest += 1;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::log_backlog::{ALL, PATIENCE_MS, release};
    use rustix::pipe::{PipeFlags, pipe_with};

    /// The log files, without their times.
    fn files(dir: &std::path::Path) -> Vec<(String, String)> {
        let mut all: Vec<_> = std::fs::read_dir(dir)
            .unwrap()
            .map(|e| e.unwrap())
            .filter(|e| e.path().extension().is_none_or(|extension| extension != "times"))
            .map(|e| (e.file_name().into_string().unwrap(), std::fs::read_to_string(e.path()).unwrap()))
            .collect();
        all.sort();
        all
    }

    #[test]
    fn log_over_its_cap_keeps_head_and_tail_with_a_mark() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::new(dir.path().join("stdout.log").to_str().unwrap().to_owned(), CAP_MIN);
        for byte in *b"abcdefg" {
            log.write(&vec![byte; 1024]);
        }
        assert!(!log.trim(0) && files(dir.path()).len() == 6, "nothing is stored yet");
        assert!(log.trim(PATIENCE_MS));
        let (c, d) = ("f".repeat(1024), "g".repeat(1024));
        let head = "a".repeat(1024) + &"b".repeat(1024) + CUT_MARK;
        assert_eq!(
            files(dir.path()),
            [("stdout.log".into(), head), ("stdout.log.4".into(), c), ("stdout.log.5".into(), d)]
        );
    }

    #[test]
    fn log_times_follow_the_rotation_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout.log").to_str().unwrap().to_owned();
        let mut log = Log::new(path.clone(), CAP_MIN);
        for _ in 0..7 {
            log.write(&[b'a'; 1024]);
        }
        release(Path::new(&path), ALL).unwrap();
        assert!(log.trim(0));
        let existing: Vec<u64> = (0..9).filter(|number| times_path(&path, *number).exists()).collect();
        assert_eq!(existing, [0, 4, 5]);
        let start = start_of_segment(CAP_MIN, 4);
        let times = crate::shim::log_times::read(&times_path(&path, 4), start, start + 1024);
        assert_eq!(times.iter().map(|time| time.offset).collect::<Vec<_>>(), [start]);
    }

    #[test]
    fn log_on_a_full_disk_says_how_much_output_was_lost() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout.log");
        let mut log = Log::new(path.to_str().unwrap().to_owned(), 1 << 20);
        log.write(b"50 %");
        // Each write to this device fails as on a full disk.
        std::fs::rename(&path, dir.path().join("old")).unwrap();
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        log.file = None;
        log.write(&vec![b'a'; 1000]);
        log.write(&vec![b'b'; HELD_MAX]);
        log.finish();
        std::fs::rename(dir.path().join("old"), &path).unwrap();
        log.write(b"\nend\n");
        let text = std::fs::read_to_string(&path).unwrap();
        let lost = "50 %\n[muster: 1000 bytes of output were lost: no space left on device]\n";
        assert_eq!(text, format!("{lost}{}\nend\n", "b".repeat(HELD_MAX)));
        assert_eq!(log.room, head_bytes(1 << 20) - text.len() as u64);
    }

    #[test]
    fn log_on_a_full_disk_keeps_short_output_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout.log");
        let mut log = Log::new(path.to_str().unwrap().to_owned(), 1 << 20);
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        log.write(b"one\n");
        std::fs::remove_file(&path).unwrap();
        log.finish();
        assert_eq!(files(dir.path()), [("stdout.log".to_owned(), "one\n".to_owned())]);
    }

    #[test]
    fn log_without_output_has_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::new(dir.path().join("stdout.log").to_str().unwrap().to_owned(), 1 << 20);
        log.write(b"");
        assert_eq!(files(dir.path()), []);
        log.write(b"hi\n");
        assert_eq!(files(dir.path()), [("stdout.log".to_owned(), "hi\n".to_owned())]);
    }

    #[test]
    fn log_remark_starts_on_its_own_line() {
        let dir = tempfile::tempdir().unwrap();
        let (read, _write) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).unwrap();
        let path = dir.path().join("stderr.log").to_str().unwrap().to_owned();
        let mut stream = Stream::new(read, path, 1 << 20, 0);
        stream.log.write(b"50 %");
        stream.remark("muster: one");
        stream.remark("muster: two");
        assert_eq!(files(dir.path()), [("stderr.log".into(), "50 %\nmuster: one\nmuster: two\n".into())]);
    }

    #[test]
    fn log_stream_over_its_rate_limit_waits() {
        let dir = tempfile::tempdir().unwrap();
        let (read, write) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).unwrap();
        let mut stream = Stream::new(read, dir.path().join("o").to_str().unwrap().to_owned(), 1 << 30, 0);
        let mut buffer = vec![0u8; 64 << 10];
        let mut passed = 0;
        let waited = loop {
            while rustix::io::write(&write, &[b'x'; 4096]).is_ok() {}
            match stream.pump(&mut buffer, 0) {
                Pumped::More | Pumped::Dry => passed += 1,
                other => break other,
            }
        };
        assert!(passed >= BURST_BYTES / (64 << 10));
        let Pumped::Wait(ms) = waited else { panic!("{waited:?}") };
        assert!(matches!(stream.pump(&mut buffer, ms), Pumped::More | Pumped::Dry));
    }

    #[test]
    fn log_stream_ends_when_the_pipe_closes() {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).unwrap();
        let mut stream = Stream::new(read, "/nonexistent/o".to_owned(), 1 << 20, 0);
        assert_eq!(stream.pump(&mut [0; 16], 0), Pumped::Dry);
        drop(write);
        assert_eq!(stream.pump(&mut [0; 16], 0), Pumped::End);
    }
}
