//! The simulated cluster of the scale-in benchmark: a queue of events in virtual time, and the
//! functions for the benchmark.
//!
//! Code map: `coordinator` leader, log and sessions · `provider` machines that boot and terminate ·
//! `workers` agents and processes · `job` the job.

mod coordinator;
mod job;
mod provider;
mod workers;

use super::machine::{Machine, POOL, Process, template};
use crate::chance::Chance;
use anyhow::{Result, bail};
use job::{TASKS, job};
use muster_agent::Input as AgentInput;
use muster_leader::{Input, Leader};
use muster_model::command::{Command, Report, Request};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Part, Saved, Sha256};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::workers::fleet::{Fleet, PoolSpec, PoolTiming};
use muster_model::workers::instruction::Instruction;
use muster_state::State;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Maximum time between two calls of the leader, ms.
const TICK_MS: u64 = 100;
/// Interval between two descriptions of the group, ms.
const LOOK_MS: u64 = 5_000;
const BOOT_MS: u64 = 30_000;
/// Time limit for the drain of a machine, ms.
const DRAIN_MS: u64 = 60_000;

/// How processes save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Habits {
    /// Work between two saves, ms.
    pub every_ms: u64,
    /// Duration of a save, ms: minimum and exclusive maximum.
    pub save_ms: (u64, u64),
    /// Time between the first signal and SIGTERM, ms.
    pub grace_ms: u64,
    /// Whether processes save when they are asked to stop.
    pub saves_at_stop: bool,
}

impl Default for Habits {
    fn default() -> Self {
        Self { every_ms: 45_000, save_ms: (200, 8_000), grace_ms: 30_000, saves_at_stop: true }
    }
}

/// Results of the benchmark.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tally {
    pub terminated: u64,
    /// Attempts that were asked to stop.
    pub evicted: u64,
    /// Work that the next attempt of an index did not resume from, in milliseconds of one GPU.
    pub lost_gpu_ms: u64,
    /// Work that was in no checkpoint when the attempt was asked to stop.
    pub at_risk_gpu_ms: u64,
    /// Machines that were terminated while a process ran there.
    pub ended_busy: u64,
    pub elections: u64,
    /// Time from the change of the pool to the termination of the machine, ms.
    pub took_ms: Vec<u64>,
}

#[derive(Debug, Clone)]
enum Up {
    Heartbeat { seq: u64, held: Vec<Token> },
    Reports(Vec<Report>),
}

#[derive(Debug, Clone)]
enum Event {
    Tick,
    Look,
    Election,
    Commit { term: u64, id: u64, commands: Vec<Command> },
    Confirm { term: u64, batch: u64 },
    Up { session: u64, up: Up },
    Down { session: u64, instruction: Instruction },
    Register { machine: u64 },
    Opened { session: u64 },
    Wake { machine: u64 },
    Starts { machine: u64, token: Token },
    SaveDue { machine: u64, token: Token },
    Stored { machine: u64, token: Token, step: u64, took_ms: u64 },
    Ends { machine: u64, token: Token, killed: bool },
}

/// The simulated cluster.
pub struct Cluster {
    pub tally: Tally,
    now: u64,
    heap: BinaryHeap<Reverse<(u64, u64)>>,
    due: BTreeMap<u64, Event>,
    pushed: u64,
    state: State,
    leader: Leader,
    term: u64,
    index: u64,
    machines: BTreeMap<u64, Machine>,
    booted: u64,
    desired: u32,
    sessions: BTreeMap<u64, u64>,
    opened: u64,
    /// Arrival time of the last message in each direction of a session. It keeps messages in order.
    last: BTreeMap<(u64, bool), u64>,
    /// Progress of the last attempt of an index when it ended, and its thousandths of GPUs.
    reached: BTreeMap<IndexRef, (u64, u64)>,
    fleet: Fleet,
    changed_at: u64,
    habits: Habits,
    chance: Chance,
}

