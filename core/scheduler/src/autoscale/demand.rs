//! Packs waiting tasks onto instances: first onto idle and booting ones, and busy ones that are
//! free before a new instance would be ready; then onto new instances of the pool with the lowest
//! cost per task.
//!
//! Tasks with equal requests are packed together, so the run time depends on the number of
//! different requests and instance types, not on the number of tasks. If the run time of a task is
//! known, an instance gets as many consecutive tasks as it can finish before another instance would
//! be ready. Tasks that finish sooner than an instance boots do not justify a new one.
//!
//! Instances that have waited long in a provider's queue are the last choice. So other pools take
//! their work if they can, and otherwise the instances keep their place in the queue. The same
//! applies to tasks without GPUs and instances that are spared (`spare.rs`), and to new instances of
//! a pool whose last ones were reclaimed within minutes.
//!
//! Out of scope: fragmentation and links, which are the scheduler's task. If the packing here is
//! too dense, the next decision adds the missing instances.

mod domains;
mod gangs;
mod groups;
mod headroom;
mod kept;
mod moves;

use super::pools::{Left, Pool};
use super::situation::{Ability, Machine, MachineState, Situation, Unmet};
use super::{ROUNDS_MAX, TASKS_PER_MACHINE_MAX};
use crate::unit::domains::{UNKNOWN_DOMAIN, domain_in_pool};
use crate::{Ask, Facts, KeptPlaces, ReservationSet, Waiting, fit, fits_empty, has_room};
use kept::Lent;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::gang::Gang;
use muster_model::time::Tick;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use muster_state::Unit;
use std::collections::BTreeMap;

/// The ability of instances that have not joined. They are only distinguished by their pool.
const NEW: Ability<'static> = (0, &[], 0, None);

/// Equal instances with the same assigned tasks.
#[derive(Clone)]
struct Bin<'a> {
    pool: usize,
    ability: Ability<'a>,
    spec: &'a WorkerSpec,
    /// What the assigned tasks use, and the quarantined GPUs.
    used: Used,
    count: u32,
    source: Source,
    /// Whether no task is assigned yet.
    fresh: bool,
    /// Whether tasks without GPUs should use a cheaper pool.
    is_spared: bool,
    /// Whether the current demand only suits the template of their pool, see [`Packer::mark_unsuited`].
    is_unsuited: bool,
}

impl<'a> Bin<'a> {
    /// Instances that have not joined.
    fn new(pool: usize, spec: &'a WorkerSpec, count: u32, source: Source) -> Self {
        let used = Used::default();
        Self {
            pool,
            ability: NEW,
            spec,
            used,
            count,
            source,
            fresh: true,
            is_spared: false,
            is_unsuited: false,
        }
    }

    /// Whether the tasks may use these instances, which their reservations and their owner can prevent.
    fn admits(&self, demand: &Demand<'_>) -> bool {
        let (_, _, reservations, owner) = self.ability;
        (reservations & demand.refused_by) == 0
            && (owner.is_none() || owner == demand.user)
            && !self.is_unsuited
    }

    /// Whether each of these instances can take one more task or rank.
    fn has_seat(&self, demand: &Demand<'_>) -> bool {
        self.admits(demand) && fit(&demand.ask.resources, self.spec, &self.used).is_some()
    }
}

/// Origin of the instances of a bin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Idle,
    /// Busy, but free before a new instance would be ready.
    Later,
    Booting,
    /// In the provider's queue for longer than an instance may take to boot.
    Queued,
    New,
}

/// Waiting tasks of all jobs with the same request.
#[derive(Clone)]
struct Demand<'a> {
    ask: Ask,
    /// As [`Waiting::avoids_spot`].
    avoids_spot: bool,
    gang: Option<&'a Gang>,
    count: u64,
    /// Longest run time of the tasks. `None` if one of them is unknown.
    run_ms: Option<u64>,
    since: Tick,
    refused_by: ReservationSet,
    user: Option<&'a str>,
    /// The first of the units. A group has one demand per task, and shares it with no other unit.
    unit: Unit,
    /// All counts are 0 for resources that only stay free.
    jobs: Vec<(JobId, TaskNo, u64)>,
    /// For at most `count` gangs, the workers that each keeps.
    places: Vec<&'a KeptPlaces<'a>>,
}

/// Result of the packing.
pub(super) struct Packed<'a> {
    pub unmet: Vec<Unmet>,
    /// Number of idle workers that are needed, by pool and ability.
    pub idle_needed: BTreeMap<(usize, Ability<'a>), u32>,
}

