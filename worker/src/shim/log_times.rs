//! Records when the output of a task was read. Each log file has a file with its times beside it,
//! so that log rotation removes both. See `muster_model::jobs::log_times` for the records.
//!
//! An entry is written at most every 100 ms, and where the other stream wrote in between: readers merge
//! both streams in the order of their times. Above a small size, the times take at most a quarter of the
//! log.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::logs::segment_path;
use muster_model::jobs::log_times::{LogTime, RECORD_BYTES, within};

/// Shortest time between two entries of a stream that writes alone, in microseconds.
const EVERY_US: u64 = 100_000;
/// Size of a file with times, in bytes, that does not depend on the size of the log.
const FREE_BYTES: u64 = 64 << 10;
const RECORD: u64 = RECORD_BYTES as u64;

/// The file with the times of segment `number` of the log at `path`.
#[must_use]
pub fn times_path(path: &str, number: u64) -> PathBuf {
    let mut file = segment_path(path, number).into_os_string();
    file.push(".times");
    file.into()
}

/// Writes the times of one stream.
#[derive(Debug, Default)]
pub struct TimesWriter {
    /// Number of entries for the current segment.
    entries: u64,
    last_us: u64,
    is_interrupted: bool,
}

impl TimesWriter {
    /// The other stream has written something.
    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// The agent has written the first lines of the log, and their entry.
    pub fn follow_agent(&mut self) {
        self.entries = 1;
    }

    /// A new segment begins. It gets entries of its own.
    pub fn rotate(&mut self) {
        self.entries = 0;
    }

    /// Called before output is written at `offset` of the stream. `file`: the times of the segment, of
    /// which `written` bytes exist. An entry that cannot be written is left out: the task continues.
    pub fn mark(&mut self, file: impl FnOnce() -> PathBuf, offset: u64, written: u64, now_us: u64) {
        let is_due = self.is_interrupted || now_us.saturating_sub(self.last_us) >= EVERY_US;
        let fits = self.entries * RECORD < FREE_BYTES + written / 4;
        if self.entries > 0 && !(is_due && fits) {
            return;
        }
        // The clock may be set back, but the output of a stream has one order.
        let unix_us = now_us.max(self.last_us);
        self.is_interrupted = false;
        self.last_us = unix_us;
        // The file is not kept open, because a shim can hold thousands of attempts.
        if write(&file(), self.entries, LogTime { offset, unix_us }).is_ok() {
            self.entries += 1;
        }
    }
}

/// Adds the time of output that the agent writes at the end of a log. The times of a log that an older
/// shim wrote stay unknown.
///
/// # Errors
/// Errors of the file system.
pub fn append(file: &Path, time: LogTime, is_first: bool) -> std::io::Result<()> {
    match std::fs::metadata(file) {
        Ok(meta) => write(file, meta.len() / RECORD, time),
        Err(_) if is_first => write(file, 0, time),
        Err(_) => Ok(()),
    }
}

/// Writes at the position of the entry, so that a part of an entry, left by a full disk, is replaced.
fn write(file: &Path, entry: u64, time: LogTime) -> std::io::Result<()> {
    // Other users can enter the attempt's directory.
    let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(file)?;
    file.write_all_at(&time.to_bytes(), entry * RECORD)
}

/// The times of the bytes `from..to` of a stream, from the file of their segment. Empty if there are
/// none: the log can be read without its times.
#[must_use]
pub fn read(file: &Path, from: u64, to: u64) -> Vec<LogTime> {
    let Ok(file) = File::open(file) else { return Vec::new() };
    let entries = file.metadata().map_or(0, |meta| meta.len() / RECORD);
    let entry = |number: u64| {
        let mut bytes = [0; RECORD_BYTES];
        file.read_exact_at(&mut bytes, number * RECORD).ok()?;
        Some(LogTime::from_bytes(&bytes))
    };
    // A followed log is read in many small parts, so the first entry is searched.
    let (mut known, mut end) = (0, entries);
    while known < end {
        let middle = known + (end - known) / 2;
        match entry(middle) {
            Some(time) if time.offset <= from => known = middle + 1,
            Some(_) => end = middle,
            None => return Vec::new(),
        }
    }
    let times = (known.saturating_sub(1)..entries).map_while(entry).take_while(|time| time.offset < to);
    within(&times.collect::<Vec<_>>(), from, to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(pairs: &[(u64, u64)]) -> Vec<LogTime> {
        pairs.iter().map(|(offset, unix_us)| LogTime { offset: *offset, unix_us: *unix_us }).collect()
    }

    #[test]
    fn log_times_are_recorded_every_100_ms_and_after_the_other_stream() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("times");
        let mut writer = TimesWriter::default();
        let mut mark = |offset, now_us, is_interrupted: bool| {
            if is_interrupted {
                writer.interrupt();
            }
            writer.mark(|| path.clone(), offset, offset, now_us);
        };
        mark(0, 1_000_000, false);
        mark(5, 1_000_010, false);
        mark(7, 1_000_020, true);
        mark(9, 1_000_030, false);
        mark(11, 1_100_020, false);
        // The clock was set back.
        mark(13, 5, true);
        let expected = times(&[(0, 1_000_000), (7, 1_000_020), (11, 1_100_020), (13, 1_100_020)]);
        assert_eq!(read(&path, 0, 99), expected);
        assert_eq!(read(&path, 8, 12), times(&[(8, 1_000_020), (11, 1_100_020)]));
    }

    #[test]
    fn log_times_take_a_small_part_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("times");
        let mut writer = TimesWriter::default();
        // Lines of two bytes, alternating with the other stream.
        for line in 0..50_000 {
            writer.interrupt();
            writer.mark(|| path.clone(), line * 2, line * 2, line);
        }
        let size = std::fs::metadata(&path).unwrap().len();
        assert!(size <= FREE_BYTES + 100_000 / 4 + RECORD, "{size}");
    }

    #[test]
    fn log_time_is_not_added_to_a_log_without_times() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("times");
        let time = |offset| LogTime { offset, unix_us: 1 };
        append(&path, time(5), false).unwrap();
        assert!(!path.exists());
        append(&path, time(0), true).unwrap();
        // A full disk left a part of an entry.
        OpenOptions::new().append(true).open(&path).and_then(|f| f.write_all_at(b"xyz", 16)).unwrap();
        append(&path, time(5), false).unwrap();
        assert_eq!(read(&path, 0, 9), [time(0), time(5)]);
    }
}
