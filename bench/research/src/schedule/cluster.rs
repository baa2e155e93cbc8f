//! A cluster in virtual time: the core's `State`, `View` and `plan`, with workers that report at
//! once. A cycle follows every change. Out of scope: leases, networks and failures.

use super::workload::{Job, Record, Saves, Setup};
use anyhow::{Result, bail, ensure};
use muster_model::command::{Command, Report, ReportKind, Request};
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome, StopReason};
use muster_model::jobs::checkpoint::{Part, Saved};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::queue::QueueChange;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::training::moves::{MoveStep, SaveWay};
use muster_model::workers::worker::Incarnation;
use muster_scheduler::{Plan, Policy, Preemption, View, plan};
use muster_state::{Entry, State};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Started(Token),
    Done(Token),
    Save(Token),
    Stopped(Token),
    TimedOut(Token),
    /// The job at this position is submitted.
    Arrival(usize),
}

/// A live attempt.
#[derive(Debug, Clone)]
struct Running {
    /// Position of its job.
    job: usize,
    at: IndexRef,
    workers: Vec<WorkerId>,
    gpu_milli: u64,
    speed: f64,
    placed: u64,
    /// Since when it does work that is in no checkpoint.
    since: u64,
    /// When it was asked to stop.
    asked: Option<u64>,
}

/// The cluster. `records` has the order of the jobs.
pub struct Cluster {
    pub now: u64,
    pub records: Vec<Record>,
    setup: Setup,
    jobs: Vec<Job>,
    /// Work in the newest checkpoint of each job, ms at speed 1.
    saved: Vec<f64>,
    positions: BTreeMap<JobId, usize>,
    running: BTreeMap<Token, Running>,
    events: BTreeSet<(u64, Event)>,
    state: State,
    view: View,
    index: u64,
}

/// That of every worker.
pub(super) fn incarnation() -> Incarnation {
    Incarnation("bench".to_owned())
}

impl Cluster {
    /// # Errors
    /// A worker or the settings of a queue are rejected.
    pub fn new(setup: Setup, jobs: Vec<Job>) -> Result<Self> {
        let arrivals = jobs.iter().enumerate().map(|(at, job)| (job.arrival_ms, Event::Arrival(at)));
        let mut cluster = Self {
            now: 0,
            records: vec![Record::default(); jobs.len()],
            setup: setup.clone(),
            saved: vec![0.0; jobs.len()],
            positions: BTreeMap::new(),
            running: BTreeMap::new(),
            events: arrivals.collect(),
            jobs,
            state: State::new(),
            view: View::default(),
            index: 0,
        };
        for spec in setup.workers {
            let (spec, held) = (Box::new(spec), Vec::new());
            match cluster.apply(&Command::Register { spec, incarnation: incarnation(), held }) {
                Reply::Registered { worker } => cluster.view.set_connected(worker, true),
                other => bail!("a worker was rejected: {other:?}"),
            }
        }
        for (queue, settings) in setup.queues {
            let request = Request { id: format!("queue-{}", cluster.index), user: "bench".to_owned() };
            let change = Box::new(QueueChange::Set { queue, settings });
            let reply = cluster.apply(&Command::ChangeQueue { request, change });
            ensure!(reply == Reply::Done, "the settings of a queue were rejected: {reply:?}");
        }
        Ok(cluster)
    }

    /// Runs until the condition holds for the time and the records, or until nothing more happens.
    ///
    /// # Errors
    /// A job is rejected, or the state refuses a placement of the scheduler.
    pub fn run_until(&mut self, holds: impl Fn(u64, &[Record]) -> bool) -> Result<()> {
        while !holds(self.now, &self.records) {
            let Some((next, _)) = self.events.first().copied() else { break };
            let look = self.view.next_look().map(|tick| tick.0).filter(|at| *at > self.now);
            self.now = look.map_or(next, |at| at.min(next));
            let mut has_changed = self.view.wake(Tick(self.now));
            while let Some((_, event)) = self.events.first().copied().filter(|(at, _)| *at <= self.now) {
                self.events.pop_first();
                has_changed |= self.happen(event)?;
            }
            while has_changed {
                has_changed = self.cycle()?;
            }
        }
        Ok(())
    }

