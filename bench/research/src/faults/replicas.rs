//! The same training as a group of replicas, of which a fault stops only one. Unlike `world`, this is a
//! model of the rules for groups: it does not run the core.

use super::setup::{SECONDS, STACKS_MS, STOP_MS, Times};
use super::trace::Trace;
use super::world::Tally;
use clap::value_parser;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// The stall for each fault that Meta reports for replicas on about 100,000 GPUs (arXiv 2602.00277), s.
const PUBLISHED_PAUSE: u64 = 180;
/// Checkpoints only serve restarts of the whole group, so they are rare.
const INTERVAL_MS: u64 = 3_600_000;
/// As `--min_replicas` in `examples/torchft`.
const QUORUM: usize = 2;

/// The defaults of the pauses are results of `make test-torchft`, rounded up.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ReplicaArgs {
    /// Number of replicas into which the rows for replicas divide the training.
    #[arg(long, value_name = "N", default_value_t = 12, value_parser = value_parser!(u32).range(2..=360))]
    replicas: u32,
    /// Seconds for which the other replicas pause after one has exited.
    #[arg(long, value_name = "S", default_value_t = 6, value_parser = value_parser!(u64).range(SECONDS))]
    exit_pause: u64,
    /// The same after one hangs.
    #[arg(long, value_name = "S", default_value_t = 11, value_parser = value_parser!(u64).range(SECONDS))]
    hang_pause: u64,
    /// Seconds of the step that a fault interrupts, which the other replicas compute again.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = value_parser!(u64).range(SECONDS))]
    step: u64,
}

impl ReplicaArgs {
    pub fn sentences(self) -> Vec<String> {
        let Self { replicas, exit_pause, hang_pause, step } = self;
        vec![
            format!("the rows for replicas are a model without the core: {replicas} replicas, no spares"),
            format!(
                "the other replicas pause for {exit_pause} s after an exit and {hang_pause} s after a hang \
                 (the defaults are measured with four small replicas on CPUs), and lose a step of {step} s"
            ),
            format!(
                "slow replicas pause for {PUBLISHED_PAUSE} s, as published for 100,000 GPUs (arXiv 2602.00277)"
            ),
            "a replacement gets a healthy server; all pause for a local load while it copies the weights"
                .to_owned(),
            "progress is proportional to the replicas that train; their quorum does not slow a step"
                .to_owned(),
            "replicas save locally each hour; a fault of the lighthouse's server restarts all".to_owned(),
        ]
    }

    /// The name of each row, and the time that a fault costs the other replicas there, ms.
    pub fn rows(self, hangs: bool) -> [(&'static str, u64); 2] {
        let measured = if hangs { self.hang_pause } else { self.exit_pause };
        [("replicas", measured), ("slow replicas", PUBLISHED_PAUSE)]
            .map(|(name, pause)| (name, (pause + self.step) * 1_000))
    }
}

/// One run.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaSetup {
    pub args: ReplicaArgs,
    pub times: Times,
    pub hangs: bool,
    pub pause_ms: u64,
    /// The servers of the cluster, and of the training.
    pub servers: usize,
    pub gang: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Fault(usize),
    Repair(usize),
    /// A phase or a pause ends.
    Timer,
}

/// `Training` → `Stopping` → `Waiting` → `Starting` → `Training`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Training,
    Stopping { until: u64 },
    Waiting,
    Starting { until: u64 },
}

struct Replica {
    size: usize,
    /// The healthy ones.
    servers: Vec<usize>,
    phase: Phase,
}

struct Group {
    setup: ReplicaSetup,
    now: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    /// The number of open faults of each server.
    faults: Vec<u32>,
    /// Healthy servers without a replica. Repaired ones come last.
    free: VecDeque<usize>,
    replicas: Vec<Replica>,
    paused_until: u64,
    /// Each time is multiplied by the servers that spent it. `effective` includes the saves.
    tally: Tally,
}

pub fn replay(setup: ReplicaSetup, trace: &Trace) -> Tally {
    let count = setup.args.replicas as usize;
    let replica = |number: usize| Replica {
        size: (setup.gang + number) / count,
        servers: Vec::new(),
        phase: Phase::Waiting,
    };
    let mut group = Group {
        setup,
        now: 0,
        events: BinaryHeap::from([Reverse((0, Event::Timer))]),
        faults: vec![0; setup.servers],
        free: (0..setup.servers).collect(),
        replicas: (0..count).map(replica).collect(),
        paused_until: 0,
        tally: Tally::default(),
    };
    for fault in &trace.faults {
        group.events.push(Reverse((fault.from, Event::Fault(fault.server))));
        group.events.push(Reverse((fault.to, Event::Repair(fault.server))));
    }
    while let Some(Reverse((at, event))) = group.events.pop().filter(|next| next.0.0 < trace.length_ms) {
        group.count_until(at);
        match event {
            Event::Fault(server) => group.on_fault(server),
            Event::Repair(server) => group.on_repair(server),
            Event::Timer => {}
        }
        for number in 0..count {
            group.advance(number);
        }
    }
    group.count_until(trace.length_ms);
    group.result()
}

impl Group {
    /// Sets a timer, and returns its time.
    fn after(&mut self, ms: u64) -> u64 {
        self.events.push(Reverse((self.now + ms, Event::Timer)));
        self.now + ms
    }

