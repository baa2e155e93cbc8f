//! Divides the changes of a program into rounds. A round is what may be one save. It ends when the folder rests,
//! when one of its files is written again, or when a name has the next step.

use super::files::{Closing, FileState};
use super::habits::{Layout, MainSave, ROLES_MAX, RoleFiles};
use super::look::{Change, Form, Look, Removal, Writing};
use super::{Grader, Scope};
use crate::names::{FileClass, part_of};
use std::collections::{BTreeMap, BTreeSet};

/// Numbered files that follow each other within this time are parts of one save, ms. A step of a training usually
/// takes longer. A look that comes this soon after the last one has missed no save either.
pub(crate) const PAUSE_MS: i64 = 500;
/// After a word such as `shard`, a number that jumps this far is a step, and does not count the parts.
const JUMP: u64 = 10;
/// Maximum number of saves that a late look finds for a rank of a gang, besides the newest.
const PASSED_MAX: usize = 8;

/// How a round has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// A look has seen its first file soon after a rest.
    Seen,
    /// It follows a rest, but the look came late.
    Late,
    /// The round before it has not rested.
    Hasty,
    /// It has ended, and its pauses show that a save has begun in its middle.
    Inferred,
}

/// The last numbered file of a role.
#[derive(Debug, Clone, Copy)]
struct NumberedFile {
    number: u64,
    written_ms: i64,
    is_first: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Round {
    pub serial: u64,
    pub paths: BTreeSet<String>,
    pub beginning: Beginning,
    /// The role of its first file.
    first: String,
    /// The stamp of that file when a look found it, and the roles that were no later. Each of them may be the real
    /// first one: a program closes a file and opens the next within one tick of the clock.
    first_stamped_ms: i64,
    earliest: BTreeSet<String>,
    pub began_ms: i64,
    pub last_ms: i64,
    /// For how long looks had seen no change before it.
    pub idle_ms: i64,
    /// The highest step of each series of names.
    steps: BTreeMap<String, u64>,
    numbered: BTreeMap<String, NumberedFile>,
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
}

impl Round {
    pub fn has(&self, path: &str) -> bool {
        self.paths.contains(path)
    }

    fn may_begin_with(&self, role: &str, stamped_ms: i64) -> bool {
        stamped_ms <= self.first_stamped_ms || self.earliest.contains(role)
    }

    /// Whether a new file has the number of the save after this one.
    fn precedes(&self, change: &Change, file: &FileState) -> bool {
        if let Some((series, step)) = &file.told {
            return self.steps.get(series).is_some_and(|own| step > own);
        }
        let Some(last) = self.numbered.get(&file.role).filter(|_| change.writing == Writing::New) else {
            return false;
        };
        let is_next = match (file.number, part_of(&change.path)) {
            (Some(number), _) => number != last.number,
            (None, part) => last.is_first && last.number >= JUMP && part >= Some(last.number + JUMP),
        };
        is_next && change.written_ms - last.written_ms > PAUSE_MS
    }

    fn add(&mut self, change: &Change, file: &FileState) {
        if self.may_begin_with(&file.role, file.stamped_ms) {
            self.earliest.insert(file.role.clone());
        }
        let is_first = self.paths.insert(change.path.clone());
        if is_first && change.writing != Writing::New {
            self.overwritten.insert(change.path.clone());
        }
        if let Some((series, step)) = &file.told {
            let own = self.steps.entry(series.clone()).or_default();
            *own = (*own).max(*step);
        } else if let Some(number) = file.number.or_else(|| part_of(&change.path)) {
            let is_first = self.numbered.get(&file.role).is_none_or(|it| it.is_first && it.number == number);
            self.numbered
                .insert(file.role.clone(), NumberedFile { number, written_ms: change.written_ms, is_first });
        }
        self.last_ms = self.last_ms.max(change.at_ms);
        self.is_taken = false;
        self.is_stored = false;
    }
}

/// What a change does to the current round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    Joins,
    /// The round has ended, and was complete as far as its own files show.
    Follows,
    /// The round was only the rest of a save whose beginning no look has seen.
    Realigns,
}

