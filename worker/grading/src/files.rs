//! The state of each changed file: whether its writer has finished it, and whether it is busy.
//!
//! A *busy* file changes at any time or stays open, as logs, databases and trajectories do. No save waits for it.

use super::look::{Change, Form, FormReader, Look, Writing};
use super::{Grader, Manner};
use crate::names::{FileClass, is_occasional, is_temporary, likely_step, role_of, told_step};
use std::collections::{BTreeMap, BTreeSet};

/// A file that changes this often without a rest is busy.
const RESTLESS: u32 = 3;
/// A file that stays open through this many saves is busy, whatever else is known about it.
const OUTLIVED: u32 = 2;
/// An open file that grows by this much within `settle` is a large save in progress, bytes.
const GROWTH: u64 = 4 << 20;
/// Of a round with more files, only the forms of the large ones are read.
const READ_MAX: usize = 4_096;
const LARGE: u64 = 64 << 10;

/// What is known about the writer of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closing {
    Open,
    /// A look has found it closed while the task ran.
    Closed,
    /// The task ended before a look could tell.
    Unseen,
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
    pub told: Option<(String, u64)>,
    pub number: Option<u64>,
    pub is_temporary: bool,
    pub is_occasional: bool,
    pub is_busy: bool,
    /// The serial of the round that has written it last.
    pub round: u64,
    /// The number of its versions in this attempt, and whether the first one has replaced nothing.
    pub versions: u32,
    pub was_new: bool,
    pub size: u64,
    pub changed_ms: i64,
    /// The same by the clock of the file system, which orders files whichever look has found them.
    pub stamped_ms: i64,
    pub is_renamed: bool,
    pub closing: Closing,
    /// `None` until it is read.
    pub form: Option<Form>,
    pub has_met_full_disk: bool,
    /// How often it was opened and changed since it last rested, and how many of them were new versions.
    restless: u32,
    rewrites: u32,
    /// Its size and the time when it was begun, or had last grown by [`GROWTH`].
    grown_size: u64,
    grown_ms: i64,
    /// Its size when it was last seen open, and the number of saves through which it has stayed so.
    open_size: u64,
    pub outlived: u32,
    /// The last look has found it mapped, so it may have changed since without a trace.
    was_mapped: bool,
}

impl FileState {
    pub fn is_unfinished(&self) -> bool {
        self.closing != Closing::Closed
    }

    /// Whether a change begins another version, and does not only continue the one that the last look has seen.
    pub fn is_replaced_by(&self, change: &Change) -> bool {
        match change.writing {
            Writing::New | Writing::Replaced => true,
            Writing::Updated => self.versions == 0 || self.closing != Closing::Open,
            Writing::Grown => self.versions == 0,
        }
    }

    /// Whether it stays open and keeps changing without much growth, as a database does. A save that hangs does not
    /// change, and a slow one grows.
    fn is_in_use(&self, patience_ms: i64) -> bool {
        let is_save = self.is_temporary || self.form == Some(Form::Torn);
        self.closing == Closing::Open && self.changed_ms - self.grown_ms >= patience_ms && !is_save
    }

    /// A table that is written again is a small save or a description, whose half must not count.
    fn on_rewrite(&mut self) {
        match self.class {
            FileClass::Rows => self.class = FileClass::Text,
            FileClass::Report => self.class = FileClass::Description,
            _ => return,
        }
        self.is_busy = false;
    }
}

impl Grader {
    pub(crate) fn begins_busy(&self, path: &str) -> bool {
        self.settings.class_of(path).is_busy() || self.habits.is_busy(&role_of(path))
    }

    fn new_file(&self, change: &Change) -> FileState {
        let path = change.path.as_str();
        FileState {
            role: role_of(path),
            class: if change.is_link { FileClass::Text } else { self.settings.class_of(path) },
            told: told_step(path).map(|(name, step)| (role_of(name), step)),
            number: likely_step(path),
            is_temporary: is_temporary(path) && !self.settings.watch.iter().any(|it| it.names(path)),
            is_occasional: is_occasional(path),
            is_busy: !change.is_link && self.begins_busy(path),
            round: 0,
            versions: 0,
            was_new: change.writing == Writing::New,
            size: 0,
            changed_ms: change.at_ms,
            stamped_ms: change.at_ms,
            is_renamed: false,
            closing: Closing::Unseen,
            form: None,
            has_met_full_disk: false,
            restless: 0,
            rewrites: 0,
            grown_size: change.size,
            grown_ms: change.at_ms,
            open_size: 0,
            outlived: 0,
            was_mapped: false,
        }
    }

    /// Finds out what kind of file has changed. Its size and writer stay those of the last look, because the round
    /// that this change ends is judged by them.
    pub(crate) fn introduce(&mut self, change: &Change) {
        let mut file = self.files.remove(&change.path).unwrap_or_else(|| self.new_file(change));
        if matches!(change.writing, Writing::Updated | Writing::Replaced) {
            file.on_rewrite();
        }
        self.files.insert(change.path.clone(), file);
    }

    pub(crate) fn update_file(&mut self, change: &Change, stamped_ms: i64, is_disk_full: bool) {
        let Some(file) = self.files.get_mut(&change.path) else { return };
        let is_version = file.is_replaced_by(change);
        if change.at_ms - file.changed_ms >= self.settings.settle_ms && file.closing != Closing::Open {
            file.restless = 0;
            file.rewrites = 0;
            file.grown_size = change.size;
            file.grown_ms = change.at_ms;
        }
        if is_version {
            file.versions += 1;
            file.rewrites += 1;
            file.has_met_full_disk = false;
        }
        if is_version || change.size.saturating_sub(file.grown_size) >= GROWTH {
            file.grown_size = change.size;
            file.grown_ms = change.at_ms;
        }
        if is_version || file.closing != Closing::Open {
            file.closing = Closing::Unseen;
            file.restless += 1;
        }
        file.size = change.size;
        file.changed_ms = change.at_ms;
        file.stamped_ms = stamped_ms;
        file.is_renamed = change.is_renamed || change.is_link;
        file.form = None;
        file.has_met_full_disk |= is_disk_full;
    }