    /// The part of all GPU time until now in which ended attempts held the GPUs, 0 to 1.
    pub fn gpu_use(&self) -> f64 {
        let gpus: usize = self.setup.workers.iter().map(|spec| spec.devices.len()).sum();
        let held: u64 = self.records.iter().map(|record| record.held_gpu_ms).sum();
        held as f64 / (gpus as f64 * self.now as f64).max(1.0)
    }

    /// The time for which all attempts have held GPUs until now, in milliseconds of one GPU.
    pub fn granted_gpu_ms(&self) -> u64 {
        let live = self.running.values().map(|run| (self.now - run.placed) * run.gpu_milli / 1_000);
        self.records.iter().map(|record| record.held_gpu_ms).chain(live).sum()
    }

    /// The plan of a cycle at this time. It is not applied.
    pub(super) fn plan(&mut self) -> Plan {
        plan(&mut self.view, Tick(self.now), &Policy::default())
    }

    pub(super) fn apply(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let stamp = Stamp { wall: Wall(self.now.cast_signed()), tick: Tick(self.now) };
        let applied = self.state.apply(Entry { index: self.index, stamp, command });
        self.view.learn(self.state.delta(&applied.changes));
        applied.reply
    }

    /// Returns whether the event changed the state. Those of ended attempts do not.
    fn happen(&mut self, event: Event) -> Result<bool> {
        let before = self.index;
        let works = |token: Token| self.running.get(&token).is_some_and(|run| run.asked.is_none());
        match event {
            Event::Arrival(job) => self.submit(job)?,
            Event::Done(token) if works(token) => self.end(token, Outcome::Exit(0), true),
            Event::Started(token) if works(token) => {
                let run = self.running[&token].clone();
                self.report(token, &run, &ReportKind::Running);
            }
            Event::Save(token) if works(token) => {
                if let Saves::Every(ms) = self.jobs[self.running[&token].job].saves {
                    self.events.insert((self.now + ms.max(1), Event::Save(token)));
                }
                self.save(token);
                self.obey_stop(token);
            }
            Event::TimedOut(token) if works(token) => {
                self.records[self.running[&token].job].timed_out = true;
                self.apply(&Command::Stop { tokens: vec![token], reason: StopReason::Timeout });
                self.end(token, Outcome::Signal(15), true);
            }
            Event::Stopped(token) => {
                let saves = self.running.get(&token).map(|run| self.jobs[run.job].saves);
                if matches!(saves, Some(Saves::AtStop(_))) {
                    self.save(token);
                }
                self.end(token, Outcome::Exit(EXIT_SAVED), false);
            }
            Event::Started(_) | Event::Done(_) | Event::Save(_) | Event::TimedOut(_) => {}
        }
        Ok(self.index > before)
    }

