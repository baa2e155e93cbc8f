//! A job whose specification an update has replaced. The view has its tasks and attempts under keys that
//! depend on the priority, the queue and the resources.

use super::{Class, View};
use muster_model::ids::{JobId, TaskNo, Token};
use muster_model::jobs::job_spec::JobSpec;
use std::cmp::Reverse;
use std::sync::Arc;

impl View {
    /// Moves the waiting tasks and live attempts of a known job to their new keys, if `spec` is new.
    pub(super) fn learn_update(&mut self, id: JobId, spec: &Arc<JobSpec>) {
        if self.jobs.get(&id).is_some_and(|old| Arc::ptr_eq(&old.spec, spec)) {
            return;
        }
        // Also for a job that is not in the view: it may have ended, and was updated for its rerun.
        self.slices.forget_values(id);
        let Some(old) = self.jobs.get(&id).cloned() else { return };
        // 1. Remove everything with the old specification.
        let of_job = self.live.iter().filter(|(_, live)| live.attempt.at.job == id);
        let tokens: Vec<Token> = of_job.map(|(token, _)| *token).collect();
        let mut lives = Vec::new();
        for token in tokens {
            lives.extend(self.live.get(&token).cloned());
            self.learn_live(token, None);
        }
        let priority = Reverse(old.spec.priority);
        let classes = self.queue.range((priority, id, 0)..=(priority, id, u32::MAX));
        let classes: Vec<Class> = classes.map(|(class, _)| *class).collect();
        let mut tasks: Vec<u32> = Vec::new();
        for class in classes {
            if let Some(waiting) = self.queue.remove(&class) {
                tasks.extend(waiting.iter());
            }
            self.lanes.remove(&old, class);
        }
        // 2. Add it with the new one.
        self.board.mix().observe_job(spec);
        if let Some(job) = self.jobs.get_mut(&id) {
            job.spec = Arc::clone(spec);
        }
        for no in tasks {
            self.set_queued(id, TaskNo(no), true);
        }
        for live in lives {
            self.learn_live(live.attempt.token, Some(Arc::unwrap_or_clone(live)));
        }
    }
}
