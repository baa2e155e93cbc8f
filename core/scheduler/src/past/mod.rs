//! The past of a cluster, rebuilt from what members keep: attempts, jobs and events. Out of scope: reading
//! those from disk.
//!
//! - `backoff`: whether an index waited before a retry
//! - `explain`: why a job waited at a past time
//! - `recording`: the work that ran, for a replay with another policy
//! - `tasks`: how far the tasks of a job were
//! - `workers`: which workers accepted tasks

mod backoff;
mod explain;
#[cfg(test)]
mod explain_test;
mod recording;
mod tasks;
mod workers;

pub use explain::{Moment, explain_at};
pub use recording::{Recording, Run};
pub use workers::KnownWorker;

use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::job::{IndexState, JobState, TaskOutcome};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::placement::Seat;
use muster_model::time::Wall;
use muster_state::{History, Job};
use std::sync::Arc;

/// An attempt, ended or not, as the time in which it had its resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub at: IndexRef,
    pub number: u32,
    pub seats: Vec<Seat>,
    /// As [`History::worker_names`]. Empty for a live attempt.
    pub worker_names: Vec<String>,
    pub placed: Wall,
    pub started: Option<Wall>,
    /// Whether it committed a checkpoint.
    pub has_saved: bool,
    /// `None` for a live attempt.
    pub end: Option<End>,
}

/// The end of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    pub at: Wall,
    pub cause: Cause,
    /// Whether another attempt followed automatically.
    pub retried: bool,
}

impl Span {
    #[must_use]
    pub fn of_live(attempt: &Attempt) -> Self {
        Self {
            at: attempt.at,
            number: attempt.number,
            seats: attempt.seats.clone(),
            worker_names: Vec::new(),
            placed: attempt.placed.wall,
            started: attempt.started.map(|started| started.wall),
            has_saved: attempt.progress.committed.is_some(),
            end: None,
        }
    }

    #[must_use]
    pub fn of_ended(ended: History) -> Self {
        Self {
            at: ended.at,
            number: ended.number,
            seats: ended.seats,
            worker_names: ended.worker_names,
            placed: ended.placed.wall,
            started: ended.started.map(|started| started.wall),
            has_saved: ended.committed.is_some(),
            end: Some(End { at: ended.ended.wall, cause: ended.cause, retried: ended.retried }),
        }
    }

    /// Whether the attempt ended its index. Without a retry, a loss or a device fault puts it on hold.
    fn is_last(&self) -> bool {
        self.end.as_ref().is_some_and(|end| {
            let is_held = end.cause.is_lost() || matches!(end.cause, Cause::Device(_));
            !end.retried && !is_held
        })
    }

    /// Whether the attempt had its resources at this time.
    #[must_use]
    pub fn covers(&self, time: Wall) -> bool {
        self.placed <= time && self.end.as_ref().is_none_or(|end| time < end.at)
    }
}

/// The owner and the specification of a job.
#[derive(Debug, Clone)]
pub struct Owner {
    pub user: String,
    pub spec: Arc<JobSpec>,
}

impl Owner {
    #[must_use]
    pub fn of(job: &Job) -> Self {
        Self { user: job.user.clone(), spec: job.spec.clone() }
    }
}

/// The job to explain, as it is now.
#[derive(Debug, Clone)]
pub struct Subject {
    pub id: JobId,
    pub spec: Arc<JobSpec>,
    pub submitted: Wall,
    pub ended: Option<Wall>,
    state: JobState,
    /// For each task: its result, and whether it has cancelled or skipped indices.
    tasks: Vec<(Option<TaskOutcome>, bool)>,
}

impl Subject {
    #[must_use]
    pub fn of(job: &Job) -> Self {
        let tasks = job.tasks().iter().map(|task| {
            let dropped = task.indices.count(IndexState::Cancelled) + task.indices.count(IndexState::Skipped);
            (task.outcome(), dropped > 0)
        });
        Self {
            id: job.id,
            spec: job.spec.clone(),
            submitted: job.submitted.wall,
            ended: job.ended.map(|ended| ended.wall),
            state: job.state(),
            tasks: tasks.collect(),
        }
    }
}
