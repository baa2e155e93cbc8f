//! The world: a heap of due events, virtual time, and the phases of a run. First there are faults,
//! then the heal, then everything must finish. Decisions are made by the real code; each
//! neighbouring file documents its model.

use crate::cloud::group::Cloud;
use crate::connections::Network;
use crate::disks::Disks;
use crate::event::Event;
use crate::faults::Faults;
use crate::machines::workers::Machine;
use crate::mutations::Planted;
use crate::options::{MEMBERS, Options};
use crate::oracle::Oracle;
use crate::replicas::member::{Cluster, Member};
use crate::store::Store;
use crate::trace::Trace;
use crate::users::accounts::Accounts;
use crate::users::catalog::Curators;
use crate::users::clients::Clients;
use crate::users::definitions::Automata;
use crate::users::payers::Payers;
use crate::users::queues::QueueAdmins;
use crate::users::reads::Reads;
use crate::users::reservations::Reservers;
use crate::users::secrets::SecretAdmins;
use crate::users::servers::Serving;
use muster_state::Changes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Statistics of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// Virtual time at the end, ms.
    pub virtual_ms: u64,
    pub events: u64,
    pub entries: u64,
    pub commands: u64,
    /// Calls and reads of clients.
    pub calls: u64,
    pub jobs: u64,
    pub attempts: u64,
    pub lost: u64,
    pub fenced: u64,
    pub elections: u64,
    pub faults: u64,
    /// Orders to the providers of pools.
    pub orders: u64,
    /// Attempts that have stopped to make room or to grow.
    pub moves: u64,
}

/// Maximum number of collected violations: one bug is enough.
const VIOLATIONS_MAX: usize = 8;

/// The complete state of one run.
pub struct World {
    pub(crate) options: Options,
    pub(crate) now: u64,
    pub(crate) heap: BinaryHeap<Reverse<(u64, u64)>>,
    pub(crate) due: BTreeMap<u64, Event>,
    pushed: u64,
    pub(crate) members: Vec<Member>,
    pub(crate) cluster: Cluster,
    pub(crate) machines: Vec<Machine>,
    /// The GPUs of each machine in a measured run. Empty in other runs.
    pub(crate) metered: Vec<crate::harm::MeteredMachine>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) accounts: Accounts,
    pub(crate) queue_admins: QueueAdmins,
    pub(crate) payers: Payers,
    pub(crate) automata: Automata,
    pub(crate) serving: Serving,
    pub(crate) reservers: Reservers,
    pub(crate) curators: Curators,
    pub(crate) secret_admins: SecretAdmins,
    pub(crate) reads: Reads,
    pub(crate) faults: Faults,
    pub(crate) disks: Disks,
    pub(crate) repairs: crate::repairs::Repairs,
    pub(crate) cloud: Cloud,
    pub(crate) store: Store,
    /// When the store can be reached again.
    pub(crate) store_returns: u64,
    pub(crate) oracle: Oracle,
    pub(crate) planted: Planted,
    /// Rows that a plant changed while an entry was applied.
    pub(crate) planted_changes: Changes,
    pub(crate) trace: Trace,
    pub(crate) stats: Stats,
    /// When the newest attempt was placed, ms.
    pub(crate) last_placed: u64,
    pub(crate) violations: Vec<String>,
    pub(crate) healed: bool,
}

impl World {
    /// The world at the start of a run.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let mut world = Self {
            now: 0,
            heap: BinaryHeap::new(),
            due: BTreeMap::new(),
            pushed: 0,
            members: (0..MEMBERS).map(|m| Member::new(options.seed, m)).collect(),
            cluster: Cluster::new(&options),
            machines: (0..options.workers).map(|w| Machine::new(options.seed, w)).collect(),
            metered: Vec::new(),
            network: Network::new(&options),
            clients: Clients::new(&options),
            accounts: Accounts::new(options.seed),
            queue_admins: QueueAdmins::new(options.seed),
            payers: Payers::new(&options),
            automata: Automata::new(&options),
            serving: Serving::new(&options),
            reservers: Reservers::new(options.seed),
            curators: Curators::new(&options),
            secret_admins: SecretAdmins::new(options.seed),
            reads: Reads::default(),
            faults: Faults::new(&options),
            disks: Disks::new(options.seed),
            repairs: crate::repairs::Repairs::new(options.seed),
            cloud: Cloud::new(&options),
            store: Store::default(),
            store_returns: 0,
            oracle: Oracle::default(),
            planted: Planted::new(options.plant),
            planted_changes: Changes::default(),
            trace: Trace::new(options.keep_trace),
            stats: Stats::default(),
            last_placed: 0,
            violations: Vec::new(),
            healed: false,
            options,
        };
        world.at(10, Event::ElectionDue);
        for worker in 0..world.machines.len() {
            world.at(50, Event::Connect { worker, agent: 0 });
        }
        if world.options.mixed {
            world.plan_mixed_run();
        } else if world.options.room.is_none() {
            world.plan_workload();
        }
        if world.options.automated {
            world.at(1_000, Event::Automate);
        }
        if world.options.serving {
            world.at(1_000, Event::Traffic);
        }
        world.at(5_000, Event::NextFault);
        if world.options.full_disks && world.options.fault_every_ms > 0 {
            world.at(5_000, Event::CheckDisks);
        }
        if world.options.repairs {
            world.allow_repairs();
        }
        if world.cloud.is_there() {
            world.at(0, Event::CloudMoves);
        }
        world
    }

    /// Schedules `event` in `delay` ms.
    pub(crate) fn at(&mut self, delay: u64, event: Event) {
        self.at_time(self.now + delay, event);
    }

    /// Schedules `event` at a time.
    pub(crate) fn at_time(&mut self, time: u64, event: Event) {
        self.pushed += 1;
        self.heap.push(Reverse((time.max(self.now), self.pushed)));
        self.due.insert(self.pushed, event);
    }

    /// The number of the event that was scheduled last.
    pub(crate) fn last_event(&self) -> u64 {
        self.pushed
    }

    /// An event that already waits for a stopped process still happens.
    pub(crate) fn cancel_event(&mut self, number: u64) {
        self.due.remove(&number);
    }

    /// Records a violated property.
    pub(crate) fn violate(&mut self, what: impl Into<String>) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(format!("at {} ms: {}", self.now, what.into()));
        }
    }

    /// The member that has applied the most entries.
    pub(crate) fn most_applied(&self) -> usize {
        (0..MEMBERS).max_by_key(|m| (self.members[*m].applied, *m)).unwrap_or(0)
    }
}