/// Packs all waiting tasks, and records in `pools` the new instances and the jobs that need them.
pub(super) fn pack<'a>(
    situation: &'a Situation<'a>,
    pools: &mut [Pool<'a>],
    left: &mut Left<'a>,
) -> Packed<'a> {
    let has_places = situation.waiting.iter().any(|waiting| !waiting.places.is_empty());
    let machines = if has_places { situation.machines.as_slice() } else { &[] };
    let mut packer = Packer {
        now: situation.now,
        machines: machines.iter().map(|machine| (machine.id, machine)).collect(),
        packs_beside_gpus: needs_room_beside_gpus(situation, pools),
        facts: Facts::default(),
        holds: BTreeMap::new(),
        bins: bins(situation, pools),
        is_in_group: false,
        packed: Packed { unmet: Vec::new(), idle_needed: BTreeMap::new() },
    };
    let lent = packer.lent(situation, pools, left);
    let demands = demands(&situation.waiting, &lent);
    for together in demands.chunk_by(|a, b| a.unit.is_group() && a.unit == b.unit) {
        match together {
            [demand] if !demand.unit.is_group() => packer.assign(demand, pools, left),
            parts => packer.group(parts, pools, left),
        }
    }
    if lent.is_empty() {
        packer.keep(situation, pools, left);
    }
    packer.moves(situation, pools, left);
    packer.headroom(&situation.savings, pools, left);
    packer.packed
}

/// Whether tasks without GPUs wait that could only get a machine with GPUs.
fn needs_room_beside_gpus(situation: &Situation<'_>, pools: &[Pool<'_>]) -> bool {
    situation.waiting.iter().any(|waiting| waiting.resources.gpus.is_none())
        && pools.iter().filter_map(|pool| pool.like).all(|like| !like.devices.is_empty())
}

/// Groups waiting tasks by their request, in the order of the first task of each group.
fn demands<'a>(waiting: &'a [Waiting<'a>], lent: &Lent) -> Vec<Demand<'a>> {
    let mut all: Vec<Demand<'a>> = Vec::new();
    let mut by_ask = BTreeMap::new();
    let count_of = |w: &Waiting<'_>| lent.get(&(w.job, w.task)).map_or(w.count, |lent| w.count.min(*lent));
    for (w, count) in waiting.iter().map(|w| (w, count_of(w))).filter(|(_, count)| *count > 0) {
        let ask = w.ask();
        let at: usize = match w.unit {
            Unit::Group(_) => all.len(),
            Unit::Index(_) | Unit::Replica(_) => {
                *by_ask.entry((ask.clone(), w.gang, w.refused_by, w.user, w.avoids_spot)).or_insert(all.len())
            }
        };
        if at == all.len() {
            all.push(Demand {
                ask,
                avoids_spot: w.avoids_spot,
                gang: w.gang,
                count: 0,
                run_ms: w.run_ms,
                since: w.since,
                refused_by: w.refused_by,
                user: w.user,
                unit: w.unit,
                jobs: Vec::new(),
                places: Vec::new(),
            });
        }
        let demand = &mut all[at];
        demand.count += count;
        demand.since = demand.since.min(w.since);
        demand.run_ms = demand.run_ms.zip(w.run_ms).map(|(a, b)| a.max(b));
        demand.jobs.push((w.job, w.task, count));
        demand.places.extend(w.places.iter().take(usize::try_from(count).unwrap_or(usize::MAX)));
    }
    all
}

/// Whether the machine lacks something of its pool's template that constraints can ask for.
fn lacks_attribute(spec: &WorkerSpec, pool: &Pool<'_>) -> bool {
    pool.spec.template.as_deref().is_some_and(|template| {
        spec.spot != template.spot
            || spec.cuda < template.cuda
            || template.labels.iter().any(|(name, value)| spec.labels.get(name) != Some(value))
    })
}

/// How a machine counts for waiting tasks. `None` if it is busy for longer than a new one takes.
fn source_of(machine: &Machine<'_>, pool: &Pool<'_>, now: Tick) -> Option<Source> {
    if machine.idle_since.is_some() {
        return Some(Source::Idle);
    }
    machine.free_at.is_some_and(|free| free <= now.plus(pool.horizon_ms())).then_some(Source::Later)
}

fn bins<'a>(situation: &'a Situation<'a>, pools: &[Pool<'a>]) -> Vec<Bin<'a>> {
    let mut bins: Vec<Bin<'a>> = Vec::new();
    let mut known: BTreeMap<(usize, Ability<'a>, bool, bool), usize> = BTreeMap::new();
    let number: BTreeMap<&str, usize> = pools.iter().enumerate().map(|(n, pool)| (pool.name, n)).collect();
    // Workers above a pool's maximum will be removed, idle ones first, so no tasks are assigned to
    // them.
    let mut excess: Vec<u32> = pools.iter().map(|p| p.current.saturating_sub(p.max)).collect();
    let counts = |m: &&Machine<'_>| matches!(m.state, MachineState::Ready | MachineState::Unheard);
    for machine in situation.machines.iter().filter(counts) {
        let Some(pool) = number.get(machine.spec.pool.as_str()).copied() else { continue };
        let Some(source) = source_of(machine, &pools[pool], situation.now) else { continue };
        let is_idle = source == Source::Idle;
        if is_idle && excess[pool] > 0 {
            excess[pool] -= 1;
            continue;
        }
        let ability = machine.ability();
        let is_spared = pools[pool].spared.contains(&machine.id);
        let at = *known.entry((pool, ability, is_idle, is_spared)).or_insert(bins.len());
        if at == bins.len() {
            let used = machine.out_of_service();
            bins.push(Bin { ability, used, is_spared, ..Bin::new(pool, machine.spec, 0, source) });
        }
        bins[at].count += 1;
    }
    // A fixed order, so that the next decision needs the same workers. Of each kind, those without
    // quarantined GPUs come first.
    bins.sort_by_key(|bin| (bin.source == Source::Later, bin.pool, bin.ability, bin.is_spared));
    for (pool, p) in pools.iter().enumerate() {
        let queued = p.queued_long.min(p.booting);
        let booting = p.booting.saturating_sub(queued + p.doubtful);
        let counts = [(booting, Source::Booting), (queued, Source::Queued), (p.topped, Source::New)];
        for (count, source) in counts {
            if let Some(spec) = p.like.filter(|_| count > 0) {
                bins.push(Bin::new(pool, spec, count, source));
            }
        }
    }
    bins
}