impl Cluster {
    /// # Errors
    /// The job is rejected.
    pub fn new(seed: u64, habits: Habits, machines: u32) -> Result<Self> {
        let mut cluster = Self {
            tally: Tally::default(),
            now: 1_000,
            heap: BinaryHeap::new(),
            due: BTreeMap::new(),
            pushed: 0,
            state: State::new(),
            leader: Leader::new(),
            term: 1,
            index: 0,
            machines: BTreeMap::new(),
            booted: 0,
            desired: machines,
            sessions: BTreeMap::new(),
            opened: 0,
            last: BTreeMap::new(),
            reached: BTreeMap::new(),
            fleet: Fleet::default(),
            changed_at: 0,
            habits,
            chance: Chance(seed),
        };
        cluster.set_max(machines);
        cluster.lead(Input::Elected { term: 1, state: Box::new(State::new().full_delta()) });
        let request = Request { id: "bench".to_owned(), user: "bench".to_owned() };
        let spec = SpecBytes::encode(&job(machines, habits.grace_ms));
        let replies = cluster.apply(&[Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }]);
        let [Reply::Submitted { .. }] = replies[..] else { bail!("the job was rejected: {replies:?}") };
        (0..machines).for_each(|_| cluster.boot(0));
        cluster.at(0, Event::Tick);
        cluster.at(0, Event::Look);
        Ok(cluster)
    }

    /// Sets the maximum number of machines in the pool.
    pub fn set_max(&mut self, max: u32) {
        let timing = PoolTiming { drain_ms: DRAIN_MS, ..PoolTiming::default() };
        let template = Some(Box::new(template()));
        let pool = PoolSpec { max, template, driven: true, timing, ..PoolSpec::default() };
        self.fleet.pools.insert(POOL.to_owned(), pool);
        self.changed_at = self.now;
        self.lead(Input::Fleet(Box::new(self.fleet.clone())));
    }

    /// Plans the election of another leader at a random time during the next drain.
    pub fn plan_election(&mut self) {
        let delay = self.draw(0, DRAIN_MS + 5_000);
        self.at(delay, Event::Election);
    }

    /// Whether every index runs and all machines exist.
    #[must_use]
    pub fn is_whole(&self, machines: u32) -> bool {
        let indices: u32 = TASKS.iter().map(|(_, each)| each * machines).sum();
        // A process that saves does not work, and its step is greater than the committed one.
        let works = |p: &&Process| !p.stops && (p.since.is_some() || p.step > p.committed);
        let running = self.machines.values().flat_map(|m| m.processes.values()).filter(works).count();
        running == indices as usize && self.machines.len() == machines as usize
    }

    /// Lets the tasks work for a while.
    pub fn rest(&mut self) {
        let end = self.now + self.draw(1_000, 90_000);
        self.run_until(u64::MAX, |c| c.now >= end);
    }

    /// Runs until the condition holds. Returns false if it does not within the time limit.
    pub fn run_until(&mut self, limit_ms: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.now.saturating_add(limit_ms);
        while !holds(self) {
            let Some(Reverse((at, number))) = self.heap.pop() else { return false };
            self.now = at;
            if at > end {
                return false;
            }
            if let Some(event) = self.due.remove(&number) {
                self.happen(event);
            }
        }
        true
    }

    /// State of the cluster, for error messages.
    #[must_use]
    pub fn describe(&self) -> String {
        let workers: Vec<String> =
            self.state.workers().map(|w| format!("{} {}", w.spec.name, w.state.as_str())).collect();
        format!(
            "workers [{}], {} attempts live, {:?}",
            workers.join(", "),
            self.state.live().count(),
            self.tally
        )
    }

    fn draw(&mut self, least: u64, below: u64) -> u64 {
        least + self.chance.below((below - least).max(1) as usize) as u64
    }

    fn at(&mut self, delay: u64, event: Event) {
        self.at_time(self.now + delay, event);
    }

    fn at_time(&mut self, time: u64, event: Event) {
        self.pushed += 1;
        self.heap.push(Reverse((time, self.pushed)));
        self.due.insert(self.pushed, event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick => {
                let outputs = self.leader.step(self.now, Input::Tick);
                self.perform(outputs);
                self.at(TICK_MS, Event::Tick);
            }
            Event::Look => {
                self.look();
                self.at(LOOK_MS, Event::Look);
            }
            Event::Election => self.elect(),
            Event::Commit { term, id, commands } => self.commit(term, id, &commands),
            Event::Confirm { term, batch } if term == self.term => {
                self.lead(Input::Confirmed { batch, ok: true });
            }
            Event::Confirm { .. } => {}
            Event::Up { session, up } => self.up(session, up),
            Event::Down { session, instruction } => {
                if let Some(machine) = self.sessions.get(&session).copied() {
                    self.step(machine, AgentInput::Instruction(instruction));
                }
            }
            Event::Register { machine } => self.register(machine),
            Event::Opened { session } => {
                if let Some(machine) = self.sessions.get(&session).copied() {
                    self.step(machine, AgentInput::SessionOpened);
                }
            }
            Event::Wake { machine } => self.step(machine, AgentInput::Tick),
            Event::Starts { machine, token } => self.starts(machine, token),
            Event::SaveDue { machine, token } => self.save(machine, token),
            Event::Stored { machine, token, step, took_ms } => {
                let part = Part { manifest: Sha256::default(), size: step, files: 1, ..Part::default() };
                let saved = Saved {
                    step,
                    part,
                    single: false,
                    took_ms,
                    mark: Default::default(),
                    grade: Default::default(),
                    scores: None,
                    results: Default::default(),
                };
                self.step(machine, AgentInput::Saved { token, saved });
            }
            Event::Ends { machine, token, killed } => self.ends(machine, token, killed),
        }
    }
}
