//! One cycle of autoscaling: once a second the leader collects what the view and the providers show, decides,
//! and proposes the decision. Providers get orders only for what is in the log, so that a new leader gives
//! the same ones.
//!
//! Architecture invariants (I13): an instance is terminated only when its worker is drained or lost in the
//! log, and nothing is placed on a worker that leaves. Nothing is decided before the workers of the previous
//! leader have connected, nor on outdated reports.

use super::provider_orders::{end_attempts, forget_workers};
use super::scaling::Scaling;
use crate::io::{Output, PoolUse, Signals};
use muster_model::command::Command;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::time::Tick;
use muster_model::training::lineage::newest_complete;
use muster_model::workers::burn_in::Grade;
use muster_model::workers::fleet::{Fleet, PoolSpec, REMOVED};
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_model::workers::worker::{IMAGE_LABEL, WorkerState};
use muster_scheduler::View;
use muster_scheduler::autoscale::{
    Decision, GROUP_STALE_MS, GroupSeen, Machine, MachineState, Situation, decide, kind,
};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Time between two decisions, ms.
const DECIDE_EVERY_MS: u64 = 1_000;
/// A decision waits for a plan that is due, but not longer than this, ms, because on a busy cluster a plan is
/// always due.
const PLAN_FIRST_MS: u64 = 3_000;
/// The configuration is proposed again after this time, ms, because the proposal may be lost.
const FLEET_AGAIN_MS: u64 = 5_000;
/// Maximum number of workers to drain in one entry of the log.
const CHOSEN_MAX: usize = 1_024;

/// What one cycle is based on, beside the memory of [`Scaling`].
#[derive(Clone, Copy)]
pub(crate) struct Cycle<'a> {
    pub now: u64,
    pub tick: Tick,
    pub term: u64,
    pub view: &'a View,
    /// Something can be placed and waits for a plan.
    pub waits_for_plan: bool,
}

impl Scaling {
    /// Proposes the configuration. If a decision is due, decides, proposes the decision and gives the orders
    /// that follow from it.
    pub fn run(&mut self, cycle: Cycle<'_>, commands: &mut Vec<Command>, outputs: &mut Vec<Output>) {
        let Cycle { now, tick, view, .. } = cycle;
        self.configure(view, now, commands);
        if view.fleet.pools.is_empty() || now < self.due || !self.has_settled(view, now) {
            return;
        }
        // Work that fits on existing workers is placed first, so that no machine is bought for it.
        if cycle.waits_for_plan {
            let since = *self.waits.get_or_insert(now);
            if now.saturating_sub(since) < PLAN_FIRST_MS {
                return;
            }
        }
        self.waits = None;
        self.due = now + DECIDE_EVERY_MS;
        self.match_workers(view, commands);
        self.recall_stopped(view, tick);
        self.find_unlisted(view, tick);
        self.judge_halted(view, tick);
        let decision = self.decide(view, tick);
        let fresh = |pool: &str| {
            self.groups.get(pool).filter(|group| tick.since(group.at) <= GROUP_STALE_MS).cloned()
        };
        let groups: BTreeMap<String, GroupSeen> =
            view.fleet.pools.keys().filter_map(|pool| Some((pool.clone(), fresh(pool)?))).collect();
        record(view, &decision, commands);
        self.record_warnings(view, &decision, commands);
        self.record_failures(tick, commands);
        for (pool, group) in &groups {
            self.order(cycle, pool, group, &decision, outputs, commands);
        }
        end_attempts(view, &self.ended, commands);
        forget_workers(view, tick, (&groups, &self.ended), commands);
        self.signal(cycle, decision, outputs);
    }

    fn configure(&mut self, view: &View, now: u64, commands: &mut Vec<Command>) {
        let Some(configured) = self.configured.as_ref().filter(|_| now >= self.fleet_due) else { return };
        let mut pools = Cow::Borrowed(&configured.pools);
        let removed: Vec<(String, PoolSpec)> = removed_pools(configured, view).collect();
        if !removed.is_empty() {
            pools.to_mut().extend(removed);
        }
        if (&*pools, &configured.limits) != (&view.fleet.pools, &view.fleet.limits) {
            self.fleet_due = now + FLEET_AGAIN_MS;
            let (pools, limits) = (pools.into_owned(), configured.limits.clone());
            commands.push(Command::SetFleet { fleet: Box::new(Fleet { pools, limits, ..Fleet::default() }) });
        }

        if configured.leases != view.fleet.leases {
            self.fleet_due = now + FLEET_AGAIN_MS;
            commands.push(Command::SetPoolLeases { leases: configured.leases.clone() });
        }
    }

    /// Whether all workers of the previous leader have connected or are lost. Until then it is unknown what
    /// they run and what is free.
    fn has_settled(&mut self, view: &View, now: u64) -> bool {
        let since = *self.elected_at.get_or_insert(now);
        if !self.settled {
            let mut there = view.workers.values().filter(|view| view.worker.state != WorkerState::Lost);
            self.settled = there.all(|view| view.connected) || now.saturating_sub(since) > LEADER_LEASE_MS;
        }
        self.settled
    }

