//! The network: delays, partitions, and sessions as ordered streams that can break. A message is
//! never lost alone: its session breaks with it. The exception are reports and notices that reach
//! their member while it has no connection to the leader. Old sessions may still deliver messages
//! after a new one is open, so messages arrive repeatedly and out of order across sessions.

use crate::connections::{Registration, Session};
use crate::event::{Event, Up};
use crate::invariants;
use crate::options::MEMBERS;
use crate::replicas::member::Origin;
use crate::world::World;
use muster_leader::{Input, SessionId};
use muster_model::ids::WorkerId;
use muster_model::workers::instruction::Instruction;

/// Time without a renewal after which a worker opens another session, ms: three heartbeats.
const SILENCE_MS: u64 = 6_000;

/// Reports in 1,000 that reach a member while it has no connection to the leader, in runs with
/// message loss.
const REPORTS_MISSED_PERMILLE: u64 = 150;

impl World {
    /// An agent without a session tries to connect through one member.
    pub(crate) fn connect(&mut self, w: usize, agent: u32) {
        let machine = &self.machines[w];
        if !machine.hears(agent) || machine.session.is_some() {
            return;
        }
        let register = machine.registration();
        let via = self.network.rng.index(MEMBERS);
        if !self.members[via].up || self.network.is_worker_cut(w, via) {
            let again = self.network.rng.range(100, 1_500);
            self.at(again, Event::Connect { worker: w, agent });
            return;
        }
        let doubled = self.network.rng.chance(self.network.duplicate_permille);
        let session = self.new_session(w, agent, via, register.clone(), 0);
        self.machines[w].session = Some(session);
        self.at(SILENCE_MS, Event::Silence { session });
        if doubled {
            // The registration is repeated through another member, and its answer is ignored.
            let other = (via + 1) % MEMBERS;
            let twin = self.new_session(w, agent, other, register.clone(), 0);
            let delay = self.network.rng.below(5_000);
            self.at(delay, Event::ClosedAtWorker { session: twin });
        }
        self.late_register(w, agent, self.network.late_permille);
    }

    /// In `permille` of 1,000 cases, an earlier registration of the same agent, long abandoned,
    /// arrives late. Its information about the worker may be outdated.
    pub(crate) fn late_register(&mut self, w: usize, agent: u32, permille: u64) {
        if self.network.rng.chance(permille) {
            let (late, via) = (self.network.rng.range(500, 30_000), self.network.rng.index(MEMBERS));
            let machine = &self.machines[w];
            let register = machine.registration();
            let twin = self.new_session(w, agent, via, register, late);
            self.at(late + 5_000, Event::ClosedAtWorker { session: twin });
        }
    }

    fn new_session(
        &mut self,
        worker: usize,
        agent: u32,
        via: usize,
        register: Registration,
        late: u64,
    ) -> u64 {
        self.network.opened += 1;
        let number = self.network.opened;
        let session = Session {
            worker,
            agent,
            via,
            leader: None,
            register,
            broken: false,
            cut: false,
            closed_at_worker: false,
            closed_at_leader: false,
            last_up: self.now,
            last_down: self.now,
            renewed: self.now,
            missed: false,
            missed_notice: false,
        };
        self.network.sessions.insert(number, session);
        let delay = self.network.delay() + late;
        self.at(delay, Event::Register { session: number, via });
        number
    }

    /// The leader as member `via` knows it: itself while it believes that it leads, otherwise the
    /// true leader if it is reachable.
    pub(crate) fn leader_for(&self, via: usize) -> Option<usize> {
        if !self.members[via].up {
            return None;
        }
        if self.members[via].led.is_some() {
            return Some(via);
        }
        self.cluster.leader.filter(|l| {
            self.members[*l].up && self.members[*l].led.is_some() && !self.network.is_cut(via, *l)
        })
    }

    /// The registration reaches the member, which proposes it through the leader.
    pub(crate) fn register(&mut self, number: u64, via: usize) {
        let leader = self.leader_for(via);
        let Some(session) = self.network.sessions.get_mut(&number) else { return };
        let Some(leader) = leader else {
            self.break_session(number, false);
            return;
        };
        session.leader = Some(leader);
        let command = session.register.command();
        self.propose(leader, vec![command], Origin::Session(number));
    }

