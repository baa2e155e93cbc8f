//! Judges snapshots by the true saves of a program. It does not ask the product.
//!
//! It demands only what an observer of the folder can know. Each exception is a named function, with the two
//! programs that look the same.

use super::programs::{Method, Naming, Program, SETTLE_MS, SideFile, StartFile, Work, is_text};
use super::timeline::{Folder, Purpose, Timeline, TrueSave};

/// The time that a worker needs to notice that a wait is over: two scans.
const NOTICE_MS: i64 = 260;
/// Work without saves is stored at a pace, and more slowly beside data that may be a save.
const PROGRESS_MS: i64 = 7 * SETTLE_MS;
const AMENDMENT_MS: i64 = 32 * SETTLE_MS;
/// After this many saves with a file, a worker has to know that it is needed.
const WITNESSES: usize = 4;

/// When a worker takes a snapshot, and what it could see until then.
#[derive(Debug, Clone, Copy)]
pub struct WorkerView {
    pub now_ms: i64,
    /// Until when all scans were in time.
    pub timely_until_ms: i64,
    /// The task has ended, so no file is open any more.
    pub has_ended: bool,
}

/// The truth about one rank.
#[derive(Debug, Clone, Copy)]
pub struct Oracle<'a> {
    pub program: &'a Program,
    pub timeline: &'a Timeline,
}

