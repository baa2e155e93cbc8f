//! OTLP traces: one trace for each job, with a span for each attempt and its phases.
//!
//! `tracker` finds ended attempts and jobs while commands are applied. `spans` converts them, and
//! `exporter` sends them to a collector. Every member follows the log, but only the leader sends, so
//! that each span arrives once. IDs are derived from the cluster, the job and the attempt: a new leader
//! continues the traces of the old one.
//!
//! Traces are for diagnosis. Spans that the collector does not accept within seconds are dropped, and
//! nothing waits for it.

mod exporter;
mod spans;
mod tracker;

pub use exporter::{Exporter, TracesConfig};
pub use tracker::Tracker;

use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::JobState;
use muster_model::time::Wall;

/// What a trace consists of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finished {
    Attempt(Box<FinishedAttempt>),
    Job(Box<FinishedJob>),
}

/// An ended attempt, with the names of what it refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedAttempt {
    pub at: IndexRef,
    pub number: u32,
    pub job: String,
    pub task: String,
    /// Workers by rank.
    pub workers: Vec<String>,
    /// Number of GPUs, whole or shared.
    pub gpus: usize,
    pub cause: Cause,
    pub retried: bool,
    /// The step of the checkpoint that the attempt resumed from, and of the last one that it saved.
    pub resumed: Option<u64>,
    pub committed: Option<u64>,
    /// Since when the index could run. `None` if this member has not seen it.
    pub ready: Option<Wall>,
    pub placed: Wall,
    pub started: Option<Wall>,
    /// When all processes had ended. The results were stored from then on. `None` if unknown.
    pub stopped: Option<Wall>,
    pub ended: Wall,
}

/// A job that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedJob {
    pub id: JobId,
    pub name: String,
    pub user: String,
    pub queue: String,
    pub state: JobState,
    pub submitted: Wall,
    pub ended: Wall,
}
