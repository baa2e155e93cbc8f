//! A round is a series of writes that may be one save, with the pauses between them. Out of scope: where one round
//! ends and the next begins (`boundaries`).

use super::Grader;
use super::cursor::FileCursor;
use super::files::FileState;
use super::scan::Change;
use crate::names::{FileClass, part_of};
use std::collections::{BTreeMap, BTreeSet};

/// Numbered files that follow each other within this time are parts of one save, ms. A step of a training usually
/// takes longer.
pub(crate) const PAUSE_MS: i64 = 500;
/// After a word such as `shard`, a number that jumps this far is a step, and does not count the parts.
const JUMP: u64 = 10;
/// A round that never ends, for example beside temporary files, forgets outdated writes beyond this number.
const OUTDATED_MAX: usize = 4_096;

/// One write of a file, from its opening to its closing, as far as the scans show it.
#[derive(Debug, Clone)]
pub(crate) struct FileWrite {
    pub path: String,
    pub role: String,
    pub began_ms: i64,
    pub ended_ms: i64,
    /// The time of its content when a scan found it.
    pub written_ms: i64,
    /// Its last change by the clock of the file system, which orders files whichever scan has found them.
    pub stamped_ms: i64,
    pub size: u64,
    /// It has replaced no file.
    pub is_new: bool,
    /// It has not only added to the version before it.
    pub is_whole_version: bool,
    /// The step that a word in its path names, with the role of that name, and a number that may be a step.
    pub named_step: Option<(String, u64)>,
    pub number: Option<u64>,
    /// The time of the last scan before it.
    pub scanned_ms: i64,
    /// A late scan has found it, which may also have missed versions of other files before it.
    pub is_found_late: bool,
    pub may_follow_unseen: bool,
}

/// The last numbered file of a role.
#[derive(Debug, Clone, Copy)]
struct NumberedFile {
    number: u64,
    written_ms: i64,
    is_first: bool,
    /// The position of its write.
    position: usize,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Round {
    pub serial: u64,
    /// In the order of their beginnings. Those of removed files stay, because they were no rest.
    writes: Vec<FileWrite>,
    /// Its files, each with the position of its last write.
    positions: BTreeMap<String, usize>,
    /// When the write before it ended. `None` for the first round of an attempt.
    pub follows_ms: Option<i64>,
    pub began_ms: i64,
    pub last_ms: i64,
    pub longest_pause_ms: i64,
    /// The highest step of each series of names.
    steps: BTreeMap<String, u64>,
    numbered: BTreeMap<String, NumberedFile>,
    /// How often it has written a file again, and how often after another file.
    pub rewrites: u32,
    pub returns: u32,
    pub followers: BTreeSet<String>,
    /// Its files that have replaced others.
    pub overwritten: BTreeSet<String>,
    /// It has ended with the file of `checkpoint.done`.
    pub is_declared: bool,
    /// The step of the metrics at its last change.
    pub reported: Option<u64>,
    /// A snapshot has it as it is now: as complete, or only as doubtful.
    pub is_taken: bool,
    pub is_stored: bool,
    /// The number of its writes that a complete snapshot has.
    pub taken_writes: usize,
}

impl Round {
    pub fn new(serial: u64, follows_ms: Option<i64>) -> Self {
        Self { serial, follows_ms, ..Self::default() }
    }

    pub fn has(&self, path: &str) -> bool {
        self.positions.contains_key(path)
    }

    pub fn paths(&self) -> impl ExactSizeIterator<Item = &String> {
        self.positions.keys()
    }

    pub fn writes(&self) -> &[FileWrite] {
        &self.writes
    }

    /// The last write of each of its files.
    pub fn last_writes(&self) -> impl Iterator<Item = &FileWrite> {
        self.positions.values().map(|position| &self.writes[*position])
    }

    /// Whether two of its files have the same role, as those of two ranks do.
    pub fn has_parallel_files(&self) -> bool {
        let mut roles = BTreeSet::new();
        self.last_writes().any(|write| !roles.insert(&write.role))
    }

    /// When it began. `None` if it may be two saves: a late scan has found it, or it has returned to a file.
    pub fn certain_beginning_ms(&self) -> Option<i64> {
        let is_one_save = self.returns == 0 && self.writes.iter().all(|write| !write.is_found_late);
        is_one_save.then_some(self.began_ms)
    }

    pub fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Whether the name of a file has the same step as the round.
    pub fn has_step_of(&self, write: &FileWrite) -> bool {
        write.named_step.as_ref().is_some_and(|(_, step)| self.has_step(*step))
    }

    pub fn highest_step(&self) -> Option<u64> {
        self.steps.values().max().copied()
    }

    pub fn has_step(&self, step: u64) -> bool {
        self.steps.values().any(|own| *own == step)
    }

    /// The rest before it. A late scan can make that seem longer than it was, but never shorter.
    pub fn rest_ms(&self) -> Option<i64> {
        self.follows_ms.map(|follows_ms| self.began_ms - follows_ms)
    }

