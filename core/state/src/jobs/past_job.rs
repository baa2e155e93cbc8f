//! A finished job that has left memory, read again from its rows: those of the archive on disk, or those of its
//! record in the store. Out of scope: where the rows are, and who may read them.

use super::archived_job::Archive;
use super::job::Job;
use crate::apply::Removal;
use crate::restore::RestoreError;
use crate::rows::{History, Row};
use crate::store::State;
use muster_format::Stored;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::row_key::Key;
use muster_model::time::Wall;
use muster_model::training::milestones::spare;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the store has of an ended job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct RecordedJob {
    /// It decides who may read the job, wherever its queue is by then.
    pub namespace: String,
    pub rows: Archive,
    /// Its first attempts, for a cluster whose backup is older than the job. Members have all on disk.
    pub attempts: Vec<History>,
}

impl RecordedJob {
    /// Whether [`PastJob::with_expiring_files`] has any index.
    #[must_use]
    pub fn has_expiring_files(&self) -> bool {
        self.rows.iter().any(|(_, row)| matches!(row, Row::Checkpoints(kept) if has_expiring(kept)))
    }
}

impl State {
    /// Whether only time keeps the older checkpoints of this job: it has left memory, its rows in the store are its
    /// last ones, and nothing names a checkpoint of it.
    #[must_use]
    pub fn frees_older_checkpoints_of(&self, id: JobId, namespace: &str) -> bool {
        let has_left = id <= self.last_job() && self.job(id).is_none();
        let stored = self.definitions.heads().iter().filter(|(stored, _)| stored.namespace == namespace);
        let mut steps = stored.flat_map(|(_, head)| &head.automation.checkpoints);
        let is_named = steps.any(|name| name.job == id.0) || self.lenders().any(|lender| lender == id);
        has_left && !is_named && !self.waiting_records().contains_key(&id)
    }
}

fn has_expiring(kept: &[Checkpoint]) -> bool {
    !spare(kept).is_empty() || kept.iter().any(|it| it.protection.has_garbage_before)
}

/// A job with its checkpoints, its cost and its owner.
#[derive(Debug, Clone)]
pub struct PastJob {
    id: JobId,
    ended: Wall,
    state: State,
}

impl PastJob {
    /// # Errors
    /// The rows are not those of this job after its end.
    pub fn new(id: JobId, namespace: &str, rows: Archive) -> Result<Self, RestoreError> {
        let missing = || RestoreError::NoJob { key: Key::Job(id), job: id };
        let mut state = State::restore(rows.into_iter())?;
        let job = state.jobs.get_mut(id).ok_or_else(missing)?;
        let ended = job.ended.ok_or_else(missing)?.wall;
        job.facts_mut().kept_by = Some(namespace.to_owned());
        Ok(Self { id, ended, state })
    }

    #[must_use]
    pub fn job(&self) -> &Job {
        &self.state.jobs[&self.id]
    }

    /// A state with only this job. It answers all questions about the job's own rows, and none about the cluster.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        self.state.namespace_of_job(self.job())
    }

    #[must_use]
    pub fn ended(&self) -> Wall {
        self.ended
    }

    /// The indices for which the store has files that go a week after the end: those of older checkpoints, and
    /// of checkpoints that are no longer listed.
    #[must_use]
    pub fn with_expiring_files(&self) -> BTreeSet<IndexRef> {
        self.state.checkpoints.iter().filter(|(_, kept)| has_expiring(kept)).map(|(at, _)| *at).collect()
    }

    /// Stops listing the older checkpoints.
    pub fn expire_older_checkpoints(&mut self) {
        for at in self.with_expiring_files() {
            self.state.remove_checkpoints(at, Removal::Expired, |_, it| it.protection.is_milestone);
        }
    }
}
