//! The attempts that start and stop together. Each rule that places, stops, protects or awaits work asks for
//! the unit, so that it holds for tasks, gangs and groups alike.

use crate::{Job, State};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::Shield;
use muster_model::training::group::{GroupId, TaskGroup};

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

    /// Whether the unit is a whole group, and not one index.
    #[must_use]
    pub fn is_group(self) -> bool {
        matches!(self, Self::Group(_))
    }

    /// How long one start of the unit can hold its workers. `spec` is that of its job.
    #[must_use]
    pub fn run_limit(self, spec: &JobSpec) -> RunLimit {
        match self {
            Self::Index(at) | Self::Replica(at) => {
                RunLimit::of_task(spec.common(&spec.tasks[at.task.0 as usize]))
            }
            Self::Group(id) => RunLimit::of_group(spec, &spec.groups[id.number as usize]),
        }
    }
}

/// How long work can hold its workers by its time limits, the shortest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunLimit {
    /// The time limit with the grace period, ms.
    Within(u64),
    /// The work ends, but has no time limit.
    Unknown,
    Endless,
}

impl RunLimit {
    /// The limit of each attempt of a task.
    #[must_use]
    pub fn of_task(common: &TaskCommon) -> Self {
        if common.process.has_no_end {
            return Self::Endless;
        }
        common.longest_ms().map_or(Self::Unknown, Self::Within)
    }

    pub(crate) fn of_group(spec: &JobSpec, group: &TaskGroup) -> Self {
        let limit = |no: TaskNo| spec.task(no).map(|task| Self::of_task(spec.common(task)));
        if group.deciding_tasks().any(|no| limit(no) == Some(Self::Endless)) {
            return Self::Endless;
        }
        // Any other task without an end stops with `ends_with`.
        let longest = group.tasks.iter().copied().filter_map(limit).max();
        longest.map_or(Self::Unknown, |longest| longest.min(Self::Unknown))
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
    /// What keeps a higher priority from a live index of this job, or from anything that stops with it.
    #[must_use]
    pub fn shield(&self, job: &JobSpec, at: IndexRef) -> Option<Shield> {
        let mut attempts = self.attempts_of_unit(Unit::stopping_with(job, at)).into_iter();
        let of_unit = attempts.find_map(|it| Shield::of_attempt(it, self.checkpoints(it.at)));
        self.queues.specs().shield(job, of_unit)
    }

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
