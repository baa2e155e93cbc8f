//! Gives a gang a notice that leaves enough time, and judges when the first rank may send its signal. In a shared
//! folder, it also judges the snapshots of rank 0, which depend on the same reports.

use super::process::RankProcess;
use super::run::{GangRun, Storage};
use super::{PAIRING_MS, TICK_MS, start};
use crate::rng::Rng;
use crate::saves::SavePlant;
use crate::saves::driver::{Attempt, ScanPace};
use crate::saves::programs::{SETTLE_MS, between};
use muster_saving::Event;

/// The time that the news of a save needs from one rank through rank 0 to a third one: a scan, and for each of the two
/// reports the check for news and the read.
const REACTION_MS: i64 = 700;
/// A stop may wait this long after the last write: `settle`, the reports, and the commit.
const RELEASE_MS: i64 = 3 * SETTLE_MS + PAIRING_MS;
/// Longer than any wait.
const NOTICE_MS: i64 = 120_000;
const NOTICES: usize = 3;

#[derive(Clone)]
struct Gang<'a> {
    run: &'a GangRun,
    attempt: Attempt<RankProcess<'a>>,
    /// The number of snapshots of rank 0 that are judged.
    judged: usize,
}

pub fn check(run: &GangRun, plant: Option<SavePlant>, rng: &mut Rng) -> Result<(), String> {
    let mut gang = Gang { run, attempt: start(run, ScanPace::default(), plant, rng), judged: 0 };
    let mut notices_ms: Vec<i64> = (0..NOTICES).map(|_| between(rng, 0, run.end_ms())).collect();
    notices_ms.extend(run.setup.stall.map(|stall| stall.from_ms + between(rng, 0, stall.for_ms)));
    notices_ms.sort_unstable();
    for notice_ms in notices_ms {
        gang.run_until(notice_ms)?;
        let first = rng.index(run.program.ranks);
        let context = |fault| format!("{fault}, after a notice for rank {first} at {notice_ms} ms");
        gang.clone().stop(first, rng).map_err(context)?;
    }
    Ok(())
}

impl Gang<'_> {
    /// The `first` rank gets a notice, and the others hear of it through the leader. The first signal ends the program.
    fn stop(mut self, first: usize, rng: &mut Rng) -> Result<(), String> {
        let notice_ms = self.attempt.now_ms;
        let until_ms = (notice_ms + NOTICE_MS).unsigned_abs();
        let mut unheard: Vec<(usize, i64)> = (0..self.attempt.ranks.len())
            .map(|rank| (rank, notice_ms + if rank == first { 0 } else { between(rng, 0, 1_500) }))
            .collect();
        let signal_ms = loop {
            let now_ms = self.attempt.now_ms;
            for (rank, _) in unheard.extract_if(.., |(_, at_ms)| *at_ms <= now_ms) {
                self.attempt.send(rank, Event::StopWanted { until_ms, latest_ms: until_ms, is_fatal: false });
            }
            if now_ms > self.run.end_ms().max(notice_ms) + RELEASE_MS && self.ends_regularly() {
                return Err(format!("a stop still waits at {now_ms} ms"));
            }
            if now_ms + TICK_MS >= notice_ms + NOTICE_MS {
                return Err("a stop waits for all of its time".to_owned());
            }
            self.run_until(now_ms + TICK_MS)?;
            if let Some(signal_ms) = self.attempt.ranks.iter().filter_map(|rank| rank.may_signal_ms).min() {
                break signal_ms;
            }
        };
        // A program that saves all the time is never idle, so a checkpoint since the notice is enough. In a shared
        // folder it is not, because the next save overwrites its only copy.
        let mut commits = self.attempt.commits.iter();
        let has_saved = !self.is_shared() && commits.any(|it| it.is_complete && it.at_ms >= notice_ms);
        match self.run.save_in_progress(signal_ms, REACTION_MS) {
            Some(save) if !has_saved => Err(format!("a stop cuts {save} at {signal_ms} ms")),
            _ => Ok(()),
        }
    }

    fn is_shared(&self) -> bool {
        matches!(self.run.setup.storage, Storage::Shared { .. })
    }

    /// Whether no worker has a reason to expect more of the last save.
    fn ends_regularly(&self) -> bool {
        let has_optional_part = self.run.program.parts.iter().any(|part| part.is_optional());
        let is_cached = matches!(self.run.setup.storage, Storage::Shared { cache_ms: 1.. });
        self.run.is_regular(0, i64::MAX) && !has_optional_part && !is_cached
    }

    fn run_until(&mut self, until_ms: i64) -> Result<(), String> {
        self.attempt.run_until(until_ms);
        let held = &self.attempt.ranks[0].watcher.held;
        // A save that the next one has followed under other names stays whole.
        for snapshot in held[self.judged..].iter().filter(|it| it.is_present_save && self.is_shared()) {
            let at_ms = snapshot.made_ms;
            if let Some(save) = self.run.save_in_progress(at_ms, REACTION_MS) {
                return Err(format!("at {at_ms} ms, a checkpoint is complete in the middle of {save}"));
            }
        }
        self.judged = held.len();
        Ok(())
    }
}
