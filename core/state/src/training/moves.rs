//! What the state knows about moves. Out of scope: their steps, which are in `apply`.

use crate::State;
use muster_model::ids::{IndexRef, Token};
use muster_model::training::mobility::Mover;
use muster_model::training::moves::Move;

impl State {
    /// What decides about the move of a live attempt.
    #[must_use]
    pub fn mover(&self, token: Token) -> Option<Mover<'_>> {
        let attempt = self.attempt(token)?;
        let job = self.job(attempt.at.job)?;
        Some(Mover {
            attempt,
            job: &job.spec,
            common: job.common(attempt.at.task),
            is_held: job.held,
            kept: self.checkpoints(attempt.at),
            queues: self.queues.specs(),
        })
    }

    /// The moves of live attempts, each with the index that moves.
    pub fn live_moves(&self) -> impl Iterator<Item = (IndexRef, &Move)> {
        self.live().filter_map(|attempt| Some((attempt.at, attempt.current_move()?)))
    }

    /// The move of an index whose attempt has stopped for it, while its target is kept.
    #[must_use]
    pub fn waiting_move(&self, at: IndexRef) -> Option<&Move> {
        let memory = self.job(at.job)?.task(at.task).indices.memory(at.index)?;
        memory.moves.as_ref()?.current.as_ref().filter(|it| self.tick() < it.until)
    }
}
