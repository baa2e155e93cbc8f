//! I13: no order of Muster ends a machine with a live lease or a process on it, neither when the
//! order is given nor when it is carried out. Nothing is placed on a leaving worker. A leader does
//! not act on a pool whose state it does not know. No pool grows over its maximum. At rest, no
//! machine is idle while a gang waits that could run on it. This file keeps its own record of
//! leaving workers and of the reports to leaders.
//!
//! Actions of the provider itself are exempt. So is one case that cannot be prevented: a worker
//! registers while the order to end its machine, which had no worker before, is in progress.

use crate::event::Errand;
use crate::world::World;
use muster_model::command::Command;
use muster_model::event::Event;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::Seat;
use muster_model::reply::Reply;
use muster_model::workers::worker::WorkerState;
use muster_scheduler::autoscale::{GroupReport, InstancePhase, Order};
use muster_state::Applied;

/// Validity of a provider's report, ms (`autoscale::GROUP_STALE_MS`).
const KNOWN_MS: u64 = 60_000;
/// Maximum time that an entry may take to be committed, ms: a leader computes the validity in ticks
/// of the log.
const SLACK_MS: u64 = 2_000;
/// Time after which a cluster counts as at rest, ms: after the heal nothing runs for this long
/// while something waits. Machines boot in less time, and a pool whose machines failed to start is
/// tried again within less.
const REST_MS: u64 = 360_000;

/// A command was applied and answered.
pub(crate) fn on_applied(world: &mut World, command: &Command, applied: &Applied) {
    let now = world.now;
    let leaving = &mut world.oracle.leaving;
    match (command, &applied.reply) {
        (Command::ScaleIn { workers, reason, .. }, Reply::Changed { .. }) => {
            let changed = |id: &WorkerId| applied.events.contains(&Event::WorkerChanged { worker: *id });
            let chosen: Vec<WorkerId> = workers.iter().map(|(id, _)| *id).filter(changed).collect();
            leaving.workers.extend(&chosen);
            if !chosen.is_empty() && reason.contains("cheaper machines") {
                world.oracle.seen.insert("Consolidated".to_owned());
            }
            chosen.into_iter().for_each(|worker| world.maybe_undrain(worker));
        }
        (Command::Undrain { .. }, Reply::Rejected(_)) => {}
        (
            Command::Undrain { worker, .. }
            | Command::Forget { worker, .. }
            | Command::ForgetLost { worker, .. },
            _,
        ) => {
            leaving.workers.remove(worker);
        }
        (Command::Register { .. } | Command::RegisterAfterReboot { .. }, Reply::Registered { worker })
            if leaving.lost.remove(worker) || !leaving.came.contains_key(worker) =>
        {
            leaving.came.insert(*worker, now);
        }
        (Command::LoseWorker { worker, .. }, Reply::Done) => {
            leaving.lost.insert(*worker);
        }
        _ => {}
    }
}

pub(crate) fn on_granted(world: &mut World, token: Token, seats: &[Seat]) {
    let leaving = &world.oracle.leaving.workers;
    if let Some(worker) = seats.iter().map(|seat| seat.worker).find(|worker| leaving.contains(worker)) {
        world.violate(format!("I13: token {token} was granted on worker {worker}, which is leaving"));
    }
}

/// A leader receives a group report.
pub(crate) fn on_told(world: &mut World, m: usize, term: u64, pool: &str, report: &GroupReport) {
    let now = world.now;
    world.oracle.leaving.told.insert((m, pool.to_owned()), (term, now, report.clone()));
}

fn knows(world: &World, m: usize, term: u64, pool: &str) -> bool {
    let told = world.oracle.leaving.told.get(&(m, pool.to_owned()));
    told.is_some_and(|(of, at, _)| *of == term && world.now <= at + KNOWN_MS + SLACK_MS)
}

/// The leases and processes on the machine: leases by the log with most entries applied, processes
/// by the simulated machine. `None` if the machine has neither.
fn lives_on(world: &World, pool: &str, id: &str) -> Option<(Option<WorkerId>, String)> {
    let w = world.cloud.groups.get(pool)?.instances.get(id)?.machine?;
    let machine = &world.machines[w];
    let state = &world.members[world.most_applied()].state;
    let worker = state.worker_named(&machine.spec.name).map(|worker| worker.id);
    let lives = |token: &Token, id| state.attempt(*token).is_some_and(|attempt| attempt.lives_on(id));
    let leases: Vec<Token> = worker.map_or_else(Vec::new, |id| {
        state.tokens_of(id).into_iter().filter(|token| lives(token, id)).collect()
    });
    let processes: Vec<Token> = machine.processes.keys().copied().collect();
    let lives = !leases.is_empty() || !processes.is_empty();
    lives.then(|| (worker, format!("leases {leases:?}, processes {processes:?}")))
}

/// A leader proposes commands.
pub(crate) fn on_proposed(world: &mut World, m: usize, term: u64, commands: &[Command]) {
    for command in commands {
        let state = &world.members[m].state;
        let pool = match command {
            Command::ScaleIn { workers, .. } => {
                let pools = workers.iter().filter_map(|(id, _)| Some(state.worker(*id)?.spec.pool.clone()));
                pools.into_iter().find(|pool| !knows(world, m, term, pool))
            }
            Command::Scale { pool, scale, .. } => {
                let is_driven = state.fleet().pools.get(pool).is_some_and(|spec| spec.driven);
                let is_less = state.scales().get(pool).is_some_and(|known| scale.desired < known.desired);
                (is_driven && is_less && !knows(world, m, term, pool)).then(|| pool.clone())
            }
            _ => None,
        };
        if let Some(pool) = pool {
            world
                .violate(format!("I13: m{m} has no current report of pool {pool}, but proposes {command:?}"));
        }
    }
}