    /// For how long scans had seen no change before it.
    pub fn idle_ms(&self, started_ms: i64) -> i64 {
        let since_ms = self.follows_ms.unwrap_or(started_ms);
        self.writes.first().map_or(0, |first| (first.scanned_ms - since_ms).max(0))
    }

    /// The time before it in which the program has certainly written nothing, as far as timely scans can tell.
    pub fn certain_rest_ms(&self, started_ms: i64) -> i64 {
        if self.writes.first().is_some_and(|first| first.is_found_late) {
            return self.idle_ms(started_ms);
        }
        self.began_ms - self.follows_ms.unwrap_or(started_ms)
    }

    /// Whether the scans may have missed the beginning of its save.
    pub fn may_lack_beginning(&self) -> bool {
        self.writes.first().is_some_and(|first| first.may_follow_unseen)
    }

    /// Whether the last of its files to be written is another one than this.
    pub fn has_left(&self, path: &str) -> bool {
        self.writes.iter().rfind(|write| self.has(&write.path)).is_some_and(|last| last.path != path)
    }

    /// The position of its write that cannot be in the same save as this one: that of the same file, or the last one
    /// with an earlier step.
    pub fn predecessor_of(&self, write: &FileWrite) -> Option<usize> {
        self.positions.get(&write.path).copied().or_else(|| self.last_of_earlier_step(write))
    }

    fn last_of_earlier_step(&self, write: &FileWrite) -> Option<usize> {
        if let Some((series, step)) = &write.named_step {
            if self.steps.get(series)? >= step {
                return None;
            }
            return self
                .writes
                .iter()
                .rposition(|it| it.named_step.as_ref().is_some_and(|own| own.1 < *step));
        }
        let last = self.numbered.get(&write.role)?;
        let is_next = match (write.number, part_of(&write.path)) {
            (Some(number), _) => number != last.number,
            (None, part) => last.is_first && last.number >= JUMP && part >= Some(last.number + JUMP),
        };
        (write.is_new && is_next && write.written_ms - last.written_ms > PAUSE_MS).then_some(last.position)
    }

    /// The pause before each write, and then that until `next_ms`.
    pub fn pauses_ms(&self, next_ms: i64) -> impl Iterator<Item = i64> {
        let spans = self.writes.iter().map(|it| (it.began_ms, it.ended_ms)).chain([(next_ms, next_ms)]);
        spans.scan(self.began_ms, |busy_until_ms, (began_ms, ended_ms)| {
            let pause_ms = (began_ms - *busy_until_ms).max(0);
            *busy_until_ms = ended_ms.max(*busy_until_ms);
            Some(pause_ms)
        })
    }

    /// When its last pause of more than this length ended. A late scan shows only the end of a write, so the pause may
    /// have lasted until then.
    pub fn last_rest_end_ms(&self, length_ms: i64) -> Option<i64> {
        let is_late = self.writes.iter().any(|write| write.is_found_late);
        if !is_late && self.longest_pause_ms <= length_ms {
            return None;
        }
        let spans = self
            .writes
            .iter()
            .map(|it| (if it.is_found_late { it.ended_ms } else { it.began_ms }, it.ended_ms));
        let mut spans: Vec<(i64, i64)> = spans.collect();
        spans.sort_unstable();
        let mut busy_until_ms = spans.first()?.1;
        let mut rested_ms = None;
        for (began_ms, ended_ms) in spans {
            if began_ms - busy_until_ms > length_ms {
                rested_ms = Some(began_ms);
            }
            busy_until_ms = busy_until_ms.max(ended_ms);
        }
        rested_ms
    }

    pub fn add(&mut self, write: FileWrite) {
        self.push(write);
        if self.writes.len() > 2 * self.positions.len() + OUTDATED_MAX {
            *self = self.with_only(&self.current_writes());
        }
    }

    /// The last write of each of its files, in their order.
    fn current_writes(&self) -> Vec<&FileWrite> {
        let is_current =
            |(position, write): &(usize, &FileWrite)| self.positions.get(&write.path) == Some(position);
        self.writes.iter().enumerate().filter(is_current).map(|(_, write)| write).collect()
    }

    fn push(&mut self, write: FileWrite) {
        let position = self.writes.len();
        if position == 0 {
            self.began_ms = write.began_ms;
            self.last_ms = write.began_ms;
        }
        if self.has(&write.path) {
            self.rewrites += 1;
            self.returns += u32::from(self.has_left(&write.path));
        } else if !write.is_new {
            self.overwritten.insert(write.path.clone());
        }
        self.positions.insert(write.path.clone(), position);
        self.add_number(&write, position);
        self.longest_pause_ms = self.longest_pause_ms.max(write.began_ms - self.last_ms);
        self.on_change(write.ended_ms);
        self.writes.push(write);
    }

