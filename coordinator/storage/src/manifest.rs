//! Reads from RocksDB's MANIFEST which write-ahead logs are still needed. Older logs may remain,
//! with gaps, if a process ended while it removed them.

use std::fs;
use std::path::Path;

use crate::records;

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const COMPACT_CURSOR: u64 = 5;
const DELETED_FILE: u64 = 6;
const PREVIOUS_LOG: u64 = 9;
const LOG_TO_KEEP: u64 = 10;
const NEW_FILE: u64 = 103;
const FAMILY: u64 = 200;
const FAMILY_ADD: u64 = 201;
const FAMILY_DROP: u64 = 202;
const FAMILY_MAX: u64 = 203;
const ATOMIC_GROUP: u64 = 300;
/// Above this value, every field starts with its length.
const IGNORABLE: u64 = 1 << 13;
/// Ends the optional fields of a new file.
const TERMINATE: u64 = 1;

/// The number of the oldest log that the next start of the database `dir` reads. 0 if unknown: then
/// every log is needed.
#[must_use]
pub fn oldest_log(dir: &Path) -> u64 {
    let Ok(current) = fs::read_to_string(dir.join("CURRENT")) else { return 0 };
    let Ok(bytes) = fs::read(dir.join(current.trim_end())) else { return 0 };
    let mut logs = Logs::default();
    let mut known = true;
    // An incomplete end of the MANIFEST is left to RocksDB, which checks it.
    let _ = records::read(&bytes, |_, edit| {
        known &= logs.apply(edit).is_some();
        Ok(())
    });
    if known { logs.oldest() } else { 0 }
}

/// Log numbers, by column family.
#[derive(Debug, Default)]
struct Logs {
    families: std::collections::BTreeMap<u64, u64>,
    to_keep: u64,
}

impl Logs {
    fn oldest(&self) -> u64 {
        self.to_keep.max(self.families.values().min().copied().unwrap_or(0))
    }

    /// Applies one edit. `None` if the edit is not understood.
    fn apply(&mut self, edit: &[u8]) -> Option<()> {
        let mut input = Input(edit);
        let (mut family, mut log, mut added, mut dropped) = (0, None, false, false);
        while !input.0.is_empty() {
            match input.number()? {
                LOG_NUMBER => log = Some(input.number()?),
                LOG_TO_KEEP => self.to_keep = self.to_keep.max(input.number()?),
                FAMILY => family = input.number()?,
                FAMILY_ADD => {
                    input.text()?;
                    added = true;
                }
                FAMILY_DROP => dropped = true,
                NEXT_FILE | LAST_SEQUENCE | PREVIOUS_LOG | FAMILY_MAX | ATOMIC_GROUP => {
                    input.number()?;
                }
                COMPARATOR => input.text()?,
                COMPACT_CURSOR => {
                    input.number()?;
                    input.text()?;
                }
                DELETED_FILE => {
                    input.number()?;
                    input.number()?;
                }
                NEW_FILE => input.new_file()?,
                tag if tag > IGNORABLE => input.text()?,
                _ => return None,
            }
        }
        if dropped {
            self.families.remove(&family);
            return Some(());
        }
        if added || family == 0 {
            self.families.entry(family).or_insert(0);
        }
        if let Some(log) = log {
            let known = self.families.entry(family).or_insert(0);
            *known = log.max(*known);
        }
        Some(())
    }
}

struct Input<'a>(&'a [u8]);

impl Input<'_> {
    /// Reads a variable-length integer: seven bits per byte, lowest bits first.
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn text(&mut self) -> Option<()> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0 = self.0.get(length..)?;
        Some(())
    }

    /// Skips a new file: level, number, size, first and last key, first and last sequence number,
    /// then fields until the end mark.
    fn new_file(&mut self) -> Option<()> {
        for _ in 0..3 {
            self.number()?;
        }
        self.text()?;
        self.text()?;
        self.number()?;
        self.number()?;
        while self.number()? != TERMINATE {
            self.text()?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Disk, Kind, RocksDisk, Table};

    /// The numbers of the non-empty logs in a directory.
    fn logs(dir: &Path) -> Vec<u64> {
        let mut numbers: Vec<u64> = fs::read_dir(dir)
            .expect("list")
            .map(|entry| entry.expect("entry"))
            .filter(|entry| entry.metadata().expect("file").len() > 0)
            .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".log")?.parse().ok())
            .collect();
        numbers.sort_unstable();
        numbers
    }

    /// Checks a real database at each start, flush and checkpoint. A log with unflushed rows is
    /// needed; logs from before a start are not.
    #[test]
    fn oldest_log_is_the_first_one_with_unflushed_rows() {
        let top = tempfile::tempdir().expect("dir");
        let dir = top.path().join("state");
        let mut before = 0;
        for life in 0..4_u32 {
            let disk = RocksDisk::open(&dir, Kind::State).expect("open");
            disk.write(vec![Change::Put(Table::Data, life.to_be_bytes().to_vec(), vec![7; 500])])
                .expect("write");
            // Flushes one table while the other has rows in the same log.
            disk.write(vec![Change::Put(Table::Meta, b"k".to_vec(), vec![1])]).expect("write");
            if life % 2 == 1 {
                drop(disk.checkpoint().expect("checkpoint"));
                disk.write(vec![Change::Put(Table::Data, b"late".to_vec(), vec![7; 500])]).expect("write");
            }
            disk.sync().expect("sync");
            let oldest = oldest_log(&dir);
            // The MANIFEST of a new database does not name a log yet.
            assert!(oldest > before || life == 0, "life {life}: {oldest} after {before}");
            assert_eq!(logs(&dir).into_iter().filter(|log| *log >= oldest).count(), 1, "life {life}");
            before = oldest;
        }
        assert_eq!(oldest_log(top.path()), 0, "no database, nothing known");
    }
}
