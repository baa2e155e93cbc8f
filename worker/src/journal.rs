//! `DIR/journal`: the attempts of this worker on disk, so that a restarted agent neither kills nor
//! forgets any.
//!
//! The file is append-only, with one checksummed record for each change. A torn tail is cut when
//! the file is opened. A token is written before its launch, and a result when it is known. Both
//! are removed when the coordinator has acknowledged the commit of the result. The file is never
//! synced: it has to survive the agent, not the machine, because its content is obsolete after a
//! reboot. A journal of another boot therefore starts a new incarnation, and so does one whose
//! first record cannot be read.
//!
//! On a full disk, records are written with space from the [`ballast`], and the file is not
//! rewritten until there is space again.
//!
//! Out of scope: the content of attempts and results (only bytes here), and all decisions.

mod records;
mod stored;
pub(crate) mod values;

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use muster_failpoint::{Point, hit, tear};
use muster_host::ballast;
use muster_host::file_id::is_replaced;
use records::{FORMAT, Head, next, put, records};
use thiserror::Error;

pub use records::{Entry, Incarnation, Record};

/// Above this size, the file is rewritten if most of its records are obsolete.
const COMPACT_BYTES: u64 = 1 << 20;

/// Reasons why the journal cannot be used.
#[derive(Debug, Error)]
pub enum JournalError {
    /// An error of the file system.
    #[error("{what} the journal {path}")]
    File {
        /// The failed operation.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the kernel.
        source: io::Error,
    },
    /// A newer version of the program wrote the file.
    #[error("the journal {path} has format {found}; this version supports {FORMAT}")]
    Newer {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u16,
    },
    /// The file system refuses every lock.
    #[error("cannot lock the journal {path}: {error}")]
    NoLocks {
        /// The file.
        path: PathBuf,
        /// The error of the kernel.
        error: io::Error,
    },
    /// Another agent has opened the file.
    #[error("the journal {path} is in use by another agent")]
    Locked {
        /// The file.
        path: PathBuf,
    },
}

/// An open journal.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The size from which a rewrite is worth its cost.
    compact_at: u64,
    incarnation: Incarnation,
    held: BTreeMap<u64, Entry>,
    held_bytes: u64,
    highest_token: u64,
    term: u64,
    last_boot: Option<Incarnation>,
    last_records: Vec<Record>,
}

impl Journal {
    /// Opens the journal of this boot, or creates one.
    ///
    /// # Errors
    /// An error of the file system, another agent, or a file of a newer version. Damage is not an
    /// error: the damaged part and everything after it are cut.
    pub fn open(path: &Path, boot: &str) -> Result<Self, JournalError> {
        let failed = |what| move |source| JournalError::File { what, path: path.to_owned(), source };
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(path)
            .map_err(failed("cannot open"))?;
        use rustix::fs::{FlockOperation, flock};
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(JournalError::Locked { path: path.to_owned() }),
            Err(error) => return Err(JournalError::NoLocks { path: path.to_owned(), error: error.into() }),
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(failed("cannot read"))?;
        let head = next::<Head>(&bytes);
        if let Some((Head { format, .. }, _)) = &head
            && *format > FORMAT
        {
            return Err(JournalError::Newer { path: path.to_owned(), found: *format });
        }
        let last_records = match &head {
            Some((head, rest)) if head.incarnation.boot != boot => records(rest),
            _ => Vec::new(),
        };
        let earlier = head.as_ref().map(|(head, _)| head.incarnation.journal);
        let (ours, last_boot) = match head {
            Some((head, _)) if head.incarnation.boot != boot => (None, Some(head.incarnation)),
            ours => (ours, None),
        };
        let is_new = ours.is_none();
        let (head, mut rest) = ours.unwrap_or_else(|| (Head::new(boot, earlier), &[]));
        let mut journal = Self {
            path: path.to_owned(),
            file,
            bytes: 0,
            compact_at: COMPACT_BYTES,
            incarnation: head.incarnation,
            held: BTreeMap::new(),
            held_bytes: 0,
            highest_token: head.highest_token,
            term: head.term,
            last_boot,
            last_records,
        };
        while let Some((record, after)) = next::<Record>(rest) {
            journal.take(record);
            rest = after;
        }
        if is_new {
            journal.begin()?;
            return Ok(journal);
        }
        journal.bytes = (bytes.len() - rest.len()) as u64;
        if !rest.is_empty() {
            // Later records must not follow a torn one.
            journal.file.set_len(journal.bytes).map_err(failed("cannot cut the damaged end of"))?;
        }
        journal.compact();
        Ok(journal)
    }

