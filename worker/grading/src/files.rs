//! The state of each changed file: its versions, and whether its writer has finished it.

use super::busy::{Business, WritingRun};
use super::scan::{Change, FolderScan, Form, FormReader, Writing};
use super::{Grader, Manner};
use crate::names::{FileClass, is_called_best, is_temporary, likely_step, role_of, step_in_name};
use std::collections::{BTreeMap, BTreeSet};

/// A file that grows by this much within `settle` is a large save in progress, bytes.
pub(crate) const GROWTH: u64 = 4 << 20;
/// A file is as large as another if it lacks at most this fraction, or a few bytes, such as a digit in a text.
const SLACK_FRACTION: u64 = 50;
const SLACK_BYTES: u64 = 16;
/// Of a round with more files, only the forms of the large ones are read.
const READ_MAX: usize = 4_096;
const LARGE: u64 = 64 << 10;

/// By how many bytes two versions of a file of this size can differ, and still have the same size.
pub(crate) fn slack(size: u64) -> u64 {
    SLACK_BYTES.max(size / SLACK_FRACTION)
}

/// What is known about the writer of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closing {
    Open,
    /// A scan has found it closed while the task ran.
    Closed,
    /// The task ended before a scan could tell.
    Unseen,
    /// The scan that found it could not see the processes of the task.
    Unobserved,
    /// Its writer has died. It may have finished the file, which has grown since it was last seen open.
    Abandoned,
    /// Its writer has died, and nothing shows that it had gone on.
    Interrupted,
}

#[derive(Debug, Clone)]
pub(crate) struct FileState {
    pub role: String,
    pub class: FileClass,
    /// The step that a word in its path names, with the role of that name, and a number that may be a step.
    pub named_step: Option<(String, u64)>,
    pub number: Option<u64>,
    pub is_temporary: bool,
    pub is_called_best: bool,
    /// Why no save waits for it.
    pub business: Option<Business>,
    /// The serial of the round that has written it last.
    pub round: u64,
    /// The number of its versions in this attempt.
    pub versions: u32,
    /// How often the program has opened and changed it, also to append.
    pub writes: u32,
    /// Its first version has replaced nothing.
    pub was_new: bool,
    pub size: u64,
    /// When it changed first.
    pub first_ms: i64,
    /// When its last write began, and when it changed last.
    pub begun_ms: i64,
    pub changed_ms: i64,
    pub is_renamed: bool,
    pub closing: Closing,
    /// `None` until it is read.
    pub form: Option<Form>,
    pub has_met_full_disk: bool,
    pub run: WritingRun,
    /// Its writer has changed old bytes while it had the file open, as a database does.
    pub is_changed_in_place: bool,
    /// Its size and the time when it was begun, or had last grown by [`GROWTH`].
    grown_size: u64,
    pub grown_ms: i64,
    /// Its size when it was last seen open, and the number of saves through which it has stayed so.
    open_size: u64,
    pub outlived: u32,
    /// The number of rounds that have only added to it and to other texts, since its last version.
    pub lone_additions: u32,
    /// The last scan has found it mapped, so it may have changed since without a trace.
    was_mapped: bool,
}

impl FileState {
    pub fn is_busy(&self) -> bool {
        self.business.is_some()
    }

    pub fn is_unfinished(&self) -> bool {
        self.closing != Closing::Closed
    }

    /// Whether the program has added to it, and has never written it again.
    pub fn only_has_grown(&self) -> bool {
        self.versions == 1 && self.writes > 1
    }

    /// Whether its writer has died, perhaps after it had changed only some of its old bytes.
    pub fn may_be_half_updated(&self) -> bool {
        let has_old_bytes = !self.is_renamed && (self.versions > 1 || !self.was_new);
        has_old_bytes && matches!(self.closing, Closing::Unseen | Closing::Abandoned)
    }

    /// Whether a change begins another version, and does not only continue the one that the last scan has seen.
    pub fn is_replaced_by(&self, change: &Change) -> bool {
        match change.writing {
            Writing::New | Writing::Replaced => true,
            Writing::Updated => !self.is_continued_by(change),
            Writing::Grown => self.versions == 0,
        }
    }

    /// Whether a change is of the write that the last scan has found in progress.
    pub fn is_continued_by(&self, change: &Change) -> bool {
        let is_same_file = matches!(change.writing, Writing::Grown | Writing::Updated);
        is_same_file && self.versions > 0 && matches!(self.closing, Closing::Open | Closing::Unobserved)
    }

    /// Whether a change writes the whole file again. One that makes it larger in place may add a piece.
    pub fn is_rewritten_by(&self, change: &Change) -> bool {
        match change.writing {
            Writing::New | Writing::Replaced => true,
            Writing::Updated => change.size <= self.size + slack(self.size),
            Writing::Grown => false,
        }
    }

    /// A table that is written again is a small save or a description, whose half must not count.
    fn on_rewrite(&mut self) {
        match self.class {
            FileClass::Rows => self.class = FileClass::Text,
            FileClass::Report => self.class = FileClass::Description,
            _ => return,
        }
        self.business = None;
    }
}

impl Grader {
    pub(crate) fn begins_busy(&self, path: &str) -> bool {
        self.known_business(path).is_some()
    }

