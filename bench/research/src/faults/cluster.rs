//! The core's state and scheduler with one training. Workers are named by their position.

use super::setup::{GPUS, Policy, SPARES, Setup};
use crate::schedule::workload::{Job, worker};
use anyhow::{Context, Result, bail};
use muster_model::command::{Command, Report, ReportKind, Request};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::retry::Backoff;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::fault_record::FaultRecord;
use muster_model::workers::worker::Incarnation;
use muster_scheduler::{View, plan};
use muster_state::{Entry, State};

const SIGABRT: i32 = 6;
const SIGTERM: i32 = 15;

pub struct Cluster {
    pub now: u64,
    /// In ascending order.
    ids: Vec<WorkerId>,
    state: State,
    view: View,
    index: u64,
    policy: Policy,
}

fn incarnation() -> Incarnation {
    Incarnation("bench".to_owned())
}

fn job(setup: &Setup) -> Job {
    let mut job = Job::new(0, GPUS as u32, 0);
    let spares = if setup.policy >= Policy::Spares { SPARES } else { 0 };
    let gang = Gang { min: setup.ranks, max: setup.ranks, spares, ..Gang::default() };
    let ms = 1_000 * if setup.policy == Policy::Requeue { setup.times.requeue } else { 1 };
    job.common.gang = Some(Box::new(gang));
    job.common.retry.attempts = u32::MAX;
    job.common.retry.backoff =
        Backoff { initial_ms: ms, factor_milli: 1_000, max_ms: ms, jitter_permille: 0 };
    job.common.process.stall = setup.stall().map(Box::new);
    job
}

impl Cluster {
    pub fn new(setup: &Setup, workers: usize) -> Result<Self> {
        let mut cluster = Self {
            now: 0,
            ids: Vec::new(),
            state: State::new(),
            view: View::default(),
            index: 0,
            policy: setup.policy,
        };
        for number in 0..workers {
            let spec = Box::new(worker(&format!("w{number}"), "H100", GPUS as u64));
            let register = Command::Register { spec, incarnation: incarnation(), held: Vec::new() };
            if let Reply::Registered { worker } = cluster.apply(&register)? {
                cluster.view.set_connected(worker, true);
                cluster.ids.push(worker);
            }
        }
        let (request, spec) = (cluster.request(), SpecBytes::encode(&job(setup).spec()));
        cluster.apply(&Command::Submit { request, spec, parts: 0, forecast_micro_usd: None })?;
        Ok(cluster)
    }

    fn request(&self) -> Request {
        Request { id: self.index.to_string(), user: "bench".to_owned() }
    }

    pub fn apply(&mut self, command: &Command) -> Result<Reply> {
        self.index += 1;
        let stamp = Stamp { wall: Wall(self.now.cast_signed()), tick: Tick(self.now) };
        let applied = self.state.apply(Entry { index: self.index, stamp, command });
        let mut delta = self.state.delta(&applied.changes);
        if self.policy == Policy::Requeue {
            // A plain requeue remembers neither the workers of a gang nor its culprits.
            delta.seatings.clear();
        }
        self.view.learn(delta);
        match applied.reply {
            reply @ (Reply::Rejected(_) | Reply::Placed { refused: 1.., .. }) => {
                bail!("a command was refused at {} ms: {reply:?}", self.now)
            }
            reply => Ok(reply),
        }
    }

    pub fn set_drained(&mut self, position: usize, is_drained: bool) -> Result<()> {
        let (request, worker) = (self.request(), self.ids[position]);
        let command = if is_drained {
            Command::Drain { request, worker, deadline_ms: None, reason: String::new() }
        } else {
            Command::Undrain { request, worker }
        };
        self.apply(&command).map(drop)
    }

    /// Shows the scheduler the record of the server that a worker stands for at the moment.
    pub fn set_record(&mut self, position: usize, record: &FaultRecord) {
        if let Some(it) = self.view.workers.get_mut(&self.ids[position]) {
            std::sync::Arc::make_mut(&mut it.worker).faults.incidents.clone_from(&record.incidents);
        }
    }

    /// A scheduling cycle. Returns the new attempt with its workers by rank.
    pub fn place(&mut self) -> Result<Option<(Token, Vec<usize>)>> {
        self.view.wake(Tick(self.now));
        let placements =
            plan(&mut self.view, Tick(self.now), &muster_scheduler::Policy::default()).placements;
        if placements.is_empty() {
            return Ok(None);
        }
        self.apply(&Command::ApplyPlan { placements })?;
        let attempt = self.state.live().next().context("a placement has made no attempt")?;
        let seats = attempt.seats.iter().filter_map(|seat| self.ids.binary_search(&seat.worker).ok());
        Ok(Some((attempt.token, seats.collect())))
    }

    pub fn next_cycle(&self) -> Option<u64> {
        self.view.next_look().map(|tick| tick.0).filter(|at| *at > self.now)
    }

    /// Lets the scheduler choose spares. Returns them if they have changed.
    pub fn choose_spares(&mut self) -> Result<Vec<usize>> {
        let mut spares = Vec::new();
        for command in self.view.due_spares(Tick(self.now)) {
            self.apply(&command)?;
            if let Command::KeepSpares { workers, .. } = command {
                spares.extend(workers.iter().filter_map(|id| self.ids.binary_search(id).ok()));
            }
        }
        Ok(spares)
    }

    pub fn report(&mut self, token: Token, rank: u32, kind: ReportKind) -> Result<()> {
        let attempt = self.state.attempt(token).context("an attempt has ended before its ranks")?;
        let worker = attempt.seats[rank as usize].worker;
        let reports = vec![Report { token, rank, at: attempt.at, kind }];
        self.apply(&Command::Reports { worker, incarnation: incarnation(), reports }).map(drop)
    }

    /// The rank `first` aborts, and the others are stopped.
    pub fn end(&mut self, token: Token, ranks: u32, first: u32, ran_ms: u64) -> Result<()> {
        for rank in (first..ranks).chain(0..first) {
            let outcome = Outcome::Signal(if rank == first { SIGABRT } else { SIGTERM });
            self.report(
                token,
                rank,
                ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms, remnants: Vec::new() },
            )?;
        }
        Ok(())
    }
}