    fn decide(&mut self, view: &View, tick: Tick) -> Decision {
        self.idle.retain(|id, _| view.workers.contains_key(id));
        self.gpus_idle.retain(|id, _| view.workers.contains_key(id));
        let mut machines = Vec::with_capacity(view.workers.len());
        let cheaper_targets = view.cheaper_targets();
        for (id, of) in &view.workers {
            let worker = &of.worker;
            if worker.state == WorkerState::Lost || !view.fleet.pools.contains_key(&worker.spec.pool) {
                continue;
            }
            // The cooldown begins after a preparation. The worker stays idle, or its task would get another machine.
            if view.successors.on_worker(*id).next().is_some() {
                self.idle.remove(id);
                self.gpus_idle.remove(id);
            }
            // The target of a move is kept for its task, as a spare is.
            let is_spare = view.gang_with_spare(*id).is_some() || cheaper_targets.contains(id);
            let is_empty = !is_spare && view.tokens_of(*id).next().is_none();
            if is_empty {
                self.idle.entry(*id).or_insert(tick);
            } else {
                self.idle.remove(id);
            }
            if worker.spec.devices.is_empty() || of.granted_milli() > 0 || is_spare {
                self.gpus_idle.remove(id);
            } else {
                self.gpus_idle.entry(*id).or_insert(tick);
            }
            let state = match worker.admission() {
                // Neither replaced nor removed.
                Some(Grade::Pending) => MachineState::Unheard,
                Some(Grade::Failed) => MachineState::Unusable,
                // The test could not run, and would not run on a replacement with the same image either.
                Some(_) => MachineState::Ready,
                None if worker.state != WorkerState::Ready => MachineState::Leaving,
                None if View::is_usable(of) => MachineState::Ready,
                None if !of.connected || of.silent => MachineState::Unheard,
                None => MachineState::Unusable,
            };
            machines.push(Machine {
                id: *id,
                kind: *self.kinds.entry(*id).or_insert_with(|| kind(&worker.spec)),
                spec: &worker.spec,
                gpus_out: of.unusable_gpus(),
                reservations: view.reservations_of(worker),
                owner: worker.owner(),
                is_broken: (view.is_broken(*id) && !worker.repair().is_some_and(|it| it.is_under_way()))
                    || worker.admission() == Some(Grade::Failed),
                state,
                leaves: worker.leaves(),
                // A question keeps its machine only until its end, so that an outage does not keep it for hours.
                idle_since: self
                    .idle
                    .get(id)
                    .copied()
                    .filter(|_| view.questions.tokens_of(*id).next().is_none()),
                gpus_idle_since: self.gpus_idle.get(id).copied(),
                at_risk_ms: at_risk(view, *id, tick),
                free_at: free_at(view, *id, tick, &self.runs).filter(|_| !is_spare),
                joined: worker.joined.tick,
                image: worker.spec.labels.get(IMAGE_LABEL).map(String::as_str),
            });
        }
        let savings = self.savings(view, tick);
        let runs = &self.runs;
        let (mut waiting, kept) = view.waiting(|job, common| runs.get(&(job, common)).copied());
        waiting.extend(view.waiting_to_ask());
        let situation = Situation {
            now: tick,
            fleet: &view.fleet,
            scales: &view.scales,
            machines,
            waiting,
            kept,
            groups: self.groups.clone(),
            boots: std::mem::take(&mut self.boots),
            joined: std::mem::take(&mut self.joined),
            completed: self.completed.clone(),
            troubles: self.troubles.clone(),
            savings,
        };
        let mut decision = decide(&situation);
        self.store_stopped(view, &mut decision);
        self.note_completed(view, tick, &decision);
        self.add_warnings(view, tick, &mut decision);
        for unmet in &mut decision.unmet {
            let task = view.job(unmet.job).and_then(|job| job.spec.task(unmet.task));
            unmet.name = format!("{}.{}", unmet.job, task.map_or("?", |task| &*task.name));
        }
        decision
    }

    /// Remembers the scale-outs that have all their workers after the boot timeout. A worker that leaves
    /// afterwards is then not mistaken for a machine that never joined.
    fn note_completed(&mut self, view: &View, tick: Tick, decision: &Decision) {
        for pool in &decision.pools {
            if let Some(spec) = view.fleet.pools.get(&pool.pool)
                && let Some(scale) = view.scales.get(&pool.pool)
                && let Some(grown) = scale.grown
                && tick.since(grown) > spec.timing.boot_limit_ms
                && pool.current >= scale.desired
            {
                self.completed.insert(pool.pool.clone(), grown);
            }
        }
    }

