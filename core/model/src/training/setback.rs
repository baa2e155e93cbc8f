//! An attempt that does not continue the saved work: what users are told, and which checkpoints stay. The
//! evidence is in [`super::bearing`].

use super::lineage::best_quality;
use crate::jobs::checkpoint::Checkpoint;
use muster_format::Stored;
use std::fmt;

/// What shows that an attempt does not continue its checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum Symptom {
    /// All checkpoints have failed, so it got none.
    Unusable,
    /// The numbers in the names of its saves, or the steps of its metrics.
    StepsBack { from: u64, to: u64 },
    /// It has saved without having opened the checkpoint.
    Unopened,
    /// The same for a program that commits later steps by itself. The step may be all that it needs.
    OnlyStep,
}

/// The verdict about such an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct Setback {
    /// The number of the attempt.
    pub attempt: u32,
    /// The step of the checkpoint that it should have continued.
    pub step: u64,
    pub symptom: Symptom,
    /// Whether the task has `checkpoint.dir` already.
    pub has_dir: bool,
    /// Whether the cluster observes reads in that folder, and has `checkpoint.resume`. False only in rows from
    /// before cluster version 5.
    pub is_graded: bool,
    /// The task has `checkpoint.done`, and only doubtful checkpoints.
    pub lacks_done: bool,
}

impl Setback {
    /// Whether the work of the earlier attempts is done again.
    #[must_use]
    pub fn loses_work(&self) -> bool {
        self.symptom != Symptom::OnlyStep
    }

    /// What the attempt did, after its name.
    fn what(&self) -> String {
        let step = self.step;
        match self.symptom {
            Symptom::Unusable if self.lacks_done => {
                format!(
                    "has started from the beginning, because the program has failed with the doubtful checkpoint {step}"
                )
            }
            Symptom::Unusable => {
                format!(
                    "has started from the beginning, because checkpoint {step} and all others have failed"
                )
            }
            Symptom::StepsBack { from, to } => {
                format!("has not continued checkpoint {step}: its steps went back from {from} to {to}")
            }
            Symptom::Unopened if self.has_dir && self.is_graded => {
                format!(
                    "has started from scratch: it has replaced a save of checkpoint {step}, but never read one"
                )
            }
            Symptom::Unopened => {
                format!("has started from scratch: it has saved, but never opened checkpoint {step}")
            }
            Symptom::OnlyStep => format!("has committed a later step, but never opened checkpoint {step}"),
        }
    }
}

impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lost = if self.loses_work() { "; the earlier work counts as lost" } else { "" };
        let next = match (self.has_dir, self.symptom) {
            _ if self.lacks_done => {
                "no save was complete, so check that `checkpoint.done` names the file that the program writes last"
            }
            (true, Symptom::Unusable) => "`checkpoint.dir` has none of the earlier saves",
            (true, _) if !self.is_graded => {
                "its saves are in `checkpoint.dir`, so give the command its option to resume"
            }
            (true, _) => {
                "its saves are in `checkpoint.dir`, so give the command its option to resume, or set \
                 `checkpoint.resume` to the command that loads them"
            }
            (false, _) => {
                "set `checkpoint.dir` to the folder in which the program saves, or load $MUSTER_RESUME_FROM"
            }
        };
        write!(f, "attempt {} {}{lost}; {next}", self.attempt, self.what())
    }
}

/// Protects the furthest of these checkpoints from the rotation. That can be two, because neither measure is
/// sure: a later run may be slower, and numbers may be dates.
pub fn keep_furthest(kept: &mut [Checkpoint]) {
    let by_steps = |place: &usize| {
        let bearing = kept[*place].protection.mark.bearing;
        (bearing.newest.map(|it| it.number), bearing.steps.map(|it| it.reached), kept[*place].worked_ms)
    };
    let best = best_quality(kept);
    let places = (0..kept.len()).filter(|place| Some(kept[*place].quality()) >= best);
    let furthest = [places.clone().max_by_key(by_steps), places.max_by_key(|place| kept[*place].worked_ms)];
    for (place, checkpoint) in kept.iter_mut().enumerate() {
        checkpoint.protection.is_furthest = furthest.contains(&Some(place));
    }
}

/// The checkpoints from which an attempt can resume: all but those that are set aside.
#[must_use]
pub fn in_line(kept: &[Checkpoint]) -> &[Checkpoint] {
    &kept[kept.iter().take_while(|checkpoint| checkpoint.protection.is_set_aside).count()..]
}
