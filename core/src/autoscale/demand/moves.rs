//! Consolidation: a busy machine is replaced if empty machines of another pool can run all its tasks
//! for less. These machines are ordered first. When all of them have joined, the worker is drained:
//! its tasks save, and the scheduler places them again.
//!
//! Free resources of busy machines are no target. They would save little more, for many more moves.

use super::{Bin, Packer, Source};
use crate::autoscale::pools::{Left, Pool, workers_of};
use crate::autoscale::situation::{Machine, MachineState, Situation};
use crate::model::resources::Resources;
use crate::model::used_resources::Used;
use crate::model::worker::WorkerSpec;
use crate::scheduler::{Ask, Movable, fit};
use std::cmp::Reverse;

/// Maximum number of machines that are being replaced at the same time.
const MOVES_MAX: usize = 8;
/// The new machines may cost this much of the old one, %. A smaller saving is not worth a restart.
const COST_MAX_PCT: u64 = 90;
/// A task runs at least this long between two moves, whatever the pool's setting is, ms.
const RUN_MIN_MS: u64 = 60_000;

impl<'a> Packer<'a> {
    pub(super) fn moves(&mut self, situation: &Situation<'a>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        let (now, savings) = (situation.now, &situation.savings);
        let mut candidates = Vec::new();
        for machine in &situation.machines {
            let Some(tasks) = savings.movable.get(&machine.id) else { continue };
            let Some(n) = pools.iter().position(|pool| pool.name == machine.spec.pool) else { continue };
            let after_ms = savings.pools.get(pools[n].name).and_then(|of| of.consolidate_after_ms);
            let has_run = after_ms.is_some_and(|ms| now.since(tasks.since) >= ms.max(RUN_MIN_MS));
            let is_usual = machine.state == MachineState::Ready && machine.reservations == 0;
            if has_run && (is_usual || machine.leaves) {
                candidates.push((machine, n, tasks));
            }
        }
        // Tasks of a worker that already leaves keep their machines until they wait for them.
        candidates.sort_by_key(|(machine, n, _)| (!machine.leaves, Reverse(pools[*n].price()), machine.id));
        let mut replaced: Vec<usize> = Vec::new();
        for (machine, from, tasks) in candidates {
            if replaced.len() == MOVES_MAX {
                break;
            }
            let before = replaced.iter().filter(|n| **n == from).count();
            if !machine.leaves && !may_lose(situation, &pools[from], before) {
                continue;
            }
            let Some((to, count)) = self.target(tasks, pools[from].price(), pools, left) else { continue };
            if !is_listed(situation, machine) {
                continue;
            }
            replaced.push(from);
            let idle = self.hold(to, Source::Idle, count, pools);
            let booting = self.hold(to, Source::Booting, count - idle, pools);
            pools[to].order_ahead(count - idle - booting, "to replace machines that cost more", left);
            let is_unheard =
                |m: &Machine<'_>| m.state == MachineState::Unheard && m.spec.pool == pools[to].name;
            let is_ready = idle == count && !situation.machines.iter().any(is_unheard);
            if is_ready && !machine.leaves && !pools[from].is_resting(now) {
                pools[from].moved.push(machine.id);
            }
        }
    }

    /// The pool in which the tasks cost least, and their number of machines. `None` if that saves
    /// too little of `price`.
    fn target(
        &mut self,
        tasks: &Movable<'_>,
        price: u64,
        pools: &[Pool<'a>],
        left: &Left<'a>,
    ) -> Option<(usize, u32)> {
        let mut limit = price.saturating_mul(COST_MAX_PCT) / 100;
        let mut best = None;
        for (n, pool) in pools.iter().enumerate() {
            // A pool without a price may be dearer.
            let is_cheaper = (1..=limit).contains(&pool.price()) && pool.spec.driven && !pool.blind;
            let Some(like) = pool.like.filter(|_| is_cheaper) else { continue };
            let Some(count) = machines_for(tasks, like, limit / pool.price()) else { continue };
            let is_there = |bin: &&Bin<'_>| bin.is_empty(n, Source::Idle) || bin.is_empty(n, Source::Booting);
            let there: u32 = self.bins.iter().filter(is_there).map(|bin| bin.count).sum();
            let suits = |(resources, constraints): &(&Resources, &[String])| {
                self.suits(
                    n,
                    like,
                    &Ask { resources: (*resources).clone(), constraints: constraints.to_vec() },
                )
            };
            if count <= there.saturating_add(pool.orderable(left)) && tasks.requests.iter().all(suits) {
                limit = pool.price() * u64::from(count) - 1;
                best = Some((n, count));
            }
        }
        best
    }

    /// Keeps up to `count` empty machines of a pool. Returns their number.
    pub(super) fn hold(&mut self, pool: usize, source: Source, count: u32, pools: &mut [Pool<'a>]) -> u32 {
        let mut held = 0;
        for at in 0..self.bins.len() {
            let machines = self.bins[at].count.min(count - held);
            if machines > 0 && self.bins[at].is_empty(pool, source) {
                self.split(at, machines, &Resources::default(), 0, pools);
                held += machines;
            }
        }
        held
    }
}

impl Bin<'_> {
    /// Whether these are machines of this pool and source that nothing needs, and that any task may use.
    fn is_empty(&self, pool: usize, source: Source) -> bool {
        let (_, gpus_out, reservations) = self.ability;
        self.pool == pool && self.source == source && self.fresh && gpus_out.is_empty() && reservations == 0
    }
}

/// Whether the pool can do without another busy machine, if `before` others are replaced.
fn may_lose(situation: &Situation<'_>, pool: &Pool<'_>, before: usize) -> bool {
    let above_min = pool.current.saturating_sub(pool.broken + pool.min) as usize;
    let step = pool.spec.timing.step_max as usize;
    let is_steady = !pool.blind && pool.current <= pool.max && !situation.troubles.contains_key(pool.name);
    pool.spec.driven && is_steady && before < above_min && (step == 0 || before < step)
}

/// Whether the provider lists the machine, so that it can be terminated.
fn is_listed(situation: &Situation<'_>, machine: &Machine<'_>) -> bool {
    situation.groups.get(&machine.spec.pool).is_some_and(|group| workers_of(group).contains(&machine.id))
}

/// Number of such machines that the tasks need. `None` if there are no tasks, or `most` are not enough.
fn machines_for(tasks: &Movable<'_>, like: &WorkerSpec, most: u64) -> Option<u32> {
    let mut machines: Vec<Used> = Vec::new();
    for (resources, _) in &tasks.requests {
        let take = |used: &mut Used| fit(resources, like, used).map(|shares| used.take(resources, &shares));
        if machines.iter_mut().find_map(take).is_none() {
            let mut used = (machines.len() < most as usize).then(Used::default)?;
            take(&mut used)?;
            machines.push(used);
        }
    }
    u32::try_from(machines.len()).ok().filter(|count| *count > 0)
}