    /// Publishes the decision and how used each pool is.
    fn signal(&mut self, cycle: Cycle<'_>, decision: Decision, outputs: &mut Vec<Output>) {
        let Cycle { tick, term, view, .. } = cycle;
        let mut uses: BTreeMap<String, PoolUse> = BTreeMap::new();
        for pool in &decision.pools {
            let of = uses.entry(pool.pool.clone()).or_default();
            let booting = pool.booting.saturating_sub(pool.unconfirmed);
            let states = [("booting", booting), ("ordered", pool.unconfirmed)];
            of.workers.extend(states.into_iter().filter(|(_, count)| *count > 0));
        }
        for view in view.workers.values() {
            let worker = &view.worker;
            let Some(of) = uses.get_mut(&worker.spec.pool) else { continue };
            *of.workers.entry(worker.state.as_str()).or_default() += 1;
            if View::is_usable(view) {
                of.cpu_milli += worker.spec.cpu_milli;
                of.cpu_milli_granted += view.used.cpu_milli;
                let out = view.quarantined().len();
                of.gpu_milli += 1_000 * worker.spec.devices.len().saturating_sub(out) as u64;
                of.gpu_milli_out += 1_000 * out as u64;
                of.gpu_milli_granted += view.granted_milli();
            }
        }
        let last = &self.last;
        let version = if (&last.decision, &last.uses, &last.fleet) == (&decision, &uses, &view.fleet) {
            last.version
        } else {
            last.version + 1
        };
        let signals = Signals { term, version, tick, fleet: view.fleet.clone(), decision, uses };
        self.last = signals.clone();
        outputs.push(Output::Signals(Box::new(signals)));
    }
}

/// Pools that are no longer configured, but still have workers. They keep their price, and operators are
/// told that their machines still run.
fn removed_pools<'a>(configured: &'a Fleet, view: &'a View) -> impl Iterator<Item = (String, PoolSpec)> + 'a {
    let is_removed = move |name: &String| !configured.pools.contains_key(name);
    let has_workers = move |name: &String| {
        let mut workers = view.workers.values().map(|view| &view.worker);
        workers.any(|worker| worker.spec.pool == *name && worker.state != WorkerState::Lost)
    };
    let removed = view.fleet.pools.iter().filter(move |(name, _)| is_removed(name) && has_workers(name));
    removed.map(|(name, spec)| {
        let (driver, timing) = (REMOVED.to_owned(), spec.timing.clone());
        let (spot, micro_usd_per_hour) = (spec.spot, spec.micro_usd_per_hour);
        (name.clone(), PoolSpec { spot, micro_usd_per_hour, driver, timing, ..PoolSpec::default() })
    })
}

/// Proposes the decision.
fn record(view: &View, decision: &Decision, commands: &mut Vec<Command>) {
    for pool in &decision.pools {
        let Some(spec) = view.fleet.pools.get(&pool.pool) else { continue };
        if let Some(scale) = &pool.scale {
            let based_on = view.scales.get(&pool.pool).map_or(0, |known| known.generation);
            let (pool, scale) = (pool.pool.clone(), scale.clone());
            commands.push(Command::Scale { pool, based_on, scale });
        }
        // An external autoscaler drains the workers itself, or requests it.
        let chosen = pool.chosen.iter().take(CHOSEN_MAX).filter(|_| spec.driven);
        let workers: Vec<_> =
            chosen.filter_map(|id| Some((*id, view.workers.get(id)?.worker.incarnation.clone()))).collect();
        if !workers.is_empty() {
            let reason = format!("autoscale: {}", pool.reason);
            commands.push(Command::ScaleIn { workers, deadline_ms: spec.timing.drain_ms, reason });
        }
    }
}

/// Work that is lost if the worker is terminated now: the time since each attempt's last checkpoint, times
/// its devices.
fn at_risk(view: &View, worker: WorkerId, tick: Tick) -> u64 {
    let of = |token: Token| {
        let live = view.live.get(&token)?;
        let own = newest_complete(&live.kept).filter(|checkpoint| checkpoint.saver() == token);
        let since = own.map(|checkpoint| checkpoint.committed).or(live.attempt.started)?;
        let seats = &live.attempt.seats;
        // All ranks ask for the same. A sum for each of their workers would grow with the square of a gang.
        let devices = seats.len() * seats.first()?.devices.len().max(1);
        Some(tick.since(since.tick).saturating_mul(devices as u64))
    };
    view.tokens_of(worker).filter_map(of).sum()
}

/// When all attempts on the worker are expected to have ended. `None` if unknown.
fn free_at(view: &View, worker: WorkerId, now: Tick, runs: &BTreeMap<(JobId, u32), u64>) -> Option<Tick> {
    let mut last = None;
    for token in view.tokens_of(worker) {
        let attempt = &view.live.get(&token)?.attempt;
        let spec = &view.job(attempt.at.job)?.spec;
        let task = spec.task(attempt.at.task)?;
        let expected = spec.common(task).deadline.as_ref().map(|deadline| deadline.work_ms);
        let run_ms = expected.or_else(|| runs.get(&(attempt.at.job, task.common)).copied())?;
        let end = attempt.started.map_or(attempt.placed.tick, |started| started.tick).plus(run_ms);
        // The attempt runs longer than expected, so its end is unknown.
        if end <= now {
            return None;
        }
        last = last.max(Some(end));
    }
    last
}
