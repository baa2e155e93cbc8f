//! Divides the writes of a program into rounds.
//!
//! Between two saves a program computes. So a round ends at a rest of `settle`, and when a cycle of writes closes
//! without one, it ends at the longest rest of that cycle. A cycle closes when a file is written again, or when a name
//! has the next step. No order that was learned earlier can keep these two rules from applying, so a wrong guess heals.

use super::files::{Closing, FileState, slack};
use super::rounds::{FileWrite, PAUSE_MS, Round};
use super::scan::{Change, FolderScan, Removal, Writing};
use super::{Grader, Scope};
use crate::names::FileClass;
use std::collections::BTreeMap;

/// A scan that comes this soon after the last one has missed no save, ms.
const TIMELY_MS: i64 = 250;
/// A save writes one file again and again for at most this many times `settle`, unless the file lacks pieces.
const REWRITING_SETTLES: i64 = 2;
/// Maximum number of saves that a late scan finds for a rank of a gang, besides the newest.
const PASSED_MAX: usize = 8;

/// Whether a time without writes is too long for a pause within a save, if `rest_ms` is a rest between two saves.
/// A pause is at most half of a rest, but seems longer, because a scan finds a write only after it has begun.
pub(crate) fn is_like_rest(gap_ms: i64, rest_ms: i64) -> bool {
    gap_ms.saturating_mul(5) > rest_ms.saturating_mul(3)
}

/// The roles that a late scan has found overwritten, each with the position of its last change. The scan sees only the
/// last version of a file, and an earlier one may have belonged to an earlier save.
#[derive(Debug, Default)]
struct Overwrites(BTreeMap<String, usize>);

impl Overwrites {
    fn since(&self, position: usize) -> impl Iterator<Item = &String> + Clone {
        self.0.iter().filter(move |(_, last)| **last >= position).map(|(role, _)| role)
    }

    fn last_position(&self) -> Option<usize> {
        self.0.values().max().copied()
    }
}

impl Grader {
    pub(crate) fn on_changes(&mut self, scan: &FolderScan) {
        // The clock of a file server can differ, but a change is always between two scans.
        let earliest_ms = self.scanned_ms.min(scan.now_ms);
        let mut changes = scan.changes.clone();
        changes.sort_by_key(|change| (change.at_ms, self.settings.is_done(&change.path), change.written_ms));
        let stamps: Vec<i64> = changes.iter().map(|change| change.at_ms).collect();
        let is_late = scan.now_ms - self.scanned_ms > TIMELY_MS;
        let mut overwrites = Overwrites::default();
        for (position, change) in changes.iter_mut().enumerate() {
            change.at_ms = change.at_ms.clamp(earliest_ms, scan.now_ms);
            self.introduce(change);
            let file = self.files.get(&change.path).filter(|file| is_late && may_hide_version(file, change));
            overwrites.0.extend(file.map(|file| (file.role.clone(), position)));
        }
        let last_overwrite = overwrites.last_position();
        for (position, (change, stamped_ms)) in changes.iter().zip(stamps).enumerate() {
            if self.is_busy(&change.path) {
                self.update_file(change, scan.is_disk_full);
                self.on_addition(&change.path, change.at_ms);
            } else if self.continues_write(change) {
                self.update_file(change, scan.is_disk_full);
                self.extend_write(change, stamped_ms, is_late);
            } else if let Some(mut write) = self.write_of(change, stamped_ms) {
                write.is_found_late = is_late;
                write.may_follow_unseen = last_overwrite > Some(position);
                self.end_round_before(&write, overwrites.since(position), scan.now_ms);
                self.update_file(change, scan.is_disk_full);
                self.join(write);
            }
        }
    }

    /// Whether the last scan has found this file of the current round open, and its writer has gone on.
    fn continues_write(&self, change: &Change) -> bool {
        let is_in_round = self.round.as_ref().is_some_and(|round| round.has(&change.path));
        is_in_round && self.files.get(&change.path).is_some_and(|file| file.is_continued_by(change))
    }

    fn extend_write(&mut self, change: &Change, stamped_ms: i64, is_late: bool) {
        let Some(round) = &mut self.round else { return };
        round.extend_write(change, stamped_ms, is_late);
        self.on_round_changed(&change.path, change.at_ms);
    }

    fn write_of(&self, change: &Change, stamped_ms: i64) -> Option<FileWrite> {
        let file = self.files.get(&change.path)?;
        Some(FileWrite {
            path: change.path.clone(),
            role: file.role.clone(),
            began_ms: change.at_ms,
            ended_ms: change.at_ms,
            written_ms: change.written_ms,
            stamped_ms,
            size: change.size,
            is_new: change.writing == Writing::New,
            is_whole_version: file.is_rewritten_by(change),
            named_step: file.named_step.clone(),
            number: file.number,
            scanned_ms: self.scanned_ms,
            is_found_late: false,
            may_follow_unseen: false,
        })
    }

