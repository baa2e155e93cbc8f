//! How a program saves its checkpoints.

use crate::cloud::savings;
use crate::mutations::Plant;
use crate::options::Options;
use crate::rng::{Rng, mix};
use muster_agent::StartOrder;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::job_spec::{CheckpointSpec, JobSpec};

/// How a task saves: the same for all its indices, attempts and ranks.
#[derive(Debug, Clone)]
pub(crate) struct Habit {
    /// Rank 0 saves for the whole gang.
    pub(crate) single: bool,
    /// The task ignores the checkpoint from which it should begin.
    pub(crate) forgetful: bool,
    pub(crate) every_ms: u64,
    pub(crate) upload_ms: u64,
}

impl Habit {
    /// The habit of this task. `None` if it saves nothing.
    pub(crate) fn of(options: &Options, job: JobId, task: TaskNo) -> Option<Self> {
        let mut rng = Rng::new(options.seed ^ mix(job.0 << 20 | u64::from(task.0)), "savers");
        if options.market {
            return Some(crate::harm::slow_habit(&mut rng));
        }
        let saves = rng.chance(if options.has_moves() { 850 } else { 500 });
        let habit = Self {
            single: rng.chance(300),
            forgetful: rng.chance(150) || options.plant == Some(Plant::MovesForgetful),
            // The tasks of a mixed run are long, and each save costs a log entry.
            every_ms: if options.mixed { 4_000 } else { rng.pick(&[150, 500, 2_000]) },
            upload_ms: rng.pick(&[4, 60, 400]),
        };
        saves.then_some(habit)
    }

    /// The same for an attempt that starts now.
    pub(crate) fn of_order(options: &Options, order: &StartOrder) -> Option<Self> {
        if savings::is_long(order) && !options.market {
            Some(Self { single: false, forgetful: false, every_ms: savings::SAVE_EVERY_MS, upload_ms: 400 })
        } else {
            Self::of(options, order.at.job, order.at.task)
        }
    }
}

/// The saves of a process.
#[derive(Debug, Clone)]
pub struct SavingProgram {
    pub(crate) habit: Habit,
    /// The current step.
    pub(crate) step: u64,
    /// The step that the process wants to commit, until it is answered.
    pub(crate) asked: Option<u64>,
    /// The report of that step of a folder, which a revision repeats with a higher number.
    pub(crate) reported: Option<Saved>,
    /// The process ends with a request to be run again.
    exits_saved: bool,
}

impl SavingProgram {
    /// The program of a rank that starts now. `None` if the rank saves nothing.
    pub(crate) fn of(options: &Options, order: &StartOrder, habit: Habit) -> Option<Self> {
        let ranks = order.launch.gang.as_ref().map_or(1, |gang| gang.hosts.len());
        if ranks > 1 && habit.single && order.rank != 0 {
            return None;
        }
        let resume = order.launch.resume.as_ref();
        let mut rng = Rng::new(options.seed ^ mix(order.token.0 << 11 | u64::from(order.rank)), "saver");
        Some(Self {
            step: resume
                .filter(|_| !habit.forgetful || order.launch.checkpoint.dir.is_some())
                .map_or(0, |resume| resume.step),
            asked: None,
            reported: None,
            exits_saved: rng.chance(150),
            habit,
        })
    }

    /// The next step to save. All ranks of a gang compute the same one.
    pub(crate) fn next(&self, at: IndexRef) -> u64 {
        self.step + 1 + mix(self.step ^ at.job.0 << 32) % 3
    }
}

/// Whether rank 0 of the gang saves for all ranks.
pub(crate) fn is_single(options: &Options, at: IndexRef) -> bool {
    Habit::of(options, at.job, at.task).is_some_and(|habit| habit.single)
}

/// Some of the tasks specify how many checkpoints to keep.
pub(crate) fn with_keeps(rng: &mut Rng, mut job: JobSpec) -> JobSpec {
    for common in &mut job.commons {
        let keep = rng.pick(&[1, 1, 2, 3]);
        if rng.chance(700) {
            common.checkpoint = Some(Box::new(CheckpointSpec { keep, ..CheckpointSpec::default() }));
        }
    }
    job
}

/// The final outcome of a process: a successful one that saves may ask to be run again.
pub(crate) fn outcome_of(outcome: Outcome, program: Option<&SavingProgram>) -> Outcome {
    let asks = outcome == Outcome::Exit(0) && program.is_some_and(|program| program.exits_saved);
    if asks { Outcome::Exit(EXIT_SAVED) } else { outcome }
}
