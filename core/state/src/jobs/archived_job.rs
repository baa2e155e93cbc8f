//! What stays in memory of an archived job, and the order in which such jobs are removed.

use crate::jobs::job::Job;
use crate::rows::Row;
use muster_format::Stored;
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::JobState;
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Tick};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// All rows of an archived job, in the order of their keys. They are stored as one value.
pub type Archive = Vec<(Key, Row)>;

/// An archived job in memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct ArchivedJob {
    pub name: String,
    pub queue: String,
    pub user: String,
    pub priority: u8,
    pub labels: BTreeMap<String, String>,
    pub submitted: Stamp,
    pub started: Option<Stamp>,
    pub ended: Stamp,
    pub state: JobState,
    pub exit_code: i32,
    /// Cause of the first index that failed without a retry.
    pub failure: Option<Cause>,
    /// Number of indices, and of those that did not succeed.
    pub total: u32,
    pub failed: u32,
    pub skipped: u32,
    pub cancelled: u32,
    /// The part of `skipped` that a search has stopped early.
    #[serde(skip)]
    pub pruned: Option<u32>,
    /// The start of the command of a job without a name of its own.
    #[serde(skip)]
    pub command: Option<String>,
    /// The namespace in which the job has ended, while its queue is in another one.
    #[serde(skip)]
    pub kept_by: Option<String>,
}

impl ArchivedJob {
    /// `None` if the job has not ended.
    pub(crate) fn of(job: &Job) -> Option<Self> {
        let counts = job.counts();
        let number = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        Some(Self {
            name: job.spec.name.clone(),
            queue: job.spec.queue.clone(),
            user: job.user.clone(),
            priority: job.spec.priority,
            labels: job.spec.labels.clone(),
            submitted: job.submitted,
            started: job.started,
            ended: job.ended?,
            state: job.state(),
            exit_code: job.exit_code()?,
            failure: job.first_failure.clone(),
            total: number(counts.total),
            failed: number(counts.failed),
            skipped: number(counts.skipped),
            cancelled: number(counts.cancelled),
            pruned: (counts.pruned > 0).then(|| number(counts.pruned)),
            command: job.spec.listed_command(),
            kept_by: job.kept_by.clone(),
        })
    }

    /// Position among the archived jobs. Those that failed are forgotten last.
    pub(crate) fn rank(&self) -> Rank {
        (self.state == JobState::Failed, self.ended.tick)
    }
}

/// Whether a job failed, and when it ended.
pub(crate) type Rank = (bool, Tick);

/// Finished jobs by rank. Derived, never stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Ranked {
    jobs: BTreeSet<(Rank, JobId)>,
    ranks: BTreeMap<JobId, Rank>,
}

impl Ranked {
    /// Sets the rank of a job, or removes the job.
    pub(crate) fn set(&mut self, id: JobId, rank: Option<Rank>) {
        let old = match rank {
            Some(rank) => self.ranks.insert(id, rank),
            None => self.ranks.remove(&id),
        };
        if old == rank {
            return;
        }
        if let Some(old) = old {
            self.jobs.remove(&(old, id));
        }
        if let Some(rank) = rank {
            self.jobs.insert((rank, id));
        }
    }

    pub fn len(&self) -> usize {
        self.jobs.len()
    }

    /// The jobs that failed, or the others, oldest first.
    pub fn of(&self, failed: bool) -> impl Iterator<Item = (Tick, JobId)> {
        let all = ((failed, Tick(0)), JobId(0))..=((failed, Tick(u64::MAX)), JobId(u64::MAX));
        self.jobs.range(all).map(|((_, ended), id)| (*ended, *id))
    }
}
