//! Events for observers. They are neither stored nor replayed.

use crate::cost::budget::{Budget, Scope};
use crate::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use crate::jobs::attempt::Cause;
use crate::workers::idle::IdleAction;

/// An event that occurred when a command was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A job was submitted. Its tasks without parents can be placed now.
    JobSubmitted {
        job: JobId,
    },
    /// The parents of the task have ended, and at least one of its indices can be placed now.
    TaskReady {
        job: JobId,
        task: TaskNo,
    },
    AttemptPlaced {
        at: IndexRef,
        number: u32,
        token: Token,
        worker: WorkerId,
    },
    AttemptRunning {
        at: IndexRef,
        number: u32,
        token: Token,
    },
    /// The processes of the attempt have ended, and its results are being stored.
    AttemptStoring {
        at: IndexRef,
        number: u32,
        token: Token,
    },
    CheckpointCommitted {
        at: IndexRef,
        number: u32,
        token: Token,
        step: u64,
    },
    AttemptEnded {
        at: IndexRef,
        number: u32,
        token: Token,
        /// Workers by rank.
        workers: Vec<WorkerId>,
        cause: Cause,
        retried: bool,
    },
    TaskFinished {
        job: JobId,
        task: TaskNo,
    },
    JobFinished {
        job: JobId,
    },
    WorkerChanged {
        worker: WorkerId,
    },
    /// The attempt's GPUs were idle for `after_ms`.
    AttemptIdle {
        at: IndexRef,
        number: u32,
        token: Token,
        action: IdleAction,
        after_ms: u64,
    },
    /// A budget reached one of its alert thresholds.
    BudgetPassed {
        scope: Scope,
        percent: u8,
        /// Spent amount in millionths of a USD.
        spent: u64,
        budget: Budget,
    },
    /// A collection has a new version. `job` is `None` for an upload.
    ArtifactPublished {
        namespace: String,
        collection: String,
        version: u64,
        /// The alias with which it was published.
        alias: Option<String>,
        job: Option<JobId>,
    },
}
