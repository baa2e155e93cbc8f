//! One simulated worker: the real session, reconnects and agent, with [`Tasks`] instead of the
//! shim.
//!
//! It follows the loop of `muster_worker::run`. Out of scope: the journal, files, logs, processes.
//! A lost machine is replaced by one with another name, as in a cloud. With the same name, the
//! leader would treat it as a flapping worker and pause it.

use super::fleet::{Gate, name};
use super::gpus;
use super::hosts::unpack_once;
use super::tally::{Launch, Tally, Worker};
use super::tasks::Tasks;
use futures::future::{BoxFuture, OptionFuture};
use muster_agent::{Action, Agent, Input, Instruction};
use muster_format::Format;
use muster_host::clock::boot_ms;
use muster_model::compat::version::ClusterVersion;
use muster_model::ids::Token;
use muster_model::training::vitals::VITALS_MS;
use muster_model::workers::worker::WorkerSpec;
use muster_proto::channel::{Tls, dial_lazy};
use muster_proto::worker::member_message::Kind as Down;
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{Heartbeat, MemberMessage, Register};
use muster_worker::session::{Members, Session, SessionError, UNHEARD, open, open_over};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::transport::Channel;

/// State of the worker's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Run,
    /// The machine disappeared: it sends nothing and closes no connection.
    Gone,
}

/// How workers connect.
#[derive(Clone)]
pub enum Connections {
    /// Each session has its own connection, as in production.
    Own,
    /// Sessions to the same member share one connection.
    Shared(HashMap<String, Channel>),
}

impl Connections {
    /// Opens one connection to each member.
    ///
    /// # Errors
    /// The certificates are invalid.
    pub fn shared(addresses: &[String], tls: Option<&Tls>) -> anyhow::Result<Self> {
        let channel = |address: &String| anyhow::Ok((address.clone(), dial_lazy(address, tls)?));
        Ok(Self::Shared(addresses.iter().map(channel).collect::<anyhow::Result<_>>()?))
    }
}

/// Configuration of a worker.
pub struct Config {
    pub spec: WorkerSpec,
    pub token: String,
    pub gate: Gate,
    pub addresses: Arc<[String]>,
    pub connections: Connections,
    pub tls: Option<Tls>,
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
        config.seen.holds.store(0, Relaxed);
        // Keep the machine and its connections, silent, until it may return.
        if modes.wait_for(|mode| *mode == Mode::Run).await.is_err() {
            return;
        }
        drop(machine);
    }
}

type Opening = BoxFuture<'static, Result<Session, SessionError>>;

struct Machine<'a> {
    config: &'a Config,
    agent: Agent,
    tasks: Tasks,
    members: Members,
    incarnation: String,
    session: Option<Session>,
    format: Format,
    heard: Instant,
    /// When the next measurements are due (boot-time clock, ms). `None` without GPUs.
    measure_at: Option<u64>,
}

impl<'a> Machine<'a> {
    fn boot(config: &'a Config) -> Self {
        Self {
            config,
            agent: Agent::new(Vec::new(), Token(0), 0),
            tasks: Tasks::default(),
            members: Members::new(config.addresses.iter().cloned()),
            incarnation: format!("{:032x}", rand::random::<u128>()),
            session: None,
            format: Format::Positional,
            heard: Instant::now(),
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
            if self.session.is_none() && opening.is_none() && retry_at <= Instant::now() {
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
                    Err(status) => retry_at = self.lost(&SessionError::Status(Box::new(status)), &mut inputs),
                },
                Some(opened) = opened => {
                    opening = None;
                    match opened {
                        Ok(session) => self.opened(session, &mut inputs),
                        Err(error) => retry_at = Instant::now() + self.members.failed(&error),
                    }
                }
                () = &mut timer => {
                    if self.session.is_some() && self.heard + UNHEARD <= Instant::now() {
                        self.config.tally.unheard.fetch_add(1, Relaxed);
                        retry_at = self.lost(&SessionError::Silent, &mut inputs);
                    }
                    if self.tasks.fence_at().is_some_and(|at| at <= boot_ms()) {
                        let fenced = self.tasks.fence(&mut inputs);
                        self.config.tally.fenced.fetch_add(fenced, Relaxed);
                    }
                    self.measure();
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
        let session = if self.session.is_some() { Some(self.heard + UNHEARD) } else { retry_at };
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
            gpus::measure(
                &session.outbox,
                round,
                self.format,
                &self.config.spec.devices,
                &self.tasks.tokens(),
            );
        }
    }

    fn dial(&mut self) -> Opening {
        let held = self.agent.held().into_iter().map(|token| token.0).collect();
        let register = Register { incarnation: self.incarnation.clone(), held, ..Register::default() }
            .with_spec(&self.config.spec);
        let (member, token) = (self.members.pick(), self.config.token.clone());
        let patience = self.members.patience(&register);
        match &self.config.connections {
            Connections::Own => Box::pin(open(member, token, self.config.tls.clone(), register, patience)),
            Connections::Shared(channels) => {
                let channel = channels.get(&member).cloned();
                Box::pin(async move {
                    let channel = channel.ok_or(SessionError::Ended)?;
                    open_over(channel, member, &token, register, patience).await
                })
            }
        }
    }

    fn opened(&mut self, session: Session, inputs: &mut Vec<Input>) {
        self.members.opened(&session.member);
        let member = self.config.addresses.iter().position(|address| *address == session.member);
        self.config.seen.opened(member.unwrap_or(usize::MAX), self.config.tally.micros());
        self.config.tally.opened.fetch_add(1, Relaxed);
        self.heard = Instant::now();
        self.format = ClusterVersion(session.registered.cluster_version).rules().format();
        self.session = Some(session);
        inputs.push(Input::SessionOpened);
    }

    fn lost(&mut self, error: &SessionError, inputs: &mut Vec<Input>) -> Instant {
        self.session = None;
        inputs.push(Input::SessionClosed);
        Instant::now() + self.members.lost(error)
    }

    fn heard_message(&mut self, message: MemberMessage, inputs: &mut Vec<Input>) {
        let Some(Down::Instructions(message)) = message.kind else { return };
        let Some(session) = &self.session else { return };
        let Ok(instructions) = session.read_with(&message, unpack_once) else { return };
        self.format = Format::of(&message.instructions);
        for instruction in &instructions {
            if let Instruction::Renewed { term, .. } = instruction {
                self.heard = Instant::now();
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
        self.config.seen.holds.store(self.tasks.count() as u64, Relaxed);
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
                    self.say(Up::Reports(muster_proto::worker::Reports::new(self.format, &reports)))
                }
                Action::Launch { order, deadline } => {
                    if self.tasks.launch(&order, deadline, &mut inputs) {
                        let launch =
                            Launch { worker: self.config.seen.number, at: order.at, number: order.number };
                        self.config.tally.launched(launch);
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
                // The journal does not survive the loss of a machine.
                Action::Journal(_) | Action::Forget { .. } => {}
                // Its devices never fail.
                Action::DeviceEvents(_) | Action::Probe { .. } => {}
                // Its tasks save nothing, and its machine is never reclaimed.
                Action::Notice(_) | Action::Verdict { .. } | Action::Signal { .. } => {}
                // It runs no services.
                Action::Drain { .. } => {}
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
