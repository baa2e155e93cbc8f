//! One training on servers that fail, in virtual time. The core decides on stalls, culprits, retries,
//! placements and spares. Starts and checkpoints only take their assumed times.
//!
//! Healthy servers of the gang are interchangeable, so the core sees only `Setup::ranks` of them, and all
//! servers outside of the gang. A hidden server that fails changes places with a healthy one.

use super::cluster::Cluster;
use super::setup::{Policy, STACKS_MS, STOP_MS, Setup};
use super::trace::Trace;
use anyhow::Result;
use muster_model::command::{Command, ReportKind};
use muster_model::ids::Token;
use muster_model::jobs::attempt::StopReason;
use muster_model::time::Tick;
use muster_model::training::culprit::suspects;
use muster_model::training::quiet::{Heard, Quiet};
use muster_model::training::stall::Finding;
use muster_model::training::vitals::{Rhythm, Vitals};
use muster_model::workers::fault_record::{FaultRecord, Incident, Source};
use muster_model::workers::spot::interval_ms;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

/// Where the time went, ms. The training waited in the rest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub effective: u64,
    pub start: u64,
    pub stall: u64,
    pub lost: u64,
    pub saving: u64,
    pub restarts: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Fault(usize),
    Repair(usize),
    HealthCheck(usize),
    Started,
    Ended,
    Cycle,
}

#[derive(Clone, Default)]
struct Server {
    /// `None` while it is hidden in the gang.
    worker: Option<usize>,
    faults: u32,
    /// From when it has the image and the files.
    prepared: Option<u64>,
    record: FaultRecord,
}

struct Attempt {
    token: Token,
    placed: u64,
    started: u64,
    /// When its first step begins, and when its progress ends.
    works: u64,
    cut: Option<u64>,
    /// The ranks that had a fault.
    faulty: BTreeSet<u32>,
    /// What stops it, unless a rank exits.
    stop: Option<Command>,
}

struct World {
    setup: Setup,
    cluster: Cluster,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    servers: Vec<Server>,
    /// The server of each worker, and the worker of each rank of the newest attempt.
    shown: Vec<usize>,
    seats: Vec<usize>,
    /// Hidden servers that had a fault, and those that are hidden since the last placement.
    to_show: BTreeSet<usize>,
    to_prepare: Vec<usize>,
    attempt: Option<Attempt>,
    interval_ms: u64,
    load_ms: u64,
    /// What a new server still needs for its preparation at the next placement.
    prepare_ms: u64,
    tally: Tally,
}

pub fn replay(setup: Setup, trace: &Trace) -> Result<Tally> {
    let workers = setup.servers - setup.gang + setup.ranks as usize;
    let moments: BTreeSet<u64> = trace.faults.iter().map(|fault| fault.from).collect();
    let between_ms = trace.length_ms / (moments.len() * setup.gang / setup.servers).max(1) as u64;
    let hidden = setup.servers - workers;
    let mut world = World {
        setup,
        cluster: Cluster::new(&setup, workers)?,
        events: BinaryHeap::from([Reverse((0, Event::Cycle))]),
        servers: (0..setup.servers)
            .map(|it| Server { worker: it.checked_sub(hidden), ..Server::default() })
            .collect(),
        shown: (hidden..setup.servers).collect(),
        seats: Vec::new(),
        to_show: BTreeSet::new(),
        to_prepare: (0..hidden).collect(),
        attempt: None,
        // An upload ends before the next save.
        interval_ms: interval_ms(setup.save_ms(), between_ms).max(setup.times.save * 1_000),
        load_ms: 0,
        prepare_ms: setup.times.prepare * 1_000,
        tally: Tally::default(),
    };
    for fault in &trace.faults {
        world.at(fault.from, Event::Fault(fault.server));
        world.at(fault.to, Event::Repair(fault.server));
    }
    while let Some(Reverse((now, event))) = world.events.pop().filter(|next| next.0.0 < trace.length_ms) {
        world.cluster.now = now;
        world.happen(event)?;
        world.show_faulty();
        world.schedule()?;
        world.interrupt();
    }
    if let Some(last) = world.attempt.take() {
        world.count(&last, trace.length_ms);
    }
    Ok(world.tally)
}