    /// The registration was applied: the leader opens the session, and the worker is told.
    pub(crate) fn registered(&mut self, number: u64, m: usize, worker: WorkerId) {
        let ready = self.members[m].led.as_ref().is_some_and(|l| l.is_ready);
        let Some(session) = self.network.sessions.get(&number) else { return };
        if session.broken || !ready {
            self.break_session(number, false);
            return;
        }
        let Registration { incarnation, held, .. } = session.register.clone();
        if let Some(led) = self.members[m].led.as_mut() {
            led.sessions.insert(number);
        }
        self.lead(m, Input::SessionOpened { session: SessionId(number), worker, incarnation, held });
        let at = self.arrival(number, false);
        self.at_time(at, Event::Opened { session: number });
    }

    pub(crate) fn opened(&mut self, number: u64) {
        let Some(session) = self.network.sessions.get(&number) else { return };
        let w = session.worker;
        if session.closed_at_worker || session.cut || self.machines[w].session != Some(number) {
            return;
        }
        // The log knows them.
        self.machines[w].ended_boots.clear();
        self.measure_for_session(w);
        self.step_agent(w, muster_agent::Input::SessionOpened);
    }

    /// Arrival time of a message. Messages within a session stay in order, whatever their delay.
    fn arrival(&mut self, number: u64, up: bool) -> u64 {
        let at = self.now + self.network.delay();
        let Some(session) = self.network.sessions.get_mut(&number) else { return at };
        let last = if up { &mut session.last_up } else { &mut session.last_down };
        *last = at.max(*last);
        *last
    }

    /// The worker sends a message. If it is lost, its session breaks.
    pub(crate) fn send_up(&mut self, number: u64, up: Up) {
        let Some(session) = self.network.sessions.get(&number) else { return };
        if session.broken {
            return;
        }
        if self.network.rng.chance(self.network.loss_permille) {
            self.break_session(number, true);
            return;
        }
        let at = self.arrival(number, true);
        self.at_time(at, Event::Up { session: number, up });
    }

    pub(crate) fn send_down(&mut self, number: u64, instructions: Vec<Instruction>) {
        let Some(session) = self.network.sessions.get(&number) else { return };
        if session.broken {
            return;
        }
        if self.network.rng.chance(self.network.loss_permille) {
            self.break_session(number, true);
            return;
        }
        let at = self.arrival(number, false);
        self.at_time(at, Event::Down { session: number, instructions });
    }

    pub(crate) fn up(&mut self, number: u64, up: Up) {
        let Some(session) = self.network.sessions.get(&number) else { return };
        if session.cut || session.closed_at_leader {
            return;
        }
        let Some(m) = session.leader else { return };
        if !self.members[m].led.as_ref().is_some_and(|l| l.sessions.contains(&number)) {
            return;
        }
        let sender = session.worker;
        if self.options.full_disks && matches!(up, Up::Heartbeat { .. }) {
            let (w, incarnation) = (session.worker, session.register.incarnation.clone());
            self.report_disk(m, w, incarnation);
        }
        if matches!(up, Up::Heartbeat { .. }) {
            self.report_vitals(m, sender);
        }
        if matches!(up, Up::Reports(_)) && self.network.loss_permille > 0 {
            let missed = self.network.rng.chance(REPORTS_MISSED_PERMILLE);
            let Some(session) = self.network.sessions.get_mut(&number) else { return };
            session.missed = missed && !session.missed;
            if session.missed {
                return;
            }
        }
        if matches!(up, Up::Preemption(_)) && self.network.loss_permille > 0 {
            let missed = self.network.rng.chance(REPORTS_MISSED_PERMILLE);
            let Some(session) = self.network.sessions.get_mut(&number) else { return };
            session.missed_notice = missed && !session.missed_notice;
            if session.missed_notice {
                return;
            }
        }
        let session = SessionId(number);
        let input = match up {
            Up::Heartbeat { seq, held } => Input::Heartbeat { session, seq, held },
            Up::Reports(reports) => Input::Reports { session, reports },
            Up::DeviceEvents(events) => Input::DeviceEvents { session, events },
            Up::Preemption(notice) => Input::Notice { session, notice },
            Up::Measured(measurement) => return self.deliver_measurement(m, sender, *measurement),
        };
        self.lead(m, input);
    }

