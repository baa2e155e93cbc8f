//! One simulated worker: the real session, reconnects and agent, with [`Tasks`] instead of the
//! shim.
//!
//! It follows the loop of `muster_worker::run`. Out of scope: the journal, files, logs, processes.
//! A lost machine is replaced by one with another name, as in a cloud. With the same name, the
//! leader would treat it as a flapping worker and pause it.

use super::connections::{Connections, Opening, Registration};
use super::fleet::{Gate, name};
use super::gpus::{self, Meter};
use super::hosts::unpack_once;
use super::tally::{Launch, Tally, Worker};
use super::tasks::{Cue, Tasks};
use futures::future::OptionFuture;
use muster_agent::{Action, Agent, Input, Instruction};
use muster_host::clock::boot_ms;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::SaveAnswer;
use muster_model::training::vitals::VITALS_MS;
use muster_model::workers::worker::WorkerSpec;
use muster_proto::convert::pack_tagged;
use muster_proto::worker::member_message::Kind as Down;
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{Heartbeat, Instructions, MemberMessage, Register};
use muster_worker::session::{Members, Session, SessionError, UNHEARD};
use std::error::Error as _;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

/// State of the worker's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Run,
    /// The machine disappeared: it sends nothing and closes no connection.
    Gone,
}

/// Configuration of a worker.
pub struct Config {
    pub spec: WorkerSpec,
    pub token: String,
    pub gate: Gate,
    pub addresses: Arc<[String]>,
    pub connections: Arc<Connections>,
    pub seen: Arc<Worker>,
    pub tally: Arc<Tally>,
}

/// Runs the worker until the sender of `modes` is dropped.
pub async fn run(mut config: Config, mut modes: watch::Receiver<Mode>) {
    for number in 1.. {
        if modes.wait_for(|mode| *mode == Mode::Run).await.is_err() {
            return;
        }
        if number > 1 {
            config.spec.name = name(config.seen.number, number);
            config.spec.devices = gpus::devices(&config.spec.name, config.spec.devices.len() as u16);
            match config.gate.join(config.spec.name.clone()).await {
                Ok(token) => config.token = token,
                // The worker stays away, and the benchmark reports it as missing.
                Err(_) => return,
            }
        }
        let mut machine = Machine::boot(&config);
        if machine.serve(&mut modes).await.is_none() {
            return;
        }
        config.tally.set_holds(&config.seen, 0);
        // Keep the machine and its connections, silent, until it may return.
        if modes.wait_for(|mode| *mode == Mode::Run).await.is_err() {
            return;
        }
        machine.close_session(&mut Vec::new());
    }
}

struct Machine<'a> {
    config: &'a Config,
    agent: Agent,
    tasks: Tasks,
    members: Members,
    /// Without the held tokens.
    register: Register,
    session: Option<Session>,
    /// When the last registration began, and that of the open session, as in [`Tally::micros`].
    dialed_at: u64,
    session_dialed_at: u64,
    meter: Meter,
    /// When the next measurements are due (boot-time clock, ms). `None` without GPUs.
    measure_at: Option<u64>,
}

impl<'a> Machine<'a> {
    fn boot(config: &'a Config) -> Self {
        let incarnation = format!("{:032x}", rand::random::<u128>());
        Self {
            config,
            agent: Agent::new(Vec::new(), Token(0), 0),
            tasks: Tasks::default(),
            members: Members::new(config.addresses.iter().cloned()),
            register: Register { incarnation, ..Register::default() }.with_spec(&config.spec),
            session: None,
            dialed_at: 0,
            session_dialed_at: 0,
            meter: Meter::default(),
            measure_at: config.spec.devices.first().map(|_| boot_ms() + rand::random::<u64>() % VITALS_MS),
        }
    }