struct Packer<'a> {
    now: Tick,
    /// Empty unless a gang keeps places.
    machines: BTreeMap<WorkerId, &'a Machine<'a>>,
    /// Whether an instance whose GPUs are all assigned still takes tasks.
    packs_beside_gpus: bool,
    facts: Facts,
    /// Whether the workers of a pool can take a request, as far as it was checked.
    holds: BTreeMap<(usize, Ask), bool>,
    bins: Vec<Bin<'a>>,
    packed: Packed<'a>,
    /// Whether the parts of a group are being packed.
    is_in_group: bool,
}

impl<'a> Packer<'a> {
    /// Whether the next worker of the pool could take the request.
    fn suits(&mut self, pool: usize, like: &WorkerSpec, ask: &Ask) -> bool {
        if let Some(known) = self.holds.get(&(pool, ask.clone())) {
            return *known;
        }
        let suits = self.suits_as_it_is(like, ask);
        self.holds.insert((pool, ask.clone()), suits);
        suits
    }

    /// The pools whose next worker could take the request. Each pool records the waiting tasks.
    fn suitable(&mut self, pools: &mut [Pool<'a>], demand: &Demand<'a>) -> Vec<usize> {
        let (ask, ranks) = (&demand.ask, demand.gang.map_or(1, |gang| u64::from(gang.min)));
        let is_waiting = demand.jobs.iter().any(|(_, _, count)| *count > 0);
        let mut suitable = Vec::new();
        for (n, pool) in pools.iter_mut().enumerate() {
            let Some(like) = pool.like.filter(|like| self.suits(n, like, ask)) else { continue };
            suitable.push(n);
            if !is_waiting {
                continue;
            }
            pool.waiting += demand.count;
            pool.oldest = Some(pool.oldest.map_or(demand.since, |oldest| oldest.min(demand.since)));
            let one = match &ask.resources.gpus {
                Some(gpus) => u64::from(gpus.amount.devices()) * u64::from(gpus.amount.milli()),
                None if like.devices.is_empty() => ask.resources.cpu_milli,
                None => 0,
            };
            pool.asked_milli = pool.asked_milli.saturating_add(one * ranks * demand.count);
        }
        suitable
    }

    fn assign(&mut self, demand: &Demand<'a>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        let on_demand = self.without_spot(demand, pools, left);
        let demand = on_demand.as_ref().unwrap_or(demand);
        self.mark_unsuited(demand, pools);
        match demand.gang {
            Some(gang) => self.gangs(demand, gang, pools, left),
            None => self.singles(demand, pools, left),
        }
    }

    /// A pool can suit tasks that a bad machine in it does not. Such a machine must not be kept for them.
    fn mark_unsuited(&mut self, demand: &Demand<'a>, pools: &[Pool<'a>]) {
        for at in 0..self.bins.len() {
            let Bin { pool, spec, .. } = self.bins[at];
            let may_differ = pools[pool].is_trial || lacks_attribute(spec, &pools[pool]);
            self.bins[at].is_unsuited = may_differ && !self.suits_as_it_is(spec, &demand.ask);
        }
    }

