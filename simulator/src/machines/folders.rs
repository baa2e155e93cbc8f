//! Tasks with `checkpoint.dir`. Their worker commits the saves, and raises the step if the names go back.
//! Some saves are doubtful, and some get revisions, which keep their objects in the store.
//! No files are modelled, so this file stands in for the watch of the saver.

use crate::machines::habits::Habit;
use crate::mutations::Plant;
use crate::options::Options;
use crate::rng::{Rng, mix};
use crate::store::Place;
use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::training::bearing::{Bearing, SaveNumber};
use muster_model::training::grade::{Doubt, DoubtKind, Grade, StepSource};
use muster_model::training::protection::Mark;

/// Gives some jobs of some runs a folder.
pub(crate) fn with_folders(options: &Options, number: u64, mut job: JobSpec) -> JobSpec {
    let is_wanted = options.plant.map_or(options.seed % 8 == 2, |plant| plant.invariant() == "I34");
    if is_wanted && Rng::new(options.seed ^ mix(number), "folders").chance(600) {
        for spec in job.commons.iter_mut().filter_map(|common| common.checkpoint.as_deref_mut()) {
            spec.dir = Some("out".into());
        }
    }
    job
}

pub(crate) fn has_dir(world: &World, at: IndexRef) -> bool {
    let Some(spec) = world.oracle.reference.spec(at.job) else { return false };
    spec.common(&spec.tasks[at.task.0 as usize]).checkpoint.as_deref().is_some_and(|it| it.dir.is_some())
}

/// The revision that follows a committed report of a folder, if any. All ranks of a gang find the same.
pub(crate) fn revision_of(token: Token, mut saved: Saved) -> Option<Saved> {
    let mut rng = Rng::new(token.0 ^ mix(saved.step << 8 | u64::from(saved.part.revision)), "revisions");
    if !rng.chance(250) {
        return None;
    }
    saved.part.revision += rng.pick(&[1, 2]);
    saved.grade.is_amendment = rng.chance(600);
    saved.grade.doubt = None;
    Some(saved)
}

/// The grade of a part.
pub(crate) fn grade_of((token, step, rank): Place) -> Grade {
    let mut rng = Rng::new(token.0 ^ mix(step << 8 | u64::from(rank)), "grades");
    let doubt = rng.chance(200).then(|| Doubt { kind: DoubtKind::Torn, file: "model".to_owned() });
    Grade { doubt, step_source: StepSource::Program, ..Grade::default() }
}

impl World {
    /// The mark of a save. A program that ignores its folder counts from 1 in each attempt.
    pub(crate) fn mark_of(&mut self, at: IndexRef, token: Token, step: u64) -> Mark {
        let resumed = self.oracle.saves.from.get(&token).copied().flatten().map_or(0, |(step, _)| step);
        let is_forgetful = Habit::of(&self.options, at.job, at.task).is_some_and(|habit| habit.forgetful);
        let skipped = if is_forgetful { resumed } else { 0 };
        let name = step.saturating_sub(skipped);
        self.oracle.folders.names.insert((token, step), name);
        if self.planted.is(Plant::HidesNames) {
            return Mark::default();
        }
        let save = |number| Some(SaveNumber { number, series: 0, is_step: true });
        let bearing =
            Bearing { first: save(resumed - skipped + 1), newest: save(name), ..Bearing::default() };
        Mark { bearing, ..Mark::default() }
    }
}
