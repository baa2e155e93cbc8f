//! Consolidation: busy machines are replaced if empty machines of another pool can run all their tasks
//! for less. These machines are ordered first. When all of them have joined, the decision has a
//! [`Replacement`], and the scheduler moves the tasks at their next save.
//!
//! Free resources of busy machines are no target. They would save little more, for many more moves.

mod gain;

use super::{Bin, Packer, Source};
use crate::autoscale::pools::{Left, Pool, workers_of};
use crate::autoscale::situation::{Machine, MachineState, Situation};
use crate::moves::lasting_harm::is_gpu_as_good;
use crate::unit::domains::domain_in_pool;
use crate::{Ask, BusyMachines, MovableTask, Replacement, fit, fits_empty};
use gain::PriceChange;
use muster_model::ids::WorkerId;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of machines that are being replaced at the same time. The machines of one gang may be more.
const MOVES_MAX: usize = 8;
/// The new machines may cost this much of the old ones, %. A smaller saving is not worth a restart.
const COST_MAX_PCT: u64 = 90;
/// A task runs at least this long between two moves, whatever the pool's setting is, ms.
const RUN_MIN_MS: u64 = 60_000;
/// Machines are ordered this many boot times before the save after which their tasks move. A machine that
/// misses the save idles for a whole interval, so one boot time is kept for slow boots.
const BOOTS_AHEAD: u64 = 2;

/// Why a machine waits for [`MOVES_MAX`] or the pool's `step`.
const OTHERS_FIRST: &str = "other machines are replaced first";

/// Why a pool does not take the tasks, in the order of the checks. Operators get the reason of the pool that
/// passes most of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NoTarget {
    NotCheaper,
    Unsuitable,
    WorseGpus,
    TooManyMachines,
    NoGain,
    NoRoom,
    /// The provider has delivered some of the machines, which idle, and no others.
    Incomplete,
}

impl NoTarget {
    fn text(self) -> &'static str {
        match self {
            Self::NotCheaper => {
                "no pool with a driver is known to have machines that cost at least 10 % less"
            }
            Self::Unsuitable => "the tasks do not fit the machines of any cheaper pool",
            Self::WorseGpus => "the cheaper machines have another GPU model, or less GPU memory",
            Self::TooManyMachines => "cheaper machines for all tasks would not save 10 %",
            Self::NoGain => "the move would cost more than it is expected to save",
            Self::NoRoom | Self::Incomplete => "the cheaper pool cannot add enough machines now",
        }
    }
}

/// Busy machines of the pool `from` whose tasks may move now.
struct Candidate<'s, 'a> {
    from: usize,
    machines: Vec<&'s Machine<'a>>,
    tasks: &'s [MovableTask<'a>],
    /// Of all machines together, in millionths of a USD per hour.
    price: u64,
}

/// Cheaper machines for a candidate.
#[derive(Clone, Copy)]
struct Target {
    pool: usize,
    machines: u32,
    /// Those of them that are not idle, booting, or ordered for the pool's `min`.
    missing: u32,
}