    /// The demand for on-demand machines alone, if it avoids spot machines and a pool has or can start enough.
    fn without_spot(
        &mut self,
        demand: &Demand<'a>,
        pools: &[Pool<'a>],
        left: &Left<'a>,
    ) -> Option<Demand<'a>> {
        if !demand.avoids_spot {
            return None;
        }
        let mut narrowed = demand.clone();
        narrowed.ask.constraints.push(crate::workers::spot::ON_DEMAND.to_owned());
        let ranks = demand.gang.map_or(1, |gang| gang.min);
        let is_served = pools.iter().enumerate().any(|(n, pool)| {
            let there: u32 = self.bins_with_seat(demand, n).map(|bin| bin.count).sum();
            there.saturating_add(pool.room.min(left.room(pool).0)) >= ranks
                && pool.like.is_some_and(|like| self.suits(n, like, &narrowed.ask))
        });
        is_served.then_some(narrowed)
    }

    fn singles(&mut self, demand: &Demand<'a>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        let resources = &demand.ask.resources;
        let suitable = self.suitable(pools, demand);
        let cheaper = suitable.iter().filter(|n| resources.gpus.is_none() && pools[**n].is_cheaper);
        let cheaper = cheaper.map(|n| pools[*n].price()).min();
        let is_spared = |bin: &Bin<'a>, pools: &[Pool<'a>]| {
            bin.is_spared && cheaper.is_some_and(|price| price < pools[bin.pool].price())
        };
        let mut count = demand.count;
        // First without the pools that are the last choice, then with these.
        for is_queued in [false, true] {
            // 1. Existing and booting instances.
            let is_due = |bin: &Bin<'a>, pools: &[Pool<'a>]| {
                (bin.source == Source::Queued) == is_queued && !is_spared(bin, pools)
            };
            count = self.fill_existing(demand, &suitable, count, pools, is_due);
            // 2. New instances in the pool with the lowest cost per task.
            while count > 0 {
                let offers = suitable.iter().filter_map(|n| {
                    let pool = &pools[*n];
                    let room = pool.room.min(left.room(pool).0);
                    let like = pool.like.filter(|_| room > 0 && pool.is_last_choice() == is_queued)?;
                    // 0 if the only known worker of the pool has lost the GPUs that the task needs.
                    let per = Some(capacity(resources, like, &Used::default()) * rounds(demand, pool))
                        .filter(|n| *n > 0)?;
                    // The last instance may be partly empty. Then the price of the instance
                    // matters, and not the price per task.
                    let cost = u128::from(pool.price()) * 1_000 / u128::from(per.min(count).max(1));
                    Some((cost, pool.boot_ms(), *n, per, room, like))
                });
                let Some((_, _, n, per, room, like)) = offers.min_by_key(|o| (o.0, o.1, o.2)) else { break };
                let machines = u32::try_from((count / per).max(1)).unwrap_or(u32::MAX).min(room);
                self.buy(n, like, machines, demand, pools, left);
                let at = self.bins.len() - 1;
                let rest = self.fill(at, resources, count, rounds(demand, &pools[n]), pools);
                if rest == count {
                    break;
                }
                count = rest;
            }
        }
        count = self.fill_existing(demand, &suitable, count, pools, is_spared);
        if count > 0 {
            let reason = self.why(&suitable, demand, pools, left, 1);
            self.unmet(demand, count, &reason);
        }
    }

    /// Assigns up to `count` tasks to existing and booting instances for which `is_due` is true. Returns
    /// the number of remaining tasks.
    fn fill_existing(
        &mut self,
        demand: &Demand<'a>,
        suitable: &[usize],
        mut count: u64,
        pools: &mut [Pool<'a>],
        is_due: impl Fn(&Bin<'a>, &[Pool<'a>]) -> bool,
    ) -> u64 {
        for at in self.in_order() {
            if count == 0 {
                break;
            }
            let Bin { pool, spec, .. } = self.bins[at];
            if is_due(&self.bins[at], pools)
                && self.bins[at].admits(demand)
                && (suitable.contains(&pool) || self.suits_as_it_is(spec, &demand.ask))
            {
                let rounds = rounds(demand, &pools[pool]);
                count = self.fill(at, &demand.ask.resources, count, rounds, pools);
            }
        }
        count
    }

    /// Bins in the order in which they are filled: partly used ones first, because their remaining
    /// space is useless for larger requests.
    fn in_order(&self) -> Vec<usize> {
        let some = |fresh: bool| move |(_, bin): &(usize, &Bin<'_>)| bin.count > 0 && bin.fresh == fresh;
        let bins = || self.bins.iter().enumerate();
        bins().filter(some(false)).chain(bins().filter(some(true))).map(|(at, _)| at).collect()
    }

    /// Whether an existing worker can take the request. It may have labels or resources that are
    /// missing in the template.
    fn suits_as_it_is(&mut self, spec: &WorkerSpec, ask: &Ask) -> bool {
        fits_empty(&ask.resources, spec) && self.facts.hold_of_kind(ask, spec)
    }

    /// Assigns up to `count` tasks to the instances of a bin. Returns the number of remaining
    /// tasks.
    fn fill(
        &mut self,
        at: usize,
        resources: &Resources,
        count: u64,
        rounds: u64,
        pools: &mut [Pool<'a>],
    ) -> u64 {
        let bin = &self.bins[at];
        if bin.count == 0 || !has_room(resources, bin.spec, &bin.used) {
            return count;
        }
        let places = capacity(resources, bin.spec, &bin.used);
        let per = places * rounds;
        if per == 0 {
            return count;
        }
        let full = u32::try_from(count / per).unwrap_or(u32::MAX).min(bin.count);
        let rest = count - u64::from(full) * per;
        if full > 0 {
            self.split(at, full, resources, places, pools);
        }
        // One more instance is partly filled, if there is one left.
        if rest > 0 && self.bins[at].count > 0 {
            self.split(at, 1, resources, rest.div_ceil(rounds), pools);
            return 0;
        }
        rest
    }

    /// Assigns `times` more tasks to each of `machines` instances, and moves these into a bin of
    /// their own.
    fn split(&mut self, at: usize, machines: u32, resources: &Resources, times: u64, pools: &mut [Pool<'a>]) {
        let bin = &mut self.bins[at];
        bin.count -= machines;
        let Bin { pool, ability, spec, source, fresh, is_spared, is_unsuited, .. } = *bin;
        let mut used = bin.used.clone();
        for _ in 0..times {
            let Some(devices) = fit(resources, spec, &used) else { break };
            used.take(resources, &devices);
        }
        if fresh {
            match source {
                Source::Idle => {
                    *self.packed.idle_needed.entry((pool, ability)).or_default() += machines;
                }
                Source::Booting | Source::Queued => pools[pool].booting_needed += machines,
                Source::Later | Source::New => {}
            }
        }
        let is_full = used.cpu_milli >= spec.cpu_milli
            || (!spec.devices.is_empty()
                && !self.packs_beside_gpus
                && used.devices.values().filter(|d| d.milli >= 1_000).count() >= spec.devices.len());
        // The coordinator of a group needs no machine of its own, because it fits beside the GPUs.
        if !is_full || self.is_in_group {
            let (count, fresh) = (machines, false);
            self.bins.push(Bin { pool, ability, spec, used, count, source, fresh, is_spared, is_unsuited });
        }
    }

    fn buy(
        &mut self,
        n: usize,
        like: &'a WorkerSpec,
        machines: u32,
        demand: &Demand<'a>,
        pools: &mut [Pool<'a>],
        left: &mut Left<'a>,
    ) {
        left.take(&pools[n], machines);
        let pool = &mut pools[n];
        pool.room -= machines.min(pool.room);
        pool.bought += machines;
        pool.gang_bought += if demand.gang.is_some() { machines } else { 0 };
        pool.jobs.extend(demand.jobs.iter().map(|(job, _, _)| *job));
        match demand.run_ms {
            Some(ms) => pool.for_ms = pool.for_ms.max(ms),
            None => pool.unknown_ms = true,
        }
        self.bins.push(Bin::new(n, like, machines, Source::New));
    }

    /// Why no further instances are added for the demand.
    fn why(
        &mut self,
        suitable: &[usize],
        demand: &Demand<'a>,
        pools: &mut [Pool<'a>],
        left: &Left<'a>,
        machines: u32,
    ) -> String {
        if suitable.is_empty() {
            return self
                .too_small(demand, pools)
                .unwrap_or_else(|| "no pool has suitable workers".to_owned());
        }
        let whys: Vec<String> = suitable
            .iter()
            .map(|n| {
                let pool = &mut pools[*n];
                pool.jobs.extend(demand.jobs.iter().map(|(job, _, _)| *job));
                let leaving = if pool.spec.driven { pool.leaving } else { 0 };
                let total = pool.current + pool.booting + pool.bought + leaving;
                let (shared, limit) = left.room(pool);
                let why = if let Some(hold) = pool.hold.clone() {
                    hold
                } else if pool.is_trial {
                    "one machine shows first whether the template is right".to_owned()
                } else if let Some(limit) = limit.filter(|_| shared < machines.min(pool.room.max(1))) {
                    pool.hold = Some(limit.clone());
                    limit
                } else {
                    let (room, max) = (pool.room, pool.spec.max);
                    let full = match machines {
                        _ if pool.like.is_some_and(|like| domain_in_pool(demand.gang, like).is_none()) => {
                            UNKNOWN_DOMAIN.to_owned()
                        }
                        _ if self.scatters(demand, *n, pool) => {
                            "its idle machines are in too many NVLink cliques to form the segments".to_owned()
                        }
                        _ if demand.unit.is_group() => {
                            format!("the `max` of {max} leaves too few machines for a whole group")
                        }
                        1 => format!("max of {max} reached"),
                        _ if machines > max => {
                            format!("a gang needs {machines} workers, but the pool's `max` is {max}")
                        }
                        _ => format!("can add {room} of {machines} machines (max {max}, current {total})"),
                    };
                    pool.full.get_or_insert_with(|| full.clone());
                    full
                };
                format!("pool {:?}: {why}", pool.name)
            })
            .collect();
        whys.join("; ")
    }

    /// The pools whose template could take the request, but whose machines have less. `None` without
    /// any.
    fn too_small(&mut self, demand: &Demand<'a>, pools: &[Pool<'a>]) -> Option<String> {
        let less = pools.iter().filter(|pool| !pool.shortfalls.is_empty());
        let reasons: Vec<String> = less
            .filter_map(|pool| {
                let template = pool.spec.template.as_deref()?;
                let text =
                    || format!("pool {:?}: its machines have {}", pool.name, pool.shortfalls.join(", "));
                self.suits_as_it_is(template, &demand.ask).then(text)
            })
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    fn unmet(&mut self, demand: &Demand<'a>, count: u64, reason: &str) {
        // The last tasks in the queue are the unmet ones.
        let mut left = count;
        for (job, task, n) in demand.jobs.iter().rev().filter(|(_, _, n)| *n > 0) {
            if left == 0 {
                break;
            }
            let count = left.min(*n);
            left -= count;
            let (job, task, name) = (*job, *task, String::new());
            self.packed.unmet.push(Unmet { job, task, name, count, reason: reason.to_owned() });
        }
    }
}

/// How many of the tasks an instance of the pool can run one after the other before another instance
/// would be ready.
fn rounds(demand: &Demand<'_>, pool: &Pool<'_>) -> u64 {
    let run_ms = demand.run_ms.filter(|ms| *ms > 0);
    run_ms.map_or(1, |ms| (pool.horizon_ms() / ms).clamp(1, ROUNDS_MAX))
}

/// How many tasks with these resources run on a worker at the same time, in addition to `used`.
fn capacity(resources: &Resources, spec: &WorkerSpec, used: &Used) -> u64 {
    if resources.gpus.is_none() {
        let by =
            |has: u64, used: u64, asks: u64| has.saturating_sub(used).checked_div(asks).unwrap_or(u64::MAX);
        return by(spec.cpu_milli, used.cpu_milli, resources.cpu_milli)
            .min(by(spec.memory, used.memory, resources.memory))
            .min(by(spec.disk, used.disk, resources.disk))
            .min(TASKS_PER_MACHINE_MAX);
    }
    let mut used = used.clone();
    let mut count = 0;
    while count < TASKS_PER_MACHINE_MAX {
        let Some(devices) = fit(resources, spec, &used) else { break };
        used.take(resources, &devices);
        count += 1;
    }
    count
}