    fn submit(&mut self, position: usize) -> Result<()> {
        let job = &self.jobs[position];
        let request = Request { id: format!("job-{position}"), user: job.user.clone() };
        let spec = SpecBytes::encode(&job.spec());
        match self.apply(&Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }) {
            Reply::Submitted { job, .. } => self.positions.insert(job, position),
            other => bail!("job {position} was rejected: {other:?}"),
        };
        Ok(())
    }

    /// A scheduling cycle. Returns whether another one has to follow at once.
    fn cycle(&mut self) -> Result<bool> {
        let plan = self.plan();
        let has_placed = !plan.placements.is_empty();
        if has_placed {
            match self.apply(&Command::ApplyPlan { placements: plan.placements }) {
                Reply::Placed { accepted, refused: 0 } => {
                    accepted.into_iter().for_each(|token| self.start(token));
                }
                other => bail!("a placement was refused at {} ms: {other:?}", self.now),
            }
        }
        let mut has_stopped = false;
        for Preemption { at, tokens } in plan.preemptions {
            self.apply(&Command::Preempt { at, tokens: tokens.clone() });
            for token in tokens {
                has_stopped |= self.obey_stop(token);
            }
        }
        let mut has_moved = false;
        for step in plan.moves {
            has_moved |= self.apply_move(step);
        }
        // The end of an attempt at this time starts the next cycle.
        Ok((has_placed || has_moved) && !(has_stopped && self.setup.stop_ms == 0))
    }

    /// Returns whether the state has accepted the step. A task that is asked for a save commits it at once.
    fn apply_move(&mut self, step: MoveStep) -> bool {
        let reply = self.apply(&Command::Move(Box::new(step.clone())));
        if !matches!(reply, Reply::Changed { indices: 1.. }) {
            return false;
        }
        if let MoveStep::Begin { moves, .. } = step {
            for token in moves.iter().map(|planned| planned.token) {
                let current = self.state.attempt(token).and_then(|attempt| attempt.current_move());
                if current.is_some_and(|it| it.way == SaveWay::Asked) {
                    self.save(token);
                }
                self.obey_stop(token);
            }
        }
        true
    }

    /// The attempt stops working if the state asks for that. Returns whether that is new.
    fn obey_stop(&mut self, token: Token) -> bool {
        let Some(reason) = self.state.attempt(token).and_then(|attempt| attempt.stop) else { return false };
        let Some(run) = self.running.get_mut(&token).filter(|run| run.asked.is_none()) else { return false };
        run.asked = Some(self.now);
        let record = &mut self.records[run.job];
        if reason.is_move_at_save() {
            record.moves += 1;
            record.moving_gpu_ms += (self.setup.stop_ms + self.setup.restart_ms) * run.gpu_milli / 1_000;
        } else {
            record.preemptions += 1;
        }
        self.events.insert((self.now + self.setup.stop_ms, Event::Stopped(token)));
        true
    }

    fn start(&mut self, token: Token) {
        let Some(attempt) = self.state.attempt(token) else { return };
        let position = self.positions[&attempt.at.job];
        let (job, record) = (&self.jobs[position], &mut self.records[position]);
        let (mut speed, mut gpu_milli) = (None::<f64>, 0);
        for seat in &attempt.seats {
            let devices = self.state.worker(seat.worker).map_or(&[][..], |w| &w.spec.devices[..]);
            for share in &seat.devices {
                let device = devices.get(usize::from(share.device));
                let own = device.and_then(|device| job.speeds.get(&device.model)).copied().unwrap_or(1.0);
                speed = Some(speed.map_or(own, |speed| speed.min(own)));
                gpu_milli += u64::from(share.milli);
            }
        }
        let speed = speed.unwrap_or(1.0);
        let delay = if record.wait_ms.is_none() { self.setup.start_ms } else { self.setup.restart_ms };
        record.wait_ms = record.wait_ms.or(Some(self.now - job.arrival_ms));
        let since = self.now + delay;
        let left = ((job.work_ms as f64 - self.saved[position]).max(0.0) / speed).ceil() as u64;
        self.events.insert((since.saturating_add(left), Event::Done(token)));
        if let Some(limit) = job.common.timeout_ms {
            self.events.insert((self.now.saturating_add(limit), Event::TimedOut(token)));
        }
        let first_save = match job.saves {
            Saves::Every(ms) => Some(ms),
            Saves::AtStop(ms) if attempt.progress.resumed.is_none() => Some(ms),
            Saves::AtStop(_) | Saves::Never => None,
        };
        let runs_from = if self.setup.is_start_known { since } else { self.now };
        if let Some(ms) = first_save {
            self.events.insert((runs_from + ms.max(1), Event::Save(token)));
        }
        let workers = attempt.seats.iter().map(|seat| seat.worker).collect();
        let (at, placed) = (attempt.at, self.now);
        let run = Running { job: position, at, workers, gpu_milli, speed, placed, since, asked: None };
        if runs_from > self.now {
            self.events.insert((runs_from, Event::Started(token)));
        } else {
            self.report(token, &run, &ReportKind::Running);
        }
        self.running.insert(token, run);
    }

    fn save(&mut self, token: Token) {
        let Some(run) = self.running.get_mut(&token) else { return };
        let until = run.asked.unwrap_or(self.now);
        self.saved[run.job] += until.saturating_sub(run.since) as f64 * run.speed;
        run.since = run.since.max(until);
        let run = run.clone();
        let saved = Saved {
            step: self.index,
            part: Part::default(),
            single: false,
            took_ms: 0,
            mark: Default::default(),
            grade: Default::default(),
            scores: None,
            results: Default::default(),
        };
        self.report(token, &run, &ReportKind::Saved(saved));
    }

    /// Ends an attempt. `is_last` tells whether its job ends with it.
    fn end(&mut self, token: Token, outcome: Outcome, is_last: bool) {
        let Some(run) = self.running.remove(&token) else { return };
        let (record, ran_ms) = (&mut self.records[run.job], self.now - run.placed);
        record.held_gpu_ms += ran_ms * run.gpu_milli / 1_000;
        if is_last {
            record.completion_ms = Some(self.now - self.jobs[run.job].arrival_ms);
        } else {
            let lost_ms = run.asked.unwrap_or(self.now).saturating_sub(run.since);
            record.lost_gpu_ms += lost_ms * run.gpu_milli / 1_000;
        }
        self.report(
            token,
            &run,
            &ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms, remnants: Vec::new() },
        );
    }

    /// Every rank of the attempt reports the same.
    fn report(&mut self, token: Token, run: &Running, kind: &ReportKind) {
        for (rank, worker) in (0..).zip(&run.workers) {
            let reports = vec![Report { token, rank, at: run.at, kind: kind.clone() }];
            self.apply(&Command::Reports { worker: *worker, incarnation: incarnation(), reports });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::workload::worker;
    use super::*;
    use muster_model::queues::queue::{ALL_QUEUES, QueueSetting};

    /// A job of 100 s, and one of 10 s with a higher priority that arrives after 50 s.
    fn preempted(saves: Saves) -> Cluster {
        let queues = vec![(ALL_QUEUES.to_owned(), vec![QueueSetting::Preemption(Some(true))])];
        let setup = Setup { workers: vec![worker("w", "T4", 1)], queues, ..Setup::default() };
        let low = Job { saves, ..Job::new(0, 1, 100_000) };
        let high = Job { priority: 90, ..Job::new(50_000, 1, 10_000) };
        let mut cluster = Cluster::new(setup, vec![low, high]).expect("a cluster");
        cluster.run_until(|_, all| all.iter().all(|job| job.completion_ms.is_some())).expect("a run");
        cluster
    }

    #[test]
    fn virtual_cluster_loses_the_work_since_the_last_checkpoint() {
        for (saves, lost) in [(Saves::Never, 50_000), (Saves::Every(40_000), 10_000), (Saves::AtStop(9), 0)] {
            let cluster = preempted(saves);
            let (low, high) = (cluster.records[0], cluster.records[1]);
            assert_eq!((low.lost_gpu_ms, low.completion_ms), (lost, Some(110_000 + lost)), "{saves:?}");
            assert_eq!((low.preemptions, high.wait_ms, low.timed_out), (1, Some(0), false));
            assert!(cluster.gpu_use() > 0.999);
        }
    }

    #[test]
    fn virtual_cluster_ends_a_job_at_its_time_limit() {
        let mut job = Job::new(0, 1, 100_000);
        job.common.timeout_ms = Some(20_000);
        let setup = Setup { workers: vec![worker("w", "T4", 1)], ..Setup::default() };
        let mut cluster = Cluster::new(setup, vec![job]).expect("a cluster");
        cluster.run_until(|_, _| false).expect("a run");
        assert_eq!((cluster.records[0].completion_ms, cluster.records[0].timed_out), (Some(20_000), true));
    }
}
