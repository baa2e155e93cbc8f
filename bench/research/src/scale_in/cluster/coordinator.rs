//! The coordinator in the scale-in benchmark: the real leader and state, a log that commits within
//! milliseconds, and the sessions of the workers.

use super::{Cluster, Event, Up};
use muster_agent::Input as AgentInput;
use muster_leader::{Input, Leader, Output, SessionId};
use muster_model::command::Command;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_state::{Changes, Entry};

impl Cluster {
    pub(super) fn lead(&mut self, input: Input) {
        let mut outputs = self.leader.step(self.now, input);
        outputs.extend(self.leader.step(self.now, Input::Tick));
        self.perform(outputs);
    }

    pub(super) fn perform(&mut self, outputs: Vec<Output>) {
        let term = self.term;
        for output in outputs {
            match output {
                Output::Propose { id, commands } => {
                    let delay = self.draw(1, 12);
                    self.at(delay, Event::Commit { term, id, commands });
                }
                Output::Confirm { batch } => {
                    let delay = self.draw(1, 5);
                    self.at(delay, Event::Confirm { term, batch });
                }
                Output::Instruct { session: SessionId(session), instructions } => {
                    for instruction in instructions {
                        self.send(session, false, Event::Down { session, instruction });
                    }
                }
                Output::Close { session: SessionId(session) } => self.close(session),
                Output::Drive { order, .. } => self.obey(order),
                Output::Signals(_) => {}
            }
        }
    }

    pub(super) fn apply(&mut self, commands: &[Command]) -> Vec<Reply> {
        self.index += 1;
        let stamp = Stamp { wall: Wall(self.now.cast_signed()), tick: Tick(self.now) };
        let (mut replies, mut changes) = (Vec::new(), Changes::default());
        for command in commands {
            let applied = self.state.apply(Entry { index: self.index, stamp, command });
            replies.push(applied.reply);
            changes.merge(applied.changes);
        }
        let delta = Box::new(self.state.delta(&changes));
        self.lead(Input::Delta(delta));
        replies
    }

    /// Commits commands. Of the proposals of an older leader, half are lost.
    pub(super) fn commit(&mut self, term: u64, id: u64, commands: &[Command]) {
        let is_own = term == self.term;
        if is_own || self.draw(0, 2) == 0 {
            let replies = self.apply(commands);
            if is_own {
                self.lead(Input::Proposed { id, replies: Some(replies) });
            }
        }
    }

    /// Elects another leader. It has the state, and every session is opened again.
    pub(super) fn elect(&mut self) {
        self.tally.elections += 1;
        self.term += 1;
        self.leader = Leader::new();
        let all: Vec<u64> = self.sessions.keys().copied().collect();
        all.into_iter().for_each(|session| self.close(session));
        self.leader.step(self.now, Input::Fleet(Box::new(self.fleet.clone())));
        self.lead(Input::Elected { term: self.term, state: Box::new(self.state.full_delta()) });
    }

    // Sessions.

    pub(super) fn send(&mut self, session: u64, up: bool, event: Event) {
        let at = self.now + self.draw(1, 40);
        let last = self.last.entry((session, up)).or_insert(0);
        *last = at.max(*last);
        let at = *last;
        self.at_time(at, event);
    }

    pub(super) fn up(&mut self, session: u64, up: Up) {
        if !self.sessions.contains_key(&session) {
            return;
        }
        let id = SessionId(session);
        self.lead(match up {
            Up::Heartbeat { seq, held } => Input::Heartbeat { session: id, seq, held },
            Up::Reports(reports) => Input::Reports { session: id, reports },
        });
    }

    pub(super) fn register(&mut self, number: u64) {
        let Some(machine) = self.machines.get_mut(&number).filter(|m| m.session.is_none()) else { return };
        machine.joined = true;
        let (incarnation, held) = (machine.incarnation.clone(), machine.agent.held());
        let (spec, held_too) = (Box::new(machine.spec.clone()), held.clone());
        let command = Command::Register { spec, incarnation: incarnation.clone(), held: held_too };
        let Some(Reply::Registered { worker }) = self.apply(&[command]).first().cloned() else {
            self.at(500, Event::Register { machine: number });
            return;
        };
        self.opened += 1;
        let session = self.opened;
        self.sessions.insert(session, number);
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.session = Some(session);
        }
        self.lead(Input::SessionOpened { session: SessionId(session), worker, incarnation, held });
        self.send(session, false, Event::Opened { session });
    }

    /// Closes a session. The worker registers again.
    pub(super) fn close(&mut self, session: u64) {
        let Some(number) = self.sessions.remove(&session) else { return };
        self.last.retain(|(of, _), _| *of != session);
        self.lead(Input::SessionClosed { session: SessionId(session) });
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.session = None;
            self.step(number, AgentInput::SessionClosed);
            let delay = self.draw(100, 1_000);
            self.at(delay, Event::Register { machine: number });
        }
    }
}
