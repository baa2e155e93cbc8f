//! Running tasks that the autoscaler may move to cheaper machines: they have shown that they can save
//! their work, and they save when they are asked to stop.

use crate::view::View;
use muster_model::ids::{Token, WorkerId};
use muster_model::time::Tick;
use muster_model::training::lineage::newest_complete;
use muster_model::workers::resources::Resources;

/// The tasks of a worker.
#[derive(Debug, Clone, Default)]
pub struct Movable<'a> {
    /// When the last of them started.
    pub since: Tick,
    /// Resources and constraints of each.
    pub requests: Vec<(&'a Resources, &'a [String])>,
}

/// Why tasks cannot be moved while one of them is not simply running.
const NOT_RUNNING: &str = "a task is starting or stopping";

impl View {
    /// The tasks of the worker, or why one of them cannot be moved. `None` if it has no tasks. On a
    /// worker that leaves, those that already stop do not count, because they are among the waiting tasks.
    pub fn movable(&self, worker: WorkerId, now: Tick) -> Option<Result<Movable<'_>, &'static str>> {
        let leaves = self.workers.get(&worker)?.worker.leaves();
        let counts = |token: &Token| !leaves || !self.stopping.contains(token);
        let mut movable = Movable::default();
        for token in self.tokens_of(worker).filter(counts) {
            let live = self.live.get(&token)?;
            let attempt = &live.attempt;
            let job = self.jobs.get(&attempt.at.job)?;
            let spec = &job.spec;
            let common = spec.common(spec.task(attempt.at.task)?);
            let Some(started) = attempt.started.map(|started| started.tick) else {
                return Some(Err(NOT_RUNNING));
            };
            // `every` needs a signal that the task handles. With `watch`, the upload follows the stop.
            let on_signal =
                common.checkpoint.as_ref().is_some_and(|c| c.every_ms.is_some() && !c.is_watched());
            // Lasting reasons come first, so that operators do not wait in vain.
            let obstacles = [
                (common.gang.is_some(), "a task is a gang"),
                (common.group.is_some(), "a task is in a group"),
                (self.replica_of(token).is_some(), "a task is a replica of a service"),
                (common.deadline.is_some(), "a task has a deadline"),
                (!on_signal, "a task has no `checkpoint.every`, or has `checkpoint.watch`"),
                (!self.specs.is_preemptible(&spec.queue), "the queue of a task allows no preemption"),
                (job.held, "the job of a task is held"),
                (attempt.stop.is_some() || attempt.is_storing(), NOT_RUNNING),
                (newest_complete(&live.kept).is_none(), "a task has not committed a checkpoint yet"),
                (
                    now.since(started) < self.specs.min_run_ms(&spec.queue),
                    "a task has not had the minimum run time of its queue yet",
                ),
            ];
            if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
                return Some(Err(why));
            }
            movable.since = movable.since.max(started);
            movable.requests.push((&common.resources, common.constraints.as_slice()));
        }
        (!movable.requests.is_empty()).then_some(Ok(movable))
    }
}
