//! A model of the barrier at the start of a group. The hub needs no server and is ready first, so it waits for
//! the others. Out of scope: the barrier of the leader, which only the shell of a worker talks to.

use crate::event::Notice;
use crate::groups::workload::HUB;
use crate::mutations::Plant;
use crate::world::World;
use muster_model::ids::{IndexRef, JobId, Token};

/// How long a hub waits for peers that get no worker, ms.
const MISSING_MS: u64 = 300_000;

impl World {
    pub(crate) fn is_hub_of_mixed_run(&self, at: IndexRef) -> bool {
        let task = self.oracle.reference.spec(at.job).and_then(|spec| spec.task(at.task));
        self.options.mixed && task.is_some_and(|task| &*task.name == HUB)
    }

    /// Whether a prepared attempt may not be launched yet.
    pub(crate) fn waits_at_barrier(&mut self, w: usize, token: Token, at: IndexRef) -> bool {
        if !self.is_hub_of_mixed_run(at) || self.oracle.harm.begun.contains(&at.job) {
            return false;
        }
        let since = *self.oracle.harm.at_barrier.entry(token).or_insert(self.now);
        if since == self.now && self.planted.is(Plant::HoldsAtBarrier) {
            self.notice(w, token, Notice::Started, 1);
        }
        self.now < since + MISSING_MS
    }

    /// A process of the job is launched.
    pub(crate) fn open_barrier(&mut self, job: JobId) {
        self.oracle.harm.begun.insert(job);
    }
}
