//! A resumed task finds its results as after a restart on one disk. A generator draws a `program` with results, and
//! what happens to its attempts (`incidents`). The worker's real machine saves it, and the real rules of the log choose
//! each resume. The `oracle` demands:
//!
//! - each resume has what one disk had at one moment, no earlier than its save, or else debts;
//! - half of a result never comes back;
//! - a worker that survives stores the results of its last checkpoint;
//! - the task ends with all its rows and whole files, or, rarely, fails by a debt. It never succeeds with a part.

mod incidents;
mod oracle;
mod program;
mod run;

use super::driver::{Attempt, Durable, Plan, Process, ScanPace, Store};
use super::{SavePlant, caught};
use crate::rng::Rng;
use incidents::Incidents;
use muster_model::jobs::checkpoint::preferred_resume;
use program::Program;
use run::{Run, Step};
use std::fmt;

/// The time between two attempts.
const RESTART_MS: i64 = 1_000;
/// A debt may end at most one task in this many. The generator loses many machines during outages and uploads.
const RARE: usize = 50;

/// How a task without a violation has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Complete,
    FailsByDebt,
}

/// The verdicts of many seeds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tally {
    complete: usize,
    debts: usize,
}

impl Tally {
    #[must_use]
    pub fn of(verdicts: impl Iterator<Item = Verdict>) -> Self {
        let mut tally = Self::default();
        for verdict in verdicts {
            match verdict {
                Verdict::Complete => tally.complete += 1,
                Verdict::FailsByDebt => tally.debts += 1,
            }
        }
        tally
    }

    /// One task proves nothing about a share, so a single seed passes.
    #[must_use]
    pub fn are_debts_rare(&self) -> bool {
        self.debts <= (self.complete + self.debts).div_ceil(RARE)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks have all their results, and {} fail by a debt", self.complete, self.debts)
    }
}

/// Runs the task of this seed to its end.
///
/// # Errors
/// The first violation, with all that has led to it.
pub fn check(seed: u64, plant: Option<SavePlant>) -> Result<Verdict, String> {
    let program = Program::draw(seed);
    let mut history = Vec::new();
    let verdict = caught(|| run_task(&program, seed, plant, &mut history));
    verdict.map_err(|fault| format!("results: {fault}; {program:?}; attempts with their starts: {history:?}"))
}

fn run_task(
    program: &Program,
    seed: u64,
    plant: Option<SavePlant>,
    history: &mut Vec<(i64, Incidents)>,
) -> Result<Verdict, String> {
    let rng = &mut Rng::new(seed, "incidents");
    let pace = ScanPace { late_permille: rng.pick(&[0, 0, 0, 50]), late_from_ms: 0 };
    let plan = Plan { seed, spec: program.spec(), is_shared: false, pace, plant };
    let has_dir = plan.spec.dir.is_some();
    let interruptions = rng.range(1, 3);
    let mut durable = Durable::new(Store::new(rng.pick(&[10, 100]), rng.pick(&[1_000, 100_000, 100_000])));
    // The task runs on after a wrong resume, to show what that leads to.
    let mut wrong_resume = None;
    loop {
        // 1. Resume.
        let resumed = durable.resume(has_dir)?;
        wrong_resume = wrong_resume.or_else(|| {
            let fault = oracle::fault_of_resume(program, &resumed)?;
            let checkpoint = resumed.checkpoint.as_ref().map(|it| (it.token, it.id(), &it.grade));
            Some(format!("in attempt {}, {fault}, from {checkpoint:?}", durable.attempts + 1))
        });
        // 2. Run.
        let incidents = Incidents::draw(rng, program.run_ms(), durable.attempts >= interruptions);
        history.push((durable.now_ms, incidents));
        let run = Run::new(program, resumed.folder.clone(), resumed.results.files.clone(), durable.now_ms);
        let mut attempt = Attempt::start(&plan, durable, &resumed, vec![run]);
        let has_survived = incidents.play(&mut attempt, program.reaction)?;
        // 3. Judge its end.
        if has_survived && attempt.ranks[0].process.step == Step::Done {
            return match (verdict_of(program, &attempt), wrong_resume) {
                (Err(fault), Some(cause)) => Err(format!("{fault}: {cause}")),
                (Ok(_), Some(fault)) => Err(fault),
                (verdict, None) => verdict,
            };
        }
        let own = preferred_resume(&attempt.log.kept, None, has_dir).filter(|it| it.saver() == attempt.token);
        if let Some(checkpoint) = own.filter(|it| has_survived && it.lacks_results()) {
            return Err(format!("the worker has survived, but {:?} lacks its results", checkpoint.id()));
        }
        durable = attempt.into_durable(RESTART_MS);
    }
}

/// What becomes of a task whose program has exited after its last item.
fn verdict_of(program: &Program, attempt: &Attempt<Run<'_>>) -> Result<Verdict, String> {
    let rank = &attempt.ranks[0];
    let mut debts = rank.capturer.inherited.clone();
    debts.drop_paid(rank.process.outputs());
    if !debts.is_empty() {
        return Ok(Verdict::FailsByDebt);
    }
    match oracle::gap(program, rank.process.results(), program.items) {
        Some(gap) => Err(format!("it succeeds with a part, without {gap}")),
        None => Ok(Verdict::Complete),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_generated_programs_are_as_after_a_restart_on_one_disk() {
        let past_failures = [14_160, 15_365, 40_304, 63_725];
        let outcomes: Vec<_> = (0..300).chain(past_failures).map(|seed| (seed, check(seed, None))).collect();
        let faults: Vec<_> = outcomes.iter().filter(|(_, outcome)| outcome.is_err()).collect();
        assert!(faults.is_empty(), "{} seeds, such as {:?}", faults.len(), faults[0]);
        let tally = Tally::of(outcomes.into_iter().filter_map(|(_, outcome)| outcome.ok()));
        assert!(tally.are_debts_rare(), "{tally}");
    }

    /// Whether a seed that passes without the plant succeeds with a part because of it, for this cause.
    fn finds(plant: SavePlant, cause: &str) -> bool {
        (0..300).any(|seed| {
            let is_expected = |fault: String| fault.contains("succeeds with a part") && fault.contains(cause);
            check(seed, Some(plant)).is_err_and(is_expected) && check(seed, None).is_ok()
        })
    }

    #[test]
    fn results_check_finds_rows_that_stay_on_the_old_machine() {
        assert!(finds(SavePlant::ResultsStay, "the resume lacks the rows"));
    }

    #[test]
    fn results_check_finds_half_of_a_quickly_written_file() {
        assert!(finds(SavePlant::KeepsFastHalves, "comes back"));
    }
}
