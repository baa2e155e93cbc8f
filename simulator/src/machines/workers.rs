//! The machine of a worker: the real agent, and a model of the shell around it. The journal and the
//! shim outlive the agent; only the machine's name outlives the machine. Processes are in
//! `shim.rs`.

use crate::connections::Registration;
use crate::event::{Event, Notice, Up};
use crate::faults::Fault;
use crate::machines::process::{Fate, Process};
use crate::machines::saver::AttemptSaver;
use crate::rng::{Rng, mix};
use crate::users::servers::DRAIN_MS;
use crate::world::World;
use muster_agent::{Action, Agent, Input, Journaled, StartOrder};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::blob::BlobId;
use muster_model::command::ReportKind;
use muster_model::cost::accounting::price::PRICE_LABEL;
use muster_model::ids::Token;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::SaveId;
use muster_model::jobs::placement::Share;
use muster_model::workers::device_event::{DeviceEvent, DeviceEventKind};
use muster_model::workers::gpu_count::GpuCount;
use muster_model::workers::instruction::DeviceOrder;
use muster_model::workers::notice::Notice as Preemption;
use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
use muster_saving::Event as SaverEvent;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// How much more often a registration is delayed if the machine crashes after it was sent.
const REBOOTS_LATE: u64 = 3;
/// Crashed machines in 1,000 that crash again soon after their next boot.
const CRASHES_AGAIN_PERMILLE: u64 = 400;
/// Time between two looks of an attempt at the barrier of its group, ms.
const BARRIER_LOOK_MS: u64 = 500;

/// One machine.
pub struct Machine {
    pub spec: WorkerSpec,
    /// Number of boots. Processes and journal of an earlier boot no longer exist.
    pub boot: u32,
    /// The first boot with the current disk.
    disk: u32,
    /// Incarnations that ended with earlier boots, until the worker has registered. A boot that loses
    /// the disk does not know them.
    pub ended_boots: Vec<Incarnation>,
    pub is_on: bool,
    /// The provider has ended the machine, so it never boots again.
    pub gone: bool,
    pub agent: Option<Agent>,
    /// Number of agents that this machine has had.
    pub agent_number: u32,
    pub paused: bool,
    pub stalled: Vec<Event>,
    pub session: Option<u64>,
    pub journal: BTreeMap<Token, Journaled>,
    /// The highest token that was ever in the journal.
    pub highest: Token,
    term: u64,
    wake_at: u64,
    /// Attempts that this agent prepares, with the order and its deadline.
    preparing: BTreeMap<Token, (Box<StartOrder>, u64)>,
    /// From when on the leases count, by this agent's last renewal. For attempts that are still
    /// being prepared.
    renewed: Option<u64>,
    pub processes: BTreeMap<Token, Process>,
    /// Of the attempts whose tasks save.
    pub(crate) savers: BTreeMap<Token, Box<AttemptSaver>>,
    /// Outcomes of ended attempts that the agent has not released yet.
    pub exits: BTreeMap<Token, (Outcome, u64)>,
    /// Running attempts that the agent has reported, with the session and the heartbeat of the
    /// first report.
    pub told: BTreeMap<Token, (u64, u64)>,
    beat: u64,
    /// Attempts that were reported as running, for one of the planted bugs.
    pub reported: BTreeSet<Token>,
    /// UUIDs of devices with a fault.
    pub sick: BTreeSet<String>,
    /// UUIDs of devices that did not answer when the agent started.
    pub dead: BTreeSet<String>,
    /// The last preemption notice of the machine's metadata, and its deadline by the machine's own
    /// clock, ms.
    pub pending_notice: Option<(Preemption, Option<u64>)>,
    /// Deviation of the clock rate, parts per million.
    ppm: i64,
    clock_base: u64,
}