    /// Runs until the machine disappears (`Some`) or the benchmark ends (`None`).
    async fn serve(&mut self, modes: &mut watch::Receiver<Mode>) -> Option<()> {
        let mut opening: Option<Opening> = None;
        let mut retry_at = Instant::now();
        let mut gone = pin!(async { modes.wait_for(|mode| *mode == Mode::Gone).await.map(drop).ok() });
        let mut timer = pin!(sleep_until(retry_at));
        loop {
            let needs_session = self.session.is_none() && retry_at <= Instant::now();
            if opening.is_none() && (needs_session || self.members.is_moving()) {
                opening = Some(self.dial());
            }
            let wake = self.wake(opening.is_none().then_some(retry_at));
            // As in a real worker, the timer is not set in each turn. `wake` is exact to a millisecond.
            if timer.is_elapsed() || wake + Duration::from_millis(1) < timer.deadline() {
                timer.as_mut().reset(wake);
            }
            let mut inputs = Vec::new();
            let message: OptionFuture<_> = self.session.as_mut().map(|s| s.incoming.message()).into();
            let opened: OptionFuture<_> = opening.as_mut().into();
            tokio::select! {
                end = &mut gone => return end,
                Some(message) = message => match message {
                    Ok(Some(message)) => self.heard_message(message, &mut inputs),
                    Ok(None) => retry_at = self.lost(&SessionError::Ended, &mut inputs),
                    Err(status) => retry_at = self.broke(status, &mut inputs),
                },
                Some(opened) = opened => {
                    opening = None;
                    match opened {
                        Ok(session) => self.opened(session, &mut inputs),
                        // The session was to move, and stays.
                        Err(_) if self.session.is_some() => {}
                        Err(error) => retry_at = Instant::now() + self.members.failed(&error),
                    }
                }
                () = &mut timer => {
                    if self.session.as_ref().is_some_and(|session| session.silent_at() <= Instant::now()) {
                        self.config.tally.unheard.fetch_add(1, Relaxed);
                        retry_at = self.lost(&SessionError::Unrenewed, &mut inputs);
                    }
                    if self.tasks.fence_at().is_some_and(|at| at <= boot_ms()) {
                        let fenced = self.tasks.fence(&mut inputs);
                        self.config.tally.fenced.fetch_add(fenced, Relaxed);
                    }
                    self.measure();
                    self.follow_cue(&mut inputs);
                    inputs.push(Input::Tick);
                }
            }
            self.turn(inputs);
        }
    }

    /// Time of the next action. `retry_at` counts if no session is being opened.
    fn wake(&self, retry_at: Option<Instant>) -> Instant {
        let boot = boot_ms();
        let now = Instant::now();
        let at = |ms: u64| now + Duration::from_millis(ms.saturating_sub(boot));
        let beat = self.agent.next_wake().map(at);
        let fence = self.tasks.fence_at().map(at);
        let session = self.session.as_ref().map(Session::silent_at).or(retry_at);
        let wakes = [beat, fence, session, self.measure_at.map(at)].into_iter().flatten();
        wakes.min().unwrap_or_else(|| Instant::now() + UNHEARD)
    }

    fn measure(&mut self) {
        let now = boot_ms();
        let Some(due) = self.measure_at.filter(|due| *due <= now) else { return };
        self.measure_at = Some(now.max(due + VITALS_MS));
        // Real workers do not measure their devices at the same time.
        let round = due / VITALS_MS + self.config.seen.number as u64;
        if let Some(session) = &self.session {
            self.meter.measure(&session.outbox, round, &self.config.spec.devices, &self.tasks.tokens());
        }
    }

    fn follow_cue(&mut self, inputs: &mut Vec<Input>) {
        let tally = &self.config.tally;
        let cue = tally.cue();
        if cue == Cue::Save {
            self.tasks.save(inputs);
        } else if cue == Cue::Fail && self.tasks.fail(inputs) {
            tally.failed_at.store(tally.micros(), Relaxed);
            tally.set_cue(Cue::Run);
        }
    }

    fn dial(&mut self) -> Opening {
        let held = self.agent.held().into_iter().map(|token| token.0).collect();
        let register = Register { held, ..self.register.clone() };
        let patience = self.members.patience(&register);
        self.dialed_at = self.config.tally.micros();
        let member = self.members.pick();
        self.config.connections.open(Registration {
            member,
            token: self.config.token.clone(),
            register,
            patience,
        })
    }

    fn opened(&mut self, session: Session, inputs: &mut Vec<Input>) {
        self.close_session(inputs);
        self.members.opened(&session.member);
        let member = self.config.addresses.iter().position(|address| *address == session.member);
        self.config.seen.opened(member.unwrap_or(usize::MAX), self.config.tally.micros());
        self.config.tally.opened.fetch_add(1, Relaxed);
        self.session_dialed_at = self.dialed_at;
        self.session = Some(session);
        inputs.push(Input::SessionOpened);
    }

    fn close_session(&mut self, inputs: &mut Vec<Input>) {
        if let Some(session) = self.session.take() {
            self.config.connections.close(session);
            inputs.push(Input::SessionClosed);
        }
    }

    fn lost(&mut self, error: &SessionError, inputs: &mut Vec<Input>) -> Instant {
        self.close_session(inputs);
        Instant::now() + self.members.lost(error)
    }

