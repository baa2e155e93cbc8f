//! Workers of 0.4.0 and earlier, and the checkpoints that they cannot read. Such a worker can join or return after
//! the cluster version has risen. This ends with the release that no longer runs beside 0.4.0.

use crate::view::View;
use muster_model::compat::order::knows_version_5;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::Delta;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

#[derive(Debug, Clone, Default)]
pub(crate) struct OutdatedReaders {
    workers: BTreeSet<WorkerId>,
    /// The indices that keep such a checkpoint.
    indices: BTreeSet<IndexRef>,
}

pub(crate) fn is_outdated(worker: &Worker) -> bool {
    worker.state != WorkerState::Lost && !knows_version_5(&worker.spec.version)
}

impl OutdatedReaders {
    pub fn learn(&mut self, delta: &Delta) {
        for (id, worker) in &delta.workers {
            self.workers.remove(id);
            self.workers.extend(worker.as_ref().is_some_and(is_outdated).then_some(*id));
        }
        for (at, is_needed) in &delta.needs_new_reader {
            self.indices.remove(at);
            self.indices.extend(is_needed.then_some(*at));
        }
    }

    /// The workers that cannot resume a task with these settings, which are those of a job in the view.
    pub fn unable_to_resume(&self, view: &View, common: &TaskCommon) -> Vec<WorkerId> {
        let mut next = self.indices.first().filter(|_| !self.workers.is_empty());
        while let Some(at) = next {
            // The rules get the settings of a task without its number, so their address identifies it.
            if let Some(job) = view.jobs.get(&at.job)
                && let Some(task) = job.spec.tasks.get(at.task.0 as usize)
                && std::ptr::eq(job.spec.common(task), common)
            {
                return self.workers.iter().copied().collect();
            }
            let last_of_task = IndexRef::new(at.job, at.task, u32::MAX);
            next = self.indices.range((Excluded(last_of_task), Unbounded)).next();
        }
        Vec::new()
    }
}
