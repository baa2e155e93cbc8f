//! Registration, return and drain of workers. Their loss is in `worker_loss.rs`.

use super::inventory::{keep_numbers, vanished};
use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::{Token, WorkerId};
use muster_model::reply::{Rejection, Reply};
use muster_model::row_key::Key;
use muster_model::workers::breaker::BreakerKey;
use muster_model::workers::earlier_incarnations::{EarlierIncarnations, Replaced};
use muster_model::workers::worker::{Drain, Incarnation, Worker, WorkerSpec, WorkerState};

impl Apply<'_> {
    /// Registers a worker. A worker keeps its ID by its name. `ended`: incarnations that ended with
    /// earlier boots of the machine.
    ///
    /// A new incarnation does not know the old one's attempts, and never gets an instruction to
    /// start them. But its registration alone does not end these attempts. A registration can be
    /// committed long after it was sent, because a paused member held it or a new leader inherited
    /// it. Then the incarnation in it no longer exists, and the one before it still runs, with its
    /// processes. Granting their indices again here would start a second process while the first
    /// has a valid lease (I3). Attempts that the current incarnation does not hold end as `lost`
    /// when the leader's lease timer expires, as after any silence. A reboot rarely takes less time
    /// than that.
    ///
    /// A reboot is a proof: whatever the `ended` incarnations ran has ended, and their registrations
    /// were delayed if they arrive later. So both have an effect in any order.
    pub(crate) fn register(
        &mut self,
        spec: &WorkerSpec,
        incarnation: &Incarnation,
        ended: &[Incarnation],
    ) -> Answer {
        self.check_not_removed(&spec.name, incarnation)?;
        self.check_not_ended(&spec.name, incarnation)?;
        self.end_boots(&spec.name, incarnation, ended);
        let id = match self.state.names.get(&spec.name) {
            Some(id) => *id,
            None => {
                let meta = self.state.meta.edit();
                meta.last_worker += 1;
                WorkerId(meta.last_worker)
            }
        };
        let old = self.state.workers.get(&id).cloned();
        let same = old.as_ref().is_some_and(|w| w.incarnation == *incarnation);
        let former = old.as_ref().filter(|_| same).map_or(self.state.last_token(), |w| w.former);
        let drain = old.as_ref().and_then(|w| w.drain.clone());
        // Another incarnation is another instance, or the same one after a reboot. The old notice
        // no longer applies.
        let notice = old.as_ref().filter(|_| same).and_then(|w| w.notice.clone());
        let empty = self.state.tokens_of(id).is_empty();
        let earlier = self.earlier_incarnations(old.as_ref(), incarnation, ended);
        let mut worker = Worker {
            id,
            spec: spec.clone(),
            incarnation: incarnation.clone(),
            former,
            events_seen: old.as_ref().filter(|_| same).map_or(0, |w| w.events_seen),
            state: WorkerState::Ready,
            drain,
            notice,
            joined: old.as_ref().map_or(self.stamp, |w| w.joined),
            changed: self.stamp,
            earlier,
            // The worker reports it again with its next heartbeat.
            disk_full: old.as_ref().filter(|_| same).is_some_and(|w| w.disk_full),
            shim_hangs: old.as_ref().filter(|_| same).is_some_and(|w| w.shim_hangs),
            faults: old.as_ref().map(|w| w.faults.clone()).unwrap_or_default(),
            burn_in: old.as_ref().and_then(|w| w.burn_in.clone()),
            gpu_tallies: Vec::new(),
            repairs: old.as_ref().and_then(|w| w.repairs.clone()).or(spec.repair.map(|_| Box::default())),
            kept: old.as_ref().map(|w| w.kept.clone()).unwrap_or_default(),
            // Only the leader changes it, because it remembers what it has proposed.
            foreign_memory: old.as_ref().map(|w| w.foreign_memory.clone()).unwrap_or_default(),
            tenancy: self.tenancy_of(old.as_ref(), spec, incarnation),
        };
        worker.state = worker.standing(empty);
        if worker.state == WorkerState::Drained && self.state.awaits_upload(worker.id) {
            worker.state = WorkerState::Draining;
        }
        let is_equal = |w: &Worker| w.spec == *spec && w.state == worker.state && w.earlier == worker.earlier;
        let unchanged = old.as_ref().is_some_and(|w| same && is_equal(w));
        if !unchanged {
            if same {
                self.keep_amounts(id, former, &mut worker.spec);
            }
            let before = old.as_ref().map_or(&[][..], |old| &old.spec.devices);
            let gone = vanished(before, &worker.spec.devices);
            if !empty {
                keep_numbers(before, &mut worker.spec.devices);
            }
            self.tally_gpus(old.as_ref(), &mut worker);
            self.count_worker(old.as_ref(), &worker);
            self.state.names.insert(spec.name.clone(), id);
            self.state.put_worker(id, worker);
            self.count_worker_as_it_is(id);
            self.note_lost_ports(old.as_ref(), spec);
            if self.restore_failed_machine(id, old.as_ref()).is_none()
                && let Some(old) = &old
            {
                self.follow_repaired_worker(old, spec);
            }
            self.test_new_worker(id, old.as_ref());
            self.note_offer(spec, old.is_none());
            self.touch_services_on(id);
            self.events.push(Event::WorkerChanged { worker: id });
            // The same boot of the same machine listed the device before, and the driver does not
            // report why it is missing.
            gone.iter().filter(|_| same).for_each(|uuid| self.device_vanished(id, uuid));
        }
        self.show_again(Key::Worker(id));
        Ok(Reply::Registered { worker: id })
    }

    /// Rejects the delayed registration of an earlier boot, which would replace that of the current
    /// one.
    fn check_not_ended(&self, name: &str, incarnation: &Incarnation) -> Result<(), Rejection> {
        let worker = self.state.names.get(name).and_then(|id| self.state.workers.get(id));
        if worker.is_some_and(|worker| worker.earlier.ended.contains(incarnation)) {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        Ok(())
    }

    /// What is known of the incarnations before this one when it registers.
    fn earlier_incarnations(
        &self,
        old: Option<&Worker>,
        incarnation: &Incarnation,
        ended: &[Incarnation],
    ) -> EarlierIncarnations {
        let mut earlier = old.map_or_else(EarlierIncarnations::default, |old| old.earlier.clone());
        earlier.end(ended.iter().filter(|ended| *ended != incarnation));
        if let Some(old) = old.filter(|old| old.incarnation != *incarnation) {
            let replaced = Replaced {
                incarnation: old.incarnation.clone(),
                after: old.former,
                last: self.state.last_token(),
                at: self.stamp,
                // No leader renews a lease on a lost worker.
                renewed_until: (old.state == WorkerState::Lost).then_some(old.changed),
            };
            earlier.replace(replaced, &self.state.tokens_of(old.id));
        }
        earlier.resume_renewals(incarnation);
        earlier
    }

    /// Counts a worker for its pool. If a new incarnation registers before the lease of the old one
    /// has expired, the old one counts as lost.
    fn count_worker(&mut self, old: Option<&Worker>, new: &Worker) {
        let (pool, heard) = (&new.spec.pool, old.filter(|w| w.state != WorkerState::Lost));
        let Some(old) = heard else { return self.came(pool) };
        if old.incarnation != new.incarnation && !old.is_reclaimed() && old.state != WorkerState::Drained {
            self.count_loss(&old.spec.pool);
        }
        if old.spec.pool != *pool {
            self.went(&old.spec.pool);
            self.came(pool);
        }
    }

    /// Keeps the capacity of an incarnation at least as high as the use by its own attempts, so
    /// that it never grants more than it has. Attempts of older incarnations only take capacity
    /// until they end.
    fn keep_amounts(&self, id: WorkerId, former: Token, spec: &mut WorkerSpec) {
        let used = self.state.used_after(id, former);
        spec.cpu_milli = spec.cpu_milli.max(used.cpu_milli);
        spec.memory = spec.memory.max(used.memory);
        spec.disk = spec.disk.max(used.disk);
    }

    pub(crate) fn drain(&mut self, id: WorkerId, deadline_ms: Option<u64>, reason: &str) -> Answer {
        let empty = self.state.tokens_of(id).is_empty() && !self.state.awaits_upload(id);
        let worker = self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?;
        // A check that passes does not end the drain of an operator.
        worker.faults.response = None;
        worker.burn_in.iter_mut().for_each(|test| test.owns_drain = false);
        worker.drain = Some(Drain {
            deadline: deadline_ms.map(|ms| self.stamp.tick.plus(ms)),
            reason: reason.to_owned(),
            // Another drain of a worker that is being removed only changes the deadline.
            leaves: worker.drain.as_ref().is_some_and(|drain| drain.leaves),
        });
        if worker.state != WorkerState::Lost {
            worker.state = worker.standing(empty);
        }
        worker.changed = self.stamp;
        self.events.push(Event::WorkerChanged { worker: id });
        Ok(Reply::Done)
    }

    /// Cancels a drain, and closes the circuit breaker. A preemption notice stays: it has to be
    /// withdrawn. The reply is 0 if there was neither a drain nor an open breaker.
    pub(crate) fn undrain(&mut self, id: WorkerId) -> Answer {
        let empty = self.state.tokens_of(id).is_empty() && !self.state.awaits_upload(id);
        let worker = self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?;
        // The instance may be terminated at any moment, and a task placed there now would be lost.
        if worker.state != WorkerState::Draining && worker.drain.as_ref().is_some_and(|drain| drain.leaves) {
            return Err(Rejection::WorkerLeaves { worker: id });
        }
        let was_drained = worker.drain.take().is_some();
        if worker.state != WorkerState::Lost {
            worker.state = worker.standing(empty);
        }
        worker.changed = self.stamp;
        self.events.push(Event::WorkerChanged { worker: id });
        self.undrain_defective(id);
        self.skip_test(id);
        let breaker = self.state.breakers.remove(&BreakerKey::Worker(id));
        let was_paused = breaker.is_some_and(|breaker| breaker.open_until.is_some());
        Ok(Reply::Changed { indices: u64::from(was_drained || was_paused) })
    }
}
