//! I8 for the saves that a program makes by itself. A generator draws programs (`programs`) and runs them
//! (`playing`). The worker's real machine and grader save them (`driver`), with scans that are in time or late, and each
//! program is stopped at many points. The `oracle` knows the true saves, and demands:
//!
//! - whatever happened before, the second of two regular saves is complete, if the scans are in time;
//! - after regular saves, no complete snapshot has half a save, parts of two, or half of a new file;
//! - if the worker survives, a checkpoint has all that the program has written;
//! - if the checkpoints stop advancing, the worker warns (`silence`).
//!
//! [`gangs`] does the same for several ranks, and [`results`] follows a task and its results through several attempts.

mod driver;
pub mod gangs;
mod oracle;
mod playing;
mod programs;
pub mod results;
mod scanner;
mod silence;
mod timeline;

use crate::rng::Rng;
use driver::{Attempt, Plan, ScanPace, Store};
use muster_grading::names::Pattern;
use muster_model::jobs::job_spec::CheckpointSpec;
use oracle::{Oracle, WorkerView};
use programs::{Program, SETTLE_MS, Work, between};
use scanner::{STOPS, Stop};
use std::panic::{AssertUnwindSafe, catch_unwind};
use timeline::{Folder, Playback, Purpose};

/// The number of points at which each program is stopped.
const STOPS_PER_PROGRAM: usize = 12;
/// The time from a snapshot to its checkpoint: the pause between two commits, and two uploads.
const COMMIT_MS: i64 = SETTLE_MS / 2 + 200;
/// The time in which the worker of an ended program has to store all.
const STORING_MS: i64 = 10_000;

/// A bug that the checks have to find. The driver changes an event or an action of the machine for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavePlant {
    /// Each end counts as an exit with 0.
    TrustsEachEnd,
    /// Only complete snapshots are stored.
    DiscardsDoubtful,
    /// A rank takes each proposal for one of its own newest save.
    OffersNewestSave,
    /// No rank reads the reports of the others.
    IgnoresReports,
    /// As in 0.6.0, results outside of `checkpoint.dir` do not travel with the save.
    ResultsStay,
    /// As in 0.6.0, a snapshot leaves out an unfinished result only if that has been open for `settle`.
    KeepsFastHalves,
}

/// An attempt, and what its snapshots and checkpoints have had so far.
#[derive(Clone)]
struct JudgedAttempt<'a> {
    oracle: Oracle<'a>,
    attempt: Attempt<Playback<'a>>,
    /// For each snapshot, the save in the newest complete one up to it.
    saves: Vec<u64>,
}

impl JudgedAttempt<'_> {
    fn run_until(&mut self, until_ms: i64) -> Result<(), String> {
        self.attempt.run_until(until_ms);
        let watcher = &self.attempt.ranks[0].watcher;
        for held in &watcher.held[self.saves.len()..] {
            let now_ms = held.made_ms;
            let view =
                WorkerView { now_ms, timely_until_ms: watcher.timely_until_ms, has_ended: held.has_ended };
            let save = match held.is_complete.then(|| self.oracle.load(&held.folder)) {
                Some(Ok(save)) => save,
                Some(Err(found)) if self.oracle.forbids_mixing(&held.folder, view) => {
                    return Err(format!("it mixes: at {now_ms} ms, a complete snapshot has {found}"));
                }
                _ => self.saves.last().copied().unwrap_or(0),
            };
            self.saves.push(save);
        }
        Ok(())
    }

    fn stop(mut self, stop: Stop) -> Result<(), String> {
        let stop_ms = self.attempt.now_ms;
        let is_timely = self.attempt.ranks[0].watcher.timely_until_ms >= stop_ms;
        let scanned_ms = self.attempt.ranks[0].watcher.scanned_ms;
        self.attempt.interrupt(0, stop);
        self.run_until(stop_ms + STORING_MS)?;
        if !self.attempt.has_left() {
            return Err(format!("the worker still stores after {STORING_MS} ms"));
        }
        let commits = &self.attempt.commits;
        let newest = commits.last().map(|commit| &commit.parts[0].folder);
        let mut folder = self.attempt.ranks[0].process.folder.clone();
        if !commits.iter().any(|commit| commit.is_complete) {
            // A resume takes the doubtful checkpoint, which must not have a result that no scan has seen finished.
            folder.retain(|_, file| file.purpose != Purpose::Result || file.written_ms < scanned_ms);
        }
        if stop != Stop::LostWorker
            && let Some(path) = unstored_work(&folder, newest)
        {
            return Err(format!("no checkpoint has the last {path}"));
        }
        let complete =
            commits.iter().rfind(|it| it.is_complete).map_or(0, |it| self.saves[it.parts[0].number]);
        let due = self.oracle.due_save(if stop == Stop::LostWorker { stop_ms - COMMIT_MS } else { stop_ms });
        if is_timely && complete < due {
            return Err(format!("it does not heal: the resume has save {complete}, and not {due}"));
        }
        Ok(())
    }
}

