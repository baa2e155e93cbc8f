//! Whether a round is a complete save. Nothing may speak against it, and one of these must speak for it:
//!
//! - the program declares it: by the file of `checkpoint.done`, a known last file, or the way in which it ends;
//! - it has rested for `settle`, or the next save has begun;
//! - it has the files of the last two saves, in their order.

use super::files::{Closing, FileState};
use super::habits::{Layout, RoleFiles};
use super::look::{End, Form, Manner};
use super::rounds::{Beginning, PAUSE_MS, Round};
use super::{Grader, PATIENCE, Scope};
use crate::names::{FileClass, is_resume_point, name_of};
use muster_model::training::grade::{Doubt, DoubtKind};

/// A program that has changed nothing for this long before a stop is not between two files, ms.
pub(crate) const QUIET_MS: i64 = 2_000;
/// A signal has reached the program after this time, ms.
const SIGNAL_MS: i64 = 100;
/// A file is as large as usual if it lacks at most this fraction, or a few bytes, such as a digit in a text.
const SLACK_FRACTION: u64 = 50;
const SLACK_BYTES: u64 = 16;
/// A round with less than this fraction of the usual save's bytes is an addition to that save.
const MINOR_FRACTION: u64 = 100;
/// Ends of names in known formats, each with the file that rank 0 writes last: those of the `Trainer` of
/// transformers, and of `torch.distributed.checkpoint`.
const LAST_FILES: [(&str, &str); 2] =
    [("/training_args.bin", "trainer_state.json"), (".distcp", ".metadata")];

fn doubt(kind: DoubtKind, file: &str) -> Doubt {
    Doubt { kind, file: file.to_owned() }
}

fn ends_at_signal(file: &FileState, end: End) -> bool {
    end.signalled_ms.is_some_and(|at_ms| (0..=SIGNAL_MS).contains(&(file.changed_ms - at_ms)))
}

/// A round beside the saves that are like it.
struct Comparison<'a> {
    round: &'a Round,
    layout: Layout,
    /// At most two, the newest first.
    like: Vec<&'a Layout>,
}

