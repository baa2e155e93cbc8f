//! Whether a round is a complete save. Nothing may speak against it, and one of these must speak for it:
//!
//! - the program declares it: by the file of `checkpoint.done`, a known last file, or the way in which it ends;
//! - it has rested for `settle` or for longer than a pause in such a save can be, or the next save has begun;
//! - it has the files of the last saves, in their order.

use super::boundaries::is_like_rest;
use super::busy::HURRIED_MS;
use super::files::{Closing, FileState, slack};
use super::habits::{Habits, Layout};
use super::needs::WITNESSES;
use super::rounds::{PAUSE_MS, Round};
use super::scan::{End, Form, Manner};
use super::{Grader, PATIENCE, Scope};
use crate::names::{FileClass, is_resume_point, name_of};
use muster_model::training::grade::{Doubt, DoubtKind};

/// A program that has changed nothing for this long before a stop is not between two files, ms.
pub(crate) const QUIET_MS: i64 = 2_000;
/// A signal has reached the program after this time, ms.
pub(crate) const SIGNAL_MS: i64 = 100;
/// A shorter time without writes is no rest, however quickly a program saves, ms.
const REST_MIN_MS: i64 = 150;
/// A round with less than this fraction of the usual save's bytes is an addition to that save.
const MINOR_FRACTION: u64 = 100;
/// Ends of names in known formats, each with the file that rank 0 writes last: those of the `Trainer` of
/// transformers, and of `torch.distributed.checkpoint`.
const LAST_FILES: [(&str, &str); 2] =
    [("/training_args.bin", "trainer_state.json"), (".distcp", ".metadata")];

fn doubt(kind: DoubtKind, file: &str) -> Doubt {
    Doubt { kind, file: file.to_owned() }
}

pub(crate) fn ends_at_signal(file: &FileState, end: End) -> bool {
    end.signalled_ms.is_some_and(|at_ms| (0..=SIGNAL_MS).contains(&(file.changed_ms - at_ms)))
}

/// Whether the rest before a round was clearly longer than each pause in it. Otherwise it may be the end of one save
/// and the beginning of the next.
fn follows_rest(round: &Round) -> bool {
    round
        .rest_ms()
        .is_none_or(|rest_ms| rest_ms >= HURRIED_MS && !is_like_rest(round.longest_pause_ms, rest_ms))
}

/// Whether a file is known to be finished, although no scan has seen that its writer has closed it.
fn shows_its_end(file: &FileState, form: Option<Form>) -> bool {
    file.is_renamed || matches!(form, Some(Form::Whole | Form::Closed))
}

/// A round beside the saves that are like it.
struct Comparison<'a> {
    round: &'a Round,
    layout: Layout,
    /// At most two, the newest first.
    like: Vec<&'a Layout>,
    habits: &'a Habits,
}