impl Grader {
    pub(crate) fn files_of<'a>(
        &'a self,
        round: &'a Round,
    ) -> impl Iterator<Item = (&'a String, &'a FileState)> {
        round.paths.iter().filter_map(|path| self.files.get_key_value(path))
    }

    pub(crate) fn on_changes(&mut self, look: &Look) {
        // The clock of a file server can differ, but a change is always between two looks.
        let earliest_ms = self.looked_ms.min(look.now_ms);
        let mut changes = look.changes.clone();
        changes.sort_by_key(|change| (change.at_ms, self.settings.is_done(&change.path), change.written_ms));
        let stamps: Vec<i64> = changes.iter().map(|change| change.at_ms).collect();
        // For each role, the position of its last change in this look.
        let mut positions = BTreeMap::new();
        for (position, change) in changes.iter_mut().enumerate() {
            change.at_ms = change.at_ms.clamp(earliest_ms, look.now_ms);
            self.introduce(change);
            // No earlier version of a temporary file or of a new step can have belonged to a save before.
            let is_next = |file: &FileState| {
                file.is_temporary || (file.told.is_some() && change.writing == Writing::New)
            };
            let file = self.files.get(&change.path).filter(|file| !file.is_busy && !is_next(file));
            positions.extend(file.map(|file| (file.role.clone(), position)));
        }
        for (position, (change, stamped_ms)) in changes.iter().zip(stamps).enumerate() {
            if self.is_busy(&change.path) {
                self.update_file(change, stamped_ms, look.is_disk_full);
                self.on_addition(&change.path, change.at_ms);
                continue;
            }
            let is_version = self.files.get(&change.path).is_some_and(|file| file.is_replaced_by(change));
            match self.turn(change, stamped_ms, is_version) {
                Turn::Joins => {}
                Turn::Realigns => self.round = None,
                Turn::Follows => {
                    let later = positions.iter().filter(|(_, last)| **last >= position).map(|(role, _)| role);
                    self.close_passed(later, change.at_ms, look.now_ms);
                }
            }
            self.update_file(change, stamped_ms, look.is_disk_full);
            self.join(change, look.now_ms);
        }
    }

    fn turn(&self, change: &Change, stamped_ms: i64, is_version: bool) -> Turn {
        let Some((round, file)) = self.round.as_ref().zip(self.files.get(&change.path)) else {
            return Turn::Joins;
        };
        let is_own = round.has(&change.path);
        if is_own && !is_version && !round.is_taken {
            return Turn::Joins;
        }
        let has_rested = change.at_ms - round.last_ms >= self.settings.settle_ms;
        let is_complete = || round.is_taken || (self.is_unopposed(round) && self.flaw_in(round).is_none());
        let has_ended = round.is_declared || (has_rested && is_complete());
        if (is_own && is_version) || has_ended || round.precedes(change, file) {
            return Turn::Follows;
        }
        let is_opener = self.habits.opener_with(&round.first) == Some(&file.role)
            && !round.may_begin_with(&file.role, stamped_ms);
        if round.beginning != Beginning::Seen && is_opener && self.settings.done.is_none() {
            Turn::Realigns
        } else {
            Turn::Joins
        }
    }

    fn join(&mut self, change: &Change, now_ms: i64) {
        let Some(file) = self.files.get_mut(&change.path) else { return };
        let is_hasty = self.serials > 0 && change.at_ms - self.changed_ms < self.settings.settle_ms;
        let round = self.round.get_or_insert_with(|| {
            self.serials += 1;
            Round {
                serial: self.serials,
                paths: BTreeSet::new(),
                beginning: match now_ms - self.looked_ms {
                    _ if is_hasty => Beginning::Hasty,
                    ..=PAUSE_MS => Beginning::Seen,
                    _ => Beginning::Late,
                },
                first: file.role.clone(),
                first_stamped_ms: file.stamped_ms,
                earliest: BTreeSet::new(),
                began_ms: change.at_ms,
                last_ms: change.at_ms,
                idle_ms: (self.looked_ms - self.changed_ms).max(0),
                steps: BTreeMap::new(),
                numbered: BTreeMap::new(),
                followers: BTreeSet::new(),
                overwritten: BTreeSet::new(),
                is_declared: false,
                reported: None,
                is_taken: false,
                is_stored: false,
            }
        });
        round.add(change, file);
        round.reported = self.step;
        round.is_declared = self.settings.is_done(&change.path);
        file.round = round.serial;
        self.changed_ms = self.changed_ms.max(change.at_ms);
        if self.untaken.is_empty() {
            self.unsaved_ms = change.at_ms;
        }
        self.untaken.insert(change.path.clone());
        self.passed.retain(|passed| !passed.has(&change.path));
        let is_restored = !file.was_new && file.class != FileClass::Description;
        self.last.on_loss(&change.path, is_restored);
    }

    /// A file that was taken for busy has turned out to be a save.
    pub(crate) fn on_slow_save(&mut self, path: &str, now_ms: i64) {
        let Some(file) = self.files.get_mut(path) else { return };
        file.is_busy = false;
        let change = Change {
            path: path.to_owned(),
            at_ms: now_ms,
            written_ms: now_ms,
            size: file.size,
            writing: if file.was_new { Writing::New } else { Writing::Updated },
            is_renamed: false,
            is_link: false,
        };
        if self.turn(&change, now_ms, false) == Turn::Follows {
            self.close_passed(std::iter::empty(), now_ms, now_ms);
        }
        self.join(&change, now_ms);
    }

    pub(crate) fn on_removal(&mut self, removal: &Removal, now_ms: i64) {
        let path = removal.path.as_str();
        let file = self.files.remove(path);
        let is_untaken = self.untaken.contains(path);
        let is_marker = removal.size == 0 || file.as_ref().is_some_and(|file| file.is_temporary);
        self.passed.retain(|passed| !passed.has(path) || is_marker);
        self.leave_rounds(path);
        let was_new = file.is_some_and(|file| file.was_new);
        // No snapshot has seen a file that has come and gone since the last one.
        if !(was_new && is_untaken) {
            self.on_lost_file(removal, !was_new, now_ms);
        }
    }

    pub(crate) fn leave_rounds(&mut self, path: &str) {
        self.untaken.remove(path);
        for round in self.round.iter_mut().chain(&mut self.passed) {
            round.paths.remove(path);
            round.overwritten.remove(path);
        }
        self.round.take_if(|round| round.paths.is_empty());
        self.passed.retain(|round| !round.paths.is_empty());
    }

    /// The role that has begun another save within this round. Before the order of the files is known, a round whose
    /// beginning no look has seen can be the end of one save and the beginning of the next. Its longest pause is then
    /// longer than the one after it, which ends at `next_ms`.
    fn opener_within(&self, round: &Round, next_ms: i64) -> Option<String> {
        let is_anchored = round.beginning == Beginning::Seen || self.habits.is_order_seen;
        if is_anchored || round.is_declared || !round.steps.is_empty() {
            return None;
        }
        let mut files: Vec<&FileState> =
            self.files_of(round).map(|(_, it)| it).filter(|it| !it.is_temporary).collect();
        files.sort_by_key(|file| file.changed_ms);
        let longest = files.windows(2).max_by_key(|pair| pair[1].changed_ms - pair[0].changed_ms)?;
        let after_ms = next_ms - files.last()?.changed_ms;
        (longest[1].changed_ms - longest[0].changed_ms > after_ms).then(|| longest[1].role.clone())
    }

    /// Ends the round because the next one has begun at `next_ms`. `later`: the roles that this look has seen change
    /// after it.
    fn close_passed<'a>(&mut self, mut later: impl Iterator<Item = &'a String>, next_ms: i64, now_ms: i64) {
        let Some(mut round) = self.round.take() else { return };
        let opener = self.opener_within(&round, next_ms);
        let is_one_save = opener.is_none();
        if let Some(opener) = opener {
            round.earliest = BTreeSet::from([opener.clone()]);
            round.first = opener;
            round.beginning = Beginning::Inferred;
        }
        let layout = self.layout(&round);
        // A look sees only the last version of a file. An earlier one may have belonged to this round.
        let is_timely = round.is_declared && now_ms - self.looked_ms <= self.settings.settle_ms.max(PAUSE_MS);
        let is_known = round.is_taken || is_timely || later.all(|role| layout.roles.contains_key(role));
        let is_complete = is_known && is_one_save && !round.is_taken && self.is_unopposed(&round);
        // No look has seen the final size of a file that was still open.
        if is_known && self.files_of(&round).all(|(_, file)| file.closing != Closing::Open) {
            self.learn(&round);
        }
        self.count_outlived();
        let is_minor = self.is_minor_round(&round);
        if is_complete && !is_minor {
            // The ranks of a gang need each step, because they may not all have the newest one.
            let kept = if self.settings.scope == Scope::MatchesOfGang { PASSED_MAX - 1 } else { 0 };
            self.passed.drain(..self.passed.len().saturating_sub(kept));
            self.passed.push(round);
        } else if !round.is_taken && !round.overwritten.is_empty() {
            self.passed.clear();
        }
    }

    /// Ends a round that a snapshot has, and that has rested.
    pub(crate) fn close_rested(&mut self, now_ms: i64) {
        let settle_ms = self.settings.settle_ms;
        if let Some(round) = self.round.take_if(|round| round.is_taken && now_ms - round.last_ms >= settle_ms)
        {
            self.learn(&round);
            self.count_outlived();
        }
    }

    fn count_outlived(&mut self) {
        for file in self.files.values_mut().filter(|file| file.closing == Closing::Open) {
            file.outlived += 1;
            if file.is_busy && !file.class.is_busy() {
                self.habits.add_busy(&file.role);
            }
        }
    }

    /// Remembers the layout of a round that has ended.
    fn learn(&mut self, round: &Round) {
        let is_save = round.is_declared || (self.settings.done.is_none() && !self.is_minor_round(round));
        if is_save {
            self.note_main(round);
            let layout = self.layout(round);
            self.habits.is_order_seen |= round.beginning == Beginning::Seen && layout.roles.len() > 1;
            self.habits.add(layout);
        }
    }

    pub(crate) fn note_main(&mut self, round: &Round) {
        let layout = self.layout(round);
        let is_recurring =
            round.is_declared || !round.steps.is_empty() || !self.habits.like(&layout).is_empty();
        // One file of another kind, such as a final model, says nothing about the usual saves.
        if is_recurring || !self.habits.has_recurring_data() {
            self.habits.main = Some(MainSave { layout, is_recurring });
        }
    }

    /// The habits with the current round, which a snapshot has before the round ends.
    #[must_use]
    pub fn habits_with_round(&self) -> super::Habits {
        let mut habits = self.habits.clone();
        if let Some(round) = self.round.as_ref().filter(|it| it.is_taken && !self.is_minor_round(it)) {
            habits.add(self.layout(round));
        }
        habits
    }

    pub(crate) fn layout(&self, round: &Round) -> Layout {
        let mut roles: BTreeMap<String, RoleFiles> = BTreeMap::new();
        for (_, file) in self.files_of(round) {
            if !roles.contains_key(&file.role) {
                roles.insert(file.role.clone(), RoleFiles::default());
            }
            let Some(files) = roles.get_mut(&file.role) else { continue };
            files.count += 1;
            files.bytes += file.size;
            files.is_data |= file.class == FileClass::Data && file.size > 0;
            files.is_optional = file.is_occasional || file.class == FileClass::Description;
            files.is_torn |= matches!(file.form, Some(Form::Torn | Form::Unflushed));
        }
        while roles.len() > ROLES_MAX {
            roles.pop_last();
        }
        // The first name may have been a temporary one.
        let oldest = self.files_of(round).min_by_key(|(_, file)| file.changed_ms).map(|(_, file)| &file.role);
        let own = self.first_role(round).filter(|first| roles.contains_key(*first)).or(oldest);
        let own = own.map_or("", String::as_str);
        // Only a look that is in time after a rest shows which file comes first.
        let usual = self.habits.opener_with(own).filter(|usual| roles.contains_key(*usual));
        let is_known = matches!(round.beginning, Beginning::Seen | Beginning::Inferred);
        let opener = usual.filter(|_| !is_known).unwrap_or(own).to_owned();
        let preludes = self.preludes(round, &roles);
        Layout { roles, opener, followers: round.followers.clone(), preludes }
    }

    /// Of the roles that may have begun a round, the one that was finished first. In a tie, the habit stays.
    fn first_role<'a>(&'a self, round: &'a Round) -> Option<&'a String> {
        let usual = self.habits.opener_with(&round.first).unwrap_or(&round.first);
        let earliest = self.files_of(round).filter(|(_, file)| round.earliest.contains(&file.role));
        earliest.min_by_key(|(_, file)| (file.stamped_ms, file.role != usual)).map(|(_, file)| &file.role)
    }

    /// See [`Layout::preludes`].
    fn preludes(&self, round: &Round, roles: &BTreeMap<String, RoleFiles>) -> BTreeSet<String> {
        let files = || self.files_of(round).map(|(_, file)| file);
        let Some(step_ms) = files().filter(|it| it.told.is_some()).map(|it| it.stamped_ms).min() else {
            return BTreeSet::new();
        };
        let has_step = |file: &FileState| round.steps.values().any(|step| file.number == Some(*step));
        let mut preludes: BTreeSet<String> =
            roles.keys().filter(|role| role.contains('#')).cloned().collect();
        for file in files().filter(|file| file.stamped_ms >= step_ms || has_step(file)) {
            preludes.remove(&file.role);
        }
        preludes
    }

    /// The step in the names of a round, with the file that has it.
    pub(crate) fn told_in<'a>(&'a self, round: &'a Round) -> Option<(u64, &'a String)> {
        let has_data = self.habits.has_recurring_data();
        let told = self.files_of(round).filter_map(|(path, file)| {
            let (series, step) = file.told.as_ref()?;
            // Pictures and reports have steps of their own.
            let is_report = has_data && file.class != FileClass::Data && *series == file.role;
            (!is_report).then_some(((!file.is_occasional, *step, file.size), path))
        });
        told.max().map(|((_, step, _), path)| (step, path))
    }

    /// The one number in the names of a round that may be its step, with a file that has it.
    pub(crate) fn number_in<'a>(&'a self, round: &'a Round) -> Option<(u64, &'a String)> {
        let usual =
            || self.files_of(round).filter(|(_, it)| !it.is_occasional && it.class != FileClass::Description);
        let mut numbers: BTreeMap<u64, &String> =
            usual().filter_map(|(path, file)| Some((file.number?, path))).collect();
        if numbers.is_empty() && self.settings.scope != Scope::Folder {
            numbers.extend(usual().filter_map(|(path, _)| Some((part_of(path)?, path))));
        }
        numbers.pop_last().filter(|_| numbers.is_empty())
    }
}
