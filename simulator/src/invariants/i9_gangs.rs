//! I9: either all ranks of a gang are placed or none. A gang ends only when none of its processes
//! lives on any machine, so two generations of it never run at the same time. It succeeds only if
//! every rank succeeds. The gang's size is read from the job as its client wrote it.

use crate::world::World;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::placement::Seat;
use std::collections::BTreeSet;

/// The gang specification of this index. `None` if the index is no gang.
pub(crate) fn gang(world: &World, at: IndexRef) -> Option<Gang> {
    let spec = world.oracle.reference.spec(at.job)?;
    spec.common(&spec.tasks[at.task.0 as usize]).gang.as_deref().cloned()
}

pub(crate) fn on_granted(world: &mut World, at: IndexRef, token: Token, seats: &[Seat]) {
    let workers: BTreeSet<WorkerId> = seats.iter().map(|s| s.worker).collect();
    let asked = gang(world, at);
    let fits = asked.as_ref().map_or(seats.len() == 1, |gang| gang.takes(seats.len()));
    if !fits || workers.len() != seats.len() {
        let what =
            format!("I9: token {token} of {at:?} was granted {seats:?}, but the job requests {asked:?}");
        world.violate(what);
    }
}

/// A rank starts: no process of an older generation may live.
pub(crate) fn on_start(world: &mut World, w: usize, token: Token, at: IndexRef) {
    if gang(world, at).is_none() {
        return;
    }
    let running = world.oracle.running.get(&at).into_iter().flatten();
    let older: Vec<(usize, Token)> = running.filter(|(_, other)| *other != token).copied().collect();
    if !older.is_empty() {
        world.violate(format!(
            "I9: {at:?} starts on w{w} under token {token} while ranks of another generation are live: \
             {older:?} (machine, token)"
        ));
    }
}

pub(crate) fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    if gang(world, at).is_none() {
        return;
    }
    let running = world.oracle.running.get(&at).into_iter().flatten();
    let alive: Vec<usize> = running.filter(|(_, other)| *other == token).map(|(w, _)| *w).collect();
    if !alive.is_empty() {
        world.violate(format!(
            "I9: token {token} of {at:?} ended ({cause}) while ranks are live on {alive:?}"
        ));
    }
    let ranks = world.oracle.granted.get(&token).map_or(0, |(_, workers)| workers.len());
    let succeeded = world.oracle.outcomes.get(&token).into_iter().flat_map(|all| all.values());
    let succeeded = succeeded.filter(|o| **o == Outcome::Exit(0)).count();
    if *cause == Cause::Exit(0) && succeeded != ranks {
        world.violate(format!(
            "I9: token {token} of {at:?} succeeded, although only {succeeded} of its {ranks} ranks did"
        ));
    }
}
