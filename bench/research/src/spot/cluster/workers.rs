//! The machines of the replays: each has the real agent, whose actions start and stop emulated processes.

use super::Cluster;
use super::ledger::MachineUse;
use super::program::{Process, ProcessNews};
use muster_agent::{Action, Agent, Input as AgentInput};
use muster_leader::{Input, SessionId};
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::SaveAnswer;
use muster_model::reply::Reply;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::worker::{INSTANCE_LABEL, Incarnation};
use std::collections::BTreeMap;

/// A machine from its launch to its end.
#[derive(Debug)]
pub(super) struct Machine {
    /// The position of its pool in the setup.
    pub pool: usize,
    pub reclaimed_at: Option<u64>,
    launched_at: u64,
    booted_at: u64,
    agent: Agent,
    connection: Option<Connection>,
    processes: BTreeMap<Token, Process>,
    has_had_task: bool,
}

#[derive(Debug, Clone, Copy)]
struct Connection {
    session: SessionId,
    worker: WorkerId,
}

/// The ID of a machine at the provider, and the name of its worker.
pub(super) fn instance_id(number: u64) -> String {
    format!("i-{number}")
}

impl Machine {
    pub fn new(pool: usize, launched_at: u64, booted_at: u64) -> Self {
        Self {
            pool,
            reclaimed_at: None,
            launched_at,
            booted_at,
            agent: Agent::new(Vec::new(), Token(0), 0),
            connection: None,
            processes: BTreeMap::new(),
            has_had_task: false,
        }
    }

    pub fn is_booting(&self, now: u64) -> bool {
        now < self.booted_at
    }

    pub fn is_idle(&self) -> bool {
        self.processes.is_empty()
    }

    /// The times at which it changes by itself, also past ones.
    pub fn events(&self) -> impl Iterator<Item = u64> {
        self.processes.values().map(Process::due_at).chain([self.booted_at]).chain(self.reclaimed_at)
    }

    pub fn present_use(&self, now: u64) -> MachineUse {
        match self.processes.values().next_back() {
            Some(process) => process.present_use(),
            None if self.is_booting(now) => MachineUse::Boot,
            None if self.reclaimed_at.is_some() => MachineUse::IdleUnderNotice,
            None if self.has_had_task => MachineUse::IdleAfterTask,
            None => MachineUse::IdleBeforeTask,
        }
    }

    /// The machine ends at `now`: the time that is billed beyond that, ms.
    pub fn rounding_ms(&self, now: u64, billed_ms: u64) -> u64 {
        let life_ms = now - self.launched_at;
        life_ms.next_multiple_of(billed_ms) - life_ms
    }
}

impl Cluster {
    fn machine(&mut self, number: u64) -> &mut Machine {
        self.machines.get_mut(&number).expect("only the cloud ends a machine")
    }

    pub(super) fn machine_of(&self, session: SessionId) -> Option<u64> {
        let has_it = |machine: &Machine| machine.connection.is_some_and(|it| it.session == session);
        self.machines.iter().find(|(_, machine)| has_it(machine)).map(|(number, _)| *number)
    }

    pub(super) fn run_workers(&mut self) {
        let booted = self.machines.iter().filter(|(_, machine)| !machine.is_booting(self.now));
        let booted: Vec<u64> = booted.map(|(number, _)| *number).collect();
        for number in booted {
            if self.machine(number).connection.is_none() {
                self.register(number);
            }
            self.tell_agent(number, AgentInput::Tick);
            self.run_processes(number);
        }
    }

    fn register(&mut self, number: u64) {
        let machine = &self.machines[&number];
        let mut spec = self.setup.pools[machine.pool].worker(&instance_id(number));
        spec.labels.insert(INSTANCE_LABEL.to_owned(), instance_id(number));
        if spec.spot && self.setup.notice_ms > 0 {
            spec.notices = vec![NoticeSource::Aws];
            spec.notice_ms = Some(self.setup.notice_ms);
        }
        let incarnation = Incarnation(format!("boot-{number}"));
        let held = machine.agent.held();
        let command =
            Command::Register { spec: Box::new(spec), incarnation: incarnation.clone(), held: held.clone() };
        // A worker that is rejected tries again in the next step.
        let [Reply::Registered { worker }] = self.commit(&[command])[..] else { return };
        self.sessions += 1;
        let session = SessionId(self.sessions);
        self.machine(number).connection = Some(Connection { session, worker });
        self.inbox.push_back(Input::SessionOpened { session, worker, incarnation, held });
        self.trace(format_args!("{} joins", instance_id(number)));
        self.tell_agent(number, AgentInput::SessionOpened);
        self.pass_on_notice(number);
    }

    /// The leader closes a session. The worker registers again in the next step.
    pub(super) fn close(&mut self, session: SessionId) {
        let Some(number) = self.machine_of(session) else { return };
        self.machine(number).connection = None;
        self.inbox.push_back(Input::SessionClosed { session });
        self.tell_agent(number, AgentInput::SessionClosed);
        self.has_news = true;
    }

