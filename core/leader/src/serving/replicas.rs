//! Which replicas start and stop, given the number that a revision should have. A replica that serves is
//! stopped only if enough others are ready. Out of scope: the numbers (`scaling.rs`, `rollout.rs`).

use super::situation::{Condition, ReplicaView, Situation};
use muster_model::ids::WorkerId;
use muster_model::services::service::{Revision, Step};
use std::collections::BTreeMap;

/// The pause before failed replicas are replaced doubles from the first to the second value, ms.
const BACKOFF_MS: (u64, u64) = (1_000, 120_000);
/// Failures are forgiven after this time without one, if a replica was ready throughout, ms.
const RAN_WELL_MS: u64 = 30_000;

/// What a group of replicas should become.
#[derive(Debug, Clone, Copy)]
pub(super) struct Aim {
    pub revision: u32,
    pub count: u32,
    /// Number of ready replicas of the group, of any revision, below which none of them is stopped.
    pub floor: u32,
}

/// How often each of `count` replicas has failed. Replicas that fail together are one round.
pub(super) fn failed_rounds(revision: &Revision, count: u32) -> u32 {
    revision.failures.div_ceil(count.max(1))
}

/// The pause after the last failure, ms. The first round has none.
fn backoff_ms(revision: &Revision, count: u32) -> u64 {
    let doublings = failed_rounds(revision, count).checked_sub(2);
    doublings.map_or(0, |doublings| (BACKOFF_MS.0 << doublings.min(16)).min(BACKOFF_MS.1))
}

pub(super) fn stop(replica: &ReplicaView) -> Step {
    let failure = match &replica.condition {
        Condition::Failed(detail) => Some(format!("replica {}: {detail}", replica.job)),
        _ => None,
    };
    Step::Stop { replica: replica.job, failure }
}

/// Forgives the failures of a revision that runs well again.
pub(super) fn forgive(situation: &Situation<'_>, number: u32) -> Option<Step> {
    let revision = situation.revisions.get(&number).filter(|revision| revision.failures > 0)?;
    let now = situation.now;
    let is_calm = revision.last_failure.as_ref().is_none_or(|(at, _)| now.since(at.tick) >= RAN_WELL_MS);
    let runs_well = |it: &ReplicaView| it.revision == number && it.is_ready_for(now, RAN_WELL_MS);
    (is_calm && situation.replicas.iter().any(runs_well)).then_some(Step::Forgive { revision: number })
}

/// The steps that bring a group closer to its aim.
pub(super) fn settle(situation: &Situation<'_>, group: &[&ReplicaView], aim: Aim) -> Vec<Step> {
    let (own, mut others): (Vec<&ReplicaView>, Vec<&ReplicaView>) =
        group.iter().copied().partition(|it| it.stays_in(aim.revision));
    let ready = group.iter().filter(|it| situation.relies_on(it)).count();
    let (count, floor) = (aim.count as usize, aim.floor as usize);
    let mut spare = ready.saturating_sub(floor);
    let mut steps = Vec::new();
    // 1. Those of other revisions, and those that need a replacement. A lost one may still return.
    others.sort_by_key(|it| !it.leaves);
    for replica in others {
        match replica.condition {
            Condition::Ready if spare == 0 => continue,
            Condition::Ready => spare -= 1,
            Condition::Lost if ready < floor && replica.revision == aim.revision => continue,
            _ => {}
        }
        steps.push(stop(replica));
    }
    // 2. Too few.
    if let Some(revision) = situation.revisions.get(&aim.revision).filter(|_| own.len() < count) {
        let pause_ms = backoff_ms(revision, aim.count);
        if revision.last_failure.as_ref().is_none_or(|(at, _)| situation.now.since(at.tick) >= pause_ms) {
            steps.push(Step::Start { revision: aim.revision, count: (count - own.len()) as u32 });
        }
    }
    // 3. Too many. Those that are furthest from taking requests are first.
    let excess = own.len().saturating_sub(count);
    let (serving, mut idle): (Vec<&ReplicaView>, Vec<&ReplicaView>) =
        own.into_iter().rev().partition(|it| it.is_ready());
    idle.sort_by_key(|it| it.condition != Condition::Waiting);
    idle.truncate(excess);
    let crowded = most_crowded(serving, (excess - idle.len()).min(spare));
    steps.extend(idle.into_iter().chain(crowded).map(stop));
    steps
}

/// Takes `count` replicas, each from the zone and then the worker with the most. The newest is first.
fn most_crowded(mut replicas: Vec<&ReplicaView>, count: usize) -> Vec<&ReplicaView> {
    if count == 0 || count >= replicas.len() {
        replicas.truncate(count);
        return replicas;
    }
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let mut workers: BTreeMap<WorkerId, usize> = BTreeMap::new();
    for (zone, worker) in replicas.iter().copied().filter_map(|it| it.place.as_ref()) {
        *zones.entry(zone.as_str()).or_default() += 1;
        *workers.entry(*worker).or_default() += 1;
    }
    let mut taken = Vec::new();
    while taken.len() < count {
        let crowd = |position: &usize| {
            let replica = replicas[*position];
            (
                replica.place.as_ref().map(|(zone, worker)| (zones[zone.as_str()], workers[worker])),
                replica.job,
            )
        };
        let Some(position) = (0..replicas.len()).max_by_key(crowd) else { break };
        let replica = replicas.swap_remove(position);
        if let Some((zone, worker)) = &replica.place {
            *zones.entry(zone.as_str()).or_default() -= 1;
            *workers.entry(*worker).or_default() -= 1;
        }
        taken.push(replica);
    }
    taken
}
