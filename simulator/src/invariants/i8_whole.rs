//! I8: a committed checkpoint is complete in the store, for every rank, and was written by the
//! living token. No worker is told that a checkpoint is committed before it is in the log.

use crate::machines::habits::is_single;
use crate::store::{There, digest};
use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::SaveAnswer;

pub(crate) fn on_committed(world: &mut World, m: usize, at: IndexRef, token: Token, step: u64) {
    let Some(seats) = world.oracle.live.get(&token).filter(|live| live.0 == at).map(|live| live.1.len())
    else {
        world.violate(format!("I8: step {step} of {at:?} was committed by token {token}, which is not live"));
        return;
    };
    let ranks = if is_single(&world.options, at) { 1 } else { seats };
    let kept = world.members[m].state.checkpoints(at);
    // If one entry commits several checkpoints, only the last are kept.
    let Some(checkpoint) = kept.iter().find(|c| (c.step, c.token) == (step, token)).cloned() else { return };
    if checkpoint.parts.len() != ranks {
        let parts = checkpoint.parts.len();
        world.violate(format!(
            "I8: step {step} of {at:?} was committed with {parts} parts, but {ranks} ranks save (token \
             {token})"
        ));
    }
    for (rank, part) in (0..).zip(&checkpoint.parts) {
        let place = (token, step, rank);
        let there = world.store.shelves.get(&at).map_or(There::Torn, |shelf| shelf.there(place));
        if (there == There::Torn && !part.copies.is_pending) || part.manifest != digest(at, place) {
            world.violate(format!(
                "I8: {place:?} of {at:?} is committed, but its state in the store is {there:?}"
            ));
        }
    }
}

/// A worker is told the verdict on a step.
pub(crate) fn on_verdict(world: &mut World, w: usize, token: Token, step: u64, verdict: &SaveAnswer) {
    let newest = world.oracle.saves.by_token.get(&token).max(world.oracle.folders.offered.get(&token));
    let in_log = newest.is_some_and(|newest| step <= *newest);
    if matches!(verdict, SaveAnswer::Committed { .. }) && !in_log {
        world.violate(format!("I8: w{w} was told that step {step} of token {token} is committed"));
    }
    // A step newer than all committed ones must not be refused to a living attempt.
    let live = world.oracle.live.get(&token).filter(|(_, seats)| seats.len() == 1);
    if let (SaveAnswer::Refused(why), Some((at, _))) = (verdict, live) {
        let newest = world.oracle.saves.all.get(at).and_then(|all| all.last()).map(|(newest, _)| *newest);
        let runs = world.machines[w].processes.contains_key(&token);
        if runs && newest.is_none_or(|newest| newest < step) {
            world.violate(format!("I7: step {step} of token {token} was rejected ({why}) after {newest:?}"));
        }
    }
}
