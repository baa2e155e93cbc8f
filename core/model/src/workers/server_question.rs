//! The question whether the servers of a waiting index are back. A worker asks it without GPUs: it pulls, builds
//! and downloads as a start does, so a server that only answers small requests does not pass.

use crate::ids::{Token, WorkerId};
use crate::jobs::attempt::Outcome;
use crate::time::Tick;
use muster_format::Stored;

/// What an index remembers from a start that has met an outage, until a start ends in another way.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct ServerQuestion {
    pub stage: QuestionStage,
    /// The worker of the last start or question. Another one asks next, because the fault may be its own.
    pub last_worker: WorkerId,
    /// From when on a pool may order a machine, if no worker can ask.
    pub order_after: Tick,
    /// Number of starts that have met the outage again after an answer.
    pub false_answers: u32,
}

/// How far a question is.
///
/// ```text
/// outage ──► Due ◄──► Asked ──► Answered
///             └──► Waived
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum QuestionStage {
    /// A worker asks after the pause of the index.
    Due,
    /// The token is from the series of attempts, and gives this worker the secrets of the task.
    Asked {
        token: Token,
        worker: WorkerId,
    },
    Answered,
    /// Only a start can try the server. Only stored rows and logs have it.
    Waived,
}

impl ServerQuestion {
    /// Whether the index is held back from the scheduler.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.stage, QuestionStage::Due | QuestionStage::Asked { .. })
    }
}

/// What the leader proposes for the question of an index.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum QuestionStep {
    Ask {
        worker: WorkerId,
    },
    Waive,
    /// The question has ended on its worker. [`ANSWERED`] if all its steps have worked.
    End {
        token: Token,
        outcome: Outcome,
    },
}

/// The outcome of a question that the servers have answered.
pub const ANSWERED: Outcome = Outcome::Exit(0);

/// Marks a start order as a question: the worker runs the steps that need servers, and starts no program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct QuestionOrder {
    /// Whether the task has GPUs. The order has none, but some packages depend on their driver.
    pub is_for_gpus: bool,
}
