//! I8 for gangs. One to four ranks run a generated program and lag behind each other. Each has the worker's real
//! machine, which pairs their saves (`commits`) and delays their stops (`stops`). The oracle knows the true saves, and
//! demands:
//!
//! - a complete checkpoint has the same save from each rank that saves;
//! - the second of two regular saves becomes a complete checkpoint, if the scans are in time;
//! - no stop cuts a save, and no checkpoint of a shared folder is complete in the middle of one;
//! - logs and files that stay open hold no stop back.

mod commits;
mod process;
mod run;
mod stops;

use super::driver::{Attempt, Plan, ScanPace, Store};
use super::{SavePlant, caught, spec_of};
use crate::rng::Rng;
use process::RankProcess;
use run::{GangRun, Storage};

/// The time from a save that is complete on all ranks to its checkpoint. It includes the wait for a rank that has never
/// saved, for the save before it.
const PAIRING_MS: i64 = 4_500;
/// The checks look at a gang this often.
const TICK_MS: i64 = 100;

fn start<'a>(
    run: &'a GangRun,
    pace: ScanPace,
    plant: Option<SavePlant>,
    rng: &mut Rng,
) -> Attempt<RankProcess<'a>> {
    let storage = run.setup.storage;
    let spec = spec_of(&run.program, storage == Storage::Watched);
    let plan =
        Plan { seed: rng.bits(), spec, is_shared: matches!(storage, Storage::Shared { .. }), pace, plant };
    let processes = (0..run.program.ranks).map(|rank| RankProcess::new(run, rank, rng)).collect();
    Attempt::first(&plan, Store::new(300, 500_000), processes)
}

/// Plays the gang of this seed, and returns the first violation.
#[must_use]
pub fn check(seed: u64, plant: Option<SavePlant>) -> Option<String> {
    let rng = &mut Rng::new(seed, "gang");
    let run = GangRun::draw(seed, rng);
    let fault =
        caught(|| commits::check(&run, plant, rng).and_then(|()| stops::check(&run, plant, rng))).err()?;
    Some(format!("I8: {fault}; {:?}; {:?}", run.setup, run.program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gangs_of_generated_programs_pair_their_saves_and_no_stop_cuts_one() {
        // Only the file of `done` identified a save whose parts are called `best`, and a part lacked a late file.
        // In the last two, ranks that had not saved yet were taken for ended ones.
        let seeds = (0..60).chain([54_316, 59_592, 811, 1_867]);
        let faults: Vec<_> = seeds.filter_map(|seed| Some((seed, check(seed, None)?))).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
    }

    #[test]
    fn gangs_check_finds_its_planted_bugs() {
        for (plant, expected) in
            [(SavePlant::OffersNewestSave, "it mixes"), (SavePlant::IgnoresReports, "a stop cuts")]
        {
            let mut faults = (80..400).filter_map(|seed| check(seed, Some(plant)));
            assert!(faults.any(|fault| fault.contains(expected)), "{plant:?}");
        }
    }
}
