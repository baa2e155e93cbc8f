//! A log in the store, where objects cannot be appended to.
//!
//! A short log that has ended is one object. For a running or a long one, that object is empty, and the output
//! is in [`StoredPart`]s. They have the offsets of the stream, so a reader can change between the worker and the
//! store, and output that was dropped is a gap between two of them.

use crate::artifacts::blob::log_key;
use crate::ids::IndexRef;
use std::cmp::Reverse;

/// The store keeps this much of the beginning of a stream.
pub const HEAD_BYTES: u64 = 10 << 30;
/// Of a longer stream, it also keeps this much of the end. A worker with the default cap always has it.
pub const END_BYTES: u64 = 16 << 20;

const FOLDER: &str = ".parts";

/// Key of the empty object which says that the stored output of a rank is not final.
#[must_use]
pub fn open_key(at: IndexRef, attempt: u32, rank: u32) -> String {
    log_key(at.job.0, at.task.0, at.index, attempt, rank, "open")
}

/// Key of the object that continues the open log of a worker of 0.6.0 after `offset` stored bytes. The size of
/// each such object leads to the next.
#[must_use]
pub fn continuation_key(log_key: &str, offset: u64) -> String {
    format!("{log_key}.from-{offset}")
}

/// The folder with the parts of the log under `log_key`.
#[must_use]
pub fn parts_folder(log_key: &str) -> String {
    format!("{log_key}{FOLDER}")
}

/// The key of the log that has the part under `key`. Any other key is returned as it is.
#[must_use]
pub fn whole_key(key: &str) -> &str {
    key.rsplit_once('/').and_then(|(folder, _)| folder.strip_suffix(FOLDER)).unwrap_or(key)
}

/// An object with the bytes `start..end` of a stream, followed by the records of their times. It never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredPart {
    pub start: u64,
    pub end: u64,
    /// Size of the object.
    pub size: u64,
}

impl StoredPart {
    #[must_use]
    pub fn key(&self, log_key: &str) -> String {
        format!("{log_key}{FOLDER}/{:012}-{:012}", self.start, self.end)
    }

    /// Number of bytes of output.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.end - self.start
    }

    /// The parts in a listing of keys and sizes, in order. Left out are those that another one contains, and
    /// those that a power failure has truncated.
    #[must_use]
    pub fn in_order(listed: &[(String, u64)]) -> Vec<Self> {
        let mut all: Vec<Self> = listed.iter().filter_map(|(key, size)| Self::parse(key, *size)).collect();
        all.sort_by_key(|part| (part.start, Reverse(part.end)));
        all.dedup_by(|later, earlier| later.end <= earlier.end);
        all
    }

    fn parse(key: &str, size: u64) -> Option<Self> {
        let (start, end) = key.rsplit_once('/')?.1.split_once('-')?;
        let part = Self { start: start.parse().ok()?, end: end.parse().ok()?, size };
        (part.start < part.end && part.length() <= size).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_parts_are_ordered_without_replaced_and_truncated_ones() {
        let part = |start, end, size| StoredPart { start, end, size };
        let stored = [part(0, 2, 18), part(9, 12, 3), part(2, 5, 3), part(0, 9, 25), part(12, 20, 0)];
        let mut listed: Vec<_> =
            stored.iter().map(|part| (part.key("logs/1/0/0/1.stdout"), part.size)).collect();
        assert_eq!(listed[0].0, "logs/1/0/0/1.stdout.parts/000000000000-000000000002");
        assert_eq!(whole_key(&listed[0].0), whole_key("logs/1/0/0/1.stdout"));
        listed.push(("logs/1/0/0/1.stdout.parts/20-30#1".to_owned(), 10));
        assert_eq!(StoredPart::in_order(&listed), [part(0, 9, 25), part(9, 12, 3)]);
    }
}
