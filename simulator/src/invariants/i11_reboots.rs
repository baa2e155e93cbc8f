//! I11, for machines that reboot: once the next boot has registered, no attempt of an earlier one
//! keeps its index until the end of its lease, and no delayed registration of an earlier boot replaces
//! the newer one. This file knows the true order of the boots.
//!
//! Boots with different disks are exempt, because nothing proves their order. So are delayed
//! registrations after the worker was removed, because its record of earlier boots went with it.

use crate::machines::workers::boot_and_disk;
use crate::world::World;
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::worker::Incarnation;

/// A registration was accepted for the first time; `m` applied it. It names the boots in `ended`.
pub(crate) fn on_registered(
    world: &mut World,
    m: usize,
    worker: WorkerId,
    incarnation: &Incarnation,
    ended: &[Incarnation],
) {
    let Some((boot, disk)) = boot_and_disk(incarnation) else { return };
    let boots = &mut world.oracle.boots;
    boots.ended.extend(ended.iter().map(|ended| (worker, ended.clone())));
    let has_ended = boots.ended.contains(&(worker, incarnation.clone()));
    let newest = boots.newest.get(&worker).copied();
    if let Some((newer, _)) = newest.filter(|(newer, same)| has_ended && *newer > boot && *same == disk) {
        world.violate(format!(
            "I11: a delayed registration of boot {boot} of worker {worker} replaces that of boot {newer}"
        ));
    }
    if newest.is_some_and(|(newest, _)| newest >= boot) {
        return;
    }
    world.oracle.boots.newest.insert(worker, (boot, disk));
    let state = &world.members[m].state;
    let lives = |token: &Token| state.attempt(*token).is_some_and(|attempt| attempt.lives_on(worker));
    let left: Vec<Token> = state.tokens_of(worker).into_iter().filter(lives).collect();
    // The disk of the first boot has been there all the time.
    if disk == 0 && !left.is_empty() {
        world.violate(format!(
            "I11: boot {boot} of worker {worker} has registered, but tokens {left:?} of earlier boots live"
        ));
    }
}
