//! The moves that are under way, and those that have to end. Out of scope: which moves begin, and how a cycle keeps
//! their seats.

use super::View;
use muster_model::ids::{IndexRef, Token};
use muster_model::time::Tick;
use muster_model::training::mobility::Mover;
use muster_model::training::moves::{Move, MoveStep};
use muster_state::LiveDelta;

impl View {
    /// What decides about the move of a live attempt: see `obstacle` and `estimate`.
    #[must_use]
    pub fn mover(&self, token: Token) -> Option<Mover<'_>> {
        let live = self.live.get(&token)?;
        let (job, common) = self.task_of(live.attempt.at)?;
        Some(Mover {
            attempt: &live.attempt,
            job: &job.spec,
            common,
            is_held: job.held,
            kept: &live.kept,
            queues: &self.specs,
        })
    }

    /// Learns the moves of a delta, before its live attempts. `waiting`: those whose attempts have ended.
    pub(super) fn learn_moves(&mut self, waiting: Vec<(IndexRef, Move)>, live: &[(Token, Option<LiveDelta>)]) {
        for (token, _) in live {
            if !self.moves.is_empty()
                && let Some(old) = self.live.get(token)
            {
                self.moves.remove(&old.attempt.at);
            }
        }
        self.moves.extend(waiting);
        for attempt in live.iter().filter_map(|(_, live)| Some(&live.as_ref()?.attempt)) {
            match attempt.current_move() {
                Some(current) => self.moves.insert(attempt.at, current.clone()),
                None => self.moves.remove(&attempt.at),
            };
        }
    }

    /// Begins a cycle: forgets the targets that are kept no longer, and gives up the moves that cannot succeed.
    pub(crate) fn review_moves(&mut self, now: Tick) -> Vec<MoveStep> {
        let live = &self.live;
        self.moves.retain(|_, it| live.contains_key(&it.token) || now < it.until);
        Vec::new()
    }
}