    pub(crate) fn down(&mut self, number: u64, instructions: Vec<Instruction>) {
        let now = self.now;
        let Some(session) = self.network.sessions.get_mut(&number) else { return };
        let (w, agent) = (session.worker, session.agent);
        if session.cut
            || session.closed_at_worker
            || self.machines[w].session != Some(number)
            || !self.machines[w].hears(agent)
        {
            return;
        }
        if instructions.iter().any(|i| matches!(i, Instruction::Renewed { .. })) {
            session.renewed = now;
        }
        for instruction in instructions {
            if let Instruction::Renewed { seq, .. } = &instruction {
                invariants::i11_liveness::on_renewed(self, number, *seq);
            }
            if let Instruction::Start(order) = &instruction
                && order.launch.question.is_some()
            {
                self.oracle.questions.insert(order.token);
            }
            if let Instruction::Settled { tokens } = &instruction {
                invariants::i2_results::on_settled(self, w, tokens);
            }
            if let Instruction::EventsSettled { seq } = &instruction {
                invariants::i4_devices::on_settled(self, w, *seq);
            }
            if let Instruction::Repair(order) = &instruction {
                self.on_repair_order(w, order);
            }
            self.instruct_saver(w, &instruction);
            self.step_agent(w, muster_agent::Input::Instruction(instruction));
        }
    }

    /// The worker closes a session without renewals.
    pub(crate) fn silence(&mut self, number: u64) {
        let Some(session) = self.network.sessions.get(&number) else { return };
        if session.closed_at_worker || self.machines[session.worker].session != Some(number) {
            return;
        }
        if self.now >= session.renewed + SILENCE_MS {
            self.break_session(number, false);
            self.closed_at_worker(number);
        } else {
            let at = session.renewed + SILENCE_MS;
            self.at_time(at, Event::Silence { session: number });
        }
    }

    /// Ends a session; each side learns of it separately. With `cut`, messages in transit are lost.
    pub(crate) fn break_session(&mut self, number: u64, cut: bool) {
        let Some(session) = self.network.sessions.get_mut(&number) else { return };
        session.cut |= cut;
        if std::mem::replace(&mut session.broken, true) {
            return;
        }
        let (up, down) = (session.last_up.max(self.now), session.last_down.max(self.now));
        let late = if cut { 4_000 } else { 50 };
        let (a, b) = (self.network.rng.range(1, late), self.network.rng.range(1, late));
        self.at_time(up + a, Event::ClosedAtLeader { session: number });
        self.at_time(down + b, Event::ClosedAtWorker { session: number });
    }

    /// Breaks all sessions through this member, or to it as leader.
    pub(crate) fn break_sessions_of(&mut self, m: usize, cut: bool) {
        let concerned: Vec<u64> = self
            .network
            .sessions
            .iter()
            .filter(|(_, s)| s.via == m || s.leader == Some(m))
            .map(|(n, _)| *n)
            .collect();
        concerned.into_iter().for_each(|n| self.break_session(n, cut));
    }

    /// Breaks the sessions that a partition interrupts. Both ends have to detect it themselves.
    pub(crate) fn break_cut_sessions(&mut self) {
        let network = &self.network;
        let cut = |s: &Session| {
            network.is_worker_cut(s.worker, s.via) || s.leader.is_some_and(|l| network.is_cut(s.via, l))
        };
        let concerned: Vec<u64> =
            network.sessions.iter().filter(|(_, s)| !s.broken && cut(s)).map(|(n, _)| *n).collect();
        concerned.into_iter().for_each(|n| self.break_session(n, true));
    }

    pub(crate) fn closed_at_leader(&mut self, number: u64) {
        let Some(session) = self.network.sessions.get_mut(&number) else { return };
        session.closed_at_leader = true;
        let Some(m) = session.leader else {
            self.forget_session(number);
            return;
        };
        let open = self.members[m].led.as_mut().is_some_and(|l| l.sessions.remove(&number));
        if open {
            self.plant_at_close(m, SessionId(number));
            self.lead(m, Input::SessionClosed { session: SessionId(number) });
        }
        self.forget_session(number);
    }

    pub(crate) fn closed_at_worker(&mut self, number: u64) {
        let Some(session) = self.network.sessions.get_mut(&number) else { return };
        if std::mem::replace(&mut session.closed_at_worker, true) {
            return;
        }
        let (w, agent) = (session.worker, session.agent);
        self.break_session(number, false);
        self.forget_session(number);
        if self.machines[w].session != Some(number) {
            return;
        }
        self.machines[w].session = None;
        if self.machines[w].hears(agent) {
            self.step_agent(w, muster_agent::Input::SessionClosed);
            let again = self.network.rng.range(20, 800);
            self.at(again, Event::Connect { worker: w, agent });
        }
    }

    fn forget_session(&mut self, number: u64) {
        if self.network.sessions.get(&number).is_some_and(|s| s.closed_at_leader && s.closed_at_worker) {
            self.network.sessions.remove(&number);
        }
    }
}
