//! What the end of an attempt means for moves, what the next attempt inherits, and what a move has cost. Out of
//! scope: the steps before the stop (`moves`).

use crate::apply::Apply;
use crate::cost::accounting::owner;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause, Outcome};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::placement::{Seat, WHOLE};
use muster_model::time::Tick;
use muster_model::training::lineage::newest_complete;
use muster_model::training::mobility::{measured_start_ms, run_ms_until, saved_until};
use muster_model::training::moves::{Arrival, Move, MoveFacts, MovePurpose, SaveWay, TARGET_KEPT_MS};

fn gpu_ms(seats: &[Seat], ms: u64) -> u64 {
    let milli: u64 = seats.iter().flat_map(|seat| &seat.devices).map(|share| u64::from(share.milli)).sum();
    ms.saturating_mul(milli) / u64::from(WHOLE)
}

fn arrival_of(attempt: &Attempt) -> Option<Arrival> {
    attempt.verdicts.moves.as_ref()?.arrival
}

impl Apply<'_> {
    /// All processes of the attempt have ended. If a move had asked them to save, its target stays kept during
    /// the upload.
    pub(crate) fn keep_move_while_storing(&mut self, token: Token) {
        let current = self.state.attempt(token).and_then(Attempt::move_awaiting_save);
        if let Some(purpose) = current.filter(|it| it.way == SaveWay::Asked).map(Move::purpose) {
            self.stop_attempt(token, purpose.stop_reason());
        }
    }

    /// A rank has ended. Records whether the program saves on a stop, and returns the cause of an end that only
    /// answers a request to save.
    pub(crate) fn judge_end_for_moves(&mut self, token: Token, outcome: &Outcome) -> Option<Cause> {
        let now = self.stamp.tick;
        let mover = self.state.mover(token)?;
        let answered = mover.answered_request(outcome, now);
        let failed_save = answered.and_then(|_| mover.failed_save(outcome));
        if let Some(has_saved) = mover.has_saved_on_stop(outcome) {
            self.change_move_facts(token, |facts| facts.saves_on_stop = has_saved);
        }
        if let Some(cause) = failed_save {
            self.change_move_facts(token, |facts| {
                facts.failed_save.get_or_insert(cause);
            });
        }
        answered.map(|purpose| Cause::Evicted(purpose.stop_reason()))
    }

    /// Leaves the facts of an ended attempt to the next one, with the move for which it has stopped.
    pub(crate) fn leave_move_facts(&mut self, attempt: &Attempt, cause: &Cause) {
        let at = attempt.at;
        let now = self.stamp.tick;
        let old = attempt.verdicts.moves.as_deref().cloned().unwrap_or_default();
        let arrival = MovePurpose::of_cause(cause).map(|purpose| {
            let saved = saved_until(attempt, self.state.checkpoints(at));
            let since = saved.unwrap_or(attempt.started.unwrap_or(attempt.placed).tick);
            let stop_ms = attempt.verdicts.ran_until(now).since(since);
            let from_seats = attempt.seats.len() as u32;
            let worked_ms = Checkpoint::worked(newest_complete(self.state.checkpoints(at)), attempt, now);
            let saved_ms = worked_ms.saturating_sub(stop_ms);
            Arrival {
                purpose,
                stop_ms,
                from_seats,
                saved_ms,
                gpu_ms: gpu_ms(&attempt.seats, stop_ms),
                ..Arrival::default()
            }
        });
        let current = old.current.filter(|_| arrival.is_some());
        let earlier_run_ms = match arrival {
            Some(arrival) => {
                run_ms_until(attempt, Tick(attempt.verdicts.ran_until(now).0.saturating_sub(arrival.stop_ms)))
            }
            None => 0,
        };
        let left = MoveFacts {
            earlier_run_ms,
            current: current.map(|it| Move { until: now.plus(TARGET_KEPT_MS), ..it }),
            arrival,
            last_ended: arrival.map(|_| now).or(old.last_ended),
            missed_saves: old.missed_saves,
            saves_on_stop: old.saves_on_stop,
            has_started_over: attempt.verdicts.loses_work_at_a_stop(),
            ..MoveFacts::default()
        };
        if let Some(arrival) = arrival {
            self.book_move(at, attempt.first_worker(), arrival.gpu_ms);
        }
        if left != MoveFacts::default() {
            self.job_mut(at.job).remember(at.task, at.index).moves = Some(Box::new(left));
        }
    }

    /// Takes what the last attempt of the index has left, for a new one. Its target is kept no longer.
    pub(crate) fn inherit_move_facts(&mut self, at: IndexRef) -> Option<Box<MoveFacts>> {
        // `remember` would create a memory for each index.
        self.state.job(at.job)?.task(at.task).indices.memory(at.index)?.moves.as_ref()?;
        let mut facts = self.job_mut(at.job).remember(at.task, at.index).moves.take()?;
        facts.current = None;
        Some(facts)
    }

    /// All ranks of the attempt run. If it has come with a move, that is complete, and its pause begins.
    pub(crate) fn complete_move(&mut self, token: Token) {
        let now = self.stamp.tick;
        if self.state.attempt(token).and_then(arrival_of).is_some() {
            self.change_move_facts(token, |facts| facts.last_ended = Some(now));
            self.book_start_of_move(token);
        }
    }

    /// Books what is new about the duration of a start after a move. Only the first steps show how long the program
    /// has loaded.
    pub(crate) fn book_start_of_move(&mut self, token: Token) {
        let Some(attempt) = self.state.attempt(token) else { return };
        let held_ms = self.stamp.tick.since(attempt.placed.tick);
        let start_ms = if attempt.started.is_some() { measured_start_ms(attempt) } else { held_ms };
        let Some(arrival) = arrival_of(attempt).filter(|it| it.start_ms < start_ms) else { return };
        let at = attempt.at;
        let worker = attempt.first_worker();
        let more_gpu_ms = gpu_ms(&attempt.seats, start_ms - arrival.start_ms);
        self.book_move(at, worker, more_gpu_ms);
        self.change_move_facts(token, |facts| {
            facts.arrival = Some(Arrival { start_ms, gpu_ms: arrival.gpu_ms + more_gpu_ms, ..arrival });
        });
    }

    /// The attempt has started over. If it has come with a move, that has also cost all saved work.
    pub(super) fn book_repeated_work_of_move(&mut self, token: Token) {
        let Some(attempt) = self.state.attempt(token) else { return };
        let Some(arrival) = arrival_of(attempt).filter(|it| it.repeated_ms == 0) else { return };
        let at = attempt.at;
        let worker = attempt.first_worker();
        let repeated_ms = arrival.saved_ms;
        // A gang has done that work at its old size.
        let more_gpu_ms = gpu_ms(&attempt.seats, repeated_ms).saturating_mul(u64::from(arrival.from_seats))
            / attempt.seats.len().max(1) as u64;
        self.book_move(at, worker, more_gpu_ms);
        self.change_move_facts(token, |facts| {
            facts.arrival = Some(Arrival { repeated_ms, gpu_ms: arrival.gpu_ms + more_gpu_ms, ..arrival });
        });
    }

    fn book_move(&mut self, at: IndexRef, worker: WorkerId, gpu_ms: u64) {
        let Self { state, stamp, .. } = self;
        let owner = owner(&state.jobs, &state.workers, at.job, worker);
        state.ledger.book_move(&owner, gpu_ms, *stamp);
    }
}
