//! Finds the *busy* files, which change at any time or stay open, as logs, databases and trajectories do. No save
//! waits for them. A file that was taken for busy is a save again as soon as it behaves like one.

use super::evidence::SIGNAL_MS;
use super::files::{Closing, FileState, GROWTH};
use super::rounds::Round;
use super::scan::{Change, Form, Writing};
use super::{Candidate, Grader};
use crate::names::{FileClass, is_usual_save, role_of};

/// A side file is written this often in a row while nothing is saved.
const LONE_WRITES: u32 = 3;
/// A file that is written this often without a snapshot, and with shorter pauses than this, is never at rest, ms.
const HURRIED_WRITES: u32 = 5;
pub(crate) const HURRIED_MS: i64 = 250;
/// A save whose copy the next one has spoiled this often cannot be copied between two of them.
const SPOILED_COPIES: u32 = 3;
/// A file that stays open through this many saves is busy, whatever else is known about it.
const OUTLIVED: u32 = 2;
/// A text to which this many rounds have only added, beside saves of data, is a table.
const LONE_ADDITIONS: u32 = 2;

/// Why a file is busy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Business {
    /// It is a log, a table or a database.
    Class,
    StaysOpen,
    /// The program opens, changes and closes it again and again.
    NeverRests,
}

/// When the program has last begun to write a file that is not busy: one with data, any but a description, and
/// any to which it has not only added.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LastWrites {
    data_ms: Option<i64>,
    any_ms: Option<i64>,
    version_ms: Option<i64>,
}

/// The writes of one file since it has last rested for `settle`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WritingRun {
    since_ms: i64,
    /// Its last appends and versions between which no other file was written, and its last versions without data
    /// between them.
    lone_appends: u32,
    lone_versions: u32,
    versions_without_data: u32,
    /// Another file was written during the run.
    is_beside_saves: bool,
    /// Its last writes that had no pause of [`HURRIED_MS`] and no snapshot between them, and its state before those.
    hurried_writes: u32,
    hurried_since_ms: i64,
    hurried_size: u64,
    spoiled_copies: u32,
}

impl WritingRun {
    pub fn new(change: &Change) -> Self {
        Self {
            since_ms: change.at_ms,
            lone_appends: 0,
            lone_versions: 0,
            versions_without_data: 0,
            is_beside_saves: false,
            hurried_writes: 0,
            hurried_since_ms: change.at_ms,
            hurried_size: change.size,
            spoiled_copies: 0,
        }
    }
}

impl FileState {
    /// Counts a write that begins with this change. `scanned_ms`: the time of the scan before it.
    pub fn count_write(&mut self, change: &Change, has_rested: bool, scanned_ms: i64, last: &mut LastWrites) {
        let is_append = change.writing == Writing::Grown;
        let is_version = self.is_rewritten_by(change);
        let before_ms = Some(self.changed_ms);
        let run = &mut self.run;
        if has_rested {
            *run = WritingRun::new(change);
        }
        let is_lone = last.any_ms <= before_ms;
        run.is_beside_saves |= !is_lone && change.at_ms > run.since_ms;
        run.lone_appends = if is_append && last.version_ms <= before_ms { run.lone_appends + 1 } else { 0 };
        run.lone_versions = if is_version && is_lone { run.lone_versions + 1 } else { 0 };
        let is_without_data = is_version && last.data_ms <= before_ms;
        run.versions_without_data = if is_without_data { run.versions_without_data + 1 } else { 0 };
        // Only what a scan has seen is certain to have been a pause.
        if run.hurried_writes == 0 || scanned_ms - self.changed_ms >= HURRIED_MS {
            run.hurried_writes = 0;
            run.hurried_since_ms = change.at_ms;
            run.hurried_size = change.size;
        }
        run.hurried_writes += 1;
        if self.is_busy() || self.is_temporary || self.class == FileClass::Description {
            return;
        }
        last.any_ms = Some(change.at_ms);
        if !is_append {
            last.version_ms = last.any_ms;
        }
        if self.class == FileClass::Data {
            last.data_ms = last.any_ms;
        }
    }

    /// Whether it stays open and keeps changing without much growth, as a database does. A save that hangs does not
    /// change, and a slow one grows.
    fn is_in_use(&self, patience_ms: i64) -> bool {
        let is_save = self.is_temporary || self.form == Some(Form::Torn);
        self.closing == Closing::Open && self.changed_ms - self.grown_ms >= patience_ms && !is_save
    }
}

impl Grader {
    /// Why a file is busy from its first change on.
    pub(crate) fn known_business(&self, path: &str) -> Option<Business> {
        if self.settings.class_of(path).is_busy() {
            return Some(Business::Class);
        }
        self.habits.is_busy(&role_of(path)).then_some(Business::StaysOpen)
    }

