//! I39: all waiting indices of a group start with one command, or none does.
//!
//! I40: no group holds workers for good while all its working indices wait.
//!
//! I41: no index of a group runs twice, and no two generations of a group run at the same time. An index that
//! is replaced stops no other one.
//!
//! The groups are those that the clients have written, and the states of indices those of the reference.

use super::id_of;
use crate::reference::Place;
use crate::world::World;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::training::group::{GroupId, TaskGroup};

/// Much longer than other work can delay a replacement, ms.
const DEADLOCK_MS: u64 = 600_000;

fn stops_for_group(attempt: &Attempt) -> bool {
    matches!(attempt.stop, Some(StopReason::Group | StopReason::GroupEnd))
}

/// Called before the reference records the grant.
pub(crate) fn on_placed(world: &mut World, m: usize, at: IndexRef) {
    let Some(id) = id_of(world, at) else { return };
    let oracle = &world.oracle;
    let is_peer = |other: IndexRef| id_of(world, other) == Some(id);
    let is_replacement = oracle.groups.running.contains(&id);
    let stops = world.members[m].state.live_of_job(at.job).any(|it| is_peer(it.at) && stops_for_group(it));
    let wrong = if oracle.reference.place(at) != Some(Place::Waiting) {
        Some("it does not wait")
    } else if !is_replacement {
        oracle.running.keys().copied().any(is_peer).then_some("processes of the last generation live")
    } else if oracle.reference.is_needed(at) {
        Some("its group has to restart with it")
    } else {
        stops.then_some("its group stops")
    };
    if let Some(why) = wrong {
        world.violate(format!("I41: {at:?} was granted although {why}"));
    } else if is_replacement {
        world.oracle.seen.insert("GroupReplaced".to_owned());
    }
}

/// Checks a group with these live indices after a command.
pub(super) fn check_running(world: &mut World, m: usize, id: GroupId, group: &TaskGroup, live: &[IndexRef]) {
    let waiting = world.oracle.reference.of_group(id.job, group, Place::Waiting);
    if world.oracle.groups.running.insert(id) && !waiting.is_empty() {
        return world.violate(format!("I39: {id:?} starts without {waiting:?}"));
    }
    let oracle = &mut world.oracle;
    let attempts: Vec<&Attempt> =
        live.iter().filter_map(|at| world.members[m].state.attempt_of(*at)).collect();
    let cut = attempts.iter().filter(|it| it.is_cut() && !stops_for_group(it)).map(|it| it.at);
    let cannot_begin = attempts.iter().all(|it| it.started.is_none())
        && waiting.iter().any(|at| oracle.reference.awaits_server_in_group(*at, group));
    let lacks_needed = cut.chain(waiting).any(|at| oracle.reference.is_needed(at));
    if lacks_needed || cannot_begin || oracle.reference.group_ends(id.job, group) {
        oracle.groups.interrupted.insert(id);
    }
    let yields = |it: &&Attempt| matches!(it.stop, Some(StopReason::Preemption(by)) if oracle.groups.starved.keys().any(|id| id.job == by));
    if oracle.groups.starved.contains_key(&id) && attempts.iter().any(yields) {
        oracle.seen.insert("GroupYielded".to_owned());
    }
    let stopped = attempts.iter().find(|it| stops_for_group(it)).map(|it| it.token);
    if let Some(token) = stopped.filter(|_| !oracle.groups.interrupted.contains(&id)) {
        world.violate(format!("I41: token {token} stops for {id:?}, which could continue"));
    }
}

/// The time in which all jobs have to end is over.
pub(crate) fn at_the_end(world: &mut World) {
    let stuck = world.oracle.groups.starved.iter().filter(|(_, since)| **since + DEADLOCK_MS < world.now);
    let stuck: Vec<GroupId> = stuck.map(|(id, _)| *id).collect();
    if !stuck.is_empty() {
        world.violate(format!("I40: {stuck:?} hold workers, and wait for replacements without an end"));
    }
}