    /// The incarnation for the registration.
    #[must_use]
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// Writes all changes in one write, and then applies them in memory.
    ///
    /// # Errors
    /// An error of the file system. No change of the batch is valid then, and its attempts must not
    /// be launched.
    pub fn append(&mut self, records: &[Record]) -> Result<(), JournalError> {
        if records.is_empty() {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(128 * records.len());
        for record in records {
            put(&mut bytes, record);
        }
        let torn = tear(Point::JournalAppend, &bytes, |part| drop((&self.file).write_all(part)));
        if let Err(source) = torn.and_then(|()| self.write(&bytes)) {
            return Err(JournalError::File { what: "cannot write", path: self.path.clone(), source });
        }
        hit(Point::JournalAppended).map_err(|source| JournalError::File {
            what: "cannot write",
            path: self.path.clone(),
            source,
        })?;
        self.bytes += bytes.len() as u64;
        for record in records {
            self.take(record.clone());
        }
        self.compact();
        Ok(())
    }

    /// The entries that are not acknowledged, by token.
    pub fn held(&self) -> impl Iterator<Item = &Entry> {
        self.held.values()
    }

    /// The incarnation of an earlier boot that this journal has replaced. Everything that it ran
    /// has ended with that boot. `None` if this boot already had a journal.
    #[must_use]
    pub fn last_boot(&self) -> Option<&Incarnation> {
        self.last_boot.as_ref()
    }

    /// The changes of the boot that this journal has replaced.
    pub fn last_records(&self) -> &[Record] {
        &self.last_records
    }

    /// The entry of one attempt.
    #[must_use]
    pub fn get(&self, token: u64) -> Option<&Entry> {
        self.held.get(&token)
    }

    /// The highest token that was started in this incarnation. Lower tokens that are not held have
    /// ended.
    #[must_use]
    pub fn highest_token(&self) -> u64 {
        self.highest_token
    }

    /// The highest term seen in this incarnation.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    fn take(&mut self, record: Record) {
        let size = |e: &Entry| (e.attempt.len() + e.result.as_ref().map_or(0, Vec::len) + 32) as u64;
        match record {
            Record::Started { token, attempt } => {
                self.highest_token = self.highest_token.max(token);
                let entry = Entry { token, attempt, result: None };
                self.held_bytes += size(&entry);
                if let Some(old) = self.held.insert(token, entry) {
                    self.held_bytes -= size(&old);
                }
            }
            Record::Finished { token, result } => {
                if let Some(entry) = self.held.get_mut(&token) {
                    self.held_bytes -= size(entry);
                    entry.result = Some(result);
                    self.held_bytes += size(entry);
                }
            }
            Record::Acknowledged { token } => {
                if let Some(entry) = self.held.remove(&token) {
                    self.held_bytes -= size(&entry);
                }
            }
            Record::Term { term } => self.term = self.term.max(term),
        }
    }

    /// Writes behind the valid records.
    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        ballast::with_space(self.dir(), || {
            (&self.file).write_all(bytes).inspect_err(|_| {
                // A part may have been written. Later records must not follow it.
                let _ = self.file.set_len(self.bytes);
            })
        })
    }

    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("."))
    }

    /// Starts the file of a new incarnation.
    fn begin(&mut self) -> Result<(), JournalError> {
        let Err(error) = self.rewrite() else { return Ok(()) };
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot create a new journal beside the old one; its space is reused"
        );
        // The old content is obsolete, and a crash leaves a file that starts another incarnation.
        let failed = |source| JournalError::File { what: "cannot write", path: self.path.clone(), source };
        self.file.set_len(0).map_err(failed)?;
        self.bytes = 0;
        let bytes = self.content();
        self.write(&bytes).map_err(failed)?;
        self.bytes = bytes.len() as u64;
        Ok(())
    }

    /// Rewrites the file if most of its records are obsolete. Without space for a second file, the
    /// old one stays in use.
    fn compact(&mut self) {
        if self.bytes <= self.compact_at || self.bytes <= 4 * self.held_bytes {
            return;
        }
        // The directory was created again, and the file at this path belongs to another agent.
        if is_replaced(&self.file, &self.path) {
            return;
        }
        self.compact_at = COMPACT_BYTES;
        if let Err(error) = self.rewrite() {
            self.compact_at = self.bytes + COMPACT_BYTES;
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "the journal keeps obsolete records; free disk space"
            );
        }
    }

    /// Writes the held entries to a new file and renames it over the old one, so that a crash
    /// leaves one of the two.
    fn rewrite(&mut self) -> Result<(), JournalError> {
        let next = self.path.with_extension("next");
        self.rewrite_as(&next).map_err(|source| {
            // An incomplete file would need space that may be missing.
            let _ = std::fs::remove_file(&next);
            JournalError::File { what: "cannot rewrite", path: self.path.clone(), source }
        })
    }

    fn rewrite_as(&mut self, next: &Path) -> io::Result<()> {
        let bytes = self.content();
        let _ = std::fs::remove_file(next);
        let mut file = OpenOptions::new().create_new(true).append(true).mode(0o600).open(next)?;
        file.write_all(&bytes)?;
        // The lock belongs to the file and not to its name, so the new file is locked before it is
        // renamed.
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        hit(Point::JournalRewritten)?;
        std::fs::rename(next, &self.path)?;
        self.file = file;
        self.bytes = bytes.len() as u64;
        hit(Point::JournalRenamed)
    }

    /// The first record and the held entries.
    fn content(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let head = Head {
            format: FORMAT,
            incarnation: self.incarnation.clone(),
            highest_token: self.highest_token,
            term: self.term,
        };
        put(&mut bytes, &head);
        for entry in self.held.values() {
            put(&mut bytes, &Record::Started { token: entry.token, attempt: entry.attempt.clone() });
            if let Some(result) = &entry.result {
                put(&mut bytes, &Record::Finished { token: entry.token, result: result.clone() });
            }
        }
        bytes
    }
}

#[cfg(test)]
#[path = "journal_test.rs"]
mod tests;