impl<'a> Packer<'a> {
    pub(super) fn moves(&mut self, situation: &Situation<'a>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        if situation.savings.busy.is_empty() {
            return;
        }
        // The number of machines of each pool that are being replaced.
        let mut replaced = vec![0; pools.len()];
        let leaving = situation.machines.iter().filter(|m| situation.savings.replaced.contains(&m.id));
        for machine in leaving.filter(|m| m.state != MachineState::Leaving) {
            if let Some(n) = pools.iter().position(|pool| pool.name == machine.spec.pool) {
                replaced[n] += 1;
            }
        }
        for candidate in candidates(situation, pools) {
            let target = match why_needed(situation, &candidate, pools, &replaced) {
                Some(why) => Err(why),
                None => self.target(&candidate, pools, left).map_err(|why| {
                    if why == NoTarget::Incomplete {
                        pools[candidate.from].stranded.extend(candidate.tasks.iter().map(|task| task.token));
                    }
                    why.text()
                }),
            };
            let why = match target {
                Err(why) => Some(why),
                Ok(target) if is_too_early(&candidate, target, pools) => {
                    Some("cheaper machines are ordered shortly before the next save")
                }
                Ok(target) => {
                    replaced[candidate.from] += candidate.machines.len();
                    self.replace(situation, &candidate, target, pools, left)
                }
            };
            if let Some(why) = why {
                candidate.machines.iter().for_each(|machine| pools[candidate.from].stays(machine, why));
            }
        }
    }

    /// Keeps or orders the machines of the target. Returns why the tasks cannot move yet.
    fn replace(
        &mut self,
        situation: &Situation<'a>,
        candidate: &Candidate<'_, 'a>,
        Target { pool: to, machines, .. }: Target,
        pools: &mut [Pool<'a>],
        left: &mut Left<'a>,
    ) -> Option<&'static str> {
        let idle = self.hold(to, Source::Idle, machines, pools);
        let booting = self.hold(to, Source::Booting, machines - idle, pools);
        let for_min = self.hold(to, Source::New, machines - idle - booting, pools);
        pools[to].for_moves += idle + booting + for_min;
        let missing = machines - idle - booting - for_min;
        pools[to].order_ahead(missing, "to replace machines that cost more", left);
        if candidate.tasks.iter().any(|task| task.seats > 1) {
            pools[to].gang_bought += missing;
        }
        let is_unheard = |m: &Machine<'_>| m.state == MachineState::Unheard && m.spec.pool == pools[to].name;
        if idle < machines || situation.machines.iter().any(is_unheard) {
            return Some("the cheaper machines are not ready yet");
        }
        let replacement = Replacement {
            workers: candidate.machines.iter().map(|machine| machine.id).collect(),
            tokens: candidate.tasks.iter().map(|task| task.token).collect(),
            pool: pools[to].name.to_owned(),
            machines,
        };
        pools[candidate.from].replacements.push(replacement);
        None
    }

    /// The pool in which the tasks cost least. Among equal ones, that with the most machines for them.
    fn target(
        &mut self,
        candidate: &Candidate<'_, 'a>,
        pools: &[Pool<'a>],
        left: &Left<'a>,
    ) -> Result<Target, NoTarget> {
        let mut why = NoTarget::NotCheaper;
        let mut targets = Vec::new();
        for n in 0..pools.len() {
            match self.target_in(n, candidate, pools, left) {
                Ok(target) => targets.push(target),
                Err(reason) => why = why.max(reason),
            }
        }
        let price = |target: &Target| pools[target.pool].price() * u64::from(target.machines);
        targets.into_iter().min_by_key(|target| (price(target), target.missing)).ok_or(why)
    }

    fn target_in(
        &mut self,
        n: usize,
        candidate: &Candidate<'_, 'a>,
        pools: &[Pool<'a>],
        left: &Left<'a>,
    ) -> Result<Target, NoTarget> {
        let pool = &pools[n];
        let from = &pools[candidate.from];
        let limit = candidate.price.saturating_mul(COST_MAX_PCT) / 100;
        // A pool without a price may be dearer.
        if n == candidate.from || !pool.spec.driven || !(1..=limit).contains(&pool.price()) {
            return Err(NoTarget::NotCheaper);
        }
        let like = pool.like.ok_or(NoTarget::NotCheaper)?;
        if !candidate.tasks.iter().all(|task| self.suits_task(n, like, task)) {
            return Err(NoTarget::Unsuitable);
        }
        if !candidate
            .tasks
            .iter()
            .all(|task| keeps_speed(task, from.like.unwrap_or(candidate.machines[0].spec), like))
        {
            return Err(NoTarget::WorseGpus);
        }
        let machines =
            machines_for(candidate.tasks, like, limit / pool.price()).ok_or(NoTarget::TooManyMachines)?;
        let there = self.empty_machines(n, Source::Idle) + self.empty_machines(n, Source::Booting);
        let missing = machines.saturating_sub(there + self.empty_machines(n, Source::New));
        let change = PriceChange {
            old_price: candidate.price,
            new_price: pool.price() * u64::from(machines),
            boot_ms: if missing > 0 { BOOTS_AHEAD * pool.boot_ms() } else { 0 },
            fallback_boot_ms: (pool.spec.spot && !from.spec.spot).then(|| from.boot_ms()),
        };
        if !change.pays_off(candidate.tasks) {
            return Err(NoTarget::NoGain);
        }
        if pool.blind || missing > pool.orderable(left) {
            let has_failed = pool.failed || pool.scale.failures > 0;
            return Err(if there > 0 && has_failed { NoTarget::Incomplete } else { NoTarget::NoRoom });
        }
        Ok(Target { pool: n, machines, missing })
    }

    fn suits_task(&mut self, pool: usize, like: &WorkerSpec, task: &MovableTask<'_>) -> bool {
        let gang = task.terms.as_ref().and_then(|terms| terms.common.gang.as_deref());
        let ask = Ask {
            resources: task.resources.clone(),
            constraints: task.constraints.to_vec(),
            is_gang: gang.is_some_and(|gang| gang.max > 1),
        };
        fits_empty(task.resources, like)
            && domain_in_pool(gang, like).is_some()
            && self.suits(pool, like, &ask)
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

    fn empty_machines(&self, pool: usize, source: Source) -> u32 {
        self.bins.iter().filter(|bin| bin.is_empty(pool, source)).map(|bin| bin.count).sum()
    }
}

impl Bin<'_> {
    /// Whether these are machines of this pool and source that nothing needs, and that any task may use.
    fn is_empty(&self, pool: usize, source: Source) -> bool {
        let (_, gpus_out, reservations, user) = self.ability;
        let is_for_all = gpus_out.is_empty() && reservations == 0 && user.is_none();
        self.pool == pool && self.source == source && self.fresh && is_for_all
    }
}

/// The busy machines whose tasks may move, the dearest first. The pools learn why the others stay.
fn candidates<'s, 'a>(situation: &'s Situation<'a>, pools: &mut [Pool<'a>]) -> Vec<Candidate<'s, 'a>> {
    let by_id: BTreeMap<WorkerId, &Machine<'a>> = situation.machines.iter().map(|m| (m.id, m)).collect();
    let mut candidates = Vec::new();
    for busy in &situation.savings.busy {
        let machines: Option<Vec<&Machine<'a>>> =
            busy.workers.iter().map(|id| by_id.get(id).copied()).collect();
        // A task on a lost worker is about to restart.
        let Some(machines) = machines else { continue };
        let Some(from) = pools.iter().position(|pool| pool.name == machines[0].spec.pool) else { continue };
        let Some(after_ms) =
            situation.savings.pools.get(pools[from].name).and_then(|it| it.consolidate_after_ms)
        else {
            continue;
        };
        let price = pools[from].price().saturating_mul(machines.len() as u64);
        let tasks = if price == 0 {
            Err("the pool has no price above 0 at the moment")
        } else {
            due_tasks(situation, busy, &machines, after_ms)
        };
        match tasks {
            Ok(tasks) => candidates.push(Candidate { from, machines, tasks, price }),
            Err(why) => machines.iter().for_each(|machine| pools[from].stays(machine, why)),
        }
    }
    candidates.sort_by_key(|it| (Reverse(it.price), it.machines[0].id));
    candidates
}

/// The tasks of the machines, or why they or their machines forbid a move.
fn due_tasks<'s, 'a>(
    situation: &Situation<'_>,
    busy: &'s BusyMachines<'a>,
    machines: &[&Machine<'_>],
    after_ms: u64,
) -> Result<&'s [MovableTask<'a>], &'static str> {
    let tasks = busy.tasks.as_deref().map_err(|why| *why)?;
    if tasks.iter().any(|task| situation.now.since(task.started) < after_ms.max(RUN_MIN_MS)) {
        return Err("a task has not run for `consolidate_after` and at least a minute yet");
    }
    if machines.iter().any(|machine| machine.reservations != 0) {
        return Err("a reservation includes the worker, or it awaits a reboot");
    }
    if machines.iter().any(|machine| machine.state != MachineState::Ready) {
        return Err("the worker takes no tasks at the moment");
    }
    Ok(tasks)
}

/// Why the pool cannot do without the machines. `replaced`: how many others each pool gives up. `None` if it can.
fn why_needed(
    situation: &Situation<'_>,
    candidate: &Candidate<'_, '_>,
    pools: &[Pool<'_>],
    replaced: &[usize],
) -> Option<&'static str> {
    let pool = &pools[candidate.from];
    let before = replaced[candidate.from];
    let above_min = pool.current.saturating_sub(pool.broken + pool.min) as usize;
    let step = pool.spec.timing.step_max as usize;
    let fails = pool.blind || situation.troubles.contains_key(pool.name);
    let obstacles = [
        (!pool.spec.driven, "the pool has no driver"),
        (before + candidate.machines.len() > above_min, "the pool would fall below its `min`"),
        (fails, "the provider fails or does not answer"),
        (pool.current > pool.max, "the pool first shrinks to its `max`"),
        (step > 0 && before >= step, OTHERS_FIRST),
        (replaced.iter().sum::<usize>() >= MOVES_MAX, OTHERS_FIRST),
        (!is_listed(situation, pool, &candidate.machines), "the provider does not list the machine"),
        (pool.is_resting(situation.now), "the last scale-out was within `scale_in_cooldown`"),
    ];
    obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, why)| why)
}

