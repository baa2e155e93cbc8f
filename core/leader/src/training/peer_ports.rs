//! Tells workers to listen for copies, from the first attempt with `checkpoint.local` on.

use crate::io::SessionId;
use crate::step::Leader;
use muster_model::ids::Token;
use muster_model::workers::instruction::Instruction;

impl Leader {
    /// Tells all workers at once if this is the first such attempt, which may commit before their heartbeats.
    pub(crate) fn open_peer_ports(&mut self, token: Token) {
        let is_local = || {
            let at = self.view.live.get(&token)?.attempt.at;
            let spec = &self.view.job(at.job)?.spec;
            Some(spec.common(spec.task(at.task)?).checkpoint.as_deref()?.is_local)
        };
        if self.has_local_checkpoints || is_local() != Some(true) {
            return;
        }
        self.has_local_checkpoints = true;
        let all: Vec<_> = self.view.workers.keys().filter_map(|id| self.sessions.of_worker(*id)).collect();
        all.into_iter().for_each(|session| self.open_peer_port(session));
    }

    pub(crate) fn open_peer_port(&mut self, session: SessionId) {
        if self.has_local_checkpoints {
            self.sessions.send(session, Instruction::AcceptCopies);
        }
    }
}
