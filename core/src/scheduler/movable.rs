//! Running tasks that the autoscaler may move to cheaper machines: they have shown that they can save
//! their work, and they save when they are asked to stop.

use super::view::View;
use crate::model::ids::{Token, WorkerId};
use crate::model::resources::Resources;
use crate::model::time::Tick;

/// The tasks of a worker.
#[derive(Debug, Clone, Default)]
pub struct Movable<'a> {
    /// When the last of them started.
    pub since: Tick,
    /// Resources and constraints of each.
    pub requests: Vec<(&'a Resources, &'a [String])>,
}

impl View {
    /// The tasks of the worker, if it has some and all of them can be moved. On a worker that leaves,
    /// those that already stop do not count, because they are among the waiting tasks.
    pub(crate) fn movable(&self, worker: WorkerId, now: Tick) -> Option<Movable<'_>> {
        let leaves = self.workers.get(&worker)?.worker.leaves();
        let counts = |token: &Token| !leaves || !self.stopping.contains(token);
        let mut movable = Movable::default();
        for token in self.tokens_of(worker).filter(counts) {
            let live = self.live.get(&token)?;
            let attempt = &live.attempt;
            let spec = &self.jobs.get(&attempt.at.job).filter(|job| !job.held)?.spec;
            let common = spec.common(spec.task(attempt.at.task)?);
            let started = attempt.started?.tick;
            // `every` needs a signal that the task handles. With `watch`, the upload follows the stop.
            let on_signal =
                common.checkpoint.as_ref().is_some_and(|c| c.every_ms.is_some() && c.watch.is_none());
            let is_plain =
                common.gang.is_none() && common.deadline.is_none() && self.replica_of(token).is_none();
            let has_saved = !live.kept.is_empty();
            let runs = attempt.stop.is_none() && !attempt.is_storing();
            let may_stop = self.specs.is_preemptible(&spec.queue)
                && now.since(started) >= self.specs.min_run_ms(&spec.queue);
            if !(on_signal && has_saved && is_plain && runs && may_stop) {
                return None;
            }
            movable.since = movable.since.max(started);
            movable.requests.push((&common.resources, common.constraints.as_slice()));
        }
        (!movable.requests.is_empty()).then_some(movable)
    }
}
