//! I25: a reused result comes from an attempt that succeeded with the same key in the same namespace, and no
//! attempt runs for it. The check has keys of its own, from the jobs as their clients wrote them.

use crate::reference::Place;
use crate::users::cache::VARIANT;
use crate::world::World;
use muster_model::artifacts::cache::CacheCommand;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::IndexState;

/// Everything that the result of an index depends on. `None` if its task is not cached.
fn key(world: &World, m: usize, at: IndexRef) -> Option<String> {
    let spec = world.oracle.reference.spec(at.job)?;
    let task = spec.task(at.task)?;
    let common = Some(spec.common(task)).filter(|common| common.reuse.is_cached)?;
    let mut inputs = Vec::new();
    for input in task.inputs() {
        let all = IndexRef::new(at.job, input.task, 0)..=IndexRef::new(at.job, input.task, u32::MAX);
        inputs.extend(world.oracle.succeeded.range(all).map(|(at, token)| (at.index, *token)));
    }
    let namespace = world.members[m].state.access().namespace_of(&spec.queue);
    Some(format!("{namespace} {}[{}] {:?} {inputs:?}", task.name, at.index, common.env.get(VARIANT)))
}

pub(crate) fn on_placed(world: &mut World, m: usize, at: IndexRef, token: Token) {
    if world.oracle.results.reused.contains(&at) && world.oracle.reference.place(at) == Some(Place::Succeeded)
    {
        world.violate(format!("I25: {at:?} has a reused result, and gets token {token} nevertheless"));
    }
    if let Some(key) = key(world, m, at) {
        world.oracle.results.granted.insert(token, key);
    }
}

pub(crate) fn on_ended(world: &mut World, m: usize, at: IndexRef, token: Token, cause: &Cause) {
    if *cause != Cause::Exit(0) || !world.oracle.results.granted.contains_key(&token) {
        return;
    }
    world.oracle.results.succeeded.insert(token);
    // The queue may have been in another namespace between the lookup and the end.
    let state = &world.members[m].state;
    let namespace = world.oracle.reference.spec(at.job).map(|spec| state.access().namespace_of(&spec.queue));
    if let (Some(namespace), Some(key)) = (namespace, world.oracle.results.granted.get_mut(&token)) {
        key.replace_range(..key.find(' ').unwrap_or(0), namespace);
    }
}

/// Checks the indices that a lookup has ended, and tells the other records about them.
pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command) {
    let Command::Cache(CacheCommand::LookUp { job, task, .. }) = command else { return };
    let Some(found) = world.members[m].state.job(*job) else { return };
    let indices = &found.task(*task).indices;
    let is_hit = |at: &IndexRef| {
        indices.state(at.index) == Some(IndexState::Succeeded)
            && world.oracle.reference.place(*at) != Some(Place::Succeeded)
    };
    // The size of an artifact is the token of its attempt.
    let origin = |at: IndexRef| (at, Token(indices.artifacts(at.index).first().map_or(0, |one| one.size)));
    let all = (0..indices.len()).map(|i| IndexRef::new(*job, *task, i));
    let hits: Vec<(IndexRef, Token)> = all.filter(is_hit).map(origin).collect();
    for (at, token) in hits {
        let (oracle, wanted) = (&world.oracle, key(world, m, at));
        let has = oracle.results.granted.get(&token).filter(|_| oracle.results.succeeded.contains(&token));
        let is_forced = oracle
            .reference
            .spec(at.job)
            .is_some_and(|spec| spec.task(at.task).is_some_and(|task| spec.common(task).reuse.refreshes));
        let is_held = oracle.requests.get(&at.job).is_some_and(|request| oracle.on_hold.contains(request));
        let waits = oracle.reference.allows(at) && oracle.reference.place(at) == Some(Place::Waiting);
        if has.is_none() || has != wanted.as_ref() {
            let what =
                format!("I25: {at:?} with key {wanted:?} reuses token {token}, whose success has {has:?}");
            world.violate(what);
        } else if is_forced || is_held || !waits {
            world.violate(format!("I25: {at:?} reuses token {token}, although it has to run or to wait"));
        }
        let oracle = &mut world.oracle;
        oracle.seen.insert("Reused".to_owned());
        oracle.results.reused.insert(at);
        oracle.succeeded.insert(at, token);
        oracle.finals.insert(at);
        oracle.reference.ended(at, &Cause::Exit(0), false);
    }
}
