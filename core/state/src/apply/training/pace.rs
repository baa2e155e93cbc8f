//! Records what the effective time of an attempt rests on: its steps, and since when a worker is silent.

use crate::apply::Apply;
use muster_model::event::Event;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::training::pace::Pace;
use muster_model::workers::lease::LEADER_LEASE_MS;

impl Apply<'_> {
    /// Of the ranks of a gang, the one with the newest step counts.
    pub(crate) fn note_pace(&mut self, token: Token, pace: Pace) {
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        // A rank may have started long before its gang.
        let until = attempt.verdicts.ran_until(self.stamp.tick);
        let gang_ms = attempt.started.filter(|_| attempt.seats.len() > 1).map(|it| until.since(it.tick));
        let pace = pace.shifted(gang_ms.map_or(0, |ms| pace.ran_ms.saturating_sub(ms)));
        let known = attempt.verdicts.pace.as_deref();
        if known.is_none_or(|known| !known.is_final || known.last_ms < pace.last_ms) {
            attempt.verdicts.pace = Some(Box::new(pace));
            self.book_start_of_move(token);
        }
    }

    /// The worker has just been found lost, one lease after its last heartbeat.
    pub(crate) fn note_silence(&mut self, id: WorkerId) {
        let now = self.stamp;
        for token in self.state.tokens_of(id) {
            let Some(attempt) = self.state.live.get_mut(&token).filter(|it| it.lives_on(id)) else {
                continue;
            };
            let earliest = attempt.started.unwrap_or(attempt.placed).tick;
            let heard = earliest.plus(now.tick.since(earliest).saturating_sub(LEADER_LEASE_MS));
            attempt.verdicts.silent_since.get_or_insert(super::stall::stamp_of(heard, now));
        }
    }

    /// Attempts whose workers have returned in time have worked on.
    pub(crate) fn end_silences(&mut self) {
        let mut tokens = Vec::new();
        for event in &self.events {
            if let Event::WorkerChanged { worker } = event {
                tokens.extend(self.state.tokens_of(*worker).into_iter().map(|token| (token, *worker)));
            }
        }
        for (token, worker) in tokens {
            let is_back = |attempt: &Attempt| {
                attempt.verdicts.silent_since.is_some()
                    && !attempt.failed.as_ref().is_some_and(Cause::is_lost)
                    && !self.state.is_unreachable(attempt)
            };
            if self.state.live.get(&token).is_some_and(is_back)
                && let Some(attempt) = self.state.live.get_mut(&token)
                && let Some(since) = attempt.verdicts.silent_since.take()
            {
                let rank = attempt.seat_on(worker).map_or(0, |(rank, _)| rank);
                self.excuse_silence(token, rank, since);
            }
        }
        if !self.marked_groups.is_empty() {
            self.follow_jobs();
        }
    }
}
