//! Running tasks that the autoscaler may move to cheaper machines: they have shown that they can save
//! their work, and they save when they are asked to stop.

use crate::view::View;
use muster_model::ids::{Token, WorkerId};
use muster_model::time::Tick;
use muster_model::training::mobility::{MoveObstacle, Mover};
use muster_model::workers::resources::Resources;

/// The tasks of a worker.
#[derive(Debug, Clone, Default)]
pub struct Movable<'a> {
    /// When the last of them started.
    pub since: Tick,
    /// Resources and constraints of each.
    pub requests: Vec<(&'a Resources, &'a [String])>,
}

/// Why a pool cannot move this task. A drain stops it at once, so it has to save on that signal.
fn pool_obstacle(mover: &Mover<'_>, now: Tick) -> Option<&'static str> {
    let common = mover.common;
    // `every` needs a signal that the task handles. With `watch`, the upload follows the stop.
    let on_signal = common.checkpoint.as_ref().is_some_and(|c| c.every_ms.is_some() && !c.is_watched());
    let shared = mover.restart_obstacle(now);
    // Lasting reasons come first, so that operators do not wait in vain.
    let obstacles = [
        common.gang.is_some().then_some("a task is a gang"),
        shared.filter(|it| *it < MoveObstacle::Held).map(MoveObstacle::text),
        (!on_signal).then_some("a task has no `checkpoint.every`, or has `checkpoint.watch`"),
        (!mover.queues.is_preemptible(&mover.job.queue))
            .then_some("the queue of a task allows no preemption"),
        shared.map(MoveObstacle::text),
    ];
    obstacles.into_iter().flatten().next()
}

impl View {
    /// The tasks of the worker, or why one of them cannot be moved. `None` if it has no tasks. On a
    /// worker that leaves, those that already stop do not count, because they are among the waiting tasks.
    pub fn movable(&self, worker: WorkerId, now: Tick) -> Option<Result<Movable<'_>, &'static str>> {
        let leaves = self.workers.get(&worker)?.worker.leaves();
        let counts = |token: &Token| !leaves || !self.stopping.contains(token);
        let mut movable = Movable::default();
        for token in self.tokens_of(worker).filter(counts) {
            let mover = self.mover(token)?;
            let common = mover.common;
            let Some(started) = mover.attempt.started.map(|started| started.tick) else {
                return Some(Err(MoveObstacle::NotRunning.text()));
            };
            if let Some(why) = pool_obstacle(&mover, now) {
                return Some(Err(why));
            }
            movable.since = movable.since.max(started);
            movable.requests.push((&common.resources, common.constraints.as_slice()));
        }
        (!movable.requests.is_empty()).then_some(Ok(movable))
    }
}
