//! Machines that stay in their group, but are stopped, suspended or in an unknown state: which of them are
//! deleted, and their warnings. `muster_scheduler::autoscale` counts and replaces them.
//!
//! Such a machine may have an operator's data. The log forgets workers, so only a leader that has seen the
//! machine appear knows that none has joined from it. The log has the IDs of the kept machines, so that no
//! leader takes one that was started again as new.

use super::provider_orders::unreachable_instances;
use super::scaling::Scaling;
use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::workers::fleet::PoolScale;
use muster_model::workers::worker::INSTANCE_LABEL;
use muster_scheduler::View;
use muster_scheduler::autoscale::{
    Decision, GroupReport, GroupSeen, Halt, InstancePhase, InstanceSeen, RETRY_FIRST_MS,
};
use std::collections::{BTreeMap, BTreeSet};

/// How long a used machine is remembered while it is not listed, ms. A listing in pages can miss one.
const USED_FOR_MS: u64 = 3_600_000;
/// Maximum number of machines of a pool with a warning.
const WARNED_MAX: usize = 10;

fn is_halted(phase: InstancePhase) -> bool {
    matches!(phase, InstancePhase::Stopped | InstancePhase::Suspended | InstancePhase::Unknown)
}

fn is_started(phase: InstancePhase) -> bool {
    matches!(phase, InstancePhase::Queued | InstancePhase::Booting | InstancePhase::InService)
}

/// The halted machines of one pool, by instance ID. A kept machine that is started again stays here until its
/// worker joins: as a booting machine, it would be deleted if it is late or not needed.
#[derive(Debug, Default)]
pub(super) struct HaltedMachines {
    machines: BTreeMap<String, HaltedMachine>,
    /// All machines from which a worker may have joined, and when each was last seen.
    used: BTreeMap<String, Tick>,
    /// `used` includes the machines that earlier leaders have kept.
    has_recalled: bool,
}

#[derive(Debug)]
struct HaltedMachine {
    phase: InstancePhase,
    /// Since when it is in this phase.
    since: Tick,
    name: Option<String>,
    /// It was seen stopped or suspended, not only in an unknown state.
    has_stopped: bool,
}

impl HaltedMachines {
    pub fn contains(&self, id: &str) -> bool {
        self.machines.contains_key(id)
    }

    /// Whether the machine was halted in the last report, and is not in this phase.
    pub fn resumes(&self, id: &str, phase: InstancePhase) -> bool {
        !is_halted(phase) && self.machines.get(id).is_some_and(|it| is_halted(it.phase))
    }

    /// `is_first`: it is the first report of the term, so the past of its machines is unknown.
    pub fn on_report(&mut self, tick: Tick, report: &GroupReport, is_first: bool) {
        let before = std::mem::take(&mut self.machines);
        for instance in &report.instances {
            let id = &instance.id;
            let phase = instance.phase;
            if is_first || self.used.contains_key(id) {
                self.used.insert(id.clone(), tick);
            }
            let has_stopped = matches!(phase, InstancePhase::Stopped | InstancePhase::Suspended)
                || before.get(id).is_some_and(|it| it.has_stopped);
            let awaits_worker = has_stopped && is_started(phase) && self.used.contains_key(id);
            if is_halted(phase) || awaits_worker {
                let since = before.get(id).filter(|it| it.phase == phase).map_or(tick, |it| it.since);
                let name = report.names.get(id).cloned();
                self.machines.insert(id.clone(), HaltedMachine { phase, since, name, has_stopped });
            }
        }
        self.used.retain(|_, at| tick.since(*at) < USED_FOR_MS);
    }

    /// The next value of [`PoolScale::stopped`]. A machine stays in it while a listing may have missed it.
    fn stopped(&self, stored: &[String], group: &GroupSeen) -> Vec<String> {
        let listed = self.machines.iter().filter(|(_, it)| it.has_stopped).map(|(id, _)| id);
        let missed = stored.iter().filter(|id| group.instances.iter().all(|it| it.id != **id));
        let ids: BTreeSet<&String> = listed.chain(missed).filter(|id| self.used.contains_key(*id)).collect();
        ids.into_iter().cloned().collect()
    }
}

impl Scaling {
    /// Takes the machines that the log has as stopped as halted, even if they run now.
    pub(super) fn recall_stopped(&mut self, view: &View, tick: Tick) {
        for (pool, group) in &mut self.groups {
            let Some(halted) = self.halted.get_mut(pool) else { continue };
            let Some(scale) = view.scales.get(pool) else { continue };
            if !halted.has_recalled {
                halted.has_recalled = true;
                halted.used.extend(scale.stopped.iter().map(|id| (id.clone(), tick)));
            }
            let staying = group.instances.iter_mut().filter(|it| !it.going && !it.held);
            for instance in staying.filter(|it| scale.stopped.binary_search(&it.id).is_ok()) {
                let phase = if instance.booting { InstancePhase::Booting } else { InstancePhase::InService };
                let started = HaltedMachine { phase, since: tick, name: None, has_stopped: true };
                halted.machines.entry(instance.id.clone()).or_insert(started).has_stopped = true;
                instance.halt = Some(Halt::Kept);
            }
        }
    }