impl Comparison<'_> {
    /// Whether the files of this one's role are as large as last time. `None` if there is nothing to compare.
    fn has_usual_size(&self, file: &FileState) -> Option<bool> {
        let own = self.layout.roles.get(&file.role)?;
        let usual = self.like.first()?.roles.get(&file.role).filter(|usual| usual.count == own.count)?;
        // The sizes of texts vary.
        let is_text = file.class != FileClass::Data && file.size > 0;
        let slack = SLACK_BYTES.max(file.size / SLACK_FRACTION);
        Some(is_text || (own.bytes + slack >= usual.bytes && (file.size > 0 || own.bytes >= usual.bytes)))
    }

    /// Whether the last two saves had another size for this role, so that a size proves nothing.
    fn size_varies(&self, file: &FileState) -> bool {
        let mut sizes = self.like.iter().filter_map(|it| it.roles.get(&file.role)).map(|it| it.bytes);
        sizes
            .next()
            .zip(sizes.next())
            .is_some_and(|(a, b)| a.abs_diff(b) > SLACK_BYTES.max(a / SLACK_FRACTION))
    }

    /// Whether a file shows by itself that it is whole. `None` if nothing tells.
    fn is_whole(&self, file: &FileState, end: Option<End>) -> Option<bool> {
        let was_killed = end.is_some_and(|end| end.manner == Manner::Killed);
        match file.form {
            Some(Form::Whole) => Some(true),
            _ if file.is_renamed => Some(true),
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
            (Closing::Unseen, _) if is_whole == Some(false) => Some(DoubtKind::Short),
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

    /// Whether the saves before had more files of a role. A first save often has files that never come again.
    fn lacks(&self, role: &str, usual: &RoleFiles, counts_files: bool) -> bool {
        let own = self.layout.roles.get(role).map_or(0, |files| files.count);
        let before = self.like.get(1).map(|it| it.roles.get(role).map_or(0, |files| files.count));
        let has_numbers = self.layout.roles.keys().all(|role| role.contains('#'));
        // If each save began with this role, one that has got to its step would have it by now.
        let is_prelude = own == 0 && self.like.first().is_some_and(|it| it.preludes.contains(role));
        let is_series = role.contains('#') && !is_prelude;
        let is_needed = before.is_some() || (usual.is_data && (is_series || !has_numbers));
        let needed = before.unwrap_or(usual.count).min(usual.count);
        is_needed && !usual.is_optional && own < if counts_files { needed } else { needed.min(1) }
    }
}

impl Grader {
    fn compare<'a>(&'a self, round: &'a Round) -> Comparison<'a> {
        let layout = self.layout(round);
        Comparison { round, like: self.habits.like(&layout), layout }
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
        let is_open =
            |path: &&String| self.files.get(*path).is_some_and(|file| file.closing == Closing::Open);
        self.untaken.iter().find(is_open).map(|path| doubt(DoubtKind::Open, path))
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
        let counts_files = !self.is_stream(round);
        let mut usual = compared.like.first().into_iter().flat_map(|layout| &layout.roles);
        if let Some((role, _)) = usual.find(|(role, files)| compared.lacks(role, files, counts_files)) {
            return Some(doubt(DoubtKind::Lacks, role));
        }
        let is_first = compared.like.is_empty();
        let lacks_last = |(end, last): &(&str, &str)| {
            round
                .paths
                .iter()
                .any(|path| path.ends_with(end) && (path.contains("checkpoint-") || *last == ".metadata"))
                && round.paths.iter().all(|path| name_of(path) != *last)
        };
        if let Some((_, last)) =
            LAST_FILES.iter().find(|it| is_first && self.settings.rank == 0 && lacks_last(it))
        {
            return Some(doubt(DoubtKind::Lacks, last));
        }
        let (path, file) = self.last_file(round)?;
        (file.is_temporary && !self.habits.has_saved(&file.role)).then(|| doubt(DoubtKind::Temporary, path))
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

    /// Whether the round repeats the last two saves, so that it need not rest.
    fn is_as_usual(&self, compared: &Comparison<'_>, now_ms: i64) -> bool {
        let Comparison { round, layout, like } = compared;
        let [last, before] = like[..] else { return false };
        let has_all =
            layout.has_same_files(last) && layout.has_same_files(before) && compared.has_followers();
        // If another file is older than the first one of a save, it is from the save before.
        let first_ms = |role: Option<&str>| {
            let files = self.files_of(round).filter(|(_, file)| role.is_none_or(|role| file.role == role));
            files.map(|(_, file)| file.changed_ms).min()
        };
        let is_in_order = first_ms(Some(&last.opener)) == first_ms(None);
        let is_whole = self.files_of(round).all(|(_, file)| compared.is_whole(file, self.end) == Some(true));
        let may_follow = self.end.is_some()
            || (self.settings.scope != Scope::MatchesOfGang
                && now_ms - round.last_ms >= self.gathering_ms(round));
        has_all && is_in_order && is_whole && may_follow && !self.has_other_changes(layout, now_ms)
    }

    /// How long a usual save waits for what the program adds or removes after it.
    fn gathering_ms(&self, round: &Round) -> i64 {
        let mut times: Vec<i64> = self.files_of(round).map(|(_, file)| file.changed_ms).collect();
        times.sort_unstable();
        let pause_ms = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
        // Without a rest before it, a state that is much shorter than a pause within it lies between two files.
        let own_ms = if round.beginning == Beginning::Hasty { pause_ms / 2 } else { 0 };
        own_ms.max((round.idle_ms / 8).min(PAUSE_MS))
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
        self.end.is_some_and(|end| {
            end.manner == Manner::Finished && end.signalled_ms.is_none_or(|at_ms| round.began_ms >= at_ms)
        })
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
        let is_clear = is_whole && has_left_save && round.beginning != Beginning::Hasty;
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
        self.settings.scope == Scope::Folder
            && self.settings.done.is_none()
            && round.overwritten.is_empty()
            && self.told_in(round).is_none()
            && self.number_in(round).is_none()
            && self.files_of(round).filter(|(_, file)| file.role.contains('#')).nth(2).is_some()
    }

    /// Whether a round only follows a save, as a report or a link does.
    pub(crate) fn is_minor_round(&self, round: &Round) -> bool {
        let files: Vec<&FileState> = self.files_of(round).map(|(_, file)| file).collect();
        let is_of_next_step = self.told_in(round).is_some_and(|(step, _)| Some(step) != self.last.facts.told);
        let is_own_save = round.serial == self.last.round && self.last.lost.is_none();
        // With `done`, all that is no part of the usual save follows it.
        let is_extra =
            self.settings.done.is_some() && self.habits.main.is_some() && !self.has_usual_file(&files);
        !round.is_declared && !is_own_save && !is_of_next_step && (is_extra || self.is_minor(&files))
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
            || self.habits.saves().any(has_resume_point)
            || self.files.values().any(|file| !file.is_busy && is_resume_point(&file.role))
    }

    fn has_usual_file(&self, files: &[&FileState]) -> bool {
        let mut usual = self.habits.main.iter().map(|main| &main.layout);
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
            is_text && files.iter().all(|file| file.versions == 1)
        };
        is_slight && !self.has_usual_file(files)
    }

    pub(crate) fn patience_ms(&self) -> i64 {
        self.settings.settle_ms.saturating_mul(PATIENCE)
    }
}
