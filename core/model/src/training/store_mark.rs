//! What a cluster notes in the store about a checkpoint, because a restore loses the log since its backup. Out of
//! scope: the objects, which `checkpoint_marks` in `node` writes and reads.

use super::best::Validation;
use crate::ids::IndexRef;
use crate::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_format::Stored;

/// Why the old cluster has kept a checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct KeptFor {
    /// A user has pinned it.
    pub is_pinned: bool,
    /// A stored job or an earlier restore holds it.
    pub is_held: bool,
    /// Its value, if it is the best one or can turn out to be.
    pub validation: Option<Box<Validation>>,
}

/// A checkpoint that a restore has found marked.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct StoreMark {
    /// The index that lists it.
    pub at: IndexRef,
    pub checkpoint: ObjectOrigin,
    pub reason: KeptFor,
}

impl KeptFor {
    /// Gives a restored checkpoint what it lacks. A pin stands in for a stored job that the backup does not have.
    pub fn restore(&self, checkpoint: &mut Checkpoint) {
        if self.is_pinned || (self.is_held && !checkpoint.holds_its_job()) {
            checkpoint.protection.is_pinned = true;
            checkpoint.protection.is_pin_of_restore = !self.is_pinned;
        }
        if self.validation.as_ref().is_some_and(|found| found.replaces(checkpoint.validation.as_deref())) {
            checkpoint.validation.clone_from(&self.validation);
        }
    }
}