    /// The position of the first write that is not of this round any more, if the round is over when `next` begins.
    fn boundary(&self, round: &Round, next: &FileWrite) -> Option<usize> {
        let end = round.writes().len();
        if round.is_declared {
            return Some(end);
        }
        match round.predecessor_of(next) {
            Some(earlier) if self.is_rewrite_within_save(round, earlier, next) => None,
            Some(earlier) => Some(longest_rest_after(earlier, round, next)),
            None if self.has_rested_before(round, next) => Some(end),
            None => None,
        }
    }

    /// Whether a save writes one of its files again: piece by piece, or once before and once after the others.
    /// `earlier`: the position of the last write of that file.
    fn is_rewrite_within_save(&self, round: &Round, earlier: usize, next: &FileWrite) -> bool {
        if !round.has(&next.path) || (round.taken_writes > 0 && next.is_whole_version) {
            return false;
        }
        let pause_ms = round.pauses_ms(next.began_ms).skip(earlier + 1).max().unwrap_or(0);
        // A late scan can have missed the pieces in between.
        let may_have_gone_on = next.is_found_late && !next.is_whole_version;
        if pause_ms >= self.settings.settle_ms && !may_have_gone_on {
            return false;
        }
        // The round may have begun with a lone write, before the real rest.
        let rests = round.pauses_ms(next.began_ms).take(earlier + 1);
        let rest_ms = rests.fold(round.certain_rest_ms(self.started_ms), i64::max);
        let is_short = pause_ms < self.settings.settle_ms && !is_like_rest(pause_ms, rest_ms);
        let is_next_piece = !next.is_whole_version && self.is_first_piece(&round.writes()[earlier]);
        if round.has_left(&next.path) {
            // The second return repeats a cycle, unless the ranks in a shared folder add their pieces by turns.
            let is_turn = is_next_piece && pause_ms < self.settings.settle_ms && round.has_parallel_files();
            return (is_short && round.returns == 0) || is_turn;
        }
        let rewrites = round.writes().iter().rev().take_while(|write| write.role.starts_with(&next.role));
        let lasts_ms = next.began_ms - rewrites.last().map_or(next.began_ms, |first| first.began_ms);
        if is_next_piece {
            return lasts_ms < self.patience_ms();
        }
        // Otherwise the program saves one file in quick succession, at first perhaps after others from its start.
        let is_only_file = next.is_whole_version
            && (round.paths().len() == 1 || round.rest_ms().is_none())
            && !self.habits.has_saved_with_others(&next.role);
        is_short && !is_only_file && lasts_ms < self.settings.settle_ms.saturating_mul(REWRITING_SETTLES)
    }

    /// Whether a write has left a file with a step in its name, or with less than it had in one of the last saves.
    fn is_first_piece(&self, write: &FileWrite) -> bool {
        let earlier = self.habits.saves_with(&write.role).filter_map(|save| save.roles.get(&write.role));
        let largest = earlier.map(|files| files.bytes / u64::from(files.count.max(1))).max();
        Some(write.size + slack(write.size)) < largest || write.named_step.is_some()
    }

    /// Whether the time before a file that the round does not have was a rest between two saves.
    fn has_rested_before(&self, round: &Round, next: &FileWrite) -> bool {
        let gap_ms = next.began_ms - round.last_ms;
        let has_settled = gap_ms >= self.settings.settle_ms;
        if round.has_step_of(next) {
            return round.is_taken && has_settled;
        }
        if has_settled && round.has_steps() && next.named_step.is_some() {
            return true;
        }
        if round.is_taken {
            return has_settled || round.rest_ms().is_some_and(|rest_ms| is_like_rest(gap_ms, rest_ms));
        }
        has_settled
            && self.is_certain_rest(round, next)
            && self.is_unopposed(round)
            && self.flaw_in(round).is_none()
    }

    /// A late scan sees only when a write has ended, so the program may have been writing in a time that seems a rest.
    /// That only matters while no save shows what is missing.
    fn is_certain_rest(&self, round: &Round, next: &FileWrite) -> bool {
        let is_seen = !next.is_found_late || next.scanned_ms - round.last_ms >= self.settings.settle_ms;
        is_seen || !self.habits.like(&self.layout(round)).is_empty()
    }

