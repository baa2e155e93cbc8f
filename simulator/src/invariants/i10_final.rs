//! I10: an index that has ended stays ended, and a cancel that was applied before the end of the
//! processes wins, until a client requests a rerun of the index or of something that it depends on.

use super::i11_preemptions::has_stored;
use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;

pub(crate) fn on_placed(world: &mut World, at: IndexRef) {
    if world.oracle.finals.contains(&at) {
        world.violate(format!("I10: {at:?} was granted again after its end"));
    }
    if world.oracle.cancelled.contains(&at) {
        world.violate(format!("I10: {at:?} was granted again after it was cancelled"));
    }
}

pub(crate) fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    // If the cancel comes first, the attempt ends at once, or stores only its last save.
    let is_first = !has_stored(world, token) || world.oracle.reference.is_stopping(at);
    let is_late = world.oracle.cancelled.contains(&at) && is_first;
    if is_late && *cause == Cause::Exit(0) {
        world.violate(format!("I10: the success of {at:?} was accepted after it was cancelled"));
    }
}
