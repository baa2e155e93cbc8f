//! I32: a worker that a gang uses again keeps its rank. A gang has at most the spares that its client
//! asked for, and none of them runs one of its ranks. It pays for these workers, and for no others.
//! A worker prepares for one existing rank of an index, with no checkpoint of another index.

use super::i9_gangs::gang;
use crate::world::World;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::placement::Seat;
use muster_model::workers::instruction::{Instruction, NextAttempt};
use std::collections::BTreeSet;

/// Called before the oracle records the grant.
pub(crate) fn on_granted(world: &mut World, m: usize, at: IndexRef, token: Token, seats: &[Seat]) {
    check_spares(world, m, token);
    // A worker can only keep its rank while that segment stays in its domain.
    if gang(world, at).is_some_and(|gang| gang.segment > 0 && gang.max > gang.segment) {
        return;
    }
    let Some(seating) = world.members[m].state.seating(at) else { return };
    let last =
        world.oracle.granted.values().rev().find(|(other, _)| *other == at).map(|(_, workers)| workers);
    // A success and a cancellation leave no record.
    let Some(last) = last.filter(|last| **last == seating.workers) else { return };
    let staying = seats.iter().filter(|seat| last.contains(&seat.worker)).count();
    if staying * 2 < seats.len() && !world.members[m].state.fabric().is_empty() {
        return;
    }
    let mut ranks = last.iter().zip(seats);
    if ranks.any(|(old, new)| *old != new.worker && seats.iter().any(|seat| seat.worker == *old)) {
        let what =
            format!("I32: token {token} of {at:?} changes the rank of a worker: {last:?}, then {seats:?}");
        world.violate(what);
    }
}

pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command) {
    if let Command::KeepSpares { token, .. } = command {
        check_spares(world, m, *token);
    }
}

/// Checks the orders to prepare, and takes them out. Simulated workers have nothing to download.
pub(crate) fn take_preparations(world: &mut World, instructions: &mut Vec<Instruction>) {
    for instruction in instructions.iter() {
        let Instruction::PrepareAll { orders } = instruction else { continue };
        let mut indices = BTreeSet::new();
        for order in orders {
            if !order.next.as_deref().is_some_and(|next| indices.insert(next.at) && is_possible(world, next))
            {
                world.violate(format!("I32: a worker prepares twice, or for no possible attempt: {order:?}"));
            }
        }
    }
    instructions.retain(|it| !matches!(it, Instruction::PrepareAll { .. }));
}

fn is_possible(world: &World, next: &NextAttempt) -> bool {
    let own = next.launch.resume.as_ref().filter(|resume| resume.origin.is_none());
    let saver = own.and_then(|resume| world.oracle.granted.get(&resume.token));
    next.rank.is_none_or(|rank| rank < next.ranks) && saver.is_none_or(|(at, _)| *at == next.at)
}

fn check_spares(world: &mut World, m: usize, token: Token) {
    let state = &world.members[m].state;
    let Some(attempt) = state.attempt(token) else { return };
    let Some(spares) = state.seating(attempt.at).map(|seating| &seating.spares) else { return };
    let Some(wanted) = gang(world, attempt.at).map(|gang| gang.spares as usize) else { return };
    if spares.len() > wanted || spares.iter().any(|spare| attempt.seat_on(*spare).is_some()) {
        let what = format!("I32: token {token} on {:?} has the spares {spares:?} of {wanted}", attempt.seats);
        return world.violate(what);
    }
    let is_wrong = |id: &WorkerId| {
        let Some(meter) = state.ledger().meter(*id) else { return false };
        let payer = meter.spare.map(|kept| kept.token);
        if spares.contains(id) { payer.is_none() } else { payer == Some(token) }
    };
    let wrong = state.workers().map(|worker| worker.id).find(is_wrong);
    if let Some(id) = wrong {
        let what =
            format!("I32: token {token} has the spares {spares:?}, but the meter of worker {id} differs");
        world.violate(what);
    }
}