    /// `overwritten`: the roles that this scan has seen change from `next` on.
    fn end_round_before<'a>(
        &mut self,
        next: &FileWrite,
        overwritten: impl Iterator<Item = &'a String> + Clone,
        now_ms: i64,
    ) {
        let Some(position) = self.round.as_ref().and_then(|round| self.boundary(round, next)) else { return };
        let Some(mut round) = self.round.take() else { return };
        let begun = round.split_off(position, self.serials + 1);
        let Some(begun) = begun else { return self.close_passed(round, overwritten, now_ms) };
        self.serials = begun.serial;
        for path in begun.paths() {
            self.untaken.insert(path.clone());
            self.files.entry(path.clone()).and_modify(|file| file.round = begun.serial);
        }
        let found_late = begun.writes().iter().filter(|write| write.is_found_late && !write.is_new);
        let mut unseen: Vec<&String> = overwritten.clone().collect();
        unseen.extend(found_late.map(|write| &write.role));
        self.close_passed(round, unseen.into_iter(), now_ms);
        self.passed.retain(|passed| begun.paths().all(|path| !passed.has(path)));
        self.round = Some(begun);
        // After a late scan, the longest rest can be one in which it has missed writes, so this part may be over too.
        self.end_round_before(next, overwritten, now_ms);
    }

    fn join(&mut self, write: FileWrite) {
        let path = write.path.clone();
        let at_ms = write.ended_ms;
        let round = self.round.get_or_insert_with(|| {
            self.serials += 1;
            Round::new(self.serials, self.rests_since_ms)
        });
        round.add(write);
        self.on_round_changed(&path, at_ms);
    }

    fn on_round_changed(&mut self, path: &str, at_ms: i64) {
        let Some((round, file)) = self.round.as_mut().zip(self.files.get_mut(path)) else { return };
        round.reported = self.step;
        round.is_declared = self.settings.is_done(path);
        file.round = round.serial;
        self.changed_ms = self.changed_ms.max(at_ms);
        if self.untaken.is_empty() {
            self.unsaved_ms = at_ms;
        }
        self.untaken.insert(path.to_owned());
        self.passed.retain(|passed| !passed.has(path));
        let is_restored = !file.was_new && file.class != FileClass::Description;
        self.last.on_loss(path, is_restored);
    }

    /// A file that was taken for busy has turned out to be a save.
    pub(crate) fn on_slow_save(&mut self, path: &str, now_ms: i64) {
        let Some(file) = self.files.get_mut(path) else { return };
        file.business = None;
        let at_ms = file.changed_ms.max(self.changed_ms);
        let change = Change {
            path: path.to_owned(),
            at_ms,
            written_ms: at_ms,
            size: file.size,
            writing: if file.was_new { Writing::New } else { Writing::Updated },
            is_renamed: false,
            is_link: false,
        };
        let Some(write) = self.write_of(&change, at_ms) else { return };
        self.end_round_before(&write, std::iter::empty(), now_ms);
        self.join(write);
    }

    pub(crate) fn on_removal(&mut self, removal: &Removal, now_ms: i64) {
        let path = removal.path.as_str();
        let file = self.files.remove(path);
        let was_untaken = self.untaken.remove(path);
        let is_marker = removal.size == 0 || file.as_ref().is_some_and(|file| file.is_temporary);
        self.passed.retain(|passed| !passed.has(path) || is_marker);
        for round in self.round.iter_mut().chain(&mut self.passed) {
            round.remove(path);
        }
        let was_new = file.is_some_and(|file| file.was_new);
        // No snapshot has seen a file that has come and gone since the last one.
        if !(was_new && was_untaken) {
            self.on_lost_file(removal, !was_new, now_ms);
        }
    }

    /// A file is no part of a save.
    pub(crate) fn leave_rounds(&mut self, path: &str) {
        self.untaken.remove(path);
        for round in self.round.iter_mut().chain(&mut self.passed) {
            round.forget(path);
        }
    }

    /// It follows the changes of a scan, because a renamed file is removed before it appears.
    pub(crate) fn drop_empty_rounds(&mut self) {
        self.round.take_if(|round| round.paths().len() == 0);
        self.passed.retain(|round| round.paths().len() > 0);
    }

    /// Ends a round because the next one has begun.
    fn close_passed<'a>(
        &mut self,
        round: Round,
        mut overwritten: impl Iterator<Item = &'a String>,
        now_ms: i64,
    ) {
        self.rests_since_ms = Some(round.last_ms);
        if round.paths().len() == 0 {
            return;
        }
        let layout = self.layout(&round);
        let is_timely =
            round.is_declared && now_ms - self.scanned_ms <= self.settings.settle_ms.max(PAUSE_MS);
        let is_known = round.is_taken || is_timely || overwritten.all(|role| layout.roles.contains_key(role));
        let is_complete = is_known && !round.is_taken && self.is_unopposed(&round);
        // No scan has seen the final size of a file that was still open.
        let is_open =
            self.files_of(&round).any(|(_, it)| it.round == round.serial && it.closing == Closing::Open);
        if is_known && !is_open {
            self.learn(&round);
        }
        self.count_outlived(round.last_ms);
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
            self.rests_since_ms = Some(round.last_ms);
            self.learn(&round);
            self.count_outlived(round.last_ms);
        }
    }
}

/// The position of the write that follows the longest rest of the cycle from the write at `earlier` to `next`.
fn longest_rest_after(earlier: usize, round: &Round, next: &FileWrite) -> usize {
    let cycle = round.pauses_ms(next.began_ms).enumerate().skip(earlier + 1);
    cycle.max_by_key(|(_, pause_ms)| *pause_ms).map_or(round.writes().len(), |(position, _)| position)
}

/// No earlier version of a temporary file or of a new step can have belonged to a save before.
fn may_hide_version(file: &FileState, change: &Change) -> bool {
    let is_new_step = file.named_step.is_some() && change.writing == Writing::New;
    !file.is_busy() && !file.is_temporary && !is_new_step
}
