//! Selects idle GPU machines that take no more tasks without GPUs. Otherwise, a small task every few
//! seconds would keep an expensive machine, although a cheaper pool could run these tasks.
//!
//! A machine is spared if its GPUs have been idle for the pool's cooldown, so that it could be
//! removed without these tasks. `crate` applies the result.

use super::pools::{Left, Pool, workers_of};
use super::situation::{Machine, MachineState, Situation};
use crate::Spared;

/// The machines to spare, and the cheaper pools that can start machines. Each pool records its own
/// machines.
pub(super) fn choose(situation: &Situation<'_>, pools: &mut [Pool<'_>], left: &Left<'_>) -> Spared {
    let price = |pool: &Pool<'_>| pool.spec.micro_usd_per_hour.filter(|_| pool.spec.driven && !pool.blind);
    let can_start = |pool: &&Pool<'_>| {
        let is_cpu_pool = pool.like.is_some_and(|like| like.devices.is_empty());
        is_cpu_pool && (pool.booting > 0 || pool.room.min(left.room(pool).0) > 0)
    };
    let cheaper: Vec<(String, u64)> = pools
        .iter()
        .filter(can_start)
        .filter_map(|pool| Some((pool.name.to_owned(), price(pool)?)))
        .collect();
    let mut workers = Vec::new();
    let Some(cheapest) = cheaper.iter().map(|(_, usd)| *usd).min() else { return Spared::default() };
    for pool in pools {
        pool.is_cheaper = cheaper.iter().any(|(name, _)| name == pool.name);
        let Some(usd) = price(pool).filter(|usd| *usd > cheapest) else { continue };
        let removable = situation.groups.get(pool.name).map(workers_of).unwrap_or_default();
        let cooldown = pool.spec.timing.scale_in_cooldown_ms;
        let is_unused = |m: &&Machine<'_>| {
            m.spec.pool == pool.name
                && m.state == MachineState::Ready
                && removable.contains(&m.id)
                && m.gpus_idle_since.is_some_and(|since| situation.now.since(since) >= cooldown)
        };
        let mut unused: Vec<&Machine<'_>> = situation.machines.iter().filter(is_unused).collect();
        unused.sort_by_key(|m| (m.gpus_idle_since, m.id));
        // The pool keeps its minimum, and those machines may as well be used.
        unused.truncate(pool.current.saturating_sub(pool.min) as usize);
        pool.spared = unused.iter().map(|m| m.id).collect();
        workers.extend(pool.spared.iter().map(|id| (*id, usd)));
    }
    Spared { workers, pools: cheaper }
}
