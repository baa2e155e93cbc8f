//! The evidence against a rank, and what workers find out to get it.

use super::collectives::{Fault, Trace};
use crate::artifacts::blob::log_key;
use crate::ids::IndexRef;
use muster_format::Stored;
use std::fmt;

/// No fencing token has this bit. A worker answers a request for the log of a token with it with the
/// stacks of that attempt.
pub const STACKS_BIT: u64 = 1 << 62;

/// Key of the saved stacks of a rank in the object store. They are removed with its logs.
#[must_use]
pub fn stacks_key(at: IndexRef, attempt: u32, rank: u32) -> String {
    log_key(at.job.0, at.task.0, at.index, attempt, rank, "stacks")
}

/// Where the program of a rank is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub enum Place {
    #[default]
    Unknown,
    /// Its stack or its dump shows a collective.
    Collective,
    /// It waits in the kernel as a collective does.
    Blocked,
    /// It computes, sleeps, or waits for something other than a rank.
    Outside,
    /// It has no known library of collectives, and waits for data on a socket.
    Socket,
    /// It has no such library, and is in one long sleep.
    Asleep,
    /// It has no such library, and waits for a lock or a queue.
    Locked,
    /// It does what its library never does while it waits for a rank. Only a [`ProcessProbe`] has it.
    Apart,
}

impl Place {
    #[must_use]
    pub fn waits_for_ranks(self) -> bool {
        matches!(self, Self::Collective | Self::Blocked | Self::Socket)
    }

    /// Whether it is known to do something else than to wait. A lock may be a collective of an unknown library.
    #[must_use]
    pub fn is_outside(self) -> bool {
        matches!(self, Self::Outside | Self::Asleep | Self::Apart)
    }
}

/// One of the processes on a worker, as far as it is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct ProcessName {
    /// Its number in the whole training.
    pub global: Option<u32>,
    /// Its number on its worker.
    pub local: Option<u32>,
    pub pid: Option<u32>,
}

impl ProcessName {
    /// The sentence with the process in parentheses after it.
    #[must_use]
    pub fn after(process: Option<Self>, sentence: &str) -> String {
        let Self { global, local, pid } = process.unwrap_or_default();
        let known = [("global rank", global), ("local rank", local), ("pid", pid)];
        let parts: Vec<String> =
            known.into_iter().filter_map(|(what, number)| Some(format!("{what} {}", number?))).collect();
        if parts.is_empty() { sentence.to_owned() } else { format!("{sentence} ({})", parts.join(", ")) }
    }
}

/// Where one process of a training is. Launchers and data loaders have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct ProcessProbe {
    pub name: ProcessName,
    pub place: Place,
    /// The innermost Python frame. Empty if unknown.
    pub frame: String,
    /// For how long its main thread has not woken.
    pub still_ms: u64,
    pub is_suspended: bool,
    /// Its stack shows that its main program has ended.
    pub is_exiting: bool,
    /// It uses NCCL, and has not answered the request for a dump.
    pub lacks_dump: bool,
}

/// An exception of a process itself, after which it has printed nothing. Its text stays in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct LastTraceback {
    pub age_ms: u64,
    pub process: Option<ProcessName>,
    /// It begins in the main program, so no function has handled it.
    pub is_outermost: bool,
}

/// A summary of the stacks and flight recorder dumps of a rank that makes no progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Probe {
    /// With `frame`, the summary of `processes`. Probes that 0.3.0 has stored have only these two.
    pub place: Place,
    /// The innermost Python frame. Empty if unknown.
    pub frame: String,
    /// One for each process that has written a dump.
    pub traces: Vec<Trace>,
    pub processes: Vec<ProcessProbe>,
    pub traceback: Option<LastTraceback>,
    /// The process that has been suspended longest. It may be a data loader.
    pub suspended: Option<ProcessName>,
    /// For how long all its processes together have used almost no CPU.
    pub idle_ms: u64,
    /// The first stacks of this standstill are still to come.
    pub is_incomplete: bool,
    /// A debugger holds one of its processes.
    pub is_debugged: bool,
}

impl Probe {
    /// Whether the main program of one of its processes has ended.
    #[must_use]
    pub fn is_exiting(&self) -> bool {
        self.processes.iter().any(|process| process.is_exiting)
    }
}

/// Why a rank is the culprit.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum Evidence {
    Suspended,
    /// All other ranks have reached `others`.
    Behind {
        step: u64,
        others: u64,
    },
    /// It needs `percent` of the time of the others.
    Slow {
        percent: u32,
    },
    FailedFirst,
    WorkerLost,
    /// All other ranks wait in a collective. `frame` is as in [`Probe`].
    Outside {
        frame: String,
    },
    /// The flight recorder shows a fault of the process with this rank in `PyTorch`.
    Recorded {
        process: u32,
        fault: Fault,
    },
    /// Its last output is a traceback, and it has not ended.
    Raised,
}

/// The rest of a sentence that starts with the rank.
impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended => f.write_str("is suspended (stopped by a signal or a debugger)"),
            Self::Behind { step, others } => {
                write!(f, "is behind at step {step}, while the others have reached {others}")
            }
            Self::Slow { percent } => {
                write!(f, "is a straggler: it is slow and needs {percent} % of the time of the others")
            }
            Self::FailedFirst => f.write_str("failed first"),
            Self::Raised => f.write_str("has raised an exception, and has not exited"),
            Self::WorkerLost => f.write_str("lost its worker"),
            Self::Outside { frame } if frame.is_empty() => {
                f.write_str("is outside the collective in which the others wait")
            }
            Self::Outside { frame } => write!(f, "is in {frame}, while the others wait in a collective"),
            Self::Recorded { process, fault } => {
                write!(f, "{fault} (flight recorder, global rank {process})")
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Suspect {
    pub rank: u32,
    pub evidence: Evidence,
    /// Which of the processes on its worker it is.
    pub process: Option<ProcessName>,
}

impl Suspect {
    #[must_use]
    pub fn new(rank: u32, evidence: Evidence) -> Self {
        Self { rank, evidence, process: None }
    }

    /// The rest of a sentence that starts with the rank.
    #[must_use]
    pub fn text(&self) -> String {
        ProcessName::after(self.process, &self.evidence.to_string())
    }
}