    fn add_number(&mut self, write: &FileWrite, position: usize) {
        if let Some((series, step)) = &write.named_step {
            let own = self.steps.entry(series.clone()).or_default();
            *own = (*own).max(*step);
        } else if let Some(number) = write.number.or_else(|| part_of(&write.path)) {
            let is_first = self.numbered.get(&write.role).is_none_or(|it| it.is_first && it.number == number);
            let file = NumberedFile { number, written_ms: write.written_ms, is_first, position };
            self.numbered.insert(write.role.clone(), file);
        }
    }

    /// The writer of an open file has gone on.
    pub fn extend_write(&mut self, change: &Change, stamped_ms: i64, is_late: bool) {
        let Some(&position) = self.positions.get(&change.path) else { return };
        let write = &mut self.writes[position];
        write.ended_ms = write.ended_ms.max(change.at_ms);
        write.stamped_ms = stamped_ms;
        write.size = change.size;
        write.is_found_late |= is_late;
        if let Some(file) = self.numbered.get_mut(&write.role).filter(|file| file.position == position) {
            file.written_ms = change.written_ms;
        }
        self.on_change(change.at_ms);
    }

    fn on_change(&mut self, at_ms: i64) {
        self.last_ms = self.last_ms.max(at_ms);
        self.is_taken = false;
        self.is_stored = false;
    }

    /// The file is gone.
    pub fn remove(&mut self, path: &str) {
        self.positions.remove(path);
        self.overwritten.remove(path);
    }

    /// Forgets the writes of a file that has turned out to be no part of a save, so they interrupt no rest.
    pub fn forget(&mut self, path: &str) {
        if self.has(path) {
            let writes: Vec<&FileWrite> = self.writes.iter().filter(|write| write.path != path).collect();
            *self = self.with_only(&writes);
        }
    }

    /// Removes the writes from this position on, and returns them as a round of their own.
    pub fn split_off(&mut self, position: usize, serial: u64) -> Option<Self> {
        if position >= self.writes.len() {
            return None;
        }
        let writes: Vec<&FileWrite> = self.writes.iter().collect();
        let is_taken = self.taken_writes == position;
        let earlier = Self { is_taken, is_stored: is_taken, ..self.with_only(&writes[..position]) };
        let later = Self {
            serial,
            follows_ms: Some(earlier.last_ms),
            followers: BTreeSet::new(),
            is_taken: false,
            is_stored: false,
            taken_writes: 0,
            ..self.with_only(&writes[position..])
        };
        *self = earlier;
        Some(later)
    }

    fn with_only(&self, writes: &[&FileWrite]) -> Self {
        let mut round = Self::new(self.serial, self.follows_ms);
        for write in writes {
            round.push(FileWrite::clone(write));
        }
        round.positions.retain(|path, _| self.has(path));
        round.overwritten.retain(|path| self.has(path));
        Self {
            followers: self.followers.clone(),
            is_declared: self.is_declared,
            reported: self.reported,
            is_taken: self.is_taken,
            is_stored: self.is_stored,
            taken_writes: self.taken_writes.min(writes.len()),
            ..round
        }
    }
}

impl Grader {
    pub(crate) fn files_of<'a>(
        &'a self,
        round: &'a Round,
    ) -> impl Iterator<Item = (&'a String, &'a FileState)> {
        let mut cursor = FileCursor::new(&self.files);
        round.paths().filter_map(move |path| cursor.seek(path))
    }

    /// The step in the names of a round, with the file that has it.
    pub(crate) fn step_in_names<'a>(&'a self, round: &'a Round) -> Option<(u64, &'a String)> {
        let has_data = self.habits.has_recurring_data();
        let steps = self.files_of(round).filter_map(|(path, file)| {
            let (series, step) = file.named_step.as_ref()?;
            // Pictures and reports have steps of their own.
            let is_report = has_data && file.class != FileClass::Data && *series == file.role;
            (!is_report).then_some(((!file.is_called_best, *step, file.size), path))
        });
        steps.max().map(|((_, step, _), path)| (step, path))
    }

    /// The one number in the names of a round that may be its step, with a file that has it.
    pub(crate) fn number_in<'a>(&'a self, round: &'a Round) -> Option<(u64, &'a String)> {
        let files = || self.files_of(round).filter(|(_, it)| it.class != FileClass::Description);
        // The best model has the number of an earlier save, or a score.
        let are_all_best = files().all(|(_, it)| it.is_called_best);
        let usual = || files().filter(|(_, it)| are_all_best || !it.is_called_best);
        let mut numbers: BTreeMap<u64, &String> =
            usual().filter_map(|(path, file)| Some((file.number?, path))).collect();
        if numbers.is_empty() && self.settings.scope != crate::Scope::Folder {
            numbers.extend(usual().filter_map(|(path, _)| Some((part_of(path)?, path))));
        }
        numbers.pop_last().filter(|_| numbers.is_empty())
    }
}