    fn pause(&mut self, ms: u64) {
        let until = self.after(ms);
        self.paused_until = self.paused_until.max(until);
    }

    fn training(&self) -> usize {
        self.replicas.iter().filter(|it| it.phase == Phase::Training).count()
    }

    fn on_fault(&mut self, server: usize) {
        self.faults[server] += 1;
        self.free.retain(|it| *it != server);
        let Some(hit) = self.replicas.iter().position(|it| it.servers.contains(&server)) else { return };
        let has_lighthouse = self.replicas[0].servers.first() == Some(&server);
        self.replicas[hit].servers.retain(|it| *it != server);

        let times = self.setup.times;
        let hang_ms = (times.stall_after * 1_000 + STACKS_MS).min(times.timeout * 1_000);
        let noticed_ms = if self.setup.hangs { hang_ms } else { 0 };
        let until = self.after(STOP_MS + noticed_ms.max(times.lease_ms()));
        let before = self.training();
        for (number, replica) in self.replicas.iter_mut().enumerate() {
            let runs = matches!(replica.phase, Phase::Training | Phase::Starting { .. });
            if runs && (number == hit || has_lighthouse) {
                replica.phase = Phase::Stopping { until };
                self.tally.restarts += u64::from(number == hit);
            }
        }
        if self.training() < before {
            self.pause(self.setup.pause_ms);
        }
        if before > 0 && self.training() == 0 {
            let unsaved = self.tally.effective % (INTERVAL_MS * self.setup.gang as u64);
            self.tally.effective -= unsaved;
            self.tally.lost += unsaved;
        }
    }

    fn on_repair(&mut self, server: usize) {
        self.faults[server] -= 1;
        if self.faults[server] == 0 {
            self.free.push_back(server);
        }
    }

    /// Moves a replica to its next phase, if that is due.
    fn advance(&mut self, number: usize) {
        let times = self.setup.times;
        let replica = &mut self.replicas[number];
        let mut prepare_ms = times.prepare * 1_000;
        if matches!(replica.phase, Phase::Stopping { until } if until <= self.now) {
            prepare_ms = times.prepare_after_lease_ms();
            replica.phase = Phase::Waiting;
        }
        let missing = replica.size - replica.servers.len();
        match replica.phase {
            Phase::Waiting if missing <= self.free.len() => {
                replica.servers.extend(self.free.drain(..missing));
                let until = self.after(prepare_ms + (times.start + times.save) * 1_000);
                self.replicas[number].phase = Phase::Starting { until };
            }
            Phase::Starting { until } if until <= self.now => {
                replica.phase = Phase::Training;
                self.pause(times.local_save * 1_000);
            }
            _ => {}
        }
    }

    fn count_until(&mut self, at: u64) {
        let makes_steps = self.paused_until <= self.now && self.training() >= QUORUM;
        for replica in &self.replicas {
            let spent = (at - self.now) * replica.size as u64;
            match replica.phase {
                Phase::Training if makes_steps => self.tally.effective += spent,
                Phase::Training | Phase::Stopping { .. } => self.tally.stall += spent,
                Phase::Starting { .. } => self.tally.start += spent,
                Phase::Waiting => {}
            }
        }
        self.now = at;
    }

    /// The times of an average server of the training.
    fn result(&self) -> Tally {
        let servers = self.setup.gang as u64;
        let save_ms = self.setup.times.local_save * 1_000;
        let trained = self.tally.effective / servers;
        let saving = trained / (INTERVAL_MS + save_ms) * save_ms;
        Tally {
            effective: trained - saving,
            start: self.tally.start / servers,
            stall: self.tally.stall / servers,
            lost: self.tally.lost / servers,
            saving,
            restarts: self.tally.restarts,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::trace::Fault;
    use super::*;

    /// Four replicas of one server each run for 3,000 s, and `server` is faulty from 1,000 s to 1,405 s.
    fn tally(servers: usize, server: usize) -> Tally {
        let times = Times {
            timeout: 600,
            stall_after: 120,
            requeue: 1,
            health: 1,
            prepare: 30,
            start: 30,
            save: 40,
            local_save: 10,
            lease: 0,
        };
        let args = ReplicaArgs { replicas: 4, exit_pause: 10, hang_pause: 10, step: 10 };
        let setup = ReplicaSetup { args, times, hangs: false, pause_ms: 20_000, servers, gang: 4 };
        replay(
            setup,
            &Trace { faults: vec![Fault { server, from: 1_000_000, to: 1_405_000 }], length_ms: 3_000_000 },
        )
    }

    #[test]
    fn replicas_pause_for_a_fault_and_lose_no_work() {
        let start = 100_000 + 100_000 / 4;
        let stall = 2 * 10_000 + (3 * 20_000 + STOP_MS) / 4;
        let effective = 3_000_000 - start - stall;
        assert_eq!(tally(5, 2), Tally { effective, start, stall, lost: 0, saving: 0, restarts: 1 });
    }

    #[test]
    fn replicas_continue_while_one_waits_for_a_server() {
        assert_eq!(tally(5, 2).effective - tally(4, 2).effective, 400_000 / 4);
    }

    #[test]
    fn replicas_lose_their_unsaved_work_with_the_lighthouse() {
        assert_eq!(tally(5, 0).lost, 1_000_000 - 110_000);
    }
}
