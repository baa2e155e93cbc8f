//! Every event of the world, and the process that an event waits for while that process is stopped.

use crate::cloud::Told;
use crate::faults::Fault;
use crate::machines::saver::Due;
use crate::register::JobAnswer;
use muster_model::command::{Command, Report};
use muster_model::ids::Token;
use muster_model::reply::{Replies, Reply};
use muster_model::workers::device_event::DeviceEvent;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::notice::Notice as Preemption;
use muster_scheduler::autoscale::Order;

/// A message of a worker over its session.
#[derive(Debug, Clone)]
pub enum Up {
    Heartbeat {
        seq: u64,
        held: Vec<Token>,
    },
    Reports(Vec<Report>),
    DeviceEvents(Vec<DeviceEvent>),
    /// The machine announces its end, or withdraws the announcement.
    Preemption(Preemption),
    Measured(Box<crate::harm::Measurement>),
}

/// What an agent's shell learns from the shim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    Started,
    /// The processes have ended, and the store cannot be reached for the results yet.
    Storing,
    Ended,
}

/// An event that is due. Fields named `term`, `agent` and `boot` identify the addressee: its
/// successor does not receive the event.
#[derive(Debug, Clone)]
pub enum Event {
    // The log.
    CommitDue {
        member: usize,
        term: u64,
    },
    CatchUp {
        member: usize,
    },
    ElectionDue,
    Depose {
        member: usize,
        term: u64,
    },
    /// A proposal of the leader of `term` reaches the log, after the proposals queued before it.
    Offered {
        member: usize,
        life: u32,
        term: u64,
        id: u64,
        commands: Vec<Command>,
    },
    // A leader's thread.
    Burst {
        member: usize,
        term: u64,
    },
    Timer {
        member: usize,
        term: u64,
    },
    QuorumAsked {
        member: usize,
        term: u64,
        batch: u64,
    },
    Confirmed {
        member: usize,
        term: u64,
        batch: u64,
        ok: bool,
    },
    Answered {
        member: usize,
        term: u64,
        id: u64,
        replies: Option<Replies>,
    },
    // Sessions.
    Connect {
        worker: usize,
        agent: u32,
    },
    Register {
        session: u64,
        via: usize,
    },
    Opened {
        session: u64,
    },
    Silence {
        session: u64,
    },
    Up {
        session: u64,
        up: Up,
    },
    Down {
        session: u64,
        instructions: Vec<Instruction>,
    },
    ClosedAtLeader {
        session: u64,
    },
    ClosedAtWorker {
        session: u64,
    },
    // Workers.
    Wake {
        worker: usize,
        agent: u32,
    },
    Prepared {
        worker: usize,
        agent: u32,
        token: Token,
    },
    Noticed {
        worker: usize,
        agent: u32,
        token: Token,
        notice: Notice,
    },
    ProcessEnds {
        worker: usize,
        boot: u32,
        token: Token,
        killed: bool,
    },
    Gone {
        worker: usize,
        boot: u32,
        token: Token,
    },
    Fence {
        worker: usize,
        boot: u32,
        token: Token,
    },
    // Checkpoints.
    SaveDue {
        worker: usize,
        boot: u32,
        token: Token,
    },
    Saver {
        worker: usize,
        agent: u32,
        token: Token,
        due: Due,
    },
    TendCopy {
        worker: usize,
        part: muster_model::training::copies::PartId,
    },
    Decay {
        number: u64,
    },
    // Clients.
    Ask {
        op: usize,
    },
    Call {
        op: usize,
        via: usize,
    },
    /// A client sends several calls in one.
    AskAll {
        ops: Vec<usize>,
    },
    CallAll {
        ops: Vec<usize>,
        via: usize,
    },
    Answer {
        op: usize,
        reply: Reply,
    },
    Impatient {
        op: usize,
        tries: u32,
    },
    // Reads.
    Look {
        read: usize,
    },
    LookAt {
        read: usize,
        via: usize,
    },
    IndexAsked {
        read: usize,
        via: usize,
        leader: usize,
    },
    IndexConfirmed {
        read: usize,
        via: usize,
        leader: usize,
        term: u64,
        index: u64,
    },
    Serve {
        read: usize,
        via: usize,
        index: u64,
    },
    Seen {
        read: usize,
        answer: JobAnswer,
    },
    // The provider of the pools.
    CloudMoves,
    Configured {
        member: usize,
        number: usize,
    },
    GroupAsked {
        member: usize,
        term: u64,
        pool: String,
        goes_on: bool,
    },
    GroupTold {
        member: usize,
        term: u64,
        pool: String,
        told: Told,
    },
    OrderDue(Box<Errand>),
    // Operators.
    Retire,
    Roll {
        step: usize,
    },
    /// Leaders look at the job definitions.
    Automate,
    /// Workers check their servers, gateways report, and users change services.
    Traffic,
    // Faults.
    NextFault,
    CheckDisks,
    /// GPUs fail, leaders decide about repairs, and the commands of workers end.
    TendRepairs,
    Break(Fault),
    Repair(Fault),
    ReleaseHeld,
    /// The oracle of a mixed run looks at what waits.
    WatchHarm,
    /// The workers of a measured run take samples of their GPUs.
    LookAtGpus,
}

/// The process that an event waits for while that process is stopped (SIGSTOP). The event still
/// happens, but later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    Member(usize),
    Agent(usize),
    NoProcess,
}