impl World {
    fn at(&mut self, ms: u64, event: Event) {
        self.events.push(Reverse((ms, event)));
    }

    fn check_later(&mut self, server: usize) {
        self.at(
            self.cluster.now.next_multiple_of(self.setup.times.health * 1_000),
            Event::HealthCheck(server),
        );
    }

    fn happen(&mut self, event: Event) -> Result<()> {
        let (now, ranks) = (self.cluster.now, self.setup.ranks);
        match event {
            Event::Fault(server) => {
                self.servers[server].faults += 1;
                if self.servers[server].worker.is_some() {
                    self.check_later(server);
                } else {
                    self.to_show.insert(server);
                }
            }
            Event::HealthCheck(server) => {
                if let Server { worker: Some(worker), faults: 1.., .. } = self.servers[server] {
                    self.cluster.set_drained(worker, true)?;
                    if self.setup.policy >= Policy::Suspects {
                        self.servers[server].record.add(Incident::of_machine(Source::Check, Tick(now)));
                    }
                }
            }
            Event::Repair(server) => {
                let server = &mut self.servers[server];
                (server.faults, server.prepared) = (server.faults - 1, None);
                if let Some(worker) = server.worker.filter(|_| server.faults == 0) {
                    self.cluster.set_drained(worker, false)?;
                }
            }
            Event::Started => {
                let Some(token) = self.attempt.as_ref().map(|attempt| attempt.token) else { return Ok(()) };
                (0..ranks).try_for_each(|rank| self.cluster.report(token, rank, ReportKind::Running))?;
            }
            Event::Ended => {
                let Some(attempt) = self.attempt.take() else { return Ok(()) };
                if let Some(stop) = &attempt.stop {
                    self.cluster.apply(stop)?;
                }
                let first = attempt.faulty.first().copied().unwrap_or(0);
                self.cluster.end(attempt.token, ranks, first, now - attempt.started)?;
                self.count(&attempt, now);
                self.tally.restarts += 1;
            }
            Event::Cycle => {}
        }
        Ok(())
    }

    /// Gives each hidden server with a fault the worker of a healthy one, if possible in the gang.
    fn show_faulty(&mut self) {
        while let Some(server) = self.to_show.first().copied() {
            let mut workers = self.seats.iter().copied().chain(0..self.shown.len());
            let Some(worker) = workers.find(|it| self.servers[self.shown[*it]].faults == 0) else { return };
            let healthy = std::mem::replace(&mut self.shown[worker], server);
            self.servers[healthy].worker = None;
            self.servers[server].worker = Some(worker);
            self.to_show.remove(&server);
            self.to_prepare.push(healthy);
            self.check_later(server);
        }
    }

    fn schedule(&mut self) -> Result<()> {
        let (now, times) = (self.cluster.now, self.setup.times);
        let prepared = now + times.prepare * 1_000;
        for (worker, server) in self.shown.iter().enumerate() {
            self.cluster.set_record(worker, &self.servers[*server].record);
        }
        if let Some(attempt) = &self.attempt {
            if attempt.started <= now {
                for worker in self.cluster.choose_spares()? {
                    self.servers[self.shown[worker]].prepared.get_or_insert(prepared);
                }
            }
        } else if let Some((token, seats)) = self.cluster.place()? {
            let prepared = now + std::mem::replace(&mut self.prepare_ms, times.prepare * 1_000);
            let mut started = now;
            for server in self.to_prepare.drain(..).chain(seats.iter().map(|worker| self.shown[*worker])) {
                started = started.max(*self.servers[server].prepared.get_or_insert(prepared));
            }
            let works = started + times.start * 1_000 + self.load_ms;
            self.attempt = Some(Attempt {
                token,
                placed: now,
                started,
                works,
                cut: None,
                faulty: BTreeSet::new(),
                stop: None,
            });
            self.seats = seats;
            self.at(started, Event::Started);
        } else if let Some(next) = self.cluster.next_cycle() {
            self.at(next, Event::Cycle);
        }
        Ok(())
    }

