//! The end of one stream of a log, as lines with their times. Out of scope: what the lines mean.

use anstream::adapter::strip_str;
use muster_model::jobs::log_times::LogTime;
use std::collections::VecDeque;

/// Lines have no maximum length, so their number does not limit the memory.
const BYTES_MAX: usize = 256 << 10;

/// A line of a log, or one state of a progress bar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedLine {
    /// When its end was written, in ms on the worker's clock. 0 if the log has no times.
    pub at: u64,
    pub text: String,
}

/// Collects the pieces of a stream, and keeps the newest bytes.
#[derive(Debug, Default)]
pub struct LogTail {
    /// The bytes of each line with its time. The last line may be unfinished.
    lines: VecDeque<(u64, Vec<u8>)>,
    bytes: usize,
    lacks_start: bool,
}

impl LogTail {
    /// Adds the bytes at `offset` of the stream.
    pub fn push(&mut self, mut offset: u64, bytes: &[u8], times: &[LogTime]) {
        self.lacks_start |= self.lines.is_empty() && offset > 0;
        for part in bytes.split_inclusive(ends_line) {
            offset += part.len() as u64;
            let known = &times[..times.partition_point(|time| time.offset < offset)];
            let at = known.last().map_or(0, |time| time.unix_us / 1_000);
            match self.lines.back_mut() {
                Some((ended, line)) if !line.last().is_some_and(ends_line) => {
                    // A bar has no end until the next one overwrites it.
                    if part != b"\r" {
                        *ended = at;
                    }
                    line.extend_from_slice(part);
                }
                _ => self.lines.push_back((at, part.to_vec())),
            }
            self.bytes += part.len();
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        while self.bytes > BYTES_MAX
            && let Some((_, line)) = self.lines.pop_front()
        {
            self.bytes -= line.len();
            self.lacks_start = true;
        }
    }

    /// Whether the stream has earlier output than these lines.
    #[must_use]
    pub fn lacks_start(&self) -> bool {
        self.lacks_start
    }

    /// The lines that are not blank, without their ends and without terminal codes.
    #[must_use]
    pub fn lines(&self) -> Vec<TimedLine> {
        let mut lines = Vec::new();
        for (at, bytes) in &self.lines {
            let text = strip_str(&String::from_utf8_lossy(bytes)).to_string();
            let text = text.trim_end();
            let (bar, rest) = text.split_at(bar_length(text).unwrap_or(0));
            let parts = [bar, rest].into_iter().filter(|part| !part.is_empty());
            lines.extend(parts.map(|part| TimedLine { at: *at, text: part.to_owned() }));
        }
        lines
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the methods of slices pass a reference")]
fn ends_line(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// The length of the bar of tqdm with which the text begins. It has no newline, so an error may follow it directly.
pub(crate) fn bar_length(text: &str) -> Option<usize> {
    let start = text.find("%|").or_else(|| text.find("it [0"))?;
    Some(start + text[start..].find(']')? + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_joins_pieces_and_splits_bars() {
        let time = |offset, ms: u64| [LogTime { offset, unix_us: ms * 1_000 }];
        let mut tail = LogTail::default();
        tail.push(0, b"a\n\r\n\xc3", &time(0, 1));
        tail.push(5, b"\xa9\n\r 5%| | 1/20 [00:01]", &time(5, 2));
        tail.push(27, b"\r10%| | 2/20 [00:02]error: x", &time(27, 3));
        let lines = tail.lines();
        let lines: Vec<(u64, &str)> = lines.iter().map(|it| (it.at, it.text.as_str())).collect();
        let expected =
            [(1, "a"), (2, "é"), (2, " 5%| | 1/20 [00:01]"), (3, "10%| | 2/20 [00:02]"), (3, "error: x")];
        assert_eq!(lines, expected);
        assert!(!tail.lacks_start());
    }

    #[test]
    fn log_tail_has_no_terminal_codes() {
        let mut tail = LogTail::default();
        tail.push(0, b"\x1b[31mValueError\x1b[0m: \x1b]8;;file:///x\x1b\\x.csv\x1b]8;;\x1b\\\n", &[]);
        tail.push(60, b"\x1b[?25h\x1b[0m\x1b[A\n", &[]);
        assert_eq!(tail.lines(), [TimedLine { at: 0, text: "ValueError: x.csv".to_owned() }]);
    }

    #[test]
    fn log_tail_of_an_endless_line_has_a_limit() {
        let mut tail = LogTail::default();
        for piece in 0..20 {
            tail.push(piece << 16, &vec![b'x'; 1 << 16], &[]);
        }
        assert!(tail.lacks_start() && tail.bytes <= BYTES_MAX);
    }
}
