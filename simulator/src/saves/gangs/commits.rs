//! Judges the checkpoints of a gang whose ranks have their own folders, while it runs and after interruptions.

use super::process::RankProcess;
use super::run::{GangRun, Storage};
use super::{PAIRING_MS, TICK_MS, start};
use crate::rng::Rng;
use crate::saves::SavePlant;
use crate::saves::driver::{Attempt, ScanPace};
use crate::saves::programs::between;
use crate::saves::scanner::STOPS;

/// The number of points at which each gang is interrupted, and the time in which all its ranks have to leave then.
const INTERRUPTIONS: usize = 3;
const LEAVING_MS: i64 = 70_000;

#[derive(Clone)]
struct Gang<'a> {
    run: &'a GangRun,
    attempt: Attempt<RankProcess<'a>>,
    /// The true save in the newest complete checkpoint.
    complete: u64,
}

pub fn check(run: &GangRun, plant: Option<SavePlant>, rng: &mut Rng) -> Result<(), String> {
    if matches!(run.setup.storage, Storage::Shared { .. }) {
        return Ok(());
    }
    let pace = ScanPace { late_permille: run.setup.late_permille, late_from_ms: run.setup.late_from_ms };
    let mut gang = Gang { run, attempt: start(run, pace, plant, rng), complete: 0 };
    let mut points_ms: Vec<i64> = (0..INTERRUPTIONS).map(|_| between(rng, 0, run.end_ms())).collect();
    points_ms.push(run.end_ms() + PAIRING_MS);
    points_ms.sort_unstable();
    for point_ms in points_ms {
        gang.run_until(point_ms)?;
        let due = run.due_save(point_ms - PAIRING_MS, point_ms);
        if run.are_scans_timely(point_ms) && gang.complete < due {
            return Err(format!(
                "it does not heal: at {point_ms} ms it has save {}, and not {due}",
                gang.complete
            ));
        }
        gang.clone().interrupt(rng)?;
    }
    Ok(())
}

impl Gang<'_> {
    /// Ends the ranks one after the other, until all have stored what they can.
    fn interrupt(mut self, rng: &mut Rng) -> Result<(), String> {
        let began_ms = self.attempt.now_ms;
        let size = self.attempt.ranks.len();
        let first = rng.index(size);
        let mut ends = vec![(began_ms, first, rng.pick(&STOPS))];
        for rank in (0..size).filter(|rank| *rank != first) {
            ends.push((began_ms + between(rng, 0, 1_000), rank, rng.pick(&STOPS[1..])));
        }
        ends.sort_by_key(|(at_ms, ..)| *at_ms);
        let context = |fault: String| format!("{fault}, after these times, ranks and ends: {ends:?}");
        for &(at_ms, rank, stop) in &ends {
            self.run_until(at_ms).map_err(context)?;
            self.attempt.interrupt(rank, stop);
        }
        while !self.attempt.has_left() {
            self.run_until(self.attempt.now_ms + TICK_MS).map_err(context)?;
            if self.attempt.now_ms > began_ms + LEAVING_MS {
                let waiting: Vec<usize> =
                    (0..size).filter(|rank| !self.attempt.ranks[*rank].has_left).collect();
                return Err(context(format!("the ranks {waiting:?} wait for ever")));
            }
        }
        Ok(())
    }

    fn run_until(&mut self, until_ms: i64) -> Result<(), String> {
        self.attempt.run_until(until_ms);
        for commit in self.attempt.commits.drain(..).filter(|commit| commit.is_complete) {
            let at_ms = commit.at_ms;
            let mixed = |found| {
                let ids: Vec<_> = commit.parts.iter().map(|part| &part.id).collect();
                format!("it mixes: at {at_ms} ms, a complete checkpoint has {found}: {ids:?}")
            };
            let loaded = self.run.load(commit.parts.iter().map(|part| &part.folder), at_ms);
            self.complete = loaded.map_err(mixed)?.unwrap_or(self.complete);
        }
        Ok(())
    }
}