    /// Ends the progress of an attempt on a faulty server, and decides when that is noticed.
    fn interrupt(&mut self) {
        let Self { attempt: Some(attempt), setup, servers, shown, seats, cluster, .. } = self else { return };
        let faulty = (0..setup.ranks).filter(|rank| servers[shown[seats[*rank as usize]]].faults > 0);
        attempt.faulty.extend(faulty);
        if attempt.cut.is_some() || attempt.faulty.is_empty() {
            return;
        }
        let cut = cluster.now.max(attempt.works);
        let mut noticed = cut;
        if setup.hangs {
            // All ranks time out together, so none is the culprit.
            let stop = Command::Stop { tokens: vec![attempt.token], reason: StopReason::Timeout };
            let timeout = cut + setup.times.timeout * 1_000;
            let (at, stop) =
                stalled(setup, attempt, cut).filter(|it| it.0 < timeout).unwrap_or((timeout, stop));
            (noticed, attempt.stop) = (at, Some(stop));
        }
        attempt.cut = Some(cut);
        // A server that was faulty at the placement has answered since, so it is not lost.
        if setup.policy > Policy::Requeue && cluster.now > attempt.placed {
            noticed = noticed.max(cluster.now + setup.times.lease_ms());
            self.prepare_ms = setup.times.prepare_after_lease_ms();
        }
        self.at(noticed + STOP_MS, Event::Ended);
    }

    fn count(&mut self, attempt: &Attempt, until: u64) {
        let (works, cut) = (attempt.works.min(until), attempt.cut.unwrap_or(until).min(until));
        let (save_ms, store_ms) = (self.setup.save_ms(), self.setup.times.save * 1_000);
        let round_ms = self.interval_ms + save_ms;
        let (saves, unsaved) = ((cut - works) / round_ms, (cut - works) % round_ms);
        let needs_store = attempt.faulty.len() > 1;
        let lacks_upload = needs_store && save_ms < store_ms && unsaved < store_ms;
        let work = saves * self.interval_ms + unsaved;
        let kept = attempt.cut.map_or(work, |_| saves.saturating_sub(lacks_upload.into()) * self.interval_ms);
        self.load_ms = if needs_store { store_ms } else { save_ms };
        self.tally.start += works - attempt.placed;
        self.tally.effective += kept;
        self.tally.lost += work - kept;
        self.tally.saving += saves * save_ms;
        self.tally.stall += until - cut;
    }
}

/// When the rules of the core stop an attempt that hangs since `cut`, and their finding.
fn stalled(setup: &Setup, attempt: &Attempt, cut: u64) -> Option<(u64, Command)> {
    let (spec, token, has_steps) = (setup.stall()?, attempt.token, cut > attempt.works);
    let of_rank = |rank: u32| Vitals {
        token,
        ran_ms: cut - attempt.started,
        step: has_steps.then(|| 2 - u64::from(attempt.faulty.contains(&rank))),
        step_us: None,
        steps: has_steps.then_some(Rhythm { count: 2, ..Rhythm::default() }),
        checkpoints: None,
        output: None,
        suspended_ms: None,
        waits_permille: None,
        probe: None,
        curve: Default::default(),
        start: None,
        pace: None,
    };
    let all: Vec<Vitals> = (0..setup.ranks).map(of_rank).collect();
    let heard: Vec<Heard<'_>> = all.iter().map(|vitals| Heard { vitals, age_ms: 0 }).collect();
    let quiet = Quiet::of(&heard, Some(&spec));
    let (since, suspects) = (cut - quiet.ms, suspects(&all.iter().map(Some).collect::<Vec<_>>()));
    let finding = Finding::Stalled { since: Tick(since), suspects, stops: true };
    Some((since + quiet.limit_ms? + STACKS_MS, Command::JudgeAttempt { token, finding }))
}
