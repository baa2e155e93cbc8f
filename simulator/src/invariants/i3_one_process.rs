//! I3: at most one process of an index lives in the simulated world, regardless of what any
//! component believes. So a lost attempt ends only after its process, because the next attempt may
//! start at once.

use super::i9_gangs;
use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;

pub(crate) fn on_start(world: &mut World, w: usize, token: Token, at: IndexRef) {
    let others = world.oracle.running.get(&at).into_iter().flatten();
    // The other ranks of a gang run under the same token, each on another machine.
    let is_gang = i9_gangs::gang(world, at).is_some();
    let others: Vec<(usize, Token)> =
        others.filter(|(m, t)| !is_gang || *m == w || *t != token).copied().collect();
    if !others.is_empty() {
        world.violate(format!(
            "I3: {at:?} starts on w{w} under token {token} while it runs as {others:?} (machine, token)"
        ));
    }
}

pub(crate) fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    let lives = world.oracle.running.get(&at).and_then(|all| all.iter().find(|(_, t)| *t == token));
    if let Some((w, _)) = lives
        && cause.is_lost()
    {
        let what = format!("I3: token {token} of {at:?} ended ({cause}) while it runs on w{w}");
        world.violate(what);
    }
}

/// At the end nothing runs, and no worker holds an attempt.
pub(crate) fn at_the_end(world: &mut World) {
    let running = world.oracle.running.clone();
    if !running.is_empty() {
        world.violate(format!("I3: every job has ended, but {running:?} still run"));
    }
    for w in 0..world.machines.len() {
        let held = world.machines[w].held();
        if !held.is_empty() {
            world.violate(format!("I3: every job has ended, but w{w} still holds {held:?}"));
        }
    }
}