fn unstored_work<'a>(folder: &'a Folder, stored: Option<&Folder>) -> Option<&'a String> {
    let mut work = folder.iter().filter(|(_, file)| file.purpose != Purpose::Other && file.is_whole);
    let stored_ms = |path: &str| stored?.get(path).map(|file| file.written_ms);
    work.find(|(path, file)| stored_ms(path) != Some(file.written_ms)).map(|(path, _)| path)
}

/// Plays the program of this seed, and returns the first violation.
#[must_use]
pub fn check(seed: u64, plant: Option<SavePlant>) -> Option<String> {
    let program = Program::draw(seed, 1);
    let fault = caught(|| check_rank(&program, seed, plant).and_then(|()| silence::check(seed))).err()?;
    Some(format!("I8: {fault}; {program:?}"))
}

/// Makes a fault of a panic, so that its seed is known.
fn caught<T>(check: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(check)).unwrap_or_else(|_| Err("it has panicked, see above".to_owned()))
}

/// `is_watched`: the job has `watch` in place of `dir`.
fn spec_of(program: &Program, is_watched: bool) -> CheckpointSpec {
    CheckpointSpec {
        settle_ms: SETTLE_MS.unsigned_abs(),
        dir: (!is_watched).then(|| "run".into()),
        watch: is_watched.then(|| ".".into()),
        done: program.done().map(Into::into),
        ..CheckpointSpec::default()
    }
}

fn pattern(text: &str) -> Pattern {
    Pattern::new(text, None).expect("the generator has valid patterns")
}

fn check_rank(program: &Program, seed: u64, plant: Option<SavePlant>) -> Result<(), String> {
    let rng = &mut Rng::new(seed, "scans");
    let timeline = &playing::play(program, seed)[0];
    let pace = ScanPace {
        late_permille: rng.pick(&[0, 0, 50, 400]),
        late_from_ms: rng.pick(&[0, timeline.end_ms / 2]),
    };
    let is_watched = program.work == Work::Saves && rng.chance(250);
    let plan = Plan { seed, spec: spec_of(program, is_watched), is_shared: false, pace, plant };
    let mut judged = JudgedAttempt {
        oracle: Oracle { program, timeline },
        attempt: Attempt::first(&plan, Store::new(20, 500_000), vec![Playback::new(timeline)]),
        saves: Vec::new(),
    };
    // Half of the stops directly follow a write, where most can go wrong.
    let mut stops_ms: Vec<i64> = (0..STOPS_PER_PROGRAM)
        .map(|count| {
            let event_ms = timeline.events[rng.index(timeline.events.len())].at_ms;
            if count % 2 == 0 { event_ms + between(rng, 0, 30) } else { between(rng, 0, timeline.end_ms) }
        })
        .chain([timeline.end_ms])
        .collect();
    stops_ms.sort_unstable();
    for stop_ms in stops_ms {
        judged.run_until(stop_ms).map_err(|fault| format!("{fault}, with {pace:?}"))?;
        let stop = rng.pick(&STOPS);
        let context =
            |fault| format!("{fault}, after {stop:?} at {stop_ms} ms, with {pace:?}, watch: {is_watched}");
        judged.clone().stop(stop).map_err(context)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_of_generated_programs_heal_and_never_mix() {
        // Growing parts of a save were taken for tables, and parts called `best` for side files.
        let seeds = (0..100).chain([21_455, 37_325, 49_389, 52_117, 80_486]).chain([22_514, 41_391]);
        // A last save of a new kind let half an export into the snapshot.
        let seeds = seeds.chain([95_689]);
        let faults: Vec<_> = seeds.filter_map(|seed| Some((seed, check(seed, None)?))).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
    }

    #[test]
    fn saves_check_finds_its_planted_bugs() {
        for (plant, expected) in
            [(SavePlant::TrustsEachEnd, "it mixes"), (SavePlant::DiscardsDoubtful, "no checkpoint")]
        {
            let mut faults = (0..40).filter_map(|seed| check(seed, Some(plant)));
            assert!(faults.any(|fault| fault.contains(expected)), "{plant:?}");
        }
    }
}