/// Whether the provider lists the machines, so that they can be terminated.
fn is_listed(situation: &Situation<'_>, pool: &Pool<'_>, machines: &[&Machine<'_>]) -> bool {
    let listed = situation.groups.get(pool.name).map(workers_of).unwrap_or_default();
    machines.iter().all(|machine| listed.contains(&machine.id))
}

/// Whether machines that are ordered now would idle until the first save. Those that exist are not given up.
fn is_too_early(candidate: &Candidate<'_, '_>, target: Target, pools: &[Pool<'_>]) -> bool {
    let lead_ms = BOOTS_AHEAD * pools[target.pool].boot_ms();
    target.missing == target.machines && candidate.tasks.iter().all(|task| task.save_in_ms > lead_ms)
}

/// Whether the task is as fast on the `new` machine. Otherwise a lower price for an hour may be none for the work.
fn keeps_speed(task: &MovableTask<'_>, old: &WorkerSpec, new: &WorkerSpec) -> bool {
    let (Some(terms), Some(_)) = (&task.terms, &task.resources.gpus) else { return true };
    let gpus = old.devices.first().zip(new.devices.first());
    gpus.is_some_and(|(old, new)| is_gpu_as_good(terms.common, new, old))
}

/// Number of such machines that the tasks need. `None` if there are no tasks, or `most` are not enough.
fn machines_for(tasks: &[MovableTask<'_>], like: &WorkerSpec, most: u64) -> Option<u32> {
    let mut machines: Vec<Used> = Vec::new();
    for MovableTask { resources, seats, .. } in tasks {
        let take = |used: &mut Used| fit(resources, like, used).map(|shares| used.take(resources, &shares));
        // Each rank needs a machine of its own.
        let beside = machines.iter_mut().filter_map(take).take(*seats as usize).count();
        for _ in beside..*seats as usize {
            let mut used = (machines.len() < most as usize).then(Used::default)?;
            take(&mut used)?;
            machines.push(used);
        }
    }
    u32::try_from(machines.len()).ok().filter(|count| *count > 0)
}
