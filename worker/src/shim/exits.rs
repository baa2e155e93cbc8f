//! `DIR/exits`: the exit records that are not released yet, so that no result is lost if a shim
//! dies.
//!
//! The file is append-only. Each record has its length and a checksum, and a torn tail is cut. All
//! records of a turn are written at once. The file is not synced, because it only has to survive
//! the shim, not the machine. Records of another boot are dropped when the file is opened. On a
//! full disk, records are written with space from the worker's [`ballast`].

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::protocol::{Exit, Token};
use muster_failpoint::{Point, hit, pass, tear};
use muster_host::ballast;
use muster_host::file_id::is_replaced;
use serde::{Deserialize, Serialize};

/// Above this size, the file is rewritten with the held records only.
const COMPACT_BYTES: u64 = 1 << 20;

/// Name of the file in the directory.
pub const NAME: &str = "exits";

#[derive(Serialize, Deserialize)]
enum Record {
    Boot(String),
    Exit(Exit),
    Released(Vec<Token>),
}

/// The file and the records that it holds.
#[derive(Debug)]
pub struct Exits {
    path: PathBuf,
    /// The worker's directory, with the ballast.
    worker_dir: PathBuf,
    file: File,
    bytes: u64,
    boot: String,
    held: BTreeMap<Token, Exit>,
    unwritten: Vec<u8>,
}

impl Exits {
    /// Opens the file in `dir` and reads the records of an earlier shim of this boot.
    ///
    /// # Errors
    /// Errors of the file system. Damage is not an error: the file ends before the first damaged
    /// record.
    pub fn open(dir: &Path, boot: &str) -> io::Result<Self> {
        let path = dir.join(NAME);
        let mut file = OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(&path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let (held, good) = read(&bytes, boot);
        let mut exits = Self {
            path,
            worker_dir: ballast::worker_dir(dir).to_owned(),
            file,
            bytes: good,
            boot: boot.to_owned(),
            held,
            unwritten: Vec::new(),
        };
        if good < bytes.len() as u64 {
            // Later records must not follow a torn one.
            exits.file.set_len(good)?;
        }
        if good == 0 {
            hit(Point::ShimExitsCut)?;
            let mut first = Vec::new();
            append(&mut first, &Record::Boot(boot.to_owned()));
            match exits.write(&first) {
                Ok(()) => exits.bytes = first.len() as u64,
                // On a full disk, it is written with the next records.
                Err(_) => exits.unwritten = first,
            }
        }
        Ok(exits)
    }

    /// Adds a record to the next write.
    pub fn add(&mut self, exit: &Exit) {
        append(&mut self.unwritten, &Record::Exit(exit.clone()));
        self.held.insert(exit.token, exit.clone());
    }

    /// Drops records.
    pub fn release(&mut self, tokens: &[Token]) {
        let known: Vec<Token> = tokens.iter().copied().filter(|t| self.held.remove(t).is_some()).collect();
        if !known.is_empty() {
            append(&mut self.unwritten, &Record::Released(known));
        }
    }

    /// Writes the added records in one write.
    ///
    /// # Errors
    /// Errors of the file system. The records stay in memory, and the next call retries them.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let torn = tear(Point::ShimExitWrite, &self.unwritten, |part| drop((&self.file).write_all(part)));
        torn.and_then(|()| self.write(&self.unwritten))?;
        self.bytes += self.unwritten.len() as u64;
        self.unwritten.clear();
        pass(Point::ShimExitWritten);
        if self.bytes > COMPACT_BYTES
            && self.bytes / 256 > self.held.len() as u64
            && !is_replaced(&self.file, &self.path)
        {
            self.rewrite()?;
        }
        Ok(())
    }

    /// Writes behind the valid records.
    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        ballast::with_space(&self.worker_dir, || {
            (&self.file).write_all(bytes).inspect_err(|_| {
                // A part may have been written. Later records must not follow it.
                let _ = self.file.set_len(self.bytes);
            })
        })
    }

    /// The records that are not released.
    pub fn held(&self) -> impl Iterator<Item = &Exit> {
        self.held.values()
    }

    /// The record of one attempt.
    #[must_use]
    pub fn get(&self, token: Token) -> Option<&Exit> {
        self.held.get(&token)
    }

    /// Writes the held records to a new file and renames it over the old one. A crash or a full
    /// disk leaves the old one.
    fn rewrite(&mut self) -> io::Result<()> {
        let mut whole = Vec::new();
        append(&mut whole, &Record::Boot(self.boot.clone()));
        for exit in self.held.values() {
            append(&mut whole, &Record::Exit(exit.clone()));
        }
        let next = self.path.with_extension("next");
        let _ = std::fs::remove_file(&next);
        let write = || -> io::Result<File> {
            let mut file = OpenOptions::new().create_new(true).append(true).mode(0o600).open(&next)?;
            file.write_all(&whole)?;
            std::fs::rename(&next, &self.path)?;
            Ok(file)
        };
        self.file = write().inspect_err(|_| drop(std::fs::remove_file(&next)))?;
        self.bytes = whole.len() as u64;
        Ok(())
    }
}