impl Comparison<'_> {
    /// Whether the files of this one's role are as large as last time. `None` if there is nothing to compare.
    fn has_usual_size(&self, file: &FileState) -> Option<bool> {
        let own = self.layout.roles.get(&file.role)?;
        let usual = self.like.first()?.roles.get(&file.role).filter(|usual| usual.count == own.count)?;
        let is_usual =
            own.bytes + slack(file.size) >= usual.bytes && (file.size > 0 || own.bytes >= usual.bytes);
        // The sizes of texts vary, so a shorter one shows nothing.
        let is_text = file.class != FileClass::Data && file.size > 0;
        (is_usual || !is_text).then_some(is_usual)
    }

    /// Whether the last saves had different sizes for this role, so that a size proves nothing.
    fn size_varies(&self, file: &FileState) -> bool {
        let saves = self.habits.saves_with(&file.role).take(WITNESSES);
        let mut sizes = saves.filter_map(|save| save.roles.get(&file.role)).map(|files| files.bytes);
        sizes.next().is_some_and(|last| sizes.any(|earlier| last.abs_diff(earlier) > slack(last)))
    }

    /// Whether a file shows by itself that it is whole. `None` if nothing tells.
    fn is_whole(&self, file: &FileState, end: Option<End>) -> Option<bool> {
        let was_killed = end.is_some_and(|end| end.manner == Manner::Killed);
        match file.form {
            Some(Form::Whole) => Some(true),
            _ if file.is_renamed => Some(true),
            // Its header and its size also fit while the program changes it in place.
            Some(Form::Closed | Form::InPlace) if file.may_be_half_updated() => None,
            Some(Form::Closed) if was_killed => Some(true),
            _ if file.closing != Closing::Closed && self.size_varies(file) && !self.has_same_size(file) => {
                Some(false)
            }
            _ => self.has_usual_size(file),
        }
    }

    fn has_same_size(&self, file: &FileState) -> bool {
        let bytes = |layout: &Layout| layout.roles.get(&file.role).map(|files| files.bytes);
        self.like.iter().any(|earlier| bytes(earlier) == bytes(&self.layout))
    }

    /// What is wrong with one file.
    fn flaw(&self, file: &FileState, end: Option<End>) -> Option<DoubtKind> {
        let is_usual = self.like.first().and_then(|it| it.roles.get(&file.role)).is_some_and(|it| it.is_torn);
        let is_whole = self.is_whole(file, end);
        match (file.closing, file.form) {
            (Closing::Open, _) => Some(DoubtKind::Open),
            _ if file.has_met_full_disk && is_whole.map_or(file.size == 0, |it| !it) => {
                Some(DoubtKind::DiskFull)
            }
            (Closing::Interrupted, form) if form != Some(Form::Whole) && !file.is_renamed => {
                Some(DoubtKind::Open)
            }
            (Closing::Abandoned, _) if is_whole != Some(true) => Some(DoubtKind::Open),
            (_, Some(Form::Torn | Form::Unflushed)) if !is_usual => Some(DoubtKind::Torn),
            (Closing::Unseen, _) if is_whole == Some(false) && self.has_usual_size(file) == Some(false) => {
                Some(DoubtKind::Short)
            }
            (Closing::Unseen, _) if is_whole == Some(false) => Some(DoubtKind::Unobserved),
            (Closing::Unobserved, form) if !self.round.is_declared && !shows_its_end(file, form) => {
                Some(DoubtKind::Unobserved)
            }
            // A handler that exits closes the file that the program was writing.
            (Closing::Closed, _)
                if is_whole == Some(false) && end.is_some_and(|it| ends_at_signal(file, it)) =>
            {
                Some(DoubtKind::Short)
            }
            // A crash directly after `open` leaves no format to check.
            (Closing::Closed, _) if file.size == 0 && is_whole == Some(false) => Some(DoubtKind::Short),
            _ => None,
        }
    }

    /// Whether each table that got a row with the saves before has got one again.
    fn has_followers(&self) -> bool {
        self.like.iter().all(|earlier| earlier.followers.is_subset(&self.round.followers))
    }
}

impl Grader {
    fn compare<'a>(&'a self, round: &'a Round) -> Comparison<'a> {
        let layout = self.layout(round);
        Comparison { round, like: self.habits.like(&layout), layout, habits: &self.habits }
    }

    /// Why the round is not known to be a complete save.
    pub(crate) fn doubt(&self, round: &Round, now_ms: i64) -> Option<Doubt> {
        let compared = self.compare(round);
        if round.is_declared {
            return self.flaw(&compared);
        }
        if let Some(flaw) = self.open_file().or_else(|| self.flaw(&compared)) {
            return Some(flaw);
        }
        let is_minor = self.is_minor_round(round);
        if let Some(done) = self.settings.done.as_ref().filter(|_| !is_minor) {
            return Some(doubt(DoubtKind::Undeclared, done.text()));
        }
        if self.is_declared_by_end(round) {
            return None;
        }
        let quiet_ms = now_ms - round.last_ms;
        let has_gone_on = quiet_ms >= self.patience_ms() && self.stepped_ms > round.last_ms + PAUSE_MS;
        if let Some(gap) = self.gap(&compared).filter(|_| !has_gone_on) {
            return Some(gap);
        }
        let has_evidence = quiet_ms >= self.settings.settle_ms
            || self.has_outlasted_pauses(&compared, quiet_ms)
            || self.has_last_file(round)
            || self.is_as_usual(&compared, now_ms)
            || self.end.is_some_and(|end| is_minor || self.is_complete_at(end, &compared, quiet_ms));
        (!has_evidence)
            .then(|| doubt(DoubtKind::Unsettled, self.last_file(round).map_or("", |(path, _)| path)))
    }

