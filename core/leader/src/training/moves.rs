//! Sends the signal with which a move asks for a save. Out of scope: all other steps of a move, which the scheduler
//! and apply take.

use crate::step::Leader;
use muster_model::ids::{Token, WorkerId};
use muster_model::workers::instruction::Instruction;

impl Leader {
    /// Each leader repeats the request after each heartbeat. The worker knows it by its number, and signals once.
    pub(crate) fn request_save(&mut self, token: Token, worker: WorkerId) {
        if !self.view.moves.is_empty()
            && let Some(mover) = self.view.mover(token)
            && let Some(request) = mover.attempt.open_save_request()
        {
            let signal = mover.common.stop.signal;
            self.sessions.send_to(worker, Instruction::Signal { token, signal, number: request.number });
        }
    }

    /// A move has begun. All ranks get the signal together, so that they save the same step.
    pub(crate) fn request_save_of_all_ranks(&mut self, token: Token) {
        let Some(live) = self.view.live.get(&token).cloned() else { return };
        live.attempt.seats.iter().for_each(|seat| self.request_save(token, seat.worker));
    }
}