/// Reads the records of this boot in `dir`, for a directory without a shim.
#[must_use]
pub fn read_dir(dir: &Path, boot: &str) -> Vec<Exit> {
    let bytes = std::fs::read(dir.join(NAME)).unwrap_or_default();
    read(&bytes, boot).0.into_values().collect()
}

/// Returns the held records and the number of valid bytes. The records count only if the file
/// begins with the ID of this boot.
fn read(bytes: &[u8], boot: &str) -> (BTreeMap<Token, Exit>, u64) {
    let mut held = BTreeMap::new();
    let mut ours = false;
    let mut rest = bytes;
    while let Some((record, after)) = take(rest) {
        match record {
            Record::Boot(id) if id == boot => ours = true,
            _ if !ours => break,
            Record::Boot(_) => break,
            Record::Exit(exit) => {
                held.insert(exit.token, exit);
            }
            Record::Released(tokens) => tokens.iter().for_each(|token| {
                held.remove(token);
            }),
        }
        rest = after;
    }
    (held, (bytes.len() - rest.len()) as u64)
}

fn append(out: &mut Vec<u8>, record: &Record) {
    // Records are plain data, so encoding them into memory cannot fail.
    let Ok(body) = postcard::to_vec(record) else { return };
    out.extend_from_slice(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(&checksum(&body));
    out.extend_from_slice(&body);
}

fn take(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (sum, rest) = rest.split_first_chunk::<8>()?;
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    (checksum(body) == *sum)
        .then(|| postcard::from_bytes(body).ok())
        .flatten()
        .map(|r| (r, &rest[body.len()..]))
}

fn checksum(body: &[u8]) -> [u8; 8] {
    let hash = blake3::hash(body);
    let mut sum = [0; 8];
    sum.copy_from_slice(&hash.as_bytes()[..8]);
    sum
}

#[cfg(test)]
mod tests {
    use super::super::protocol::ExitStatus;
    use super::*;

    fn exit(token: Token) -> Exit {
        Exit {
            token,
            status: ExitStatus::Code(0),
            oom: false,
            fenced: false,
            stopped: false,
            started_boot_ms: 1,
            ended_boot_ms: 2,
            started_wall_ms: 3,
            ended_wall_ms: 4,
            max_rss_bytes: 5,
            cpu_usec: 6,
        }
    }

    fn tokens(dir: &Path, boot: &str) -> Vec<Token> {
        Exits::open(dir, boot).unwrap().held().map(|e| e.token).collect()
    }

    #[test]
    fn exit_records_survive_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let mut exits = Exits::open(dir.path(), "boot").unwrap();
        for token in 1..=3 {
            exits.add(&exit(token));
        }
        exits.release(&[2, 9]);
        exits.flush().unwrap();
        assert_eq!(tokens(dir.path(), "boot"), [1, 3]);
        assert_eq!(read_dir(dir.path(), "boot").len(), 2);
    }

    #[test]
    fn exit_records_of_another_boot_are_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let mut exits = Exits::open(dir.path(), "boot").unwrap();
        exits.add(&exit(1));
        exits.flush().unwrap();
        assert_eq!(tokens(dir.path(), "other"), Vec::<u64>::new());
        assert_eq!(tokens(dir.path(), "boot"), Vec::<u64>::new(), "the other boot had cleared it");
    }

    #[test]
    fn exit_file_torn_tail_is_cut_at_every_byte() {
        let dir = tempfile::tempdir().unwrap();
        let mut exits = Exits::open(dir.path(), "boot").unwrap();
        exits.add(&exit(1));
        exits.flush().unwrap();
        let whole = std::fs::read(dir.path().join(NAME)).unwrap();
        exits.add(&exit(2));
        exits.flush().unwrap();
        let both = std::fs::read(dir.path().join(NAME)).unwrap();
        for cut in whole.len()..both.len() {
            std::fs::write(dir.path().join(NAME), &both[..cut]).unwrap();
            assert_eq!(tokens(dir.path(), "boot"), [1], "cut at {cut}");
            assert_eq!(std::fs::read(dir.path().join(NAME)).unwrap(), whole);
        }
    }

    #[test]
    fn exit_records_survive_a_rewrite_that_fails() {
        let dir = tempfile::tempdir().unwrap();
        let mut exits = Exits::open(dir.path(), "boot").unwrap();
        exits.add(&exit(7));
        exits.flush().unwrap();
        // As on a full disk, no second file can be written.
        std::fs::create_dir_all(dir.path().join("exits.next/x")).unwrap();
        assert!(exits.rewrite().is_err());
        exits.add(&exit(8));
        exits.flush().unwrap();
        assert_eq!(tokens(dir.path(), "boot"), [7, 8]);
    }

    #[test]
    fn exit_file_does_not_grow_with_released_records() {
        let dir = tempfile::tempdir().unwrap();
        let mut exits = Exits::open(dir.path(), "boot").unwrap();
        for token in 0..100_000 {
            exits.add(&exit(token));
            exits.release(&[token]);
            exits.flush().unwrap();
        }
        assert!(std::fs::metadata(dir.path().join(NAME)).unwrap().len() <= COMPACT_BYTES + 4096);
    }
}
