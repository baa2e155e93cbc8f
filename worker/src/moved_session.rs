//! The former session of a worker after a move. The leader uses it until it learns of the new one. It repeats
//! what a worker lacks, but never the signal of a user, so signals are still taken from here.

use crate::session::Session;
use muster_agent::Instruction;
use muster_proto::convert::unpack;
use muster_proto::worker::MemberMessage;
use muster_proto::worker::member_message::Kind as Down;

/// Ends the session when it is dropped.
#[derive(Default)]
pub struct MovedSession(Option<Session>);

impl MovedSession {
    pub fn keep(&mut self, session: Session) {
        self.0 = Some(session);
    }

    /// The leader has answered through the new session, or that one is lost.
    pub fn close(&mut self) {
        self.0 = None;
    }

    /// The signals in the next message. `None` without a session. It is safe to cancel.
    pub async fn signals(&mut self) -> Option<Vec<Instruction>> {
        let Ok(Some(message)) = self.0.as_mut()?.incoming.message().await else {
            self.close();
            return None;
        };
        Some(signals_in(&message))
    }
}

/// Other instructions could undo newer ones of the new session. That one also reports unreadable messages.
fn signals_in(message: &MemberMessage) -> Vec<Instruction> {
    let Some(Down::Instructions(message)) = &message.kind else { return Vec::new() };
    let Ok(mut all) = unpack::<Vec<Instruction>>(&message.instructions) else { return Vec::new() };
    all.retain(|it| matches!(it, Instruction::Signal { .. } | Instruction::SignalPart { .. }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::Token;
    use muster_proto::convert::pack;
    use muster_proto::worker::Instructions;

    #[test]
    fn session_move_keeps_only_the_signals_of_the_former_session() {
        let token = Token(1);
        let sent =
            Vec::from([Instruction::Kill { token }, Instruction::Signal { token, signal: 10, number: 1 }]);
        let message = Instructions { instructions: pack(&sent), thinning: 0 };
        assert_eq!(signals_in(&MemberMessage { kind: Some(Down::Instructions(message)) }), sent[1..]);
    }
}
