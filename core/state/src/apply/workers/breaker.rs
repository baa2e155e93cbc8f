//! Circuit breakers: which worker or command a failure counts against, which placement is a probe,
//! and what its end means.

use crate::apply::Apply;
use crate::workers::command_key::command_key;
use muster_model::command::Placement;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::Seat;
use muster_model::workers::breaker::{Breaker, BreakerKey, Failure, Gate};
use muster_model::workers::fault_record::Source;

pub(crate) fn workers_of(seats: &[Seat]) -> Vec<WorkerId> {
    seats.iter().map(|seat| seat.worker).collect()
}

impl Apply<'_> {
    /// Whether the attempt is a replica of a service.
    pub(crate) fn is_of_replica(&self, attempt: &Attempt) -> bool {
        self.state.jobs.get(&attempt.at.job).is_some_and(|job| job.spec.replica.is_some())
    }

    /// Whether no breaker blocks this placement.
    pub(crate) fn breakers_let_pass(&self, placement: &Placement) -> bool {
        // There are usually no breakers, and a digest costs more than all other checks here.
        if self.state.breakers.is_empty() {
            return true;
        }
        let keys = self.breaker_keys(placement.at, workers_of(&placement.seats));
        keys.iter()
            .all(|key| self.state.breakers.get(key).is_none_or(|b| b.gate(self.stamp.tick).lets_pass()))
    }

    /// Marks the placement as the probe of each half-open breaker that it passes.
    pub(crate) fn mark_probes(&mut self, placement: &Placement, token: Token) {
        if self.state.breakers.is_empty() {
            return;
        }
        for key in self.breaker_keys(placement.at, workers_of(&placement.seats)) {
            let gate = self.state.breakers.get(&key).map(|breaker| breaker.gate(self.stamp.tick));
            if gate == Some(Gate::HalfOpen)
                && let Some(breaker) = self.state.breakers.get_mut(&key)
            {
                breaker.probe = Some(token);
            }
        }
    }

    fn breaker_keys(&self, at: IndexRef, workers: Vec<WorkerId>) -> Vec<BreakerKey> {
        let command = self.state.jobs.get(&at.job).map(|job| command_key(&job.spec, at.task));
        workers.into_iter().map(BreakerKey::Worker).chain(command).collect()
    }

    /// Counts the loss of a worker.
    pub(crate) fn blame_loss(&mut self, worker: WorkerId) {
        let (key, failure) = (BreakerKey::Worker(worker), Failure::Lost { tick: self.stamp.tick });
        self.count_failure(key, Token(0), failure, self.may_open(key));
    }

    pub(crate) fn count_failure(&mut self, key: BreakerKey, token: Token, failure: Failure, may_open: bool) {
        let stamp = self.stamp;
        let breaker = self.state.breakers.entry(key).or_default();
        let was_closed = breaker.open_until.is_none();
        match breaker.probe == Some(token) {
            true if may_open => breaker.probe_failed(key, stamp),
            true => *breaker = Breaker::default(),
            false => {
                breaker.failed(key, failure, stamp, may_open);
            }
        }
        if let BreakerKey::Worker(worker) = key {
            if was_closed && breaker.open_until.is_some() {
                self.add_incident(worker, Source::Pause);
            }
            self.events.push(Event::WorkerChanged { worker });
        }
    }

    /// Whether the breaker may open. A worker's breaker only opens while another worker accepts
    /// tasks: blocking the last worker would stop all jobs without any new information.
    pub(crate) fn may_open(&self, key: BreakerKey) -> bool {
        let BreakerKey::Worker(worker) = key else { return true };
        self.state.workers.values().any(|other| {
            let breaker = self.state.breakers.get(&BreakerKey::Worker(other.id));
            other.id != worker
                && other.takes_work()
                && breaker.is_none_or(|b| b.gate(self.stamp.tick) == Gate::Closed)
        })
    }

    /// Ends a probe without a result, so that the next placement is a new probe. With `proved` the
    /// breaker closes.
    pub(crate) fn end_probe(&mut self, attempt: &Attempt, proved: bool) {
        if self.state.breakers.is_empty() {
            return;
        }
        for key in self.breaker_keys(attempt.at, workers_of(&attempt.seats)) {
            if self.state.breakers.get(&key).is_none_or(|breaker| breaker.probe != Some(attempt.token)) {
                continue;
            }
            if proved {
                self.state.breakers.remove(&key);
            } else if let Some(breaker) = self.state.breakers.get_mut(&key) {
                breaker.probe = None;
            }
        }
    }

    /// Removes breakers whose failures are all too old to count.
    pub(crate) fn forget_breakers(&mut self) {
        let now = self.stamp.tick;
        let stale: Vec<BreakerKey> =
            self.state.breakers.iter().filter(|(_, b)| b.is_stale(now)).map(|(key, _)| *key).collect();
        for key in stale {
            self.state.breakers.remove(&key);
        }
    }
}