    fn broke(&mut self, status: Status, inputs: &mut Vec<Input>) -> Instant {
        let tally = &self.config.tally;
        let killed_at = tally.killed_at.get(self.config.seen.member.load(Relaxed) as usize);
        // A status that the member has sent has no source.
        if status.source().is_some() && killed_at.is_some_and(|at| at.load(Relaxed) < self.session_dialed_at)
        {
            tally.broken.fetch_add(1, Relaxed);
        }
        self.lost(&SessionError::Status(Box::new(status)), inputs)
    }

    fn heard_message(&mut self, message: MemberMessage, inputs: &mut Vec<Input>) {
        match message.kind {
            Some(Down::Instructions(message)) => self.on_instructions(&message, inputs),
            Some(Down::LeaderLives(_)) => self.session.iter().for_each(Session::on_leader_lives),
            Some(Down::MoveSession(to)) => self.members.move_to(to.member),
            _ => {}
        }
    }

    fn on_instructions(&mut self, message: &Instructions, inputs: &mut Vec<Input>) {
        let Some(session) = &self.session else { return };
        let Ok(instructions) = session.read_with(message, unpack_once) else { return };
        self.agent.on_thinning(message.thinning);
        weigh_start(&self.config.tally, &instructions, message.instructions.len());
        for instruction in &instructions {
            if let Instruction::Renewed { term, .. } = instruction {
                self.config.tally.renewals.fetch_add(1, Relaxed);
                self.config.seen.renewed(*term, self.config.tally.micros());
            }
        }
        inputs.extend(instructions.into_iter().map(Input::Instruction));
    }

    /// Passes the inputs to the agent and carries out its actions, until there are no further
    /// inputs.
    fn turn(&mut self, mut inputs: Vec<Input>) {
        while !inputs.is_empty() {
            let now = boot_ms();
            let mut actions = Vec::new();
            for input in inputs {
                actions.append(&mut self.agent.step(now, input));
            }
            inputs = self.perform(actions);
        }
        self.config.tally.set_holds(&self.config.seen, self.tasks.count() as u64);
    }

    fn perform(&mut self, actions: Vec<Action>) -> Vec<Input> {
        let mut inputs = Vec::new();
        for action in actions {
            match action {
                Action::Heartbeat { seq, held } => {
                    let held = held.into_iter().map(|token| token.0).collect();
                    self.say(Up::Heartbeat(Heartbeat { seq, held, ..Heartbeat::default() }));
                }
                Action::Report(reports) => {
                    self.say(Up::Reports(muster_proto::worker::Reports::new(&reports)))
                }
                Action::Launch { order, deadline } => {
                    if self.tasks.launch(&order, deadline, &mut inputs) {
                        let launch =
                            Launch { worker: self.config.seen.number, at: order.at, number: order.number };
                        self.config.tally.launched(launch);
                        self.config
                            .tally
                            .resumed
                            .fetch_add(u64::from(order.launch.resume.is_some()), Relaxed);
                    }
                }
                Action::Renew { sent } => self.tasks.renew(sent),
                Action::Stop { token, signal, .. } => {
                    self.tasks.end(token, signal, &mut inputs);
                }
                Action::Kill { token } => {
                    if self.tasks.end(token, 9, &mut inputs) {
                        self.config.tally.killed.fetch_add(1, Relaxed);
                    }
                }
                Action::Verdict { verdict: SaveAnswer::Committed { .. }, .. } => {
                    self.config.tally.committed.fetch_add(1, Relaxed);
                }
                // The journal does not survive the loss of a machine.
                Action::Journal(_) | Action::Forget { .. } => {}
                // Its devices never fail.
                Action::DeviceEvents(_) | Action::Probe { .. } => {}
                // Its tasks wait for no verdict, and its machine is never reclaimed.
                Action::Notice(_) | Action::Verdict { .. } | Action::Signal { .. } => {}
                // It runs no services.
                Action::Drain { .. } | Action::ResultsAnswer { .. } => {}
            }
        }
        inputs
    }

    fn say(&self, message: Up) {
        if let Some(session) = &self.session {
            session.outbox.send(message);
        }
    }
}

/// Records the size of a rank's start instruction: the `bytes` of its message, without the other instructions.
fn weigh_start(tally: &Tally, instructions: &[Instruction], bytes: usize) {
    let is_start = |instruction: &&Instruction| matches!(instruction, Instruction::Start(_));
    let mut starts = instructions.iter().filter(is_start);
    let Some(Instruction::Start(order)) = starts.next() else { return };
    if order.launch.gang.is_none() || starts.next().is_some() {
        return;
    }
    let others: usize = instructions.iter().filter(|it| !is_start(it)).map(|it| pack_tagged(it).len()).sum();
    let largest = if order.launch.resume.is_some() { &tally.resume_bytes } else { &tally.start_bytes };
    largest.fetch_max(bytes.saturating_sub(others) as u64, Relaxed);
}
