//! I8 for the saves that a program makes by itself. The worker's real grader looks at a modelled folder, in time or
//! late, and the program is stopped after each thing that it does. Then:
//!
//! - no snapshot that is graded complete has half a save, or parts of two;
//! - if the worker survives, a snapshot has all that the program has written;
//! - if the looks are in time, the resume has each save that was complete two `settle` earlier.
//!
//! The oracle is the program's own way to load. Formats tell nothing here, and each copy succeeds.

mod programs;

use crate::rng::Rng;
use muster_grading::names::Pattern;
use muster_grading::{
    Change, End, Form, Grader, Habits, Look, Manner, OpenFile, Removal, Scope, Settings, Writing,
};
use programs::{File, Folder, STYLES, Style, Timeline};

const SETTLE_MS: i64 = 1_000;
/// A save that is this old has to come back, ms. Rows are stored less often while the worker runs.
const ALLOWED_MS: i64 = 2 * SETTLE_MS;
const ROWS_ALLOWED_MS: i64 = 7 * SETTLE_MS;

/// A bug that the check has to find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavePlant {
    /// Each end counts as an exit with 0.
    TrustsEachEnd,
    /// Only complete snapshots are stored.
    DiscardsDoubtful,
}

/// How a run is interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    LostWorker,
    Kill,
    Error,
    /// A handler exits with 0 at the signal, wherever the program is.
    Handler,
}

const STOPS: [Stop; 4] = [Stop::LostWorker, Stop::Kill, Stop::Error, Stop::Handler];

/// The worker of one attempt.
#[derive(Clone)]
struct Worker {
    style: Style,
    plant: Option<SavePlant>,
    grader: Grader,
    seen: Folder,
    /// The newest snapshot of any grade, and the save in the newest complete one.
    newest: Folder,
    complete: u64,
    fault: Option<String>,
}

impl Worker {
    fn new(style: Style, scope: Scope, plant: Option<SavePlant>) -> Self {
        let done = Pattern::new("step-*/DONE", None).ok().filter(|_| style == Style::Declared);
        let settings = Settings { settle_ms: SETTLE_MS, scope, watch: watch_of(style, scope), done, rank: 0 };
        let grader = Grader::new(settings, Habits::default(), 0);
        Self { style, plant, grader, seen: Folder::new(), newest: Folder::new(), complete: 0, fault: None }
    }

    fn look(&mut self, folder: &Folder, now_ms: i64, end: Option<End>) {
        let is_new = |(path, file): &(&String, &File)| {
            self.seen.get(*path).is_none_or(|old| old.changed_ms != file.changed_ms)
        };
        let gone = self.seen.iter().filter(|(path, _)| !folder.contains_key(*path));
        let open = folder.iter().filter(|(_, file)| file.is_open && end.is_none());
        let look = Look {
            now_ms,
            changes: folder
                .iter()
                .filter(is_new)
                .map(|(path, file)| change(path, self.seen.get(path), file))
                .collect(),
            removals: gone.map(|(path, file)| Removal { path: path.clone(), size: file.size }).collect(),
            open: open.map(|(path, _)| OpenFile { path: path.clone(), is_mapped: false }).collect(),
            end,
            ..Look::default()
        };
        self.seen.clone_from(folder);
        for candidate in self.grader.look(&look, &|_| Form::Unknown) {
            self.grader.taken(&candidate, now_ms);
            let mut snapshot = folder.clone();
            snapshot.retain(|path, _| !candidate.left_out.contains(path));
            match (&candidate.doubt, self.style.load(&snapshot)) {
                (Some(_), _) if self.plant == Some(SavePlant::DiscardsDoubtful) => continue,
                (Some(_), _) => {}
                (None, Some(save)) => self.complete = save,
                (None, None) => {
                    self.fault = Some(format!("at {now_ms} ms, half a save is graded complete: {snapshot:?}"))
                }
            }
            self.newest = snapshot;
        }
    }

    /// What is wrong after a stop at this time. `due`: the save that has to come back.
    fn after_stop(mut self, stop: Stop, folder: &Folder, now_ms: i64, due: u64) -> Option<String> {
        let end = match stop {
            _ if self.plant == Some(SavePlant::TrustsEachEnd) => {
                Some(End { manner: Manner::Finished, signalled_ms: None })
            }
            Stop::LostWorker => None,
            Stop::Kill => Some(End { manner: Manner::Killed, signalled_ms: None }),
            Stop::Error => Some(End { manner: Manner::Failed, signalled_ms: None }),
            Stop::Handler => Some(End { manner: Manner::Finished, signalled_ms: Some(now_ms + 1) }),
        };
        if end.is_some() {
            self.look(folder, now_ms + 2, end);
        }
        let is_missing = |(path, file): &(&String, &File)| {
            let is_work = file.size > 0 && !path.ends_with(".json");
            is_work && self.newest.get(*path).is_none_or(|stored| stored.written_ms != file.written_ms)
        };
        let missing = folder.iter().find(is_missing).filter(|_| end.is_some());
        let missing = missing.map(|(path, _)| format!("no snapshot has the last {path}"));
        let old =
            (self.complete < due).then(|| format!("the resume has save {}, and not {due}", self.complete));
        self.fault.or(missing).or(old)
    }
}

