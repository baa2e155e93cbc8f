//! The attempts that start and stop together. Each rule that places, stops, protects or awaits work asks for
//! the unit, so that it holds for tasks, gangs and groups alike.

use crate::{Job, State};
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::training::group::GroupId;

/// Indices that start and stop together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    /// An index outside of groups: a task on one worker, or a gang with all its ranks.
    Index(IndexRef),
    /// An index of a task in `replace`, while the rest of its group runs.
    Replica(IndexRef),
    /// All indices of a group.
    Group(GroupId),
}

impl Unit {
    /// What starts with a waiting index. `group_runs` is asked only for an index of a group.
    pub fn starting_with(spec: &JobSpec, at: IndexRef, group_runs: impl FnOnce(GroupId) -> bool) -> Self {
        let Some(role) = spec.role_of(at.task) else { return Self::Index(at) };
        let id = GroupId { job: at.job, number: role.number };
        if role.is_replaced && group_runs(id) { Self::Replica(at) } else { Self::Group(id) }
    }

    /// What stops with the attempt of an index.
    #[must_use]
    pub fn stopping_with(spec: &JobSpec, at: IndexRef) -> Self {
        Self::starting_with(spec, at, |_| true)
    }

    #[must_use]
    pub fn job(self) -> JobId {
        match self {
            Self::Index(at) | Self::Replica(at) => at.job,
            Self::Group(id) => id.job,
        }
    }
}

impl Job {
    /// What starts with this waiting index.
    #[must_use]
    pub fn unit_starting_with(&self, at: IndexRef) -> Unit {
        Unit::starting_with(&self.spec, at, |id| {
            self.count_in(&self.spec.groups[id.number as usize], IndexState::Live) > 0
        })
    }

    /// Whether the last attempt of the index has reached its time limit.
    #[must_use]
    pub fn has_timed_out(&self, at: IndexRef) -> bool {
        let memory = self.task(at.task).indices.memory(at.index);
        memory.is_some_and(|memory| memory.cause == Some(Cause::Timeout))
    }
}

impl State {
    /// The live attempts of a unit.
    #[must_use]
    pub fn attempts_of_unit(&self, unit: Unit) -> Vec<&Attempt> {
        match unit {
            Unit::Index(at) | Unit::Replica(at) => self.attempt_of(at).into_iter().collect(),
            Unit::Group(id) => {
                let Some(job) = self.job(id.job) else { return Vec::new() };
                self.live_of_group(job, &job.spec.groups[id.number as usize]).collect()
            }
        }
    }
}