impl Oracle<'_> {
    /// The number of the save that the program finds in a folder, or what is wrong with the folder.
    pub fn load(&self, folder: &Folder) -> Result<u64, String> {
        let mut newest = 0;
        let mut results = 0;
        for (path, file) in folder {
            match file.purpose {
                Purpose::Part(_) | Purpose::Result if !file.is_whole => {
                    return Err(format!("half of {path}"));
                }
                Purpose::Part(number) | Purpose::Progress(number) => newest = newest.max(number),
                Purpose::Result => results += 1,
                Purpose::Other => {}
            }
        }
        if self.program.work == Work::Results {
            return Ok(results);
        }
        let Some(save) = self.save(newest) else { return Ok(newest) };
        let is_missing =
            |path: &&String| folder.get(*path).is_none_or(|it| it.purpose != Purpose::Part(newest));
        match save.files.keys().find(is_missing) {
            Some(path) => Err(format!("save {newest} without its {path}")),
            None => Ok(newest),
        }
    }

    fn save(&self, number: u64) -> Option<&TrueSave> {
        self.timeline.saves.get(usize::try_from(number.checked_sub(1)?).ok()?)
    }

    /// Whether a complete snapshot that is taken at this time must be one whole save (rule 2).
    pub fn forbids_mixing(&self, folder: &Folder, view: WorkerView) -> bool {
        let WorkerView { now_ms, timely_until_ms, .. } = view;
        let is_timely = timely_until_ms >= now_ms;
        let is_exporting = folder.values().any(|file| file.purpose == Purpose::Result && !file.is_whole);
        if is_exporting {
            // Late scans do not show that the files before it took as long. The worker then calls it doubtful.
            let second = self.timeline.saves.get(1).and_then(|save| save.ended_ms);
            return is_timely && second.is_some_and(|ended_ms| ended_ms <= now_ms);
        }
        let Some(current) = self.timeline.saves.iter().rfind(|save| save.began_ms <= now_ms) else {
            return false;
        };
        let is_declared = self.program.is_declared && current.number > 1 && is_timely;
        let follows_regular_saves = self.follows_regular_saves(current, timely_until_ms);
        let has_lone_write = self.has_lone_write(current.began_ms, now_ms);
        (is_declared || follows_regular_saves) && !has_lone_write && !self.may_be_whole(current, folder, view)
    }

    /// Whether the worker has seen two regular saves in time, and all saves since then were regular.
    fn follows_regular_saves(&self, save: &TrueSave, timely_until_ms: i64) -> bool {
        let earlier = &self.timeline.saves[..save.number as usize - 1];
        let is_seen =
            |save: &TrueSave| save.ended_ms.is_some_and(|at_ms| at_ms + SETTLE_MS <= timely_until_ms);
        let seen =
            if timely_until_ms >= save.began_ms { earlier.len() } else { earlier.partition_point(is_seen) };
        let Some(regular) = seen.checked_sub(2).map(|first| &earlier[first..]) else { return false };
        self.are_regular(regular, save.began_ms)
    }

    fn are_regular(&self, saves: &[TrueSave], until_ms: i64) -> bool {
        let has_lone_write = saves.first().is_some_and(|it| self.has_lone_write(it.began_ms, until_ms));
        !has_lone_write
            && !saves.first().is_some_and(|first| self.has_unknown_side_file(first))
            && saves.iter().all(|save| !save.is_slow)
    }

    /// A file that is always active looks like a part of the saves until it has lasted for `settle`, and a status
    /// until a rest has shown that it goes on alone.
    fn has_unknown_side_file(&self, save: &TrueSave) -> bool {
        match self.program.side_file {
            SideFile::Status => save.number == 1,
            SideFile::Buffer | SideFile::Trajectory => save.began_ms < SETTLE_MS + NOTICE_MS,
            SideFile::None | SideFile::Log | SideFile::Table => false,
        }
    }

    fn has_lone_write(&self, from_ms: i64, to_ms: i64) -> bool {
        self.timeline.lone_writes.iter().any(|write| (from_ms..=to_ms).contains(&write.began_ms))
    }

    /// Whether the beginning of a save looks like a whole one: each of its missing files is optional, or has been
    /// left out before. A lone write is such a save for an observer, and so is the first half of a slow one.
    fn may_be_whole(&self, save: &TrueSave, folder: &Folder, view: WorkerView) -> bool {
        let number = save.number;
        let missing = save
            .files
            .iter()
            .filter(|(path, _)| folder.get(*path).is_none_or(|file| file.purpose != Purpose::Part(number)));
        let missing: Vec<usize> = missing.map(|(_, part)| *part).collect();
        let is_half_written =
            folder.values().any(|file| !file.is_whole && file.purpose == Purpose::Part(number));
        let present: Vec<usize> =
            save.files.values().copied().filter(|part| !missing.contains(part)).collect();
        let are_tables =
            |parts: &[usize]| !parts.is_empty() && parts.iter().all(|part| self.is_table(*part, save));
        if are_tables(&present) || are_tables(&missing) {
            return true;
        }
        // The last save is still whole beside a file that it did not have, as beside a rescue or a best model.
        let has_come_alone = |part: usize| self.timeline.lone_writes.iter().any(|write| write.part == part);
        let is_side_file = |part: usize| self.program.parts[part].is_optional() && has_come_alone(part);
        if present.iter().all(|part| self.is_new(*part, save) || is_side_file(*part)) && !missing.is_empty() {
            return !is_half_written
                || view.has_ended
                || self.program.parts[present[0]].method == Method::Reopen;
        }
        if is_half_written || missing.is_empty() || self.program.is_declared {
            return false;
        }
        if save.is_slow || save.ended_ms.is_none() {
            missing
                .iter()
                .all(|part| self.is_dispensable(*part, save, view) || self.looks_like_best(*part, &present))
        } else {
            // Late scans can have missed that an optional file belongs to the saves.
            let is_late = view.timely_until_ms < save.began_ms;
            missing
                .iter()
                .all(|part| self.is_new(*part, save) || (is_late && self.program.parts[*part].is_optional()))
        }
    }

    /// A text to which the program has twice added without writing data looks like a log of metrics beside the real
    /// saves. It comes along as a table does.
    fn is_table(&self, part: usize, save: &TrueSave) -> bool {
        let parts = &self.program.parts;
        if !self.is_growing_text(part) || parts.iter().all(|other| is_text(&other.name)) {
            return false;
        }
        let lone_writes = self.timeline.lone_writes.iter();
        let lone_writes = lone_writes.filter(|write| write.part == part && write.began_ms < save.began_ms);
        let saves = self.timeline.saves.iter().take_while(|it| it.number < save.number);
        let without_data =
            saves.filter(|it| it.is_slow || it.files.values().all(|part| self.is_growing_text(*part)));
        lone_writes.count() + without_data.count() >= 2
    }

    fn is_growing_text(&self, part: usize) -> bool {
        let file = &self.program.parts[part];
        file.method == Method::Append && is_text(&file.name)
    }

    /// Whether an observer has lately seen something like a save without this part.
    fn is_dispensable(&self, part: usize, save: &TrueSave, view: WorkerView) -> bool {
        // Late scans may have missed the newer ones.
        let is_timely = view.timely_until_ms >= save.began_ms;
        let witnesses =
            if is_timely { self.witnesses(save) } else { &self.timeline.saves[..save.number as usize - 1] };
        let since_ms = self.time_before(&witnesses[0]);
        self.program.parts[part].is_optional()
            || witnesses.iter().any(|it| it.is_slow)
            || self.has_lone_write(since_ms, save.began_ms)
    }

    /// When the save before this one began.
    fn time_before(&self, save: &TrueSave) -> i64 {
        self.save(save.number - 1).map_or(0, |before| before.began_ms)
    }

    /// Beside other data, a file with this word is as a rule written only now and then.
    fn looks_like_best(&self, part: usize, present: &[usize]) -> bool {
        let parts = &self.program.parts;
        let has_word = |part: usize| parts[part].name.starts_with("best");
        has_word(part) && present.iter().all(|part| !has_word(*part))
    }

    /// The saves before this one that show which files it needs.
    fn witnesses(&self, save: &TrueSave) -> &[TrueSave] {
        let end = save.number as usize - 1;
        &self.timeline.saves[end.saturating_sub(WITNESSES)..end]
    }

    /// Whether neither of the two saves before had this part, so that a worker need not wait for it. The first one may
    /// have been divided wrongly.
    fn is_new(&self, part: usize, save: &TrueSave) -> bool {
        let mut before = (1..=2).filter_map(|back| self.save(save.number.checked_sub(back)?));
        let is_optional = self.program.parts[part].is_optional();
        before.all(|earlier| !has_part(earlier, part) || (earlier.number == 1 && is_optional))
    }

    /// The newest save that a worker which scans in time must have as complete at this time (rule 1).
    pub fn due_save(&self, now_ms: i64) -> u64 {
        let due =
            self.timeline.saves.iter().filter(|save| self.due_ms(save).is_some_and(|at_ms| at_ms <= now_ms));
        due.map(|save| save.number).max().unwrap_or(0)
    }

    /// When a save must be complete. `None` if it need not.
    fn due_ms(&self, save: &TrueSave) -> Option<i64> {
        let ended_ms = save.ended_ms?;
        let pace_ms = if self.program.start_file == StartFile::Data { AMENDMENT_MS } else { PROGRESS_MS };
        match self.program.work {
            Work::Rows | Work::Samples => return Some(ended_ms + pace_ms),
            Work::Results => return (save.number > 1).then_some(ended_ms + pace_ms),
            Work::Saves | Work::SavesAndExport => {}
        }
        if save.files.values().any(|part| self.is_table(*part, save)) {
            return None;
        }
        let before = self.save(save.number - 1)?;
        let rest_before_ms = save.began_ms - before.ended_ms?;
        let next_ms = self.next_write_ms(ended_ms);
        // Only a rest that is longer than any pause shows that a save has ended.
        let due_ms = ended_ms + SETTLE_MS.min(rest_before_ms * 2 / 3) + NOTICE_MS;
        let is_regular = self
            .are_regular(&self.timeline.saves[before.number as usize - 1..save.number as usize], ended_ms);
        (is_regular && !self.lacks_usual_part(save) && !self.may_continue(save) && due_ms <= next_ms)
            .then_some(due_ms)
    }

    fn next_write_ms(&self, after_ms: i64) -> i64 {
        let mut writes = self.timeline.events.iter().filter(|event| event.at_ms >= after_ms);
        let next = writes.find(|event| event.file.is_some() && !is_side_file(&event.path));
        next.map_or(i64::MAX, |event| event.at_ms)
    }

    /// After a longer rest, quick saves look like one that writes a file again, unless each replaces all its files.
    fn may_continue(&self, save: &TrueSave) -> bool {
        let program = self.program;
        if program.rest_ms >= SETTLE_MS || program.naming != Naming::Fixed || has_plain_saves(program) {
            return false;
        }
        let recent = self.timeline.saves.iter().take_while(|it| it.number < save.number);
        let mut recent = recent.filter(|it| it.ended_ms >= Some(save.began_ms - 4 * SETTLE_MS));
        recent.any(|it| it.number == 1 || it.is_slow)
    }

    fn bytes(&self, save: &TrueSave) -> u64 {
        save.files.values().map(|part| self.program.parts[*part].size).sum()
    }

    /// A save that lacks a file of all recent saves looks like one that hangs.
    fn lacks_usual_part(&self, save: &TrueSave) -> bool {
        let witnesses = self.witnesses(save);
        let Some(last) = witnesses.last() else { return false };
        // The first save may be divided wrongly, because no rest has shown yet how long its pauses can be.
        let witnesses = &witnesses[usize::from(witnesses[0].number == 1)..];
        let is_regular = self.are_regular(witnesses, save.began_ms)
            && witnesses.first().is_some_and(|it| !self.has_lone_write(self.time_before(it), it.began_ms));
        let lone_writes = self
            .timeline
            .lone_writes
            .iter()
            .filter(|it| (self.time_before(last)..last.began_ms).contains(&it.began_ms));
        let seen_parts = last.files.values().chain(lone_writes.map(|write| &write.part));
        let mut lacking = seen_parts.filter(|part| !has_part(save, **part));
        // A save that is much smaller than the last one looks like a lone write.
        let is_evidence =
            is_regular && witnesses.windows(2).all(|pair| self.bytes(&pair[1]) * 2 > self.bytes(&pair[0]));
        lacking.any(|part| {
            !is_evidence
                || witnesses.iter().skip_while(|it| !has_part(it, *part)).all(|it| has_part(it, *part))
        })
    }
}

/// Whether each save has the same files, and one file alone is always written whole.
fn has_plain_saves(program: &Program) -> bool {
    match &program.parts[..] {
        [only] => only.method == Method::Rename || (only.method == Method::InPlace && !only.does_size_vary),
        parts => parts.iter().all(|part| !part.is_optional()),
    }
}

fn has_part(save: &TrueSave, part: usize) -> bool {
    save.files.values().any(|own| *own == part)
}

fn is_side_file(path: &str) -> bool {
    ["train.log", "history.csv", "status.json", "buffer.dat", "frames.xyz"].contains(&path)
}
