//! I42: an eviction for another unit is needed, and that unit then starts, unless a new event prevents it.
//!
//! Other work can end between a decision and the log. So "needed" has only the rules that hold in each state of
//! the cluster.

use super::contest::victims_for_room;
use super::workload::{RACK, fills_machine};
use super::{Eviction, WATCH_EVERY_MS, gpus_of_unit};
use crate::reference::Place;
use crate::world::World;
use muster_model::ids::{IndexRef, JobId, WorkerId};
use muster_model::jobs::attempt::Attempt;
use std::collections::BTreeSet;

/// Time within which a unit starts after its victims have ended, ms.
const STARTS_WITHIN_MS: u64 = 30_000;
/// Time that an answer of a server can take to reach the log, ms.
const ANSWER_MS: u64 = 10_000;
/// Time after a new event within which a leader may decide without knowing it, ms.
pub(super) const UNKNOWN_MS: u64 = 1_000;

pub(super) fn on_eviction(world: &mut World, eviction: &Eviction) {
    let at = eviction.at;
    let wrong = lacks_server(world, eviction)
        .or_else(|| is_scattered(world, eviction))
        .or_else(|| frees_too_much(world, eviction));
    if let Some(why) = wrong {
        let victims: Vec<String> = eviction.victims.iter().map(described).collect();
        let decided = eviction.decided;
        world.violate(format!("I42: {victims:?} stop for {at:?}, as decided at {decided} ms, but {why}"));
    }
    let asks_gpus = world.oracle.reference.spec(at.job).is_some_and(|it| gpus_of_unit(it, at.task) > 0);
    let harm = &mut world.oracle.harm;
    // The new unit may take what was freed for an earlier one.
    harm.promised.clear();
    let was_calm = harm.calm.since.max(harm.calm.failed_at) + UNKNOWN_MS < eviction.decided;
    if asks_gpus && was_calm && eviction.is_complete {
        harm.promised.insert(at, 0);
    }
}

/// Counts the time in which nothing moves or stops any more, and no decision of the leader waits.
pub(super) fn check_promises(world: &mut World, m: usize) {
    let is_delayed = world.members.iter().any(|member| member.queue_free > world.now);
    if is_delayed
        || world.oracle.harm.moves.is_any_saving()
        || world.members[m].state.live().any(Attempt::is_cut)
    {
        return;
    }
    let oracle = &mut world.oracle;
    oracle.harm.promised.retain(|at, _| oracle.reference.place(*at) == Some(Place::Waiting));
    oracle.harm.promised.values_mut().for_each(|waited_ms| *waited_ms += WATCH_EVERY_MS);
    let late = oracle.harm.promised.iter().find(|(_, waited_ms)| **waited_ms >= STARTS_WITHIN_MS);
    if let Some(at) = late.map(|(at, _)| *at) {
        let live: Vec<String> = world.members[m].state.live().map(described).collect();
        world.violate(format!(
            "I42: {at:?} still waits {STARTS_WITHIN_MS} ms after its victims have ended, without a new event; \
             live: {live:?}"
        ));
    }
}

pub(super) fn described(attempt: &Attempt) -> String {
    let workers: Vec<u64> = attempt.seats.iter().map(|seat| seat.worker.0).collect();
    format!("token {} of {:?} on workers {workers:?}", attempt.token, attempt.at)
}

fn lacks_server(world: &World, eviction: &Eviction) -> Option<String> {
    let since = *world.oracle.harm.unanswered.get(&eviction.at)?;
    let is_away = world.is_server_silent_since(eviction.at, since.saturating_sub(ANSWER_MS));
    is_away.then(|| format!("its server has answered no worker since its start failed at {since} ms"))
}

/// A task needs room on one worker, and a gang with `require` in one rack.
fn is_scattered(world: &World, eviction: &Eviction) -> Option<String> {
    let spec = world.oracle.reference.spec(eviction.at.job).filter(|spec| spec.groups.is_empty())?;
    let gang = spec.common(spec.task(eviction.at.task)?).gang.as_ref();
    if gang.is_some_and(|gang| gang.require.is_none()) {
        return None;
    }
    let domain = |worker: WorkerId| if gang.is_some() { rack_of(world, worker) } else { worker.to_string() };
    let domains: Vec<BTreeSet<String>> = victims_for_room(world, eviction)
        .into_iter()
        .map(|it| freed_workers(world, it).into_iter().map(domain).collect())
        .collect();
    let has_common = domains.first()?.iter().any(|one| domains.iter().all(|all| all.contains(one)));
    let kind = if gang.is_some() { "rack" } else { "worker" };
    (!has_common).then(|| format!("it needs one {kind}, and they are in {domains:?}"))
}

fn rack_of(world: &World, worker: WorkerId) -> String {
    let machine = world.machines.iter().find(|it| world.oracle.workers.get(&it.spec.name) == Some(&worker));
    machine.and_then(|it| it.spec.labels.get(RACK).cloned()).unwrap_or_default()
}

/// For a group, all workers that it has had: a peer may have ended since the decision.
fn freed_workers(world: &World, victim: &Attempt) -> Vec<WorkerId> {
    if !is_in_group(world, victim.at.job) {
        return victim.seats.iter().map(|seat| seat.worker).collect();
    }
    let of_job = world.oracle.granted.values().filter(|(at, _)| at.job == victim.at.job);
    of_job.flat_map(|(_, workers)| workers.iter().copied()).collect()
}

fn is_in_group(world: &World, job: JobId) -> bool {
    world.oracle.reference.spec(job).is_some_and(|spec| !spec.groups.is_empty())
}

/// Each victim of a unit with GPUs has to free one of them, unless it has all CPUs of its machine.
fn frees_too_much(world: &World, eviction: &Eviction) -> Option<String> {
    let reference = &world.oracle.reference;
    let asked = gpus_of_unit(reference.spec(eviction.at.job)?, eviction.at.task);
    if asked == 0 {
        return None;
    }
    let mut units: BTreeSet<(JobId, Option<IndexRef>)> = BTreeSet::new();
    for at in victims_for_room(world, eviction).into_iter().map(|victim| victim.at) {
        let spec = reference.spec(at.job)?;
        if fills_machine(spec.common(spec.task(at.task)?)) {
            continue;
        }
        if gpus_of_unit(spec, at.task) == 0 {
            return Some(format!("{at:?} frees no GPU"));
        }
        units.insert((at.job, spec.groups.is_empty().then_some(at)));
    }
    (units.len() > asked as usize)
        .then(|| format!("they are {} units, and it needs {asked} GPUs", units.len()))
}
