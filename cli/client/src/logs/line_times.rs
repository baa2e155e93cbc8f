//! Times of captured lines, for `muster logs --timestamps`.

use crate::output::zone::Zone;
use muster_model::values::rfc3339::rfc3339;
use muster_proto::api::{LogChunk, LogTime};

/// Formats the times of the output that is printed now.
#[derive(Default)]
pub struct LineTimes {
    /// The zone of the first time. It applies to all lines, so that their differences are right.
    zone: Option<Zone>,
    /// The times of the current chunk.
    times: Vec<LogTime>,
    /// The last formatted second and its text, because most lines follow each other quickly.
    last: (i64, String),
    has_reported: bool,
}

impl LineTimes {
    /// Takes the times of the next chunk. Returns a message for the user if its output is the first
    /// without times.
    pub fn take(&mut self, chunk: &LogChunk) -> Option<&'static str> {
        self.times.clone_from(&chunk.times);
        if chunk.bytes.is_empty() || !chunk.times.is_empty() || self.has_reported {
            return None;
        }
        self.has_reported = true;
        // A worker stores them when an attempt ends.
        Some("some output has no times: its worker ended before it stored them, or has an older version")
    }

    /// The local time of the line that begins at `offset`, as in `2026-12-21 14:03:07 `. Empty if it is
    /// unknown.
    pub fn of_line(&mut self, offset: u64) -> &str {
        let next = self.times.partition_point(|time| time.offset <= offset);
        let Some(unix_us) = next.checked_sub(1).map(|last| self.times[last].unix_us) else { return "" };
        let second = i64::try_from(unix_us / 1_000_000).unwrap_or(0);
        if self.last.0 != second || self.last.1.is_empty() {
            let ms = second * 1_000;
            let zone = *self.zone.get_or_insert_with(|| Zone::at(ms));
            self.last = (second, format!("{} ", zone.time(&rfc3339(ms))));
        }
        &self.last.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_have_their_local_times() {
        let time = |offset, second: u64| LogTime { offset, unix_us: second * 1_000_000 + 999_999 };
        let times = vec![time(10, 1_782_000_000), time(20, 1_782_000_060)];
        let mut lines = LineTimes::default();
        let chunk = LogChunk { bytes: "text".into(), times, ..LogChunk::default() };
        assert_eq!(lines.take(&chunk), None);
        let zone = Zone::at(1_782_000_000_000);
        let expected = |ms| format!("{} ", zone.time(&rfc3339(ms)));
        assert_eq!(lines.of_line(9), "");
        assert_eq!(lines.of_line(19), expected(1_782_000_000_000));
        assert_eq!(lines.of_line(20), expected(1_782_000_060_000));
    }

    #[test]
    fn log_output_without_times_is_reported_once() {
        let mut lines = LineTimes::default();
        let chunk = LogChunk { bytes: "text".into(), ..LogChunk::default() };
        assert_eq!(lines.take(&LogChunk::default()), None);
        assert!(lines.take(&chunk).is_some_and(|message| message.contains("its worker ended before")));
        assert_eq!((lines.take(&chunk), lines.of_line(0)), (None, ""));
    }
}