    /// Whether nothing in a round speaks against it. The start of the next one then shows that it is complete.
    pub(crate) fn is_unopposed(&self, round: &Round) -> bool {
        let is_open = self.files_of(round).any(|(_, file)| file.closing == Closing::Open);
        let is_undeclared = self.settings.done.is_some() && !self.is_minor_round(round);
        round.is_declared || (!is_open && !is_undeclared && self.gap(&self.compare(round)).is_none())
    }

    /// What is wrong with a file of a round.
    pub(crate) fn flaw_in(&self, round: &Round) -> Option<Doubt> {
        self.flaw(&self.compare(round))
    }

    /// A file that is not busy, and that a process is writing. It can be older than the round.
    fn open_file(&self) -> Option<Doubt> {
        let (path, _) = self.untaken_files().find(|(_, file)| file.closing == Closing::Open)?;
        Some(doubt(DoubtKind::Open, path))
    }

    /// The file of `checkpoint.done` vouches for the others, but it can be a save itself, and cut off.
    fn flaw(&self, compared: &Comparison<'_>) -> Option<Doubt> {
        let round = compared.round;
        let mut judged =
            self.files_of(round).filter(|(path, _)| !round.is_declared || self.settings.is_done(path));
        judged.find_map(|(path, file)| Some(doubt(compared.flaw(file, self.end)?, path)))
    }

    /// What the round lacks: a file of the saves before, the last file of its format, or a final name.
    fn gap(&self, compared: &Comparison<'_>) -> Option<Doubt> {
        let round = compared.round;
        if let Some(role) = self.missing_role(round, &compared.layout) {
            return Some(doubt(DoubtKind::Lacks, &self.example_of(role)));
        }
        let is_first = compared.like.is_empty();
        let lacks_last = |(end, last): &(&str, &str)| {
            round
                .paths()
                .any(|path| path.ends_with(end) && (path.contains("checkpoint-") || *last == ".metadata"))
                && round.paths().all(|path| name_of(path) != *last)
        };
        if let Some((_, last)) =
            LAST_FILES.iter().find(|it| is_first && self.settings.rank == 0 && lacks_last(it))
        {
            return Some(doubt(DoubtKind::Lacks, last));
        }
        let (path, file) = self.last_file(round)?;
        (file.is_temporary && !self.habits.has_saved(&file.role)).then(|| doubt(DoubtKind::Temporary, path))
    }

    /// The newest file of a role, or else a pattern for it. Users do not know roles.
    fn example_of(&self, role: &str) -> String {
        let files = self.files.iter().filter(|(_, file)| file.role == role);
        let newest = files.max_by_key(|(_, file)| file.changed_ms);
        newest.map_or_else(|| role.replace('#', "*"), |(path, _)| path.clone())
    }

