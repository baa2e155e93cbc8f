//! I8 for gangs. One to four ranks run a generated program and lag behind each other. Each has the worker's real
//! grader, and the worker's real rules pair their saves (`commits`) and delay their stops (`stops`). The oracle knows
//! the true saves, and demands:
//!
//! - a complete checkpoint has the same save from each rank that saves;
//! - the second of two regular saves becomes a complete checkpoint, if the scans are in time;
//! - no stop cuts a save, and no checkpoint of a shared folder is complete in the middle of one;
//! - logs and files that stay open hold no stop back.

mod commits;
mod ranks;
mod run;
mod stops;

use crate::rng::Rng;
use run::GangRun;

/// A bug that the check has to find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GangPlant {
    /// A rank answers each proposal with its newest save.
    OffersNewestSave,
    /// No rank reads the reports of the others.
    IgnoresReports,
}

/// Plays the gang of this seed, and returns the first violation.
#[must_use]
pub fn check(seed: u64, plant: Option<GangPlant>) -> Option<String> {
    let rng = &mut Rng::new(seed, "gang");
    let run = GangRun::draw(seed, rng);
    let fault = commits::check(&run, plant, rng).and_then(|()| stops::check(&run, plant, rng)).err()?;
    Some(format!("I8: {fault}; {:?}; {:?}", run.setup, run.program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gangs_of_generated_programs_pair_their_saves_and_no_stop_cuts_one() {
        // Only the file of `done` identified a save whose parts are called `best`, and a part lacked a late file.
        let seeds = (0..60).chain([54_316, 59_592]);
        let faults: Vec<_> = seeds.filter_map(|seed| Some((seed, check(seed, None)?))).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
    }

    #[test]
    fn gangs_check_finds_its_planted_bugs() {
        for (plant, expected) in
            [(GangPlant::OffersNewestSave, "it mixes"), (GangPlant::IgnoresReports, "a stop cuts")]
        {
            let mut faults = (80..400).filter_map(|seed| check(seed, Some(plant)));
            assert!(faults.any(|fault| fault.contains(expected)), "{plant:?}");
        }
    }
}