/// A leader, or a deposed member that still acts as one, gives an order.
pub(crate) fn on_given(world: &mut World, m: usize, term: u64, pool: &str, order: &Order) {
    if !knows(world, m, term, pool) {
        world.violate(format!(
            "I13: m{m} has no current report of pool {pool}, but gives the order {order:?}"
        ));
    }
    match order {
        Order::Terminate(id) | Order::Release(id) => {
            if let Some((_, what)) = lives_on(world, pool, id) {
                world.violate(format!(
                    "I13: m{m} gives the order {order:?} in pool {pool} for a machine in use: {what}"
                ));
            }
        }
        // A deposed leader has outdated information and is not checked here.
        Order::SetDesired(_) if (world.cluster.leader, world.cluster.term) != (Some(m), term) => {}
        Order::SetDesired(desired) => grows(world, m, pool, *desired),
        Order::Hold(_) | Order::Protect(_) => {}
    }
}

/// The desired number must not exceed the pool's maximum, as the ordering member knows it. If the
/// last report has more machines, that number is allowed, because it creates none.
fn grows(world: &mut World, m: usize, pool: &str, desired: u32) {
    let state = &world.members[m].state;
    let (Some(group), Some(spec)) = (world.cloud.groups.get(pool), state.fleet().pools.get(pool)) else {
        return;
    };
    let Some((_, _, told)) = world.oracle.leaving.told.get(&(m, pool.to_owned())) else { return };
    let counted = told.instances.iter();
    let counted = counted.filter(|i| matches!(i.phase, InstancePhase::Booting | InstancePhase::InService));
    let limit = spec.max.max(counted.count() as u32);
    let there = group.counted().max(told.desired);
    if desired > limit && desired > there {
        world.violate(format!(
            "I13: m{m} orders {desired} machines in pool {pool}; the limit is {limit}, and it has {there}"
        ));
    }
}

/// The provider carries out an order that ends this machine.
pub(crate) fn on_executed(world: &mut World, errand: &Errand, id: &str) {
    let Some((worker, what)) = lives_on(world, &errand.pool, id) else { return };
    let came = worker.and_then(|worker| world.oracle.leaving.came.get(&worker)).copied();
    if came.is_some_and(|came| came > errand.given) {
        return;
    }
    world.violate(format!(
        "I13: {:?} of pool {} terminates {id}, which is in use: {what}",
        errand.order, errand.pool
    ));
}

/// Periodic check: the cluster must not be at rest with a waiting gang and idle machines.
pub(crate) fn at_a_moment(world: &mut World) {
    let state = &world.members[world.most_applied()].state;
    let lives = !world.oracle.live.is_empty();
    let waits = state.jobs().filter(|job| !job.state().is_terminal()).find_map(|job| {
        let mut gangs = job.tasks().iter().zip(0..).filter(|(task, no)| {
            let spec = world.oracle.reference.spec(job.id);
            let gang = spec.and_then(|spec| spec.common(&spec.tasks[*no as usize]).gang.as_deref());
            let is_gang = gang.is_some_and(|gang| !world.needs_fixed_machines(gang));
            let indices = &task.indices;
            is_gang && (0..indices.len()).any(|i| indices.state(i) == Some(IndexState::Pending))
        });
        gangs.next().map(|(_, no): (_, u32)| (job.id, no))
    });
    let idles = state
        .workers()
        .find(|w| w.state == WorkerState::Ready && world.cloud.groups.contains_key(&w.spec.pool));
    let idles = idles.map(|worker| worker.spec.pool.clone());
    let (now, is_healed) = (world.now, world.healed);
    let since = &mut world.oracle.leaving.idle_since;
    let (Some((job, task)), Some(pool)) = (waits.filter(|_| is_healed && !lives), idles) else {
        *since = None;
        return;
    };
    if now > *since.get_or_insert(now) + REST_MS {
        world.violate(format!("I13: gang {job}.{task} keeps waiting while machines of pool {pool} are idle"));
    }
}

/// At the end every job has ended, and there was enough time: idle machines must have been removed.
pub(crate) fn check(world: &mut World) {
    if !world.violations.is_empty() || !world.cloud.is_there() || world.is_at_min() {
        return;
    }
    let state = &world.members[world.most_applied()].state;
    let workers: Vec<String> = state
        .workers()
        .filter(|w| world.cloud.groups.contains_key(&w.spec.pool))
        .map(|w| format!("{} {:?} {:?}", w.spec.name, w.state, w.drain))
        .collect();
    let groups = world
        .cloud
        .groups
        .iter()
        .map(|(name, group)| format!("{name}: desired {} of {:?}", group.desired, group.instances));
    let groups: Vec<String> = groups.collect();
    let scales = state.scales();
    let what =
        format!("I13: idle machines were not removed: {groups:?}; workers {workers:?}; scales {scales:?}");
    world.violate(what);
}