impl Event {
    /// A short name and two numbers, for the trace.
    #[must_use]
    pub fn digest(&self) -> (&'static str, u64, u64) {
        match self {
            Self::CommitDue { member, term } => ("commit", *member as u64, *term),
            Self::CatchUp { member } => ("catch-up", *member as u64, 0),
            Self::ElectionDue => ("election", 0, 0),
            Self::Depose { member, term } => ("depose", *member as u64, *term),
            Self::Offered { member, id, .. } => ("offered", *member as u64, *id),
            Self::Burst { member, term } => ("burst", *member as u64, *term),
            Self::Timer { member, term } => ("timer", *member as u64, *term),
            Self::QuorumAsked { member, batch, .. } => ("quorum", *member as u64, *batch),
            Self::Confirmed { member, batch, ok, .. } => {
                ("confirmed", *member as u64, batch * 2 + u64::from(*ok))
            }
            Self::Answered { member, id, replies, .. } => {
                ("answered", *member as u64, id * 2 + u64::from(replies.is_some()))
            }
            Self::Connect { worker, agent } => ("connect", *worker as u64, u64::from(*agent)),
            Self::Register { session, via } => ("register", *session, *via as u64),
            Self::Opened { session } => ("opened", *session, 0),
            Self::Silence { session } => ("silence", *session, 0),
            Self::Up { session, up: Up::Heartbeat { seq, held } } => {
                ("heartbeat", *session, seq * 1000 + held.len() as u64)
            }
            Self::Up { session, up: Up::Reports(reports) } => {
                ("reports", *session, reports.iter().map(|r| r.token.0).sum())
            }
            Self::Up { session, up: Up::DeviceEvents(events) } => {
                ("device-events", *session, events.iter().map(|e| e.seq).sum())
            }
            Self::Up { session, up: Up::Preemption(notice) } => {
                ("preemption", *session, notice.in_ms.unwrap_or(u64::MAX))
            }
            Self::Up { session, up: Up::Measured(measurement) } => ("measured", *session, measurement.shows),
            Self::Down { session, instructions } => ("down", *session, instructions.len() as u64),
            Self::ClosedAtLeader { session } => ("closed-l", *session, 0),
            Self::ClosedAtWorker { session } => ("closed-w", *session, 0),
            Self::Wake { worker, agent } => ("wake", *worker as u64, u64::from(*agent)),
            Self::Prepared { worker, token, .. } => ("prepared", *worker as u64, token.0),
            Self::Noticed { worker, token, notice, .. } => {
                ("noticed", *worker as u64, token.0 * 2 + u64::from(*notice == Notice::Ended))
            }
            Self::ProcessEnds { worker, token, killed, .. } => {
                ("ends", *worker as u64, token.0 * 2 + u64::from(*killed))
            }
            Self::Gone { worker, token, .. } => ("gone", *worker as u64, token.0),
            Self::Fence { worker, token, .. } => ("fence", *worker as u64, token.0),
            Self::SaveDue { worker, token, .. } => ("save", *worker as u64, token.0),
            Self::Saver { worker, token, due, .. } => (due.name(), *worker as u64, token.0),
            Self::TendCopy { worker, part } => ("tend", *worker as u64, part.step),
            Self::Decay { number } => ("decay", *number, 0),
            Self::Ask { op } => ("ask", *op as u64, 0),
            Self::Call { op, via } => ("call", *op as u64, *via as u64),
            Self::AskAll { ops } => ("ask-all", ops.len() as u64, ops.iter().sum::<usize>() as u64),
            Self::CallAll { ops, via } => ("call-all", ops.iter().sum::<usize>() as u64, *via as u64),
            Self::Answer { op, .. } => ("answer", *op as u64, 0),
            Self::Impatient { op, tries } => ("impatient", *op as u64, u64::from(*tries)),
            Self::Look { read } => ("look", *read as u64, 0),
            Self::LookAt { read, via } => ("look-at", *read as u64, *via as u64),
            Self::IndexAsked { read, leader, .. } => ("index-asked", *read as u64, *leader as u64),
            Self::IndexConfirmed { read, index, .. } => ("index", *read as u64, *index),
            Self::Serve { read, via, .. } => ("serve", *read as u64, *via as u64),
            Self::Seen { read, .. } => ("seen", *read as u64, 0),
            Self::CloudMoves => ("cloud", 0, 0),
            Self::Configured { member, number } => ("configured", *member as u64, *number as u64),
            Self::GroupAsked { member, term, .. } => ("group-asked", *member as u64, *term),
            Self::GroupTold { member, term, told, .. } => {
                ("group-told", *member as u64, term * 2 + u64::from(matches!(told, Told::Trouble)))
            }
            Self::OrderDue(errand) => ("order", errand.member as u64, errand.given),
            Self::Automate => ("automate", 0, 0),
            Self::Traffic => ("traffic", 0, 0),
            Self::Retire => ("retire", 0, 0),
            Self::Roll { step } => ("roll", *step as u64, 0),
            Self::NextFault => ("next-fault", 0, 0),
            Self::TendRepairs => ("repairs", 0, 0),
            Self::CheckDisks => ("disks", 0, 0),
            Self::Break(fault) => ("break", fault.number(), 0),
            Self::Repair(fault) => ("repair", fault.number(), 0),
            Self::ReleaseHeld => ("release-held", 0, 0),
            Self::WatchHarm => ("harm", 0, 0),
            Self::LookAtGpus => ("gpus", 0, 0),
        }
    }
}

/// An order in transit to the provider.
#[derive(Debug, Clone)]
pub struct Errand {
    pub member: usize,
    pub term: u64,
    pub pool: String,
    pub generation: u64,
    pub order: Order,
    /// When the leader gave the order.
    pub given: u64,
    /// The order can no longer be cancelled.
    pub under_way: bool,
}