    pub(crate) fn last_file<'a>(&'a self, round: &'a Round) -> Option<(&'a String, &'a FileState)> {
        self.files_of(round).max_by_key(|(_, file)| file.changed_ms)
    }

    /// Whether the round ends with a file after which nothing can be missing.
    fn has_last_file(&self, round: &Round) -> bool {
        let Some((path, file)) = self.last_file(round) else { return false };
        let is_only_match = self.settings.scope != Scope::Folder
            && self.settings.watch.as_ref().is_some_and(|watch| watch.is_single() && watch.is_match(path));
        let is_last = LAST_FILES.iter().any(|(_, last)| name_of(path) == *last) && file.size > 0;
        is_last || (is_only_match && (file.is_renamed || file.form == Some(Form::Whole)))
    }

    /// Whether the folder has rested for longer than the program can pause within a save: half of the longest rest in
    /// its last cycle. That holds wherever the save has begun.
    fn has_outlasted_pauses(&self, compared: &Comparison<'_>, quiet_ms: i64) -> bool {
        let round = compared.round;
        let Some(rest_ms) = round.rest_ms() else { return false };
        let longest_ms = rest_ms.max(round.longest_pause_ms);
        let has_cycle = !compared.like.is_empty() || self.files_of(round).all(|(_, file)| file.writes > 1);
        has_cycle && quiet_ms >= REST_MIN_MS && is_like_rest(quiet_ms, longest_ms)
    }

    /// Whether the round repeats the last two saves, so that it need not rest.
    fn is_as_usual(&self, compared: &Comparison<'_>, now_ms: i64) -> bool {
        let Comparison { round, layout, like, .. } = compared;
        let [last, before] = like[..] else { return false };
        if !layout.has_same_files(last) || !layout.has_same_files(before) || !compared.has_followers() {
            return false;
        }
        if !follows_rest(round) || !layout.has_order_of(last) || !self.has_all_known_files(compared) {
            return false;
        }
        let is_whole = self.files_of(round).all(|(_, file)| compared.is_whole(file, self.end) == Some(true));
        let has_gathered = self.end.is_some()
            || (self.settings.scope != Scope::MatchesOfGang
                && now_ms - round.last_ms >= self.gathering_ms(round));
        is_whole && has_gathered && !self.has_other_changes(layout, now_ms)
    }

    /// Whether none of the last saves had a further file, or a further write of a file, that may still follow.
    fn has_all_known_files(&self, compared: &Comparison<'_>) -> bool {
        let layout = &compared.layout;
        let mut saves = self.habits.overlapping(layout).take(WITNESSES);
        saves.all(|save| !save.has_rewrites && !save.goes_beyond(layout))
    }

    /// How long a usual save waits for what the program adds or removes after it.
    fn gathering_ms(&self, round: &Round) -> i64 {
        (round.idle_ms(self.started_ms) / 8).min(PAUSE_MS)
    }

    /// Whether files of another kind have changed just now. They may be half of a save.
    fn has_other_changes(&self, layout: &Layout, now_ms: i64) -> bool {
        let mut untaken = self.untaken.iter().filter_map(|path| self.files.get(path));
        untaken.any(|it| {
            !layout.roles.contains_key(&it.role) && now_ms - it.changed_ms < self.settings.settle_ms
        })
    }

    /// Whether the program has exited with 0 or 85, and no signal can have interrupted the round.
    fn is_declared_by_end(&self, round: &Round) -> bool {
        self.end.is_some_and(|end| !end.may_cut(round.began_ms))
    }

    /// What a save lacks that is complete only by the exit code. The program may have saved less on purpose, or a
    /// script may have hidden its failure. No observer can tell which.
    #[must_use]
    pub fn gap_at_exit(&self) -> Option<Doubt> {
        let round =
            self.round.as_ref().filter(|round| !round.is_declared && self.is_declared_by_end(round))?;
        let is_last_save = round.is_taken && round.serial == self.last.round;
        self.gap(&self.compare(round)).filter(|gap| is_last_save && gap.kind == DoubtKind::Lacks)
    }

    /// Whether a round that lacks nothing was complete when the task ended, although it had not rested.
    fn is_complete_at(&self, end: End, compared: &Comparison<'_>, quiet_ms: i64) -> bool {
        let round = compared.round;
        let is_handled = matches!(end.manner, Manner::Finished | Manner::Stopped);
        if is_handled && end.signalled_ms.is_none_or(|at_ms| round.last_ms >= at_ms) {
            return true;
        }
        let is_whole = self.files_of(round).all(|(_, file)| compared.is_whole(file, Some(end)) == Some(true));
        // One earlier save may have been shorter than the usual one. That mixes nothing if no file is overwritten.
        let has_left_save =
            quiet_ms >= QUIET_MS || (end.manner != Manner::Killed && round.overwritten.is_empty());
        let is_clear = is_whole && has_left_save && follows_rest(round) && self.has_all_known_files(compared);
        match compared.like.first() {
            Some(last) => is_clear && compared.layout.has_same_files(last) && compared.has_followers(),
            // A file of a new kind, such as a rescue, takes nothing from the save before.
            None => {
                let is_closed =
                    end.manner == Manner::Failed && self.files_of(round).all(|(_, file)| file.size > 0);
                (is_whole || is_closed) && self.habits.has_save() && self.only_adds(round)
            }
        }
    }

    /// Whether the folder still has the last save beside this round.
    pub(crate) fn only_adds(&self, round: &Round) -> bool {
        round.overwritten.is_empty() && self.last.lost.is_none()
    }

    /// Whether a round consists of results that the program adds one by one, such as `item_17.npy`.
    pub(crate) fn is_stream(&self, round: &Round) -> bool {
        self.may_have_results()
            && round.overwritten.is_empty()
            && self.step_in_names(round).is_none()
            && self.number_in(round).is_none()
            && self.files_of(round).filter(|(_, file)| file.role.contains('#')).nth(2).is_some()
    }

    /// Whether a round only follows a save, as a report or a link does.
    pub(crate) fn is_minor_round(&self, round: &Round) -> bool {
        let is_own_save = round.serial == self.last.round && self.last.lost.is_none();
        if round.is_declared || is_own_save {
            return false;
        }
        let is_of_next_step =
            self.step_in_names(round).is_some_and(|(step, _)| Some(step) != self.last.facts.step_in_name);
        let files = || self.files_of(round).map(|(_, file)| file).collect::<Vec<_>>();
        !is_of_next_step && (self.follows_done(round) || self.is_minor(&files()))
    }

    /// With `done`, all that was no part of a save follows one.
    pub(crate) fn follows_done(&self, round: &Round) -> bool {
        self.settings.done.is_some()
            && self.habits.main.is_some()
            && !self.files_of(round).any(|(_, file)| self.begins_next_save(file, round.follows_ms))
    }

    /// Whether a file that comes after that of `checkpoint.done`, which was written at `done_ms`, is a part of the next
    /// save. One that directly follows needs better evidence: if it were wrongly taken for such a part, each later save
    /// would seem to confirm that.
    pub(crate) fn begins_next_save(&self, file: &FileState, done_ms: Option<i64>) -> bool {
        if done_ms.is_some_and(|done_ms| file.begun_ms - done_ms < PAUSE_MS) {
            (!file.is_called_best || self.has_later_step(file))
                && self.habits.has_saved_before_done(&file.role)
        } else {
            self.habits.has_saved(&file.role)
        }
    }

    /// Whether the name of a file has a step after that of the last save.
    fn has_later_step(&self, file: &FileState) -> bool {
        let steps = file.named_step.as_ref().zip(self.last.facts.step_in_name);
        steps.is_some_and(|((_, own), last)| *own > last)
    }

    /// Whether a round with this layout seems to renew no file from which the program resumes. Only names tell
    /// predictions after a model from a model after prepared data, so such a round is still stored as a save.
    pub(crate) fn has_only_side_files(&self, layout: &Layout) -> bool {
        let has_resume_point = |layout: &Layout| layout.roles.keys().any(|role| is_resume_point(role));
        if !self.habits.has_save() || has_resume_point(layout) {
            return false;
        }
        // Many side files push the last real save out of the habits.
        !self.habits.saves().any(|earlier| earlier.overlaps(layout))
            || self.habits.lacks_main_data(layout)
            || self.habits.saves().any(has_resume_point)
            || self.files.values().any(|file| !file.is_busy() && is_resume_point(&file.role))
    }

    /// Whether one of these files has been in the usual save, or in one like it.
    fn has_usual_file(&self, files: &[&FileState]) -> bool {
        let Some(main) = &self.habits.main else { return false };
        let mut usual = self.habits.saves().filter(|layout| layout.overlaps(&main.layout));
        usual.any(|layout| files.iter().any(|file| layout.roles.contains_key(&file.role)))
    }

    /// Whether these files are too slight to be a save of this program.
    pub(crate) fn is_minor(&self, files: &[&FileState]) -> bool {
        if files.iter().all(|file| file.class == FileClass::Description) {
            return true;
        }
        let Some(main) = self.habits.main.as_ref().filter(|main| main.layout.has_data()) else {
            return false;
        };
        let is_text = files.iter().all(|file| file.class != FileClass::Data || file.size == 0);
        let bytes: u64 = files.iter().map(|file| file.size).sum();
        let is_slight = if main.is_recurring {
            is_text || bytes < main.layout.bytes() / MINOR_FRACTION
        } else {
            // The data may have been prepared once, and a text that comes again may be the real save.
            is_text && files.iter().all(|file| file.writes == 1)
        };
        is_slight && !self.has_usual_file(files)
    }

    pub(crate) fn patience_ms(&self) -> i64 {
        self.settings.settle_ms.saturating_mul(PATIENCE)
    }
}
