//! Lines of members to the leader's thread, and the sessions of workers on them.

use super::telemetry::Looked;
use super::thread::{Down, ToSession, Up};
use muster_leader::{GpuUse, Input, SessionId};
use muster_model::workers::instruction::Instruction;
use muster_proto::convert::pack;
use std::collections::BTreeMap;
use tokio::sync::mpsc;

/// Maximum size of several instructions in one message, bytes. A message that is too large for the
/// worker would end each of its sessions, and so the leases of all its tasks.
const INSTRUCTIONS_BYTES_MAX: usize = 1 << 20;

/// Maps the core's session IDs to the numbers that each line uses for its sessions.
#[derive(Default)]
pub(super) struct Lines {
    lines: BTreeMap<u64, OpenLine>,
    sessions: BTreeMap<SessionId, (u64, u64)>,
    last: u64,
}

struct OpenLine {
    down: mpsc::UnboundedSender<ToSession>,
    sessions: BTreeMap<u64, SessionId>,
}

impl Lines {
    pub fn is_idle(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Closes all lines. Session IDs are not reused.
    pub fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }

    pub fn open(&mut self, line: u64, down: mpsc::UnboundedSender<ToSession>) {
        self.lines.insert(line, OpenLine { down, sessions: BTreeMap::new() });
    }

    pub fn close(&mut self, line: u64) -> Vec<SessionId> {
        let sessions: Vec<SessionId> =
            self.lines.remove(&line).into_iter().flat_map(|line| line.sessions.into_values()).collect();
        for session in &sessions {
            self.sessions.remove(session);
        }
        sessions
    }

    /// Converts a message to an input of the core. `None` if the session is over.
    pub fn input(&mut self, line: u64, number: u64, up: Up) -> Option<Input> {
        let open = self.lines.get_mut(&line)?;
        if let Up::Opened { worker, incarnation, held } = up {
            self.last += 1;
            let session = SessionId(self.last);
            open.sessions.insert(number, session);
            self.sessions.insert(session, (line, number));
            return Some(Input::SessionOpened { session, worker, incarnation, held });
        }
        let session = *open.sessions.get(&number)?;
        match up {
            Up::Heartbeat { seq, held } => Some(Input::Heartbeat { session, seq, held }),
            Up::Reports(reports) => Some(Input::Reports { session, reports }),
            Up::DeviceEvents(events) => Some(Input::DeviceEvents { session, events }),
            Up::Computing(worker, Looked { computing, empty, entered, idle, foreign, power }) => {
                let gpus = GpuUse { computing, empty, entered, idle, foreign, power };
                Some(Input::Measured { worker, gpus })
            }
            Up::Vitals(worker, vitals) => Some(Input::Vitals { worker, vitals }),
            Up::Notice(notice) => Some(Input::Notice { session, notice }),
            Up::Closed => {
                open.sessions.remove(&number);
                self.sessions.remove(&session);
                Some(Input::SessionClosed { session })
            }
            Up::Opened { .. } | Up::Telemetry(..) => None,
        }
    }

    /// Sends the instructions in order, in as many messages as their size needs.
    pub fn instruct(&self, session: SessionId, instructions: &[Instruction]) {
        let packed = pack(&instructions);
        if packed.len() <= INSTRUCTIONS_BYTES_MAX || instructions.len() == 1 {
            self.tell(session, packed);
            return;
        }
        drop(packed);
        let (first, second) = instructions.split_at(instructions.len() / 2);
        self.instruct(session, first);
        self.instruct(session, second);
    }

    pub fn tell(&self, session: SessionId, down: Down) {
        self.send(session, Some(down));
    }

    pub fn end(&mut self, session: SessionId) {
        self.send(session, None);
        if let Some((line, number)) = self.sessions.remove(&session)
            && let Some(line) = self.lines.get_mut(&line)
        {
            line.sessions.remove(&number);
        }
    }

    fn send(&self, session: SessionId, down: Option<Down>) {
        if let Some((line, number)) = self.sessions.get(&session)
            && let Some(line) = self.lines.get(line)
        {
            let _ = line.down.send(ToSession { session: *number, down });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use muster_model::ids::WorkerId;
    use muster_model::workers::worker::Incarnation;
    use muster_proto::convert::unpack;

    fn opened(worker: u64) -> Up {
        Up::Opened { worker: WorkerId(worker), incarnation: Incarnation::default(), held: Vec::new() }
    }

    fn session_of(input: Option<Input>) -> Option<SessionId> {
        match input? {
            Input::SessionOpened { session, .. }
            | Input::SessionClosed { session }
            | Input::Heartbeat { session, .. }
            | Input::Reports { session, .. } => Some(session),
            _ => None,
        }
    }

    #[test]
    fn large_instructions_are_split_in_order() {
        let mut lines = Lines::default();
        let (down, mut line) = mpsc::unbounded_channel();
        lines.open(1, down);
        let session = session_of(lines.input(1, 7, opened(1))).expect("opened");
        let probe = |bytes: usize| Instruction::Probe { uuids: vec!["x".repeat(bytes)] };
        let all = [1, 2, 600_000, 600_001, 2 * INSTRUCTIONS_BYTES_MAX, 3].map(probe);
        lines.instruct(session, &all);
        let mut received = Vec::new();
        while let Ok(ToSession { down: Some(packed), .. }) = line.try_recv() {
            let part: Vec<Instruction> = unpack(&packed).expect("instructions");
            assert!(packed.len() <= INSTRUCTIONS_BYTES_MAX || part.len() == 1, "{}", packed.len());
            received.extend(part);
        }
        assert!(received == all, "{} instructions", received.len());
    }

    #[test]
    fn lines_may_use_the_same_number_for_different_sessions() {
        let mut lines = Lines::default();
        let (down, mut one) = mpsc::unbounded_channel();
        lines.open(1, down);
        let (down, mut two) = mpsc::unbounded_channel();
        lines.open(2, down);
        let first = session_of(lines.input(1, 7, opened(1))).expect("opened");
        let second = session_of(lines.input(2, 7, opened(2))).expect("opened");
        assert_ne!(first, second);

        let beat = || Up::Heartbeat { seq: 1, held: Vec::new() };
        assert_eq!(session_of(lines.input(2, 7, beat())), Some(second));
        assert_eq!(session_of(lines.input(2, 8, beat())), None);
        lines.tell(first, Bytes::from_static(b"x"));
        assert_eq!(one.try_recv(), Ok(ToSession { session: 7, down: Some(Bytes::from_static(b"x")) }));
        assert!(two.try_recv().is_err());

        // Messages of a session that the leader ended are ignored. Closing a line closes its
        // remaining sessions.
        lines.end(first);
        assert_eq!(one.try_recv(), Ok(ToSession { session: 7, down: None }));
        assert_eq!(session_of(lines.input(1, 7, beat())), None);
        assert_eq!(lines.close(1), []);
        assert_eq!(lines.close(2), [second]);
        assert!(lines.is_idle());
    }
}
