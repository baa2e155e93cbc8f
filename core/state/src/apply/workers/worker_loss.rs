//! The loss of a worker: its pool and circuit breaker count the loss, and each of its attempts ends
//! as `lost` when its own lease is over, or when its end is proven.
//!
//! Until then an attempt keeps its index, so that it is not granted again, and its resources. If
//! the same incarnation returns earlier, the attempt continues.

use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::fault_record::Source;
use muster_model::workers::lease::LEASE_MS;
use muster_model::workers::worker::{Incarnation, WorkerState};

impl Apply<'_> {
    pub(crate) fn lose_worker(&mut self, id: WorkerId, incarnation: &Incarnation) -> Answer {
        let worker = self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        let was_lost = worker.state == WorkerState::Lost;
        // A worker with a preemption notice is already counted, and the loss of a drained worker
        // affects no task.
        let counts = !worker.is_reclaimed() && worker.state != WorkerState::Drained;
        let pool = worker.spec.pool.clone();
        worker.state = WorkerState::Lost;
        worker.changed = self.stamp;
        self.count_worker_as_it_is(id);
        if !was_lost {
            self.note_silence(id);
        }
        self.events.push(Event::WorkerChanged { worker: id });
        // The leader's lease for the worker is as long as the shortest lease of an attempt.
        for token in self.state.tokens_of(id) {
            if self.state.live.get(&token).is_some_and(|attempt| attempt.lease_ms <= LEASE_MS) {
                self.lose(token, id);
            }
        }
        if !was_lost {
            self.blame_loss(id);
            if counts {
                self.add_incident(id, Source::Loss);
                self.count_loss(&pool);
                self.count_reclaim(id);
            }
            self.went(&pool);
        }
        Ok(Reply::Done)
    }

    /// Ends attempts on a lost worker after their leases. A worker that has returned keeps them,
    /// because they may be renewed by now.
    pub(crate) fn end_leases(&mut self, id: WorkerId, incarnation: &Incarnation, tokens: &[Token]) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        let mut indices = 0;
        if worker.state == WorkerState::Lost {
            for token in tokens {
                indices += u64::from(self.lose(*token, id));
            }
        }
        Ok(Reply::Changed { indices })
    }

    /// The leader renews no leases of the incarnations that this one has replaced.
    pub(crate) fn stop_renewals(&mut self, id: WorkerId, incarnation: &Incarnation) -> Answer {
        let (worker, now) = (self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?, self.stamp);
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        worker.earlier.stop_renewals(incarnation, now);
        Ok(Reply::Done)
    }

    /// The worker's machine has rebooted, which has ended everything that ran on the boots of the
    /// `ended` incarnations. `incarnation` is the one that registers.
    ///
    /// The incarnation to which an attempt was granted decides, and not the registered one, because a
    /// delayed registration may have replaced that. It is unknown only for attempts that 0.1.0 has
    /// stored, whose leases last 10 s.
    pub(crate) fn end_boots(&mut self, name: &str, incarnation: &Incarnation, ended: &[Incarnation]) {
        let Some(id) = self.state.names.get(name).copied() else { return };
        let Some(worker) = self.state.workers.get(&id) else { return };
        // The registering boot still runs what it started before its journal was damaged, or before the
        // data directory was on another machine for a while.
        let boots: Vec<&str> =
            ended.iter().map(Incarnation::boot).filter(|boot| *boot != incarnation.boot()).collect();
        let has_ended = |token: &Token| worker.granted_to(*token).is_some_and(|i| boots.contains(&i.boot()));
        let tokens: Vec<Token> = self.state.tokens_of(id).into_iter().filter(has_ended).collect();
        for token in tokens {
            self.lose(token, id);
        }
    }

    /// Removes a lost worker whose machine is off. All its attempts have ended with the machine.
    /// The reply is the number of gangs that are still stopping on other workers, which delay the
    /// removal.
    ///
    /// A worker that has registered again stays. Its attempts from before, which it cannot report on,
    /// end, and the reply is their number.
    pub(crate) fn forget_lost(&mut self, id: WorkerId, user: &str) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        let (is_lost, state) = (worker.state == WorkerState::Lost, worker.state.as_str().to_owned());
        let live = self.state.tokens_of(id).len();
        let unreachable: Vec<Token> = self.state.unreachable_on(id).map(|attempt| attempt.token).collect();
        if !is_lost && unreachable.is_empty() {
            return Err(Rejection::WorkerInUse { worker: id, state, live });
        }
        let ended = unreachable.len() as u64;
        for token in unreachable {
            self.lose_as(token, id, Cause::ConfirmedLost(user.to_owned()));
        }
        if !is_lost {
            return Ok(Reply::Changed { indices: ended });
        }
        // Other ranks of a gang may still run elsewhere. It keeps its seat here until they have
        // ended.
        match self.state.tokens_of(id).len() as u64 {
            0 => self.remove_worker(id, None, user),
            indices => Ok(Reply::Changed { indices }),
        }
    }

    /// Ends the rank of an attempt on a lost worker, if it has not ended. A cancel that was
    /// acknowledged before stays final (I10).
    pub(crate) fn lose(&mut self, token: Token, worker: WorkerId) -> bool {
        self.lose_as(token, worker, Cause::Lost)
    }

    fn lose_as(&mut self, token: Token, worker: WorkerId, cause: Cause) -> bool {
        let Some(attempt) = self.state.live.get(&token).filter(|a| a.lives_on(worker)) else { return false };
        let Some((rank, _)) = attempt.seat_on(worker) else { return false };
        let cancelled = attempt.stop == Some(StopReason::Cancel);
        self.rank_ends(token, rank, if cancelled { Cause::Cancelled } else { cause }, &[], None);
        true
    }
}