fn change(path: &str, old: Option<&File>, file: &File) -> Change {
    let writing = match old {
        None => Writing::New,
        Some(old) if old.inode != file.inode || old.size > file.size => Writing::Replaced,
        Some(old)
            if old.size < file.size && (old.save == file.save || old.size == 0 || file.size < 1_000) =>
        {
            Writing::Grown
        }
        Some(_) => Writing::Updated,
    };
    Change {
        path: path.to_owned(),
        at_ms: file.changed_ms,
        written_ms: file.written_ms,
        size: file.size,
        writing,
        is_renamed: file.changed_ms > file.written_ms,
        is_link: false,
    }
}

/// The number of the last save that was complete long enough before this time.
fn due_save(timeline: &Timeline, style: Style, stop: Stop, now_ms: i64) -> u64 {
    let allowed_ms =
        if style == Style::Rows && stop == Stop::LostWorker { ROWS_ALLOWED_MS } else { ALLOWED_MS };
    let due = timeline.saved_ms.iter().filter(|at_ms| **at_ms + allowed_ms <= now_ms).count() as u64;
    // Saves that never rest are known only from the third on.
    if style == Style::Tiny && due < 3 { 0 } else { due }
}

/// The pattern that a user would give this program as `checkpoint.watch`. `None` with `checkpoint.dir`.
fn watch_of(style: Style, scope: Scope) -> Option<Pattern> {
    let text = match style {
        Style::Overwrite | Style::Rename => "model.bin",
        Style::Pair | Style::WarmUp | Style::Hang | Style::Tiny => "*.bin",
        Style::Directories | Style::Declared => "step-*",
        Style::Status | Style::Buffer | Style::Table | Style::Rows => ".",
    };
    Pattern::new(text, None).ok().filter(|_| scope != Scope::Folder)
}

/// A gang with `watch` needs a step in each name.
fn scopes_of(style: Style) -> &'static [Scope] {
    match style {
        Style::Directories | Style::Declared => &[Scope::Folder, Scope::Matches, Scope::MatchesOfGang],
        _ => &[Scope::Folder, Scope::Matches],
    }
}

/// Plays the program of this seed with `dir` and with `watch`, and returns the first violation.
#[must_use]
pub fn check(seed: u64, plant: Option<SavePlant>) -> Option<String> {
    let style = STYLES[(seed % STYLES.len() as u64) as usize];
    scopes_of(style).iter().find_map(|scope| check_scope(seed, style, *scope, plant))
}

fn check_scope(seed: u64, style: Style, scope: Scope, plant: Option<SavePlant>) -> Option<String> {
    let mut rng = Rng::new(seed, "saves");
    let mut timeline = style.play(&mut rng);
    if let Some(watch) = watch_of(style, scope) {
        for (_, folder) in &mut timeline.states {
            folder.retain(|path, _| watch.covers(path));
        }
    }
    let late_permille = rng.pick(&[0, 0, 50, 400]);
    let mut worker = Worker::new(style, scope, plant);
    let mut look_ms = 0;
    let ends = timeline.states.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([timeline.end_ms]);
    for ((begin_ms, folder), end_ms) in
        timeline.states.iter().zip(ends).filter(|((begin_ms, _), end_ms)| begin_ms < end_ms)
    {
        let stop_ms = begin_ms + rng.below((end_ms - begin_ms).unsigned_abs()).cast_signed();
        let mut is_stopped = false;
        while look_ms < end_ms || !is_stopped {
            if !is_stopped && stop_ms < look_ms {
                is_stopped = true;
                let stop = rng.pick(&STOPS);
                let due = if late_permille == 0 { due_save(&timeline, style, stop, stop_ms) } else { 0 };
                if let Some(fault) = worker.clone().after_stop(stop, folder, stop_ms, due) {
                    return Some(format!(
                        "I8: {style:?} in {scope:?} with {late_permille} ‰ late looks, {stop:?} at {stop_ms} ms: {fault}"
                    ));
                }
                continue;
            }
            worker.look(folder, look_ms, None);
            let pause_ms =
                if rng.chance(late_permille) { rng.range(300, 6_000) } else { rng.range(100, 150) };
            look_ms += pause_ms.cast_signed();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_are_whole_and_kept_with_late_looks_and_a_stop_at_each_point() {
        let faults: Vec<_> = (0..360).filter_map(|seed| Some((seed, check(seed, None)?))).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
    }

    #[test]
    fn saves_check_finds_its_planted_bugs() {
        for (plant, expected) in
            [(SavePlant::TrustsEachEnd, "half a save"), (SavePlant::DiscardsDoubtful, "no snapshot")]
        {
            let mut faults = (0..12).filter_map(|seed| check(seed, Some(plant)));
            assert!(faults.any(|fault| fault.contains(expected)), "{plant:?}");
        }
    }
}
