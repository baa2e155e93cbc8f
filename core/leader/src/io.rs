//! Inputs and outputs of the leader.

use muster_documents::services::gateway::GatewayReportDoc;
use muster_model::command::{Command, Report};
use muster_model::ids::{Token, WorkerId};
use muster_model::reply::Replies;
use muster_model::time::{Tick, Wall};
use muster_model::workers::device_event::DeviceEvent;
use muster_model::workers::fleet::Fleet;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::notice::Notice;
use muster_model::workers::worker::Incarnation;
use muster_scheduler::autoscale::{Decision, FailedRequest, GroupReport, Order};
use muster_state::Delta;
use std::collections::BTreeMap;

/// One open session of a worker, as numbered by the leader's thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// An input of the leader.
#[derive(Debug, Clone)]
pub enum Input {
    /// This member was elected, and the first entry of its term is applied. `state` is the whole state.
    Elected {
        term: u64,
        state: Box<Delta>,
    },
    /// Another member leads now.
    Deposed,
    /// What an applied batch of log entries has changed. Every batch is passed on, in order.
    Delta(Box<Delta>),
    /// A worker opened a session, after its `Register` was applied.
    SessionOpened {
        session: SessionId,
        worker: WorkerId,
        incarnation: Incarnation,
        held: Vec<Token>,
    },
    SessionClosed {
        session: SessionId,
    },
    Heartbeat {
        session: SessionId,
        seq: u64,
        held: Vec<Token>,
    },
    Reports {
        session: SessionId,
        reports: Vec<Report>,
    },
    /// Device events that a worker reports. It repeats them until they are acknowledged.
    DeviceEvents {
        session: SessionId,
        events: Vec<DeviceEvent>,
    },
    /// A worker reports a preemption notice or its withdrawal. It repeats the report until it is
    /// acknowledged.
    Notice {
        session: SessionId,
        notice: Notice,
    },
    /// A worker measured its devices. Measurements never enter the log.
    Measured {
        worker: WorkerId,
        gpus: GpuUse,
    },
    /// A worker measured the progress of its ranks.
    Vitals {
        worker: WorkerId,
        vitals: Vec<muster_model::training::vitals::Vitals>,
    },
    /// A drill: the worker reports this device event as if it had happened. Lost if the worker is not
    /// connected.
    Drill {
        worker: WorkerId,
        event: DeviceEvent,
    },
    /// The pools as this member is configured. Every leader writes its own configuration into the log.
    Fleet(Box<Fleet>),
    /// A provider reports the group of a pool.
    Group {
        pool: String,
        report: GroupReport,
    },
    /// The provider of a pool accepts orders but sends no reports. Its group is assumed to match the orders.
    /// `orders_fail`: the last order for another size failed.
    Unseen {
        pool: String,
        orders_fail: bool,
    },
    /// A provider rejected a request, failed or does not answer. Its last report stays valid.
    Trouble {
        pool: String,
        request: FailedRequest,
    },
    /// A provider did not terminate a machine, but still gets other orders.
    NotTerminated {
        pool: String,
        instance: String,
        reason: String,
    },
    /// A provider has accepted the termination of a machine, which may take a while or not happen.
    TerminationAccepted {
        pool: String,
        instance: String,
    },
    /// Why the current prices of these pools cannot be read.
    PriceFaults(BTreeMap<String, String>),
    /// Whether the last check of this member has found the store usable.
    Store {
        is_usable: bool,
    },
    /// The report of a gateway. Its use for the ledger is ignored here.
    Gateway(Box<GatewayReportDoc>),
    /// What the replicas of a revision report during a rollout.
    ReplicaMetrics {
        service: Box<muster_model::services::service::ServiceId>,
        rollout: u32,
        revision: u32,
        metrics: crate::serving::verdict::Metrics,
    },
    /// What services scale by, whenever `Leader::workers_to_sample` asks for it: the wall clock, and the use
    /// of the GPUs of those workers in thousandths, by UUID.
    Sampled {
        wall: Wall,
        gpu_permille: BTreeMap<String, u32>,
    },
    /// The answer to `Output::Confirm`: whether a quorum confirmed the leadership.
    Confirmed {
        batch: u64,
        ok: bool,
    },
    /// A proposal was applied. `replies` is `None` if its result is unknown.
    Proposed {
        id: u64,
        replies: Option<Replies>,
    },
    /// A proposal was rejected. No part of it will ever be in the log.
    Refused {
        id: u64,
    },
    /// This process was suspended for `away_ms`. Workers that could not reach it are not lost, and the
    /// log's tick has stood still.
    Resumed {
        away_ms: u64,
    },
    /// No majority of the members answers this leader, which keeps its role until another member is
    /// elected. Workers cannot renew their leases meanwhile, because nothing confirms the leadership.
    MajorityLost,
    /// A majority answers again, after `away_ms`.
    MajorityReturned {
        away_ms: u64,
    },
    /// The end of a burst of inputs, and at least every 100 ms.
    Tick,
}

/// An output of the leader, which its thread executes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Propose {
        id: u64,
        commands: Vec<Command>,
    },
    Instruct {
        session: SessionId,
        instructions: Vec<Instruction>,
    },
    /// Close the session, so that the worker registers again.
    Close {
        session: SessionId,
    },
    /// Ask a quorum whether this member still leads; answer with `Input::Confirmed`.
    Confirm {
        batch: u64,
    },
    /// The desired capacity of every pool. Sent once a second while there are pools.
    Signals(Box<Signals>),
    /// An order to the provider of a pool. `generation` is the index of the log entry with the decision.
    Drive {
        pool: String,
        generation: u64,
        order: Order,
    },
}

/// The desired capacity of every pool, as decided in this term.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Signals {
    pub term: u64,
    /// Increases whenever anything but the time changes.
    pub version: u64,
    pub tick: Tick,
    pub fleet: Fleet,
    pub decision: Decision,
    /// The use of each pool, by name.
    pub uses: BTreeMap<String, PoolUse>,
}

/// What the usable workers of a pool have, and how much of it is granted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PoolUse {
    /// Without quarantined GPUs.
    pub gpu_milli: u64,
    pub gpu_milli_out: u64,
    pub gpu_milli_granted: u64,
    pub cpu_milli: u64,
    pub cpu_milli_granted: u64,
    /// Number of workers in each state.
    pub workers: BTreeMap<&'static str, u32>,
}

/// What a measurement says about the use of a worker's devices, each by its UUID.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GpuUse {
    /// Devices with at least one process.
    pub computing: Vec<String>,
    /// Devices without a process and without load.
    pub empty: Vec<String>,
    /// Attempts that got input through a tunnel.
    pub entered: Vec<Token>,
    pub idle: Vec<muster_model::workers::idle::IdleGpu>,
    pub foreign: muster_model::workers::foreign_memory::ForeignMemory,
    pub power: Vec<muster_model::cost::accounting::energy::GpuPower>,
}
