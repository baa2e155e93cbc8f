//! Selects the workers to remove. Workers that are needed stay, unless the pool is above its
//! maximum. The order is: idle before busy, least work at risk, most quarantined GPUs, oldest image,
//! oldest worker.

use super::pools::{Pool, workers_of};
use super::situation::{Ability, Machine, MachineState, Situation};
use crate::queues::waiting::READS_NO_PACKS;
use muster_model::ids::WorkerId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum time from the registration of a worker to the first decision about it, ms. A worker that
/// is idle since then has never run a task.
const FIRST_SEEN_MS: u64 = 10_000;

/// The workers of the pool to remove, in this order. `idle_needed` is the number of idle workers
/// that waiting tasks need, by ability.
pub(super) fn choose(
    situation: &Situation<'_>,
    pool: &Pool<'_>,
    idle_needed: &BTreeMap<Ability<'_>, u32>,
) -> Vec<WorkerId> {
    let now = situation.now;
    let cooldown = pool.spec.timing.scale_in_cooldown_ms;
    // Muster terminates only machines that the provider lists. Other workers would be drained for
    // nothing, and stay so.
    let removable = situation.groups.get(pool.name).filter(|_| pool.spec.driven).map(workers_of);
    let here = |machine: &&Machine<'_>| {
        machine.spec.pool == pool.name
            && !matches!(machine.state, MachineState::Leaving | MachineState::Unheard)
            && removable.as_ref().is_none_or(|removable| removable.contains(&machine.id))
    };
    let mut machines: Vec<&Machine<'_>> = situation.machines.iter().filter(here).collect();
    // The age of an image is the age of the first worker that has it.
    let mut images: BTreeMap<&str, u64> = BTreeMap::new();
    for machine in &machines {
        let first = images.entry(machine.image.unwrap_or_default()).or_insert(u64::MAX);
        *first = (*first).min(machine.joined.0);
    }
    let age = |machine: &Machine<'_>| images.get(machine.image.unwrap_or_default()).copied();
    machines.sort_by_key(|m| {
        (m.idle_since.is_none(), m.at_risk_ms, Reverse(m.gpus_out.len()), age(m), m.joined, m.id)
    });
    // Above the maximum, the workers with the least work at risk are removed, busy or not.
    let excess = pool.current.saturating_sub(pool.max) as usize;
    let mut chosen: Vec<WorkerId> = machines.iter().take(excess).map(|m| m.id).collect();
    // After a recent scale-out, idle workers may be the new ones. They are only removed if the gang
    // for which they were ordered gets its machines in another pool.
    let is_resting = pool.is_resting(now);
    let may_shrink = pool.bought == 0 && (!is_resting || pool.passed_over);
    // A machine whose tasks have moved to cheaper ones would eat the saving during a cooldown.
    let is_replaced = |m: &Machine<'_>| m.idle_since.is_some() && situation.savings.replaced.contains(&m.id);
    if !may_shrink && !machines.iter().any(|m| is_replaced(m)) {
        return chosen;
    }
    let is_useless = |m: &Machine<'_>| {
        pool.passed_over && m.idle_since.is_some_and(|idle| idle.since(m.joined) < FIRST_SEEN_MS)
    };
    let has_rested = |m: &Machine<'_>| {
        let idle_since = if pool.spared.contains(&m.id) { m.gpus_idle_since } else { m.idle_since };
        !is_resting && idle_since.is_some_and(|since| now.since(since) >= cooldown)
    };
    let may_go = pool.current.saturating_sub(pool.min) as usize;
    let mut needed = idle_needed.clone();
    // Among the needed workers, those that joined last stay.
    let mut idle: Vec<&Machine<'_>> = Vec::new();
    for machine in machines.iter().rev().filter(|m| m.idle_since.is_some() && !chosen.contains(&m.id)) {
        // Tasks that wait beside an idle worker of the last release need its replacement.
        let is_useful = machine.state == MachineState::Ready && machine.reservations & READS_NO_PACKS == 0;
        match needed.get_mut(&machine.ability()).filter(|n| **n > 0 && is_useful) {
            Some(n) => *n -= 1,
            None => idle.push(machine),
        }
    }
    let rested =
        idle.into_iter().rev().filter(|m| is_replaced(m) || (may_shrink && (is_useless(m) || has_rested(m))));
    // Broken workers do not count for the minimum, so the others have to be enough.
    let removed = machines.iter().take(excess).filter(|m| m.is_broken).count();
    let broken = (pool.broken as usize).saturating_sub(removed);
    let mut spare = may_go.saturating_sub(chosen.len() + broken);
    let going = rested.filter(|m| {
        let goes = m.is_broken || spare > 0;
        spare -= usize::from(goes && !m.is_broken);
        goes
    });
    chosen.extend(going.take(may_go.saturating_sub(excess)).map(|m| m.id));
    if pool.spec.timing.step_max > 0 {
        chosen.truncate(pool.spec.timing.step_max as usize);
    }
    chosen
}