    /// Records which files are open, and how the others were closed.
    pub(crate) fn on_writers(&mut self, look: &Look) {
        let open: BTreeMap<&str, bool> =
            look.open.iter().map(|it| (it.path.as_str(), it.is_mapped)).collect();
        let abandoned: BTreeSet<&String> = look.abandoned.iter().collect();
        let interrupted: BTreeSet<&String> = look.interrupted.iter().collect();
        let mut finished = Vec::new();
        let mut mapped = Vec::new();
        for (path, file) in &mut self.files {
            let was_open = file.closing == Closing::Open;
            // A program that ends in order closes its files, unless a stop has cut it short.
            let is_orderly = look.end.is_some_and(|end| {
                matches!(end.manner, Manner::Finished | Manner::Stopped)
                    && end.signalled_ms.is_none_or(|at_ms| file.grown_ms >= at_ms)
            });
            let has_died = (look.end.is_some() && !is_orderly) || abandoned.contains(path);
            let closing = match file.closing {
                _ if open.contains_key(path.as_str()) => Closing::Open,
                _ if interrupted.contains(path) => Closing::Interrupted,
                Closing::Open if has_died && file.size > file.open_size => Closing::Abandoned,
                Closing::Open if has_died => Closing::Interrupted,
                Closing::Unseen if has_died => Closing::Unseen,
                Closing::Open | Closing::Unseen => Closing::Closed,
                other => other,
            };
            if closing == Closing::Open {
                file.open_size = file.size;
            } else if was_open {
                file.form = None;
                if is_slow_save(file, closing) && !self.habits.is_busy(&file.role) {
                    finished.push(path.clone());
                }
                file.outlived = 0;
            }
            let is_mapped = open.get(path.as_str()) == Some(&true);
            if file.is_busy && (is_mapped || file.was_mapped) {
                mapped.push(path.clone());
            }
            file.was_mapped = is_mapped;
            file.closing = closing;
        }
        for path in mapped {
            self.on_addition(&path, look.now_ms);
        }
        for path in finished {
            self.on_slow_save(&path, look.now_ms);
        }
    }

    /// Reads the forms of the files that may be parts of a save.
    pub(crate) fn read_forms(&mut self, forms: FormReader<'_>) {
        let is_large_round = self.untaken.len() > READ_MAX;
        for path in &self.untaken {
            let Some(file) = self.files.get_mut(path).filter(|file| file.form.is_none()) else { continue };
            // The form of an open file only matters when it may become busy.
            let is_early =
                file.closing == Closing::Open && self.looked_ms - file.grown_ms < self.settings.settle_ms;
            if is_large_round && file.size < LARGE {
                file.form = Some(Form::Unknown);
            } else if !is_early {
                file.form = Some(forms(path));
            }
        }
    }

    /// Takes the files out of the rounds that have turned out to be busy.
    pub(crate) fn find_busy(&mut self, now_ms: i64) {
        let is_busy =
            |path: &&String| self.files.get(*path).is_some_and(|it| self.turns_busy(path, it, now_ms));
        let found: Vec<String> = self.untaken.iter().filter(is_busy).cloned().collect();
        let patience_ms = self.patience_ms();
        for path in found {
            let Some(file) = self.files.get_mut(&path) else { continue };
            file.is_busy = true;
            if file.outlived > 0 || file.is_in_use(patience_ms) {
                self.habits.add_busy(&file.role);
                self.last.release(&path);
            }
            self.leave_rounds(&path);
            self.on_addition(&path, now_ms);
        }
    }

    fn turns_busy(&self, path: &str, file: &FileState, now_ms: i64) -> bool {
        if self.settings.is_done(path) {
            return false;
        }
        let is_open = file.closing == Closing::Open;
        let is_declared = self.round.iter().chain(&self.passed).any(|it| it.is_declared && it.has(path));
        let is_heartbeat = file.rewrites >= RESTLESS && self.is_minor(&[file]);
        let is_lasting = (is_open || (file.restless >= RESTLESS && file.rewrites <= 1))
            && now_ms - file.grown_ms >= self.settings.settle_ms
            && (is_open || now_ms - file.changed_ms < self.settings.settle_ms);
        (is_open && is_declared)
            || file.outlived >= OUTLIVED
            || is_heartbeat
            || file.is_in_use(self.patience_ms())
            || (is_lasting && !self.may_be_save(file))
    }

    /// Whether the program is just writing a large file, whose half would only cost time.
    pub(crate) fn is_large_save_growing(&self, now_ms: i64) -> bool {
        let mut untaken = self.untaken.iter().filter_map(|path| self.files.get(path));
        untaken.any(|it| {
            it.closing == Closing::Open && now_ms - it.grown_ms < self.patience_ms() && it.size >= GROWTH
        })
    }

    /// Whether a file that is written for long is rather a slow save than a trajectory.
    fn may_be_save(&self, file: &FileState) -> bool {
        file.is_temporary
            || file.told.is_some()
            || matches!(file.form, None | Some(Form::Torn))
            || self.habits.has_saved(&file.role)
    }
}

/// Whether a file that was taken for busy is now finished before any save has passed it.
fn is_slow_save(file: &FileState, closing: Closing) -> bool {
    file.is_busy && !file.class.is_busy() && file.outlived == 0 && closing == Closing::Closed
}
