//! Workers that an index avoids because it has just failed there within seconds. A defective
//! worker is always free, so it would otherwise get each next attempt until none is left.
//!
//! If another index of the same task succeeds on the worker, the program itself is the cause, and
//! the index may run there again.
//!
//! Only the leader remembers these failures. A new leader starts without them, which may cost an
//! attempt. Gangs avoid no workers, because it is unknown which of them caused the failure.

use super::feasible::fit;
use super::plan::{Cycle, LOOKS_MAX};
use super::ranking::Ask;
use super::view::{View, WorkerView};
use crate::model::breaker::FAST_MS;
use crate::model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use crate::model::placement::{DeviceUse, WHOLE};
use crate::model::resources::Resources;
use crate::model::time::Tick;
use crate::model::used_resources::Used;
use std::collections::{BTreeMap, BTreeSet};

/// How long an index avoids the workers after its last failure, ms. Long enough for the circuit
/// breaker to decide, and short enough if all other workers stay busy.
pub(super) const AVOID_MS: u64 = 180_000;
/// Maximum number of indices that avoid workers. Above it, the oldest failure is forgotten. A
/// scheduling cycle may pass all of them, which takes a few milliseconds.
const INDICES_MAX: usize = 4_096;
/// Maximum number of workers that an index avoids.
pub(super) const WORKERS_MAX: usize = 3;

/// The avoided workers of each index.
#[derive(Debug, Clone, Default)]
pub(super) struct Avoided {
    /// The workers, last failure last, and until when they are avoided.
    workers: BTreeMap<IndexRef, (Tick, Vec<WorkerId>)>,
    /// The same indices by time.
    due: BTreeSet<(Tick, IndexRef)>,
    /// Latest start of an attempt that has succeeded since the last plan, by task and worker.
    worked: BTreeMap<(JobId, TaskNo, WorkerId), Tick>,
}

impl Avoided {
    fn add(&mut self, at: IndexRef, worker: WorkerId, now: Tick) {
        let (until, workers) = self.workers.entry(at).or_default();
        self.due.remove(&(*until, at));
        *until = now.plus(AVOID_MS);
        self.due.insert((*until, at));
        workers.retain(|known| *known != worker);
        if workers.len() >= WORKERS_MAX {
            workers.remove(0);
        }
        workers.push(worker);
        if self.due.len() > INDICES_MAX
            && let Some((_, oldest)) = self.due.pop_first()
        {
            self.workers.remove(&oldest);
        }
    }

    /// Forgets old failures. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Tick) -> bool {
        let mut any = false;
        while let Some((until, at)) = self.due.first().copied() {
            if until > now {
                break;
            }
            self.due.pop_first();
            self.workers.remove(&at);
            any = true;
        }
        any
    }

    /// Forgets failures on workers where the same task has succeeded since. An attempt that started
    /// long before the failure shows nothing: the worker may have become defective meanwhile.
    pub(super) fn settle(&mut self) {
        if self.worked.is_empty() {
            return;
        }
        let worked = std::mem::take(&mut self.worked);
        for (at, (until, workers)) in &mut self.workers {
            workers.retain(|worker| {
                let started = worked.get(&(at.job, at.task, *worker));
                started.is_none_or(|started| started.plus(FAST_MS + AVOID_MS) < *until)
            });
        }
    }

    fn of(&self, at: IndexRef) -> &[WorkerId] {
        self.workers.get(&at).map(|(_, workers)| workers.as_slice()).unwrap_or_default()
    }
}

impl View {
    /// The index failed on the worker within seconds. Its next attempts wait for another worker.
    pub(crate) fn avoid(&mut self, at: IndexRef, worker: WorkerId, now: Tick) {
        self.avoided.add(at, worker, now);
    }

    /// An attempt of this index that started at `started` has succeeded on the worker.
    pub(crate) fn trust(&mut self, at: IndexRef, worker: WorkerId, started: Tick) {
        if !self.avoided.workers.is_empty() {
            let latest = self.avoided.worked.entry((at.job, at.task, worker)).or_default();
            *latest = started.max(*latest);
        }
    }

    /// Whether the worker could take the request if it had no attempts.
    fn could_take(&self, resources: &Resources, of: &WorkerView) -> bool {
        let mut used = Used::default();
        for (number, device) in (0_u16..).zip(&of.worker.spec.devices) {
            if self.sick.contains_key(&device.uuid) {
                used.devices.insert(number, DeviceUse { milli: WHOLE, memory: device.memory });
            }
        }
        fit(resources, &of.worker.spec, &used).is_some()
    }
}

impl Cycle {
    /// The workers that the index avoids. None if no other worker in service could run it. `barred`: the
    /// workers on which another replica has its port, in ascending order.
    pub(super) fn avoided<'a>(
        &mut self,
        view: &'a View,
        ask: &Ask,
        at: IndexRef,
        barred: &[WorkerId],
    ) -> &'a [WorkerId] {
        let failed = view.avoided.of(at);
        if failed.is_empty() {
            return failed;
        }
        let has_other = |able: &Vec<WorkerId>| able.iter().any(|id| !failed.contains(id));
        if !barred.is_empty() {
            return if has_other(&self.able(view, ask, barred)) { failed } else { &[] };
        }
        if !self.able.contains_key(ask) {
            let able = self.able(view, ask, &[]);
            self.able.insert(ask.clone(), able);
        }
        if self.able.get(ask).is_some_and(has_other) { failed } else { &[] }
    }

    /// Workers in service that could run the request, even if they are busy. One more than an index
    /// can avoid is enough to find another one, so the search usually ends early.
    fn able(&mut self, view: &View, ask: &Ask, barred: &[WorkerId]) -> Vec<WorkerId> {
        let mut able = Vec::new();
        for (id, of) in &view.workers {
            if able.len() > WORKERS_MAX || self.looks > LOOKS_MAX {
                break;
            }
            self.looks += 1;
            if View::is_usable(of)
                && barred.binary_search(id).is_err()
                && view.could_take(&ask.resources, of)
                && self.facts.hold(ask, *id, &of.worker.spec)
            {
                able.push(*id);
            }
        }
        able
    }
}
