//! The indices of a waiting unit, by task. A task, a gang and a replica are one part with one index.

use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::InUse;
use muster_model::training::group::GroupId;

/// Indices of one task that start together with the rest of their unit.
#[derive(Debug, Clone)]
pub(crate) struct UnitPart<'a> {
    pub job: JobId,
    pub task: TaskNo,
    pub common: &'a TaskCommon,
    pub indices: Vec<u32>,
}

impl<'a> UnitPart<'a> {
    pub fn of_index(at: IndexRef, common: &'a TaskCommon) -> Self {
        Self { job: at.job, task: at.task, common, indices: vec![at.index] }
    }

    /// All indices of a group.
    pub fn all(spec: &'a JobSpec, id: GroupId) -> Vec<Self> {
        let part = |no: &TaskNo| {
            let task = &spec.tasks[no.0 as usize];
            Self { job: id.job, task: *no, common: spec.common(task), indices: (0..task.count()).collect() }
        };
        spec.groups[id.number as usize].tasks.iter().map(part).collect()
    }

    /// Number of the seats of all its ranks.
    pub fn seats(&self) -> usize {
        self.indices.len() * self.common.ranks() as usize
    }

    /// The index that stands for these parts, which must not be empty.
    pub fn first(parts: &[Self]) -> IndexRef {
        IndexRef::new(parts[0].job, parts[0].task, parts[0].indices[0])
    }

    /// What these parts ask for together.
    pub fn asked<'p>(parts: impl IntoIterator<Item = &'p UnitPart<'p>>) -> InUse {
        let mut sum = InUse::default();
        for part in parts {
            sum.add(&InUse::asked(&part.common.resources, part.seats() as u64));
        }
        sum
    }
}
