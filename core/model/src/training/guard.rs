//! Metrics that are NaN or infinite: what a worker finds, and the setting that acts on it. Which checkpoints
//! they protect is in [`super::protection`].

use crate::ids::JobId;
use crate::jobs::attempt::Cause;
use crate::jobs::cause_kind::BadOutput;
use crate::jobs::flaw::Flaw;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;

/// Maximum length of the name of a metric in bytes.
pub const METRIC_NAME_MAX: usize = 128;

/// `guard:` of a task. The first value of the metric that is not finite ends the attempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Guard {
    pub metric: String,
    /// How often an index returns to a checkpoint before it fails. 0 for `action: fail`.
    pub rollbacks: u32,
}

/// The checkpoint of another job from which a task continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Continued {
    pub job: JobId,
    pub step: u64,
    /// Set by `from_checkpoint`. `None` for the task at the same position, in a rerun.
    pub task: Option<crate::ids::TaskNo>,
    /// The position of the index from which all indices continue. `None` if each has its own.
    pub position: Option<u32>,
    /// Set if the step alone does not name the checkpoint.
    pub pick: Option<super::checkpoint_name::SavePick>,
}

/// The history of a metric that was not finite, from harmless to grave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Course {
    Recovered,
    NeverFinite,
    Lasting,
    /// It is the metric of the task's [`Guard`].
    Guarded,
}

/// The gravest metric of a rank that was not finite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Divergence {
    pub metric: String,
    /// The first such step. `None` if its line has no step.
    pub step: Option<u64>,
    pub rank: u32,
    pub course: Course,
}

impl Divergence {
    /// Greater for the one that users need to know first.
    #[must_use]
    pub fn gravity(&self) -> (Course, Reverse<u64>) {
        (self.course, Reverse(self.step.unwrap_or(u64::MAX)))
    }

    /// Whether it takes the place of what is `known` about its attempt.
    #[must_use]
    pub fn replaces(&self, known: Option<&Self>) -> bool {
        known.is_none_or(|known| {
            let is_update = known.rank == self.rank && known != self && known.course != Course::Guarded;
            is_update || self.gravity() > known.gravity()
        })
    }
}

impl Cause {
    /// Whether a program without `guard` has succeeded, but its loss has ended as NaN or infinite.
    #[must_use]
    pub fn is_final_divergence(&self) -> bool {
        let Self::Contract(BadOutput::Flawed(flaw)) = self else { return false };
        matches!(&**flaw, Flaw::NotFinite(found) if found.course != Course::Guarded)
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "metric {:?} became NaN or infinite", self.metric)?;
        if let Some(step) = self.step {
            write!(f, " at step {step}")?;
        }
        if self.rank > 0 {
            write!(f, " on rank {}", self.rank)?;
        }
        f.write_str(match self.course {
            Course::Recovered => ", and has recovered",
            Course::NeverFinite => ", with its first value in the attempt",
            Course::Lasting | Course::Guarded => "",
        })
    }
}