impl Machine {
    pub(crate) fn new(seed: u64, w: usize) -> Self {
        let mut rng = Rng::new(mix(seed ^ w as u64), "machine");
        let gpus = rng.pick(&[0, 0, 2, 4]);
        let device = |n| Device {
            uuid: format!("GPU-{w}-{n}"),
            model: "H100-80GB".to_owned(),
            memory: 80 << 30,
            compute_capability: 90,
            simulated: true,
            ..Device::default()
        };
        Self {
            spec: WorkerSpec {
                name: format!("w{w}"),
                pool: "default".to_owned(),
                cpu_milli: rng.pick(&[4_000, 6_000, 8_000]),
                memory: 64 << 30,
                disk: 1 << 40,
                // The first machine can run every task of the workload.
                devices: (0..if w == 0 { 4 } else { gpus }).map(device).collect(),
                isolation: "none".to_owned(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                // Every second machine has a price.
                labels: w
                    .is_multiple_of(2)
                    .then(|| (PRICE_LABEL.to_owned(), "19.8".to_owned()))
                    .into_iter()
                    .collect(),
                ..WorkerSpec::default()
            },
            boot: 0,
            disk: 0,
            ended_boots: Vec::new(),
            is_on: true,
            gone: false,
            agent: Some(Agent::new(Vec::new(), Token(0), 0)),
            agent_number: 0,
            paused: false,
            stalled: Vec::new(),
            session: None,
            journal: BTreeMap::new(),
            highest: Token(0),
            term: 0,
            wake_at: u64::MAX,
            preparing: BTreeMap::new(),
            renewed: None,
            processes: BTreeMap::new(),
            savers: BTreeMap::new(),
            exits: BTreeMap::new(),
            told: BTreeMap::new(),
            beat: 0,
            reported: BTreeSet::new(),
            sick: BTreeSet::new(),
            dead: BTreeSet::new(),
            pending_notice: None,
            ppm: rng.range(0, 20_000) as i64 - 10_000,
            clock_base: rng.below(1 << 32),
        }
    }

    /// A machine of a pool. Its agent starts by itself.
    pub(crate) fn of_pool(seed: u64, w: usize, spec: WorkerSpec) -> Self {
        let spec = WorkerSpec { version: env!("CARGO_PKG_VERSION").to_owned(), ..spec };
        Self { spec, ..Self::new(seed, w) }
    }

    /// The specification that the worker registers. A driver lists only the devices that answered
    /// when the agent started.
    pub(crate) fn offered(&self) -> WorkerSpec {
        let mut spec = self.spec.clone();
        spec.devices.retain(|device| !self.dead.contains(&device.uuid));
        let count = GpuCount { listed: spec.devices.len() as u32, ..GpuCount::default() };
        spec.gpu_counts.extend(spec.repair.map(|_| count));
        spec
    }

    /// The ordered devices as shares of this machine. `None` if a device is missing.
    pub(crate) fn shares(&self, ordered: &[DeviceOrder]) -> Option<Vec<Share>> {
        let share = |ordered: &DeviceOrder| {
            let number = self.spec.devices.iter().position(|device| device.uuid == ordered.uuid)?;
            let is_there = !self.dead.contains(&ordered.uuid);
            is_there.then_some(Share { device: number as u16, milli: ordered.milli, memory: ordered.memory })
        };
        ordered.iter().map(share).collect()
    }

    /// Whether this agent is alive. It may be stopped.
    pub(crate) fn hears(&self, agent: u32) -> bool {
        self.is_on && self.agent.is_some() && self.agent_number == agent
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(format!("{}.boot{}-disk{}", self.spec.name, self.boot, self.disk))
    }

    pub(crate) fn registration(&self) -> Registration {
        Registration {
            spec: self.offered(),
            incarnation: self.incarnation(),
            held: self.held(),
            ended: self.ended_boots.clone(),
        }
    }

    pub(crate) fn held(&self) -> Vec<Token> {
        self.agent.as_ref().map(Agent::held).unwrap_or_default()
    }

    /// The machine's boot-time clock, ms.
    pub(crate) fn local(&self, now: u64) -> u64 {
        let rate = (1_000_000 + self.ppm) as u128;
        self.clock_base + (u128::from(now) * rate / 1_000_000) as u64
    }

    /// The first true time at which this machine's clock shows `local`.
    pub(crate) fn when(&self, local: u64) -> u64 {
        let rate = (1_000_000 + self.ppm) as u128;
        (u128::from(local.saturating_sub(self.clock_base)) * 1_000_000).div_ceil(rate) as u64
    }
}

/// The boot of an incarnation, and the first boot with its disk.
pub(crate) fn boot_and_disk(incarnation: &Incarnation) -> Option<(u32, u32)> {
    let (name, disk) = incarnation.0.rsplit_once("-disk")?;
    let (_, boot) = name.rsplit_once(".boot")?;
    Some((boot.parse().ok()?, disk.parse().ok()?))
}

impl World {
    /// Passes one input to the agent and performs its actions.
    pub(crate) fn step_agent(&mut self, w: usize, input: Input) {
        let machine = &mut self.machines[w];
        let local = machine.local(self.now);
        let Some(agent) = machine.agent.as_mut() else { return };
        let actions = agent.step(local, input);
        machine.term = agent.term();
        let wake = agent.next_wake();
        for action in actions {
            let action = self.plant_in_action(w, action);
            self.act(w, local, action);
        }
        let machine = &mut self.machines[w];
        if let Some(wake) = wake
            && machine.wake_at != wake
        {
            machine.wake_at = wake;
            let (at, agent) = (machine.when(wake), machine.agent_number);
            self.at_time(at, Event::Wake { worker: w, agent });
        }
    }

