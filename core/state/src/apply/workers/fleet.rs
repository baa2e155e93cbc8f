//! Configuration of the pools, the progress of their scaling, and workers that are removed by a
//! scale-in.

use crate::apply::{Answer, Apply};
use muster_model::cost::accounting::Class;
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::breaker::BreakerKey;
use muster_model::workers::fleet::{Fleet, PoolLease, PoolScale, REMOVED};
use muster_model::workers::offer::Offer;
use muster_model::workers::worker::{Drain, Incarnation, WorkerSpec, WorkerState};
use std::collections::BTreeMap;

impl Apply<'_> {
    pub(crate) fn set_fleet(&mut self, fleet: &Fleet) -> Answer {
        // The command has no leases and offers.
        // An offer is only valid for the template with which it was compared.
        let old: &Fleet = &self.state.fleet;
        let (leases, mut offers) = (old.leases.clone(), old.offers.clone());
        offers.retain(|pool, _| {
            let (old, new) = (old.pools.get(pool), fleet.pools.get(pool));
            old.zip(new).is_some_and(|(old, new)| new.template.is_some() && old.template == new.template)
        });
        let fleet = Fleet { leases, offers, ..fleet.clone() };
        if *self.state.fleet != fleet {
            *self.state.fleet.edit() = fleet.clone();
            self.count_prices();
            self.test_first_workers();
        }
        let is_gone = |name: &&String| fleet.pools.get(*name).is_none_or(|pool| pool.driver == REMOVED);
        let gone: Vec<String> = self.state.scales.keys().filter(is_gone).cloned().collect();
        for name in gone {
            self.state.scales.remove(&name);
        }
        Ok(Reply::Done)
    }

    /// A worker has registered, `is_new` if for the first time. Compares it with the template of its
    /// pool.
    pub(crate) fn note_offer(&mut self, worker: &WorkerSpec, is_new: bool) {
        let fleet: &Fleet = &self.state.fleet;
        let template = fleet.pools.get(&worker.pool).and_then(|pool| pool.template.as_deref());
        let Some(template) = template else { return };
        let now = self.stamp.tick;
        let known = fleet.offers.get(&worker.pool);
        let mut offer = match known {
            Some(_) => Offer::after(template, known, worker, now),
            None if is_new => {
                // Workers from before the first offer prove that the template is right, too.
                let there = self.state.workers.values().filter(|other| other.spec.pool == worker.pool);
                let first = Offer::after(template, None, worker, now);
                there.fold(first, |offer, other| Offer::after(template, Some(&offer), &other.spec, now))
            }
            None => return,
        };
        offer.count_try(template, self.stamp);
        if known != Some(&offer) {
            self.state.fleet.edit().offers.insert(worker.pool.clone(), offer);
        }
    }

    /// Books the cost of a machine without a worker, at the current price of its pool.
    pub(crate) fn charge_machine(&mut self, pool: &str, class: Class, ms: u64) -> Answer {
        let price = self.state.fleet.pools.get(pool).and_then(|spec| spec.micro_usd_per_hour);
        self.state.ledger.charge(pool, price, (class, ms), self.stamp);
        Ok(Reply::Done)
    }

    /// Sets the leases of future attempts. Live ones keep theirs.
    pub(crate) fn set_pool_leases(&mut self, leases: &BTreeMap<String, PoolLease>) -> Answer {
        if self.state.fleet.leases != *leases {
            self.state.fleet.edit().leases.clone_from(leases);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn scale(&mut self, pool: &str, based_on: u64, scale: &PoolScale) -> Answer {
        let old = self.state.scales.get(pool);
        let is = old.map_or(0, |old| old.generation);
        if is != based_on || !self.state.fleet.pools.contains_key(pool) {
            return Err(Rejection::OldScale { pool: pool.to_owned(), is, based_on });
        }
        self.replace_scale(pool, scale.clone());
        Ok(Reply::Done)
    }

    /// Stores the scaling state with a new generation, so that a decision from before cannot undo the change.
    pub(super) fn replace_scale(&mut self, pool: &str, scale: PoolScale) {
        let old = self.state.scales.get(pool).map_or(0, |old| old.generation);
        // One entry may contain several commands, but a generation must be unique.
        let generation = self.index.max(old + 1);
        self.state.scales.insert(pool.to_owned(), PoolScale { generation, ..scale });
    }

    /// Drains workers for a scale-in. A worker that got attempts since it was chosen is drained
    /// too: at the deadline its attempts are evicted as in any drain, and they can commit
    /// checkpoints before. A worker that is already being drained keeps its own reason and its
    /// instance.
    pub(crate) fn scale_in(
        &mut self,
        workers: &[(WorkerId, Incarnation)],
        deadline_ms: u64,
        reason: &str,
    ) -> Answer {
        let mut chosen = 0;
        for (id, incarnation) in workers {
            let empty = self.state.tokens_of(*id).is_empty() && !self.state.awaits_upload(*id);
            let Some(worker) = self.state.workers.get(id) else { continue };
            let is_automatic = worker.admission().is_some() || worker.is_drained_for_repair();
            let stays = worker.state == WorkerState::Lost || (worker.drain.is_some() && !is_automatic);
            if stays || worker.incarnation != *incarnation {
                continue;
            }
            self.remember_failed_machine(*id);
            let Some(worker) = self.state.workers.get_mut(id) else { continue };
            let deadline = Some(self.stamp.tick.plus(deadline_ms));
            worker.drain = Some(Drain { deadline, reason: reason.to_owned(), leaves: true });
            worker.state = worker.standing(empty);
            worker.changed = self.stamp;
            chosen += 1;
            self.events.push(Event::WorkerChanged { worker: *id });
        }
        Ok(Reply::Changed { indices: chosen })
    }

    /// Removes a worker. A later worker with the same name gets a new ID.
    pub(crate) fn forget(&mut self, id: WorkerId, incarnation: Option<&Incarnation>) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if let Some(other) = incarnation.filter(|incarnation| worker.incarnation != **incarnation) {
            return Err(Rejection::OldIncarnation { got: other.0.clone() });
        }
        let live = self.state.tokens_of(id).len();
        let is_gone = matches!(worker.state, WorkerState::Lost | WorkerState::Drained);
        if !is_gone || live > 0 {
            let state = worker.state.as_str().to_owned();
            return Err(Rejection::WorkerInUse { worker: id, state, live });
        }
        let (name, pool) = (worker.spec.name.clone(), worker.spec.pool.clone());
        let was_there = worker.state != WorkerState::Lost;
        self.remember_failed_machine(id);
        self.state.workers.remove(&id);
        self.state.loads.remove(&id);
        self.count_worker_as_it_is(id);
        if self.state.names.get(&name) == Some(&id) {
            self.state.names.remove(&name);
        }
        if was_there {
            self.went(&pool);
        }
        self.state.breakers.remove(&BreakerKey::Worker(id));
        self.events.push(Event::WorkerChanged { worker: id });
        Ok(Reply::Done)
    }
}