    /// Takes the files out of the rounds that have turned out to be busy, and returns those that have come to rest.
    pub(crate) fn find_busy(&mut self, now_ms: i64) {
        let untaken = self.untaken.iter().filter_map(|path| self.files.get_key_value(path));
        let found: Vec<(String, Business)> = untaken
            .filter_map(|(path, file)| Some((path.clone(), self.new_business(path, file, now_ms)?)))
            .collect();
        for (path, business) in found {
            self.turn_busy(&path, business, now_ms);
        }
        let rested = self.files.iter().filter(|(_, file)| self.has_come_to_rest(file, now_ms));
        for path in rested.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.on_slow_save(&path, now_ms);
        }
    }

    fn turn_busy(&mut self, path: &str, business: Business, now_ms: i64) {
        let patience_ms = self.patience_ms();
        let Some(file) = self.files.get_mut(path) else { return };
        file.business = Some(business);
        if business == Business::NeverRests {
            self.habits.forget(&file.role);
            self.last.release(path);
        } else if file.outlived > 0 || file.is_in_use(patience_ms) {
            self.habits.add_busy(&file.role);
            self.last.release(path);
        }
        self.leave_rounds(path);
        self.on_addition(path, now_ms);
    }

    fn has_come_to_rest(&self, file: &FileState, now_ms: i64) -> bool {
        file.business == Some(Business::NeverRests)
            && file.closing == Closing::Closed
            && now_ms - file.changed_ms >= self.settings.settle_ms
    }

    fn new_business(&self, path: &str, file: &FileState, now_ms: i64) -> Option<Business> {
        if self.settings.is_done(path) || file.closing == Closing::Unobserved {
            return None;
        }
        if file.closing == Closing::Open && self.stays_open(path, file, now_ms) {
            return Some(Business::StaysOpen);
        }
        let is_active = now_ms - file.changed_ms < self.settings.settle_ms && !file.is_temporary;
        let never_rests = self.is_status(file) || self.is_appended_to(file) || self.is_hurried(file);
        (is_active && never_rests).then_some(Business::NeverRests)
    }

    fn stays_open(&self, path: &str, file: &FileState, now_ms: i64) -> bool {
        let is_passed_by_done =
            self.round.iter().chain(&self.passed).any(|it| it.is_declared && it.has(path));
        let is_lasting = now_ms - file.grown_ms >= self.settings.settle_ms;
        is_passed_by_done
            || file.outlived >= OUTLIVED
            || file.is_in_use(self.patience_ms())
            || (is_lasting && !self.may_be_save(path, file))
    }

    /// Whether a file that is written for long is rather a slow save than a trajectory, or one of many results.
    fn may_be_save(&self, path: &str, file: &FileState) -> bool {
        file.is_temporary
            || file.named_step.is_some()
            || matches!(file.form, None | Some(Form::Torn))
            || (self.habits.has_saved(&file.role) && !self.has_finished_sibling(path, file))
    }

    /// Whether a small file is written much more often than the files of the saves.
    fn is_status(&self, file: &FileState) -> bool {
        let run = &file.run;
        if file.class == FileClass::Data {
            return run.lone_versions >= LONE_WRITES && self.is_minor(&[file]);
        }
        let is_beside_saves = run.is_beside_saves || self.last_writes.any_ms > Some(file.changed_ms);
        let is_beside_data = self.last_writes.data_ms >= Some(run.since_ms) || self.is_minor(&[file]);
        (run.lone_versions >= LONE_WRITES && is_beside_saves)
            || (run.versions_without_data >= LONE_WRITES && is_beside_data)
    }

    /// Whether the program keeps adding to a file, as to a log, while it writes nothing else.
    fn is_appended_to(&self, file: &FileState) -> bool {
        let lasts_ms = file.changed_ms - file.grown_ms;
        file.run.lone_appends >= LONE_WRITES
            && lasts_ms >= self.time_for_pieces_ms(file)
            && !self.is_part_of_growing_save(file)
    }

    /// Whether the saves add to this file and to others, one of them data, and the program has written nothing else
    /// since it began these. As busy files, they could be stored between the two additions of one save.
    fn is_part_of_growing_save(&self, file: &FileState) -> bool {
        if !self.habits.has_saved_with_others(&file.role) {
            return false;
        }
        let growing = || self.files.values().filter(|it| it.only_has_grown() && !it.is_busy());
        growing().any(|it| it.class == FileClass::Data)
            && growing().any(|it| self.last_writes.version_ms <= Some(it.first_ms))
    }

    /// Whether the versions of a file follow each other too quickly for a snapshot between two of them.
    fn is_hurried(&self, file: &FileState) -> bool {
        let run = &file.run;
        let is_large_save = file.size.saturating_sub(run.hurried_size) >= GROWTH;
        let allowed_ms = if is_large_save { self.patience_ms() } else { self.time_for_pieces_ms(file) };
        let is_restless =
            run.hurried_writes >= HURRIED_WRITES && file.changed_ms - run.hurried_since_ms >= allowed_ms;
        is_restless || run.spoiled_copies >= SPOILED_COPIES
    }

    /// For how long the writes of a file can be the pieces of one save.
    fn time_for_pieces_ms(&self, file: &FileState) -> i64 {
        let settle_ms = self.settings.settle_ms;
        let is_save = file.named_step.is_some() || self.habits.has_saved_after_rest(&file.role, settle_ms);
        if is_save { self.patience_ms() } else { settle_ms }
    }

    /// Records that the program has changed the folder before a snapshot of this candidate was made. If that goes on
    /// with a save of one file, the file turns busy, so its writer is paused for the copy. With several files, the
    /// pause could fall between two of them.
    pub fn spoiled(&mut self, candidate: &Candidate) {
        let Some(round) = self.round.as_ref().filter(|round| Some(round.serial) == candidate.round) else {
            return;
        };
        let mut paths = round.paths();
        if let (Some(path), None, None) = (paths.next(), paths.next(), &candidate.doubt) {
            self.files.entry(path.clone()).and_modify(|file| file.run.spoiled_copies += 1);
        }
    }

    /// A complete snapshot has the files that no other one had.
    pub(crate) fn on_files_taken(&mut self) {
        for path in &self.untaken {
            if let Some(file) = self.files.get_mut(path) {
                file.run.hurried_writes = 0;
                file.run.spoiled_copies = 0;
            }
        }
    }

    /// A file that has stayed open is finished. It was a slow save, unless another save has passed it.
    pub(crate) fn on_busy_file_closed(&mut self, path: &str, now_ms: i64) {
        let Some(file) = self.files.get_mut(path) else { return };
        let outlived = std::mem::take(&mut file.outlived);
        if outlived == 0 && !self.habits.is_busy(&file.role) {
            self.on_slow_save(path, now_ms);
        } else if file.was_new {
            self.on_addition(path, now_ms);
        }
    }

    /// A file with work that never rests, and whose writer has died in it. Unlike a database, it is sound only while it
    /// is closed.
    pub(crate) fn interrupted_rewrite(&self) -> Option<&String> {
        let mut restless = self.files.iter().filter(|(_, file)| file.business == Some(Business::NeverRests));
        let cut = restless.find(|(_, file)| match file.closing {
            Closing::Interrupted => true,
            Closing::Abandoned | Closing::Unseen => file.size == 0 || self.was_updating_at_end(file),
            Closing::Open | Closing::Closed | Closing::Unobserved => false,
        });
        cut.map(|(path, _)| path)
    }

    fn was_updating_at_end(&self, file: &FileState) -> bool {
        file.class == FileClass::Data
            && file.may_be_half_updated()
            && self.scanned_ms - file.changed_ms <= SIGNAL_MS
    }

    /// Counts a round that has ended, if it has only added to texts while the program saves data in other files. Such
    /// a text is a table, however long it rests. Returns whether the round was of that kind.
    pub(crate) fn find_tables(&mut self, round: &Round) -> bool {
        let is_addition = round.writes().iter().all(|write| !write.is_whole_version)
            && self.files_of(round).all(|(_, file)| file.class == FileClass::Text && file.versions == 1);
        if round.is_declared || !is_addition || !self.saves_data() {
            return false;
        }
        for path in round.paths() {
            let Some(file) = self.files.get_mut(path) else { continue };
            file.lone_additions += 1;
            if file.lone_additions >= LONE_ADDITIONS {
                file.class = FileClass::Rows;
                file.business = Some(Business::Class);
                self.habits.forget(&file.role);
                self.last.release(path);
                self.untaken.remove(path);
            }
        }
        true
    }

    /// Whether the program saves its state as data. Data that it has written once may only be prepared input.
    fn saves_data(&self) -> bool {
        let roles = self.habits.saves().flat_map(|save| &save.roles);
        let mut data = roles.filter(|(_, files)| files.is_data);
        data.any(|(role, files)| files.has_step || self.habits.is_recurring(role) || is_usual_save(role))
    }

    /// A round has ended at this time. Counts it for the files that were open through it.
    pub(crate) fn count_outlived(&mut self, ended_ms: i64) {
        let open = self.files.values_mut().filter(|it| it.closing == Closing::Open && it.begun_ms < ended_ms);
        for file in open {
            file.outlived += 1;
            if file.business == Some(Business::StaysOpen) {
                self.habits.add_busy(&file.role);
            }
        }
    }

    /// Whether the program is just writing a large file, whose half would only cost time.
    pub(crate) fn is_large_save_growing(&self, now_ms: i64) -> bool {
        let mut untaken = self.untaken.iter().filter_map(|path| self.files.get(path));
        untaken.any(|it| {
            let is_growing = now_ms - it.grown_ms < self.patience_ms() && it.size >= GROWTH;
            it.closing == Closing::Open && is_growing
        })
    }
}