    fn new_file(&self, change: &Change) -> FileState {
        let path = change.path.as_str();
        FileState {
            role: role_of(path),
            class: if change.is_link { FileClass::Text } else { self.settings.class_of(path) },
            named_step: step_in_name(path).map(|(name, step)| (role_of(name), step)),
            number: likely_step(path),
            is_temporary: is_temporary(path) && !self.settings.watch.iter().any(|it| it.names(path)),
            is_called_best: is_called_best(path),
            business: if change.is_link { None } else { self.known_business(path) },
            round: 0,
            versions: 0,
            writes: 0,
            was_new: change.writing == Writing::New,
            size: 0,
            first_ms: change.at_ms,
            begun_ms: change.at_ms,
            changed_ms: change.at_ms,
            is_renamed: false,
            closing: Closing::Unseen,
            form: None,
            has_met_full_disk: false,
            run: WritingRun::new(change),
            is_changed_in_place: false,
            grown_size: change.size,
            grown_ms: change.at_ms,
            open_size: 0,
            outlived: 0,
            lone_additions: 0,
            was_mapped: false,
        }
    }

    /// Finds out what kind of file has changed. Its size and writer stay those of the last scan, because the round
    /// that this change ends is judged by them.
    pub(crate) fn introduce(&mut self, change: &Change) {
        let mut file = self.files.remove(&change.path).unwrap_or_else(|| self.new_file(change));
        if matches!(change.writing, Writing::Updated | Writing::Replaced) {
            file.on_rewrite();
        }
        self.files.insert(change.path.clone(), file);
    }

    pub(crate) fn update_file(&mut self, change: &Change, is_disk_full: bool) {
        let Some(file) = self.files.get_mut(&change.path) else { return };
        let is_version = file.is_replaced_by(change);
        let is_continued = file.is_continued_by(change);
        let has_rested = change.at_ms - file.changed_ms >= self.settings.settle_ms && !is_continued;
        if is_continued {
            file.is_changed_in_place |= change.writing == Writing::Updated;
        } else {
            file.count_write(change, has_rested, self.scanned_ms, &mut self.last_writes);
            file.writes = file.writes.saturating_add(1);
            file.begun_ms = change.at_ms;
            file.closing = Closing::Unseen;
        }
        if is_version {
            file.versions += 1;
            file.lone_additions = 0;
            file.has_met_full_disk = false;
        }
        if is_version || has_rested || change.size.saturating_sub(file.grown_size) >= GROWTH {
            file.grown_size = change.size;
            file.grown_ms = change.at_ms;
        }
        file.size = change.size;
        file.changed_ms = change.at_ms;
        file.is_renamed = change.is_renamed || change.is_link;
        file.form = None;
        file.has_met_full_disk |= is_disk_full;
    }

    /// Records which files are open, and how the others were closed.
    pub(crate) fn on_writers(&mut self, scan: &FolderScan) {
        let open: BTreeMap<&str, bool> =
            scan.open.iter().map(|it| (it.path.as_str(), it.is_mapped)).collect();
        let abandoned: BTreeSet<&String> = scan.abandoned.iter().collect();
        let interrupted: BTreeSet<&String> = scan.interrupted.iter().collect();
        let mut finished = Vec::new();
        let mut mapped = Vec::new();
        for (path, file) in &mut self.files {
            let was_open = file.closing == Closing::Open;
            // A program that ends in order closes its files, unless a stop has cut it short.
            let is_orderly = scan.end.is_some_and(|end| {
                matches!(end.manner, Manner::Finished | Manner::Stopped)
                    && end.signalled_ms.is_none_or(|at_ms| file.grown_ms >= at_ms)
            });
            let has_died = (scan.end.is_some() && !is_orderly) || abandoned.contains(path);
            let closing = match file.closing {
                Closing::Unobserved if is_orderly => Closing::Closed,
                _ if open.contains_key(path.as_str()) => Closing::Open,
                _ if interrupted.contains(path) => Closing::Interrupted,
                Closing::Open if has_died && file.size > file.open_size => Closing::Abandoned,
                Closing::Open if has_died => Closing::Interrupted,
                Closing::Unseen if has_died => Closing::Unseen,
                Closing::Open | Closing::Unseen if scan.are_writers_unknown => Closing::Unobserved,
                Closing::Open | Closing::Unseen => Closing::Closed,
                other => other,
            };
            if closing == Closing::Open {
                file.open_size = file.size;
            } else if was_open {
                file.form = None;
                if closing == Closing::Closed && file.business == Some(Business::StaysOpen) {
                    finished.push(path.clone());
                } else {
                    file.outlived = 0;
                }
            }
            let is_mapped = open.get(path.as_str()) == Some(&true);
            file.is_changed_in_place |= is_mapped;
            if file.is_busy() && (is_mapped || file.was_mapped) {
                mapped.push(path.clone());
            }
            file.was_mapped = is_mapped;
            file.closing = closing;
        }
        for path in mapped {
            self.on_addition(&path, scan.now_ms);
        }
        for path in finished {
            self.on_busy_file_closed(&path, scan.now_ms);
        }
    }

    /// Reads the forms of the files that may be parts of a save.
    pub(crate) fn read_forms(&mut self, forms: FormReader<'_>) {
        let is_large_round = self.untaken.len() > READ_MAX;
        for path in &self.untaken {
            let Some(file) = self.files.get_mut(path).filter(|file| file.form.is_none()) else { continue };
            // The form of an open file only matters when it may become busy.
            let is_early =
                file.closing == Closing::Open && self.scanned_ms - file.grown_ms < self.settings.settle_ms;
            if is_large_round && file.size < LARGE {
                file.form = Some(Form::Unknown);
            } else if !is_early {
                file.form = Some(forms(path));
            }
        }
    }
}