    fn act(&mut self, w: usize, local: u64, action: Action) {
        let machine = &mut self.machines[w];
        match action {
            Action::Heartbeat { seq, held } => {
                machine.beat = seq;
                if let Some(session) = machine.session {
                    self.send_up(session, Up::Heartbeat { seq, held });
                }
            }
            Action::Report(reports) => {
                if let Some(session) = machine.session {
                    for report in reports.iter().filter(|r| matches!(r.kind, ReportKind::Running)) {
                        let first = machine.told.entry(report.token).or_insert((session, machine.beat));
                        if first.0 != session {
                            *first = (session, machine.beat);
                        }
                    }
                    self.send_up(session, Up::Reports(reports));
                }
            }
            Action::DeviceEvents(events) => {
                if let Some(session) = machine.session {
                    self.send_up(session, Up::DeviceEvents(events));
                }
            }
            Action::Verdict { token, step, revision, verdict } => {
                self.save_answered(w, token, SaveId { step, revision }, verdict);
            }
            Action::ResultsAnswer { token, answer } => {
                self.step_saver(w, token, SaverEvent::ResultsVerdict(answer));
            }
            Action::Notice(notice) => {
                if let Some(session) = machine.session {
                    self.send_up(session, Up::Preemption(notice));
                }
            }
            // Only a move sends a signal, which asks for a save.
            Action::Signal { token, .. } => self.save_before_end(w, token),
            // Without an answer, a drain takes its whole time.
            Action::Drain { .. } => {}
            Action::Probe { uuids } => {
                let well = uuids.into_iter().filter(|uuid| !machine.sick.contains(uuid)).collect();
                self.see(w, well, &DeviceEventKind::Recovered);
            }
            Action::Journal(entry) => {
                machine.highest = machine.highest.max(entry.token);
                machine.journal.insert(entry.token, entry);
            }
            Action::Forget { token } => {
                machine.journal.remove(&token);
                machine.savers.remove(&token);
                machine.exits.remove(&token);
                machine.told.remove(&token);
            }
            Action::Launch { order, deadline } => {
                let token = order.token;
                let fate = Fate::of(&self.options, order.at, order.number, order.rank);
                machine.preparing.insert(token, (order, deadline));
                let agent = machine.agent_number;
                self.at(fate.prepare_ms, Event::Prepared { worker: w, agent, token });
            }
            Action::Renew { sent } => {
                machine.renewed = machine.renewed.max(Some(sent));
                for process in machine.processes.values_mut() {
                    process.deadline = process.deadline.max(muster_agent::deadline(sent, process.lease_ms));
                }
            }
            Action::Stop { token, grace_ms, deadline, .. } => {
                if machine.preparing.remove(&token).is_some() {
                    machine.exits.insert(token, (Outcome::Signal(15), 0));
                    self.notice(w, token, Notice::Ended, 1);
                } else {
                    self.stop_saver(w, token, deadline);
                    self.stop_process(w, token, grace_ms);
                }
            }
            Action::Kill { token } => {
                if machine.preparing.remove(&token).is_some() {
                    machine.exits.insert(token, (Outcome::Signal(9), 0));
                    self.notice(w, token, Notice::Ended, 1);
                } else {
                    let boot = machine.boot;
                    self.at(local % 20 + 1, Event::ProcessEnds { worker: w, boot, token, killed: true });
                    self.step_saver(w, token, SaverEvent::Abandoned);
                }
            }
        }
    }

