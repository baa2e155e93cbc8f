//! Reads a stream that the shim wrote (see `shim::logs` for the files) as one logical stream of
//! bytes. Its offsets never change, so a follower can continue where it stopped. The reader reports
//! how many bytes the cap has removed. After the end of a task, the worker can add lines.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::shim::log_times::{self, times_path};
use crate::shim::logs::{head_bytes, segment_bytes, segment_path, size_of_segment, start_of_segment};
use muster_host::clock::wall_us;
use muster_model::jobs::log_times::LogTime;

/// A piece of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// Logical offset of the first byte.
    pub offset: u64,
    /// The bytes. Empty if there are none (yet).
    pub bytes: Vec<u8>,
    /// Number of bytes between the requested offset and `offset` that the cap removed.
    pub skipped: u64,
    /// When the bytes were written. Empty if an older shim wrote the log.
    pub times: Vec<LogTime>,
}

impl Chunk {
    /// The offset of the next read.
    #[must_use]
    pub fn next(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

/// Reads up to `max` bytes from the logical `offset` of the log at `path`, which was written under
/// `cap`. A missing log is an empty stream, because a task without output has no file.
///
/// # Errors
/// Errors of the file system.
pub fn read(path: &Path, cap: u64, offset: u64, max: usize) -> io::Result<Chunk> {
    let name = path.to_string_lossy();
    let segments = segments(&name, cap)?;
    for segment in &segments {
        if offset >= segment.end() {
            continue;
        }
        let start = offset.max(segment.start);
        let want = usize::try_from(segment.end() - start).unwrap_or(usize::MAX).min(max);
        let mut bytes = vec![0; want];
        let file = match File::open(segment_path(&name, segment.number)) {
            Ok(file) => file,
            // The file was rotated away after the listing. The next one is now the first.
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            Err(e) => return Err(e),
        };
        file.read_exact_at(&mut bytes, start - segment.start)?;
        let times = log_times::read(&times_path(&name, segment.number), start, start + bytes.len() as u64);
        return Ok(Chunk { offset: start, bytes, skipped: start - offset, times });
    }
    Ok(Chunk { offset, ..Chunk::default() })
}

/// The logical offset at which the last `bytes` of the stream begin.
///
/// # Errors
/// Errors of the file system.
pub fn tail(path: &Path, cap: u64, bytes: u64) -> io::Result<u64> {
    let end = segments(&path.to_string_lossy(), cap)?.last().map_or(0, Segment::end);
    Ok(end.saturating_sub(bytes))
}

/// Adds a line to the log of a task that has ended, unless it is already the last one.
///
/// # Errors
/// Errors of the file system.
pub fn append(path: &Path, cap: u64, line: &str) -> io::Result<()> {
    let text = format!("{line}\n");
    let end = last(path, cap, text.len())?;
    // A restarted agent handles the end of a task again.
    if end == text.as_bytes() {
        return Ok(());
    }
    let in_line = end.last().is_some_and(|byte| *byte != b'\n');
    let text = if in_line { format!("\n{text}") } else { text };
    let name = path.to_string_lossy();
    let (mut number, mut length) =
        segments(&name, cap)?.last().map_or((0, 0), |segment| (segment.number, segment.length));
    let mut bytes = text.as_bytes();
    while !bytes.is_empty() {
        // Offsets follow from the sizes of the files, so each file is filled before the next one.
        let room = size_of_segment(cap, number).saturating_sub(length);
        let room = usize::try_from(room).unwrap_or(usize::MAX);
        let (now, rest) = bytes.split_at(room.min(bytes.len()));
        if !now.is_empty() {
            let time = LogTime { offset: start_of_segment(cap, number) + length, unix_us: wall_us() };
            // The line is useful without its time.
            let _ = log_times::append(&times_path(&name, number), time, length == 0);
            let file = segment_path(&name, number);
            OpenOptions::new().create(true).append(true).mode(0o600).open(file)?.write_all(now)?;
        }
        (number, length, bytes) = (number + 1, 0, rest);
    }
    Ok(())
}

/// The last `bytes` of the stream, or all of a shorter one.
fn last(path: &Path, cap: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let (mut offset, mut all) = (tail(path, cap, bytes as u64)?, Vec::new());
    loop {
        let chunk = read(path, cap, offset, bytes)?;
        if chunk.bytes.is_empty() {
            return Ok(all);
        }
        offset = chunk.next();
        all.extend(chunk.bytes);
    }
}

struct Segment {
    number: u64,
    start: u64,
    length: u64,
}

impl Segment {
    fn end(&self) -> u64 {
        self.start + self.length
    }
}

/// The existing segments, in order.
fn segments(path: &str, cap: u64) -> io::Result<Vec<Segment>> {
    let head = head_bytes(cap);
    let mut all = Vec::new();
    // The mark at the end of the first file is not part of the stream.
    if let Some(length) = length(path, 0)? {
        all.push(Segment { number: 0, start: 0, length: length.min(head) });
    }
    if all.first().is_none_or(|s| s.length < head) {
        return Ok(all);
    }
    let size = segment_bytes(cap);
    for number in numbers(path) {
        if let Some(length) = length(path, number)? {
            all.push(Segment { number, start: start_of_segment(cap, number), length: length.min(size) });
        }
    }
    Ok(all)
}

fn length(path: &str, number: u64) -> io::Result<Option<u64>> {
    match std::fs::metadata(segment_path(path, number)) {
        Ok(meta) => Ok(Some(meta.len())),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

fn numbers(path: &str) -> Vec<u64> {
    let path = Path::new(path);
    let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|n| n.to_str())) else {
        return Vec::new();
    };
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let number = |file: &str| file.strip_prefix(name)?.strip_prefix('.')?.parse().ok();
    let mut all: Vec<u64> = entries.filter_map(|e| number(e.file_name().to_str()?)).collect();
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::logs::{CAP_MIN, CUT_MARK};

    #[test]
    fn log_stream_is_read_across_files_and_reports_the_gap() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout.log");
        let write = |name: &str, text: String| std::fs::write(dir.path().join(name), text).unwrap();
        write("stdout.log", "a".repeat(2048) + CUT_MARK);
        write("stdout.log.3", "d".repeat(1024));
        write("stdout.log.4", "e".repeat(10));
        write("stdout.log.tmp", "no".into());

        let (mut at, mut text, mut skipped) = (0, String::new(), 0);
        loop {
            let chunk = read(&path, CAP_MIN, at, 700).unwrap();
            if chunk.bytes.is_empty() {
                break;
            }
            (at, skipped) = (chunk.next(), skipped + chunk.skipped);
            text.push_str(std::str::from_utf8(&chunk.bytes).unwrap());
        }
        assert_eq!(text, "a".repeat(2048) + &"d".repeat(1024) + &"e".repeat(10));
        assert_eq!((at, skipped), (2048 + 3 * 1024 + 10, 2 * 1024));
        assert_eq!(tail(&path, CAP_MIN, 5).unwrap(), at - 5);
    }

    #[test]
    fn log_stream_without_a_file_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(&dir.path().join("stdout.log"), CAP_MIN, 0, 10).unwrap(), Chunk::default());
    }

    #[test]
    fn log_line_that_is_appended_has_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr.log");
        let offsets = || {
            let times = read(&path, CAP_MIN, 0, 9_999).unwrap().times;
            times.iter().map(|time| time.offset).collect::<Vec<_>>()
        };
        append(&path, CAP_MIN, "one").unwrap();
        append(&path, CAP_MIN, "two").unwrap();
        assert_eq!(offsets(), [0, 4]);
        // An older shim wrote the log.
        std::fs::remove_file(dir.path().join("stderr.log.times")).unwrap();
        append(&path, CAP_MIN, "three").unwrap();
        assert!(offsets().is_empty());
    }

    #[test]
    fn log_line_is_appended_once_and_on_its_own_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr.log");
        let whole = |from| String::from_utf8(read(&path, CAP_MIN, from, 9_999).unwrap().bytes).unwrap();
        for _ in 0..2 {
            append(&path, CAP_MIN, "one").unwrap();
        }
        assert_eq!(whole(0), "one\n");
        // The first file has room for five more bytes.
        std::fs::write(&path, "x".repeat(2043)).unwrap();
        for _ in 0..2 {
            append(&path, CAP_MIN, "a long line").unwrap();
        }
        assert_eq!((whole(2043), whole(2048)), ("\na lo".to_owned(), "ng line\n".to_owned()));
    }
}