    /// The cloud has decided to reclaim the machine at this time.
    pub(super) fn announce_end(&mut self, number: u64, at: u64) {
        self.trace(format_args!("{} is reclaimed in {} s", instance_id(number), (at - self.now) / 1_000));
        self.machine(number).reclaimed_at = Some(at);
        self.pass_on_notice(number);
    }

    fn pass_on_notice(&mut self, number: u64) {
        let machine = &self.machines[&number];
        let Some(at) = machine.reclaimed_at else { return };
        if at <= self.now || machine.connection.is_none() {
            return;
        }
        let notice = Notice {
            source: NoticeSource::Aws,
            kind: NoticeKind::Preemption,
            in_ms: Some(at - self.now),
            detail: String::new(),
            drill: false,
        };
        self.tell_agent(number, AgentInput::Notice(notice));
    }

    pub(super) fn end_machine(&mut self, number: u64) {
        let machine = self.machines.remove(&number).expect("a machine ends once");
        let market = self.setup.pools[machine.pool].market;
        let rounding_ms = machine.rounding_ms(self.now, self.setup.billed_ms);
        // The models change machines only between ticks, so they too pay for an unused rest only at the end.
        if self.ledger.done_at.is_empty() {
            *self.ledger.unbilled_ms.entry(market).or_default() += rounding_ms;
        } else {
            self.ledger.add(market, MachineUse::Rounding, rounding_ms);
        }
        for process in machine.processes.values() {
            self.ledger.lost_ms += process.unsaved_ms(self.now);
        }
        if let Some(Connection { session, .. }) = machine.connection {
            self.inbox.push_back(Input::SessionClosed { session });
        }
        self.trace(format_args!("{} ends", instance_id(number)));
        self.has_news = true;
    }

    fn run_processes(&mut self, number: u64) {
        let now = self.now;
        loop {
            let machine = self.machine(number);
            let connection = machine.connection;
            let Some(process) = machine.processes.values_mut().find(|it| it.due_at() <= now) else { return };
            match process.advance(now) {
                None => {}
                Some(ProcessNews::ForAgent(input)) => self.tell_agent(number, *input),
                Some(ProcessNews::FirstSteps(vitals)) => {
                    let Some(Connection { worker, .. }) = connection else { continue };
                    self.inbox.push_back(Input::Vitals { worker, vitals: vec![*vitals] });
                }
                Some(ProcessNews::Ended { token, outcome }) => self.end_process(number, token, outcome),
            }
        }
    }

    fn end_process(&mut self, number: u64, token: Token, outcome: Outcome) {
        let Some(process) = self.machine(number).processes.remove(&token) else { return };
        let now = self.now;
        if process.is_done() {
            self.ledger.done_at.push(now);
        } else {
            self.ledger.lost_ms += process.unsaved_ms(now);
        }
        let worked_s = process.position_ms(now) / 1_000;
        self.trace(format_args!("attempt {token} ends after {worked_s} s of the work: {outcome:?}"));
        let ran_ms = process.ran_ms(now);
        let ended = AgentInput::Ended { token, outcome, artifacts: Vec::new(), ran_ms, remnants: Vec::new() };
        self.tell_agent(number, ended);
    }

    pub(super) fn tell_agent(&mut self, number: u64, input: AgentInput) {
        let now = self.now;
        for action in self.machine(number).agent.step(now, input) {
            self.act(number, action);
        }
    }

    fn act(&mut self, number: u64, action: Action) {
        let now = self.now;
        match action {
            Action::Heartbeat { seq, held } => {
                self.send(number, |session| Input::Heartbeat { session, seq, held })
            }
            Action::Report(reports) => self.send(number, |session| Input::Reports { session, reports }),
            Action::Notice(notice) => self.send(number, |session| Input::Notice { session, notice }),
            Action::Launch { order, .. } => {
                self.trace(format_args!("attempt {} starts on {}", order.token, instance_id(number)));
                self.ledger.starts += 1;
                let process = Process::new(self.setup.program, &order, now);
                let machine = self.machine(number);
                machine.processes.insert(order.token, process);
                machine.has_had_task = true;
                self.has_news = true;
            }
            Action::Stop { token, grace_ms, .. } => {
                if let Some(process) = self.machine(number).processes.get_mut(&token) {
                    process.on_stop(now, grace_ms);
                }
            }
            Action::Kill { token } => self.end_process(number, token, Outcome::Signal(9)),
            Action::Verdict { token, step, verdict: SaveAnswer::Committed { .. }, .. } => {
                if let Some(process) = self.machine(number).processes.get_mut(&token) {
                    process.on_committed(step);
                }
            }
            // No agent restarts, no network or GPU fails, and no program that moves has a signal for saves.
            Action::Verdict { .. }
            | Action::Journal(_)
            | Action::Forget { .. }
            | Action::Renew { .. }
            | Action::DeviceEvents(_)
            | Action::Signal { .. }
            | Action::Drain { .. }
            | Action::ResultsAnswer { .. }
            | Action::Probe { .. } => {}
        }
    }

    fn send(&mut self, number: u64, message: impl FnOnce(SessionId) -> Input) {
        if let Some(Connection { session, .. }) = self.machine(number).connection {
            self.inbox.push_back(message(session));
        }
    }
}