    /// The machine observes a device event, if its agent runs.
    pub(crate) fn see(&mut self, w: usize, uuids: Vec<String>, kind: &DeviceEventKind) {
        if uuids.is_empty() || self.machines[w].paused {
            return;
        }
        let event = |uuid| DeviceEvent {
            seq: 0,
            uuid,
            kind: kind.clone(),
            at: 0,
            detail: String::new(),
            required: None,
            line: None,
        };
        self.step_agent(w, Input::DeviceEvents(uuids.into_iter().map(event).collect()));
    }

    pub(crate) fn wake(&mut self, w: usize, agent: u32) {
        let machine = &mut self.machines[w];
        if machine.hears(agent) && machine.local(self.now) >= machine.wake_at {
            machine.wake_at = u64::MAX;
            self.step_agent(w, Input::Tick);
        }
    }

    /// The working directory is ready: the shim starts the process, unless its deadline has passed.
    pub(crate) fn prepared(&mut self, w: usize, agent: u32, token: Token) {
        let local = self.machines[w].local(self.now);
        let machine = &self.machines[w];
        if !machine.hears(agent) {
            return;
        }
        let Some(at) = machine.preparing.get(&token).map(|(order, _)| order.at) else { return };
        if self.waits_at_barrier(w, token, at) {
            return self.at(BARRIER_LOOK_MS, Event::Prepared { worker: w, agent, token });
        }
        let machine = &mut self.machines[w];
        let Some((order, deadline)) = machine.preparing.remove(&token) else { return };
        let lease_ms = order.launch.lease_ms();
        let renewed = machine.renewed.map_or(0, |sent| muster_agent::deadline(sent, lease_ms));
        let deadline = deadline.max(renewed);
        for _ in 0..self.plant_launches() {
            self.launch(w, local, &order, deadline);
        }
    }

    pub(crate) fn notice(&mut self, w: usize, token: Token, notice: Notice, delay: u64) {
        let machine = &self.machines[w];
        if machine.is_on && machine.agent.is_some() {
            let agent = machine.agent_number;
            self.at(delay, Event::Noticed { worker: w, agent, token, notice });
        }
    }

    /// The shim informs the agent, or answers a new agent that asks about a token.
    pub(crate) fn noticed(&mut self, w: usize, agent: u32, token: Token, notice: Notice) {
        let machine = &self.machines[w];
        if !machine.hears(agent) {
            return;
        }
        match notice {
            Notice::Started => self.step_agent(w, Input::Started { token }),
            Notice::Storing => self.step_agent(w, Input::Storing { token }),
            Notice::Ended => {
                let Some((outcome, ran_ms)) = machine.exits.get(&token).cloned() else { return };
                let artifacts = if outcome == Outcome::Exit(0) {
                    vec![Artifact { items: Some(crate::users::lists::items(token)), ..artifact(token) }]
                } else {
                    Vec::new()
                };
                self.step_agent(w, Input::Ended { token, outcome, artifacts, ran_ms, remnants: Vec::new() });
            }
        }
    }

    /// Kills the agent with SIGKILL. Its memory is lost; the shim and its processes continue.
    pub(crate) fn kill_agent(&mut self, w: usize) {
        let machine = &mut self.machines[w];
        machine.agent = None;
        machine.paused = false;
        machine.stalled.clear();
        machine.preparing.clear();
        machine.told.clear();
        machine.renewed = None;
        machine.wake_at = u64::MAX;
        if let Some(session) = machine.session.take() {
            self.break_session(session, false);
        }
    }

