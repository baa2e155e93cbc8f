//! Why a replica is not placed, in one sentence and from the leader's view. `explain` gives the full answer
//! from the state, but only while the job waits. Also whether other revisions have its room.

use crate::unit::domains::{largest_domain, names_domains};
use crate::view::{View, WorkerView};
use crate::workers::facts::Facts;
use crate::workers::feasible::{can_take, could_ever_fit};
use crate::workers::ranking::Ask;
use muster_model::ids::{JobId, TaskNo};
use muster_model::stored::constraints::always_holds;
use std::collections::BTreeMap;

impl View {
    /// Why the first task of a job has no attempt.
    #[must_use]
    pub fn why_unplaced(&self, id: JobId) -> String {
        let found = self.job(id).and_then(|job| Some((job, job.spec.common(job.spec.task(TaskNo(0))?))));
        let Some((job, common)) = found else { return "its job has ended".to_owned() };
        if job.held {
            return "its job is held".to_owned();
        }
        let ask = Ask::of(common);
        let mut facts = Facts::default();
        let mut workers: Vec<&WorkerView> = self.workers.values().filter(|it| Self::is_usable(it)).collect();
        if workers.is_empty() {
            return "no worker takes work".to_owned();
        }
        if ask.is_gang && workers.iter().all(|it| !it.worker.spec.takes_gangs()) {
            return "all workers have too few good network ports".to_owned();
        }
        workers.retain(|it| facts.hold_of_kind(&ask, &it.worker.spec));
        if workers.is_empty() {
            let stated: Vec<&str> =
                ask.constraints.iter().map(String::as_str).filter(|text| !always_holds(text)).collect();
            return format!("no worker that takes work satisfies {}", stated.join(" && "));
        }
        if let Err(shortfall) = could_ever_fit(&ask.resources, workers.iter().map(|it| &it.worker.spec)) {
            return format!("it {}", shortfall.message);
        }
        let with_room = workers.iter().filter(|it| can_take(&ask.resources, &it.worker.spec, &it.used));
        let free = with_room.clone().count();
        let needed = common.gang.as_ref().map_or(1, |gang| gang.min as usize);
        let room = format!("{free} of {} suitable workers have room for it", workers.len());
        if free < needed {
            return format!("{room}, and it needs {needed}");
        }
        if largest_domain(&self.fabric, common.gang.as_deref(), with_room.map(|it| &it.worker.spec))
            < needed as u64
        {
            if !common.gang.as_deref().is_some_and(names_domains) {
                return format!("{room}, but too few of them are in one of the fabric's separate trees");
            }
            return format!("{room}, but too few of them share the domains that `topology` demands");
        }
        format!("{room}, but a quota, a reservation, a circuit breaker or a port in use excludes them")
    }
}

impl View {
    /// Whether a replica cannot be placed now, and could be without the other revisions of its service.
    #[must_use]
    pub fn is_crowded_out(&self, id: JobId) -> bool {
        let Some(spec) = self.job(id).filter(|job| !job.held).map(|job| &job.spec) else { return false };
        let (Some(of), Some(common)) = (spec.replica.as_deref(), spec.commons.first()) else { return false };
        // 1. What other revisions hold, and where the port is taken: `true` if by one of them.
        let (mut freed, mut ports, mut shares_queue) = (BTreeMap::new(), BTreeMap::new(), false);
        for live in self.replicas.live.iter().filter_map(|token| self.live.get(token)) {
            let Some(job) = self.job(live.attempt.at.job) else { continue };
            let Some((other, task)) = job.spec.replica.as_deref().zip(job.spec.commons.first()) else {
                continue;
            };
            let is_rival = other.service == of.service && other.revision != of.revision;
            shares_queue |= is_rival && job.spec.queue == spec.queue;
            for seat in &live.attempt.seats {
                if of.listening.port.is_some() && other.listening.port == of.listening.port {
                    ports.insert(seat.worker, is_rival);
                }
                if let Some(worker) = self.workers.get(&seat.worker).filter(|_| is_rival) {
                    let used = freed.entry(seat.worker).or_insert_with(|| worker.used.clone());
                    used.give_back_seat(&live.attempt, &task.resources, seat);
                }
            }
        }
        // 2. The workers with room, with and without them.
        let ask = Ask::of(common);
        let mut facts = Facts::default();
        let mut with = Vec::new();
        let mut without = Vec::new();
        for (worker, it) in self.workers.iter().filter(|(_, it)| Self::is_usable(it)) {
            let (machine, port) = (&it.worker.spec, ports.get(worker));
            if port != Some(&false) && facts.hold_of_kind(&ask, machine) {
                if port.is_none() && can_take(&ask.resources, machine, &it.used) {
                    with.push(machine);
                }
                if can_take(&ask.resources, machine, freed.get(worker).unwrap_or(&it.used)) {
                    without.push(machine);
                }
            }
        }
        // 3. With free workers, they can only be in the way by a limit of the queue.
        let is_limited = self.specs.namespaces.of(&spec.queue).is_some_and(|(_, it)| !it.limits.is_empty())
            || self
                .specs
                .above(&spec.queue)
                .any(|(_, it)| !it.quota.is_empty() || !it.user_limits.is_empty());
        let needed = u64::from(common.ranks());
        let gang = common.gang.as_deref();
        largest_domain(&self.fabric, gang, without.into_iter()) >= needed
            && (largest_domain(&self.fabric, gang, with.into_iter()) < needed || (shares_queue && is_limited))
            && self.specs.too_large(spec, |_| true).is_none()
    }
}