    /// Adds changes of the stopped machines to the decision, which brings them into the log.
    pub(super) fn store_stopped(&self, view: &View, decision: &mut Decision) {
        for pool in &mut decision.pools {
            let Some(halted) = self.halted.get(&pool.pool) else { continue };
            let Some(group) = self.groups.get(&pool.pool) else { continue };
            let Some(scale) = pool.scale.as_ref().or_else(|| view.scales.get(&pool.pool)) else { continue };
            let stopped = halted.stopped(&scale.stopped, group);
            if stopped != scale.stopped {
                pool.scale = Some(PoolScale { stopped, ..scale.clone() });
            }
        }
    }

    /// Remembers the machine of a worker. It may belong to another pool than the worker, and may not be
    /// listed yet.
    pub(super) fn note_used(&mut self, view: &View, worker: WorkerId) {
        let Some(of) = view.workers.get(&worker) else { return };
        let Some(id) = of.worker.spec.labels.get(INSTANCE_LABEL) else { return };
        for halted in self.halted.values_mut() {
            halted.used.insert(id.clone(), view.tick);
        }
    }

    /// Decides what happens to each halted machine. The workers must be matched before.
    pub(super) fn judge_halted(&mut self, view: &View, tick: Tick) {
        for (pool, group) in &mut self.groups {
            let Some(halted) = self.halted.get_mut(pool) else { continue };
            for instance in &group.instances {
                // A worker that matches no machine may be on any.
                let is_used = instance.worker.is_some() || instance.lost.is_some() || group.unlisted > 0;
                if is_used && !halted.used.contains_key(&instance.id) {
                    halted.used.insert(instance.id.clone(), tick);
                }
            }
            let Some(spec) = view.fleet.pools.get(pool).filter(|_| !halted.machines.is_empty()) else {
                continue;
            };
            let savings = self.configured.as_ref().and_then(|fleet| fleet.savings.get(pool));
            let deletes_used = savings.is_some_and(|savings| savings.delete_stopped);
            let leased = unreachable_instances(view, pool);
            for instance in &mut group.instances {
                let Some(machine) = halted.machines.get(&instance.id) else { continue };
                // The worker from before the stop may not be lost yet.
                let worker = instance.worker.and_then(|id| view.workers.get(&id));
                let has_joined = worker.is_some_and(|it| it.connected && !it.silent);
                if is_started(machine.phase) && (has_joined || deletes_used) {
                    halted.machines.remove(&instance.id);
                    instance.halt = None;
                    continue;
                }
                let is_used = halted.used.contains_key(&instance.id);
                let may_run = instance.worker.is_some() || leased.contains(instance.id.as_str());
                let for_ms = tick.since(machine.since);
                instance.halt = match machine.phase {
                    // Its worker shows that it runs.
                    InstancePhase::Unknown if instance.worker.is_some() => None,
                    _ if may_run || (is_used && !deletes_used) => Some(Halt::Kept),
                    // It is one failure, and must not delay the next order if its deletion fails.
                    InstancePhase::Stopped if !is_used && for_ms < RETRY_FIRST_MS => Some(Halt::FailedBoot),
                    InstancePhase::Stopped => Some(Halt::Deleted),
                    // It gets as long to return as a silent machine.
                    InstancePhase::Suspended if for_ms > spec.timing.boot_limit_ms => Some(Halt::Deleted),
                    _ => Some(Halt::Kept),
                };
            }
        }
    }

    /// Names the stopped and suspended machines of a pool. Its driver names those in unknown states.
    pub(super) fn halted_warnings(&self, pool: &str) -> Vec<String> {
        let savings = self.configured.as_ref().and_then(|fleet| fleet.savings.get(pool));
        let deletes_used = savings.is_some_and(|savings| savings.delete_stopped);
        let warning = |instance: &InstanceSeen| {
            let id = &instance.id;
            let halted = self.halted.get(pool)?;
            let machine = halted.machines.get(id).filter(|it| it.phase != InstancePhase::Unknown)?;
            let name = machine.name.as_ref().map_or_else(String::new, |name| format!(" ({name})"));
            if is_started(machine.phase) {
                return Some(format!(
                    "machine {id}{name} was started again, but no worker with this instance ID has joined; \
                     it counts for `max` and may be billed; start its worker, or delete it"
                ));
            }
            let state = if machine.phase == InstancePhase::Stopped {
                "is stopped"
            } else {
                "is suspended, stops or has failed"
            };
            let next = if !halted.used.contains_key(id) {
                "no worker has joined from it, so it will be deleted"
            } else if deletes_used {
                "it will be deleted after its leases have ended"
            } else {
                "it counts for `max` and may be billed; start it, delete it, or set `delete_stopped = true`"
            };
            Some(format!("machine {id}{name} {state}; {next}"))
        };
        let instances = self.groups.get(pool).into_iter().flat_map(|group| &group.instances);
        instances.filter_map(warning).take(WARNED_MAX).collect()
    }
}