    /// Starts a new agent, which reads the journal and asks the shim about each token.
    pub(crate) fn start_agent(&mut self, w: usize) {
        let machine = &mut self.machines[w];
        if machine.agent.is_some() || !machine.is_on {
            return;
        }
        self.plant_at_restart(w);
        let machine = &mut self.machines[w];
        machine.dead = machine.sick.iter().filter(|uuid| falls_off(uuid)).cloned().collect();
        machine.agent_number += 1;
        let agent = machine.agent_number;
        machine.agent =
            Some(Agent::new(machine.journal.values().cloned().collect(), machine.highest, machine.term));
        let open: Vec<Token> =
            machine.journal.values().filter(|j| j.result.is_none()).map(|j| j.token).collect();
        for token in open {
            let machine = &mut self.machines[w];
            if let Some(process) = machine.processes.get(&token) {
                if let Some(agent) = machine.agent.as_mut().filter(|_| process.server.is_some()) {
                    agent.adopt_replica(token, DRAIN_MS, true);
                }
                self.notice(w, token, Notice::Started, 1);
                self.repeat_save(w, token);
            } else if let Entry::Vacant(exit) = machine.exits.entry(token) {
                // The agent died after writing the journal and before the launch.
                let why = CauseKind::AgentRestarted.because("its agent ended before the launch");
                exit.insert((Outcome::Launch(why), 0));
                self.notice(w, token, Notice::Ended, 1);
            } else {
                self.store_remains(w, token, 1);
            }
        }
        self.restart_savers(w);
        self.report_notice(w);
        // The driver no longer lists these devices. The agent reports that, and registers without
        // them.
        let missing = self.machines[w].dead.iter().cloned().collect();
        self.see(w, missing, &DeviceEventKind::LostFromBus);
        let wait = self.network.rng.range(10, 500);
        self.at(wait, Event::Connect { worker: w, agent });
    }

    /// Switches the machine off. Processes, shim, journal and metadata notices are lost. The next
    /// agent usually knows which incarnations have ended.
    pub(crate) fn crash_machine(&mut self, w: usize) {
        let agent = self.machines[w].agent_number;
        self.late_register(w, agent, REBOOTS_LATE * self.network.late_permille);
        self.kill_agent(w);
        let tokens: Vec<Token> = self.machines[w].processes.keys().copied().collect();
        tokens.into_iter().for_each(|token| self.remove_process(w, token));
        let is_found = self.finds_disk(w);
        let machine = &mut self.machines[w];
        machine.is_on = false;
        machine.pending_notice = None;
        machine.savers.clear();
        machine.exits.clear();
        machine.journal.clear();
        machine.highest = Token(0);
        let ended = machine.incarnation();
        machine.ended_boots.push(ended);
        machine.term = 0;
        machine.boot += 1;
        if !is_found {
            machine.ended_boots.clear();
            machine.disk = machine.boot;
        }
    }

    /// Whether the next boot finds the disk.
    fn finds_disk(&self, w: usize) -> bool {
        let place = u64::from(self.machines[w].boot) << 8 ^ w as u64;
        self.options.long_leases || !mix(self.options.seed ^ place).is_multiple_of(3)
    }

    /// Switches the machine off permanently.
    pub(crate) fn end_machine(&mut self, w: usize) {
        if self.machines[w].is_on {
            self.crash_machine(w);
        }
        self.machines[w].gone = true;
    }

    pub(crate) fn boot_machine(&mut self, w: usize) {
        if !self.machines[w].is_on && !self.machines[w].gone {
            self.machines[w].is_on = true;
            self.start_agent(w);
        }
    }

    /// A machine that has just booted may crash again, while messages of the boot before are in
    /// transit.
    pub(crate) fn maybe_crash_again(&mut self, w: usize) {
        let place = u64::from(self.machines[w].boot) << 32 ^ w as u64;
        let mut rng = Rng::new(self.options.seed ^ mix(place), "reboots");
        if !self.healed && rng.chance(CRASHES_AGAIN_PERMILLE) {
            self.at(rng.range(1_000, 25_000), Event::Break(Fault::CrashMachine(w)));
        }
    }
}

/// Whether a faulty device does not answer at all. This applies to devices with an even number.
fn falls_off(uuid: &str) -> bool {
    uuid.ends_with(['0', '2'])
}

pub(crate) fn artifact(token: Token) -> Artifact {
    Artifact {
        name: "out".to_owned(),
        manifest: BlobId::of(&token.0.to_be_bytes()),
        size: token.0,
        lacks: None,
        items: None,
    }
}
