//! Attempts whose GPUs were idle for too long, as found by the leader, and the cluster's idle
//! policy.

use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::Token;
use muster_model::jobs::attempt::StopReason;
use muster_model::reply::Reply;
use muster_model::workers::idle::IdleAction;

impl Apply<'_> {
    /// Applies the idle policy to attempts whose GPUs were idle for `after_ms`. Replies with the
    /// number of attempts that were not already stopping.
    pub(crate) fn idle_attempts(&mut self, tokens: &[Token], action: IdleAction, after_ms: u64) -> Answer {
        let mut indices = 0;
        for token in tokens {
            let Some(attempt) = self.state.live.get(token).filter(|attempt| attempt.stop.is_none()) else {
                continue;
            };
            let (at, number) = (attempt.at, attempt.number);
            if let Some(tab) = self.state.ledger.tabs.get_mut(token) {
                tab.idle = Some(self.stamp);
            }
            match action {
                IdleAction::Warn => false,
                IdleAction::Requeue => self.stop_attempt(*token, StopReason::Idle),
                IdleAction::Kill => self.stop_attempt(*token, StopReason::IdleTooLong),
            };
            self.events.push(Event::AttemptIdle { at, number, token: *token, action, after_ms });
            indices += 1;
        }
        Ok(Reply::Changed { indices })
    }
}
