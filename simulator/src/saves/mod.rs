//! I8 for the saves that a program makes by itself. A generator draws programs (`programs`) and runs them
//! (`playing`). The worker's real grader scans their folders, in time or late (`scanner`), and each program is
//! stopped at many points. The `oracle` knows the true saves, and demands:
//!
//! - whatever happened before, the second of two regular saves is complete, if the scans are in time;
//! - after regular saves, no complete snapshot has half a save, parts of two, or half of a new file;
//! - if the worker survives, a snapshot has all that the program has written;
//! - if the checkpoints stop advancing, the worker warns (`silence`).

pub mod gangs;
mod oracle;
mod playing;
mod programs;
mod scanner;
mod silence;
mod timeline;

use crate::rng::Rng;
use muster_grading::names::Pattern;
use muster_grading::{End, Manner, Scope, Settings};
use oracle::{Oracle, WorkerView};
use programs::{Program, SETTLE_MS, Work, between};
use scanner::{LATE_MS, STOPS, Scanner, Stop, scan_pause_ms};
use timeline::{Folder, Playback, Purpose};

/// The number of points at which each program is stopped.
const STOPS_PER_PROGRAM: usize = 12;

/// A bug that the check has to find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavePlant {
    /// Each end counts as an exit with 0.
    TrustsEachEnd,
    /// Only complete snapshots are stored.
    DiscardsDoubtful,
}

/// The worker of one attempt, and what it has stored.
#[derive(Clone)]
struct Attempt<'a> {
    oracle: Oracle<'a>,
    plant: Option<SavePlant>,
    scanner: Scanner,
    /// Until when all scans were in time.
    timely_until_ms: i64,
    /// The newest snapshot of any grade, and the save in the newest complete one.
    newest: Folder,
    complete: u64,
}

impl Attempt<'_> {
    fn scan(&mut self, folder: &Folder, now_ms: i64, end: Option<End>) -> Result<(), String> {
        let view = WorkerView { now_ms, timely_until_ms: self.timely_until_ms, has_ended: end.is_some() };
        for snapshot in self.scanner.scan(folder, now_ms, end) {
            let is_complete = snapshot.candidate.doubt.is_none();
            if is_complete {
                match self.oracle.load(&snapshot.folder) {
                    Ok(save) => self.complete = save,
                    Err(found) if self.oracle.forbids_mixing(&snapshot.folder, view) => {
                        return Err(format!("it mixes: at {now_ms} ms, a complete snapshot has {found}"));
                    }
                    Err(_) => {}
                }
            }
            if is_complete || self.plant != Some(SavePlant::DiscardsDoubtful) {
                self.newest = snapshot.folder;
            }
        }
        Ok(())
    }

    /// `due`: the save that has to come back.
    fn stop(mut self, stop: Stop, folder: &Folder, now_ms: i64, due: u64) -> Result<(), String> {
        let end = match self.plant {
            Some(SavePlant::TrustsEachEnd) => Some(End { manner: Manner::Finished, signalled_ms: None }),
            _ => stop.end(now_ms),
        };
        if end.is_some() {
            self.scan(folder, now_ms, end)?;
            if let Some(path) = self.unstored_work(folder) {
                return Err(format!("no snapshot has the last {path}"));
            }
        }
        if self.complete < due {
            return Err(format!("it does not heal: the resume has save {}, and not {due}", self.complete));
        }
        Ok(())
    }

    fn unstored_work<'a>(&self, folder: &'a Folder) -> Option<&'a String> {
        let mut work = folder.iter().filter(|(_, file)| file.purpose != Purpose::Other && file.is_whole);
        let unstored = work
            .find(|(path, file)| self.newest.get(*path).is_none_or(|it| it.written_ms != file.written_ms));
        unstored.map(|(path, _)| path)
    }
}

/// Plays the program of this seed, and returns the first violation.
#[must_use]
pub fn check(seed: u64, plant: Option<SavePlant>) -> Option<String> {
    let program = Program::draw(seed, 1);
    let fault = check_rank(&program, seed, plant).and_then(|()| silence::check(seed)).err()?;
    Some(format!("I8: {fault}; {program:?}"))
}

fn settings(program: &Program, rng: &mut Rng) -> Settings {
    let is_watched = program.work == Work::Saves && rng.chance(250);
    Settings {
        settle_ms: SETTLE_MS,
        scope: if is_watched { Scope::Matches } else { Scope::Folder },
        watch: is_watched.then(|| pattern(".")),
        done: program.done().map(pattern),
        rank: 0,
    }
}

fn pattern(text: &str) -> Pattern {
    Pattern::new(text, None).expect("the generator has valid patterns")
}

fn check_rank(program: &Program, seed: u64, plant: Option<SavePlant>) -> Result<(), String> {
    let rng = &mut Rng::new(seed, "scans");
    let timeline = &playing::play(program, seed)[0];
    let oracle = Oracle { program, timeline };
    let late_permille = rng.pick(&[0, 0, 50, 400]);
    let late_from_ms = rng.pick(&[0, timeline.end_ms / 2]);
    let mut attempt = Attempt {
        oracle,
        plant,
        scanner: Scanner::new(settings(program, rng)),
        timely_until_ms: i64::MAX,
        newest: Folder::new(),
        complete: 0,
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
    let mut playback = Playback::new(timeline);
    let mut scan_ms = 0;
    for stop_ms in stops_ms {
        while scan_ms < stop_ms {
            playback.advance(scan_ms);
            attempt.scan(&playback.folder, scan_ms, None)?;
            let pause_ms = scan_pause_ms(rng, if scan_ms < late_from_ms { 0 } else { late_permille });
            if pause_ms >= LATE_MS {
                attempt.timely_until_ms = attempt.timely_until_ms.min(scan_ms);
            }
            scan_ms += pause_ms;
        }
        playback.advance(stop_ms);
        let stop = rng.pick(&STOPS);
        let due = if attempt.timely_until_ms < stop_ms { 0 } else { oracle.due_save(stop_ms) };
        let stopped = attempt.clone().stop(stop, &playback.folder, stop_ms, due);
        stopped.map_err(|fault| format!("{fault}, after {stop:?} at {stop_ms} ms"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_of_generated_programs_heal_and_never_mix() {
        // Growing parts of a save were taken for tables, and parts called `best` for side files.
        let seeds = (0..300).chain([21_455, 37_325, 49_389, 52_117, 80_486]).chain([22_514, 41_391]);
        // A last save of a new kind let half an export into the snapshot.
        let seeds = seeds.chain([95_689]);
        let faults: Vec<_> = seeds.filter_map(|seed| Some((seed, check(seed, None)?))).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
    }

    #[test]
    fn saves_check_finds_its_planted_bugs() {
        for (plant, expected) in
            [(SavePlant::TrustsEachEnd, "it mixes"), (SavePlant::DiscardsDoubtful, "no snapshot")]
        {
            let mut faults = (0..40).filter_map(|seed| check(seed, Some(plant)));
            assert!(faults.any(|fault| fault.contains(expected)), "{plant:?}");
        }
    }
}
