//! Keeps the content that one result had at a moment, after that moment: as a copy, or as an open file. Everything
//! here blocks.

use super::debts::Beginning;
use super::manifest::{FileFacts, Origin};
use super::moment::{KeptFile, Moment, has_same_bytes};
use super::places::{OUT, Scope};
use super::snapshot::{CapturedFile, Content, FileVersion};
use crate::listing::{Kind, Stamp, check_size};
use crate::snapshot::held::{CopyDirectory, HeldFile, SPARE, changed, is_full, whole_lines};
use crate::snapshot::scan::Node;
use muster_grading::names::FileClass;
use muster_host::file_clock::{FileClock, KERNEL_TICK_MS};
use muster_host::file_system::{FileSystem, OpenFiles};
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A smaller file is always copied, bytes.
const SMALL: u64 = 8 << 20;
/// The disk space of the smallest copy, bytes.
const BLOCK: u64 = 4 << 10;
/// Maximum number of files that a snapshot keeps open, and the same after the end, when no further ones pile up.
const OPEN_MAX: usize = 64;
const OPEN_AT_END_MAX: usize = 256;

/// The copies of the results of one attempt.
#[derive(Debug)]
pub(super) struct Copies {
    directory: CopyDirectory,
    /// The cautious guess until the first result shows that a measurement is needed.
    pub system: FileSystem,
    is_measured: bool,
    /// What this capture may still take of the disk, bytes.
    room: u64,
}

/// One file that a capture wants.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wish<'a> {
    pub path: &'a str,
    pub node: &'a Node,
    /// Its writer has not finished it.
    pub is_beginning: bool,
    pub is_cut: bool,
    pub was_rewritten: bool,
    /// Nothing suggests that the program writes to it before its upload has ended.
    pub is_at_rest: bool,
}

/// Holds the files of one moment. It needs the rights of the task.
pub(super) struct Holder<'a> {
    pub scope: &'a Scope,
    pub moment: &'a Moment,
    pub copies: &'a mut Copies,
    pub origin: Origin,
    pub has_ended: bool,
    /// There is no further try, so a file that may grow and is larger has grown.
    pub is_lenient: bool,
    /// The originals that the snapshot keeps open.
    pub open: usize,
}

impl Copies {
    pub fn new(root: &Path) -> Self {
        let system = FileSystem { clock: FileClock::KERNEL, open_files: OpenFiles::Noticed };
        Self { directory: CopyDirectory::for_results(root), system, is_measured: false, room: 0 }
    }

    /// It needs the rights of the worker. Half of the free space stays for the program and its save.
    pub fn prepare(&mut self, scope: &Scope) {
        self.directory.prepare(&scope.place(OUT));
        if !self.is_measured {
            self.system = FileSystem::of(&scope.root);
            self.is_measured = true;
        }
        self.room = muster_host::capacity::free_disk(&scope.root).saturating_sub(SPARE) / 2;
    }

    pub fn copy(&mut self, from: &File, stamp: &Stamp, is_wanted: &dyn Fn() -> bool) -> io::Result<HeldFile> {
        let left = self.room.checked_sub(stamp.size.max(BLOCK)).ok_or(io::ErrorKind::StorageFull)?;
        let copy = self.directory.copy(from, stamp, is_wanted)?;
        self.room = left;
        Ok(copy)
    }

    /// From when on each write gives a file another version than `node`, ms since 1970.
    pub fn trusted_ms(&self, node: &Node) -> i64 {
        self.system.clock.latest_ms(node.changed) + 2 * KERNEL_TICK_MS
    }
}

impl Holder<'_> {
    /// # Errors
    /// [`changed`] if the file no longer has the bytes of the moment, or errors of the file system.
    pub fn hold(&mut self, wish: Wish<'_>) -> io::Result<CapturedFile> {
        let Wish { path, node, .. } = wish;
        let Kind::File { mode, stamp } = node.kind else { return Err(changed()) };
        check_size(path, stamp.size).map_err(|error| io::Error::new(io::ErrorKind::FileTooLarge, error))?;
        let moment = self.moment;
        let file = moment.open(self.scope, path)?;
        let (copy, beginning) = match moment.kept.get(path) {
            Some(KeptFile::Copy(copy)) => (Some(copy), None),
            Some(KeptFile::Open { beginning, .. }) => (None, Some(*beginning)),
            None => (None, None),
        };
        let may_grow = wish.is_beginning || moment.may_grow(path);
        let needs_no_sample = self.is_lenient || FileClass::of(path) == FileClass::Log;
        let has_grown = |now: Stamp| {
            (may_grow && now.ino == stamp.ino && now.size > stamp.size)
                && beginning.map_or(needs_no_sample, |beginning| beginning.is_in(&file))
        };
        // The times of a map show no write.
        let is_mapped = moment.is_mapped(path);
        let is_valid = || {
            copy.is_some()
                || (!is_mapped && Stamp::of_file(&file).is_ok_and(|now| now == stamp || has_grown(now)))
        };
        if !is_valid() {
            return Err(changed());
        }
        let size = if wish.is_cut { whole_lines(&file, stamp.size)? } else { stamp.size };
        let held = match copy {
            Some(copy) if size == stamp.size => copy.clone(),
            _ => {
                let can_stay_open = copy.is_none() && size == stamp.size;
                Arc::new(self.copy_or_keep_open(
                    &file,
                    Stamp { size, ..stamp },
                    wish,
                    can_stay_open,
                    &is_valid,
                )?)
            }
        };
        let content = Beginning::of(&file, size)?;
        if !is_valid() {
            return Err(changed());
        }
        // The other files are read when their tick is over.
        let is_old = self.has_ended || self.copies.trusted_ms(node) <= moment.at_ms;
        let is_trusted =
            !is_mapped && (is_old || copy.is_none_or(|copy| has_same_bytes(self.scope, path, copy)));
        let facts = FileFacts {
            mode,
            modified: stamp.modified,
            content,
            origin: self.origin,
            was_rewritten: wish.was_rewritten,
            object: None,
        };
        let version = FileVersion { stamp, changed: node.changed };
        let content = Mutex::new(Content::Held(held));
        Ok(CapturedFile { facts, version, is_trusted, is_cut: wish.is_cut, content })
    }

    fn copy_or_keep_open(
        &mut self,
        file: &File,
        stamp: Stamp,
        wish: Wish<'_>,
        can_stay_open: bool,
        is_valid: &dyn Fn() -> bool,
    ) -> io::Result<HeldFile> {
        // A program that notices an open file fails when it removes its directory.
        let has_place = if self.has_ended {
            self.open < OPEN_AT_END_MAX
        } else {
            wish.is_at_rest && self.open < OPEN_MAX && self.copies.system.open_files == OpenFiles::Unnoticed
        };
        let can_stay_open = can_stay_open && has_place;
        if !can_stay_open || stamp.size < SMALL {
            match self.copies.copy(file, &stamp, is_valid) {
                Err(error) if can_stay_open && is_full(&error) => {}
                copied => return copied,
            }
        }
        self.open += 1;
        Ok(HeldFile::original(file.try_clone()?, stamp))
    }
}
