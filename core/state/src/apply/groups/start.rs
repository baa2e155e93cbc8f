//! The start of a group: all its indices with one log entry or none, and the ports of its peers.

use super::blame::keep_replaced_crash;
use crate::apply::Apply;
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::GANG_PORTS;
use muster_model::jobs::retry::mix;
use muster_model::queues::{InUse, QueueTree};
use muster_model::training::group::{Endpoint, PeerMemory};
use muster_model::workers::used_resources::Used;
use std::collections::{BTreeMap, BTreeSet};

impl Apply<'_> {
    /// The placements at the begin of `rest` that start a waiting group. `None` if the first one stands alone.
    pub(crate) fn group_start<'p>(&self, rest: &'p [Placement]) -> Option<&'p [Placement]> {
        let at = rest.first()?.at;
        let job = self.state.job(at.job)?;
        let group = job.spec.group_of(at.task).filter(|group| job.count_in(group, IndexState::Live) == 0)?;
        let is_part = |it: &&Placement| it.at.job == at.job && group.tasks.binary_search(&it.at.task).is_ok();
        Some(&rest[..rest.iter().take_while(is_part).count()])
    }

    /// Whether the index is in no group, or in one that continues without it.
    pub(crate) fn may_start_alone(&self, at: IndexRef) -> bool {
        let Some(job) = self.state.job(at.job) else { return false };
        job.spec.group_of(at.task).is_none_or(|group| self.state.group_stop(job, group).is_none())
    }

    /// Whether these placements, each of which is possible alone, are the whole group and are possible
    /// together. If so, they take their quota.
    pub(crate) fn takes_group(&self, tree: &mut Option<QueueTree>, all: &[Placement]) -> bool {
        let Some(job) = all.first().and_then(|first| self.state.job(first.at.job)) else { return false };
        let Some(group) = job.spec.group_of(all[0].at.task) else { return false };
        let waiting = job.count_in(group, IndexState::Pending) + job.count_in(group, IndexState::Held);
        let indices: BTreeSet<IndexRef> = all.iter().map(|placement| placement.at).collect();
        if all.len() != waiting as usize || indices.len() != all.len() {
            return false;
        }
        let mut used: BTreeMap<WorkerId, Used> = BTreeMap::new();
        let mut ports = BTreeSet::new();
        let mut taken = InUse::default();
        for Placement { at, seats, port } in all {
            let resources = &job.common(at.task).resources;
            for seat in seats {
                let used = used.entry(seat.worker).or_insert_with(|| self.state.used(seat.worker));
                if !self.has_room_beside(seat, resources, used) {
                    return false;
                }
                used.take(resources, &self.granted(seat).devices);
            }
            if *port > 0 && !ports.insert((seats[0].worker, *port)) {
                return false;
            }
            taken.add(&InUse::of_seats(resources, seats, |id| self.state.worker(id).map(|it| &it.spec)));
        }
        let Some(tree) = tree else { return true };
        let queue = tree.number(&job.spec.queue);
        let fits = tree.room(queue, &job.user, &taken, 1) > 0;
        if fits {
            tree.take(queue, &job.user, &taken);
        }
        fits
    }

    /// The ports that live attempts have on a worker.
    pub(crate) fn ports_on(&self, worker: WorkerId) -> BTreeSet<u16> {
        let mut ports = BTreeSet::new();
        for attempt in self.state.tokens_of(worker).into_iter().filter_map(|it| self.state.attempt(it)) {
            ports.extend((attempt.first_worker() == worker).then_some(attempt.port));
            let own = self
                .state
                .peer_memory(attempt.at)
                .and_then(|peer| peer.endpoints.get(attempt.seat_on(worker)?.0 as usize));
            ports.extend(own.map(|endpoint| endpoint.port));
        }
        ports
    }

    /// Gives each rank of these new attempts of one group an address and a port. A replacement keeps its ports
    /// if they are free. A whole group gets new ones, because another program may have had one of them.
    pub(crate) fn assign_endpoints(&mut self, tokens: &[Token], is_whole: bool) {
        let Some(first) = tokens.first().and_then(|token| self.state.attempt(*token)) else { return };
        let seed = mix(first.token.0);
        if !self.mark_group(first.at) {
            return;
        }
        let attempts: Vec<_> =
            tokens.iter().filter_map(|token| self.state.attempt(*token).cloned()).collect();
        // Several workers can share a machine, so ports also differ between the workers of a group.
        let of_gangs: BTreeSet<u16> = attempts.iter().map(|attempt| attempt.port).collect();
        let mut fresh = GANG_PORTS.cycle().skip((seed % GANG_PORTS.len() as u64) as usize);
        let mut taken: BTreeMap<WorkerId, BTreeSet<u16>> = BTreeMap::new();
        for attempt in attempts {
            let at = attempt.at;
            let memory = self.job_mut(at.job).remember(at.task, at.index);
            let before = memory.peer.take().filter(|_| !is_whole);
            if let Some(end) = before.as_ref().and_then(|peer| peer.end) {
                keep_replaced_crash(memory, end);
            }
            if matches!(memory.cause, Some(Cause::Evicted(StopReason::Group | StopReason::Preemption(_)))) {
                self.job_mut(at.job).clear_outdated_reason(at.task);
            }
            let mut endpoints = Vec::with_capacity(attempt.seats.len());
            for (rank, seat) in attempt.seats.iter().enumerate() {
                let taken = taken.entry(seat.worker).or_insert_with(|| self.ports_on(seat.worker));
                let own = before.as_ref().and_then(|peer| peer.endpoints.get(rank)).map(|it| it.port);
                let mut ports = own.into_iter().chain(fresh.by_ref().take(GANG_PORTS.len()));
                // Only a worker with 10,000 peers has none left.
                let port = ports.find(|port| !of_gangs.contains(port) && taken.insert(*port)).unwrap_or(0);
                // An index on one worker gets a `MASTER_PORT` too.
                if attempt.port == 0
                    && let Some(live) = self.state.live.get_mut(&attempt.token)
                {
                    let free = ports.find(|port| !of_gangs.contains(port) && taken.insert(*port));
                    live.port = free.unwrap_or(0);
                }
                let spec = self.state.worker(seat.worker).map(|worker| &worker.spec);
                let address =
                    spec.map(|spec| if spec.address.is_empty() { &spec.host } else { &spec.address });
                endpoints.push(Endpoint { address: address.cloned().unwrap_or_default(), port });
            }
            let peer = PeerMemory { endpoints, ..PeerMemory::default() };
            self.job_mut(at.job).remember(at.task, at.index).peer = Some(Box::new(peer));
        }
    }
}
