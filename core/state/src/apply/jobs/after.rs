//! Opens or cancels the jobs whose conditions in `after:` are decided.

use crate::apply::Apply;
use crate::jobs::after::{Standing, gated};
use muster_model::command::Target;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::after::{AfterWhen, Condition};
use muster_model::jobs::job::IndexState;

impl Apply<'_> {
    /// Evaluates the jobs that wait for something that this entry has changed. The end of one job can decide
    /// others.
    pub(crate) fn decide_waiters(&mut self) {
        while !self.state.waiters.is_empty() {
            let mut keys = Vec::new();
            self.state.collect_changed(&mut keys);
            self.state.waiters.changed(keys.iter());
            self.changes.keys.extend(keys);
            let due = self.state.waiters.take_due(self.stamp.tick);
            if due.is_empty() {
                return;
            }
            due.into_iter().for_each(|id| self.decide_waiter(id));
        }
    }

    fn decide_waiter(&mut self, id: JobId) {
        self.settle_late(id);
        let Some(job) = self.state.job(id) else { return };
        let (tasks, mut wakes) = (gated(job).collect::<Vec<_>>(), Vec::new());
        if tasks.is_empty() {
            return;
        }
        match self.state.standing(job, &mut wakes) {
            Standing::Waits(_) => wakes.into_iter().for_each(|wake| self.state.waiters.add(wake, id)),
            Standing::Unread(_) => {
                self.ask_for_inputs(id);
                wakes.into_iter().for_each(|wake| self.state.waiters.add(wake, id));
            }
            Standing::Never(reason) => {
                let _ = self.cancel(&Target { job: id, task: None, index: None });
                for no in tasks {
                    self.job_mut(id).task_mut(no).reason = Some(reason.as_str().into());
                }
            }
            Standing::Holds => {
                for no in tasks {
                    self.cancel_unmatched(id, no);
                    self.consider_now(id, no);
                }
            }
        }
    }

    /// Cancels the indices that did not succeed in a job of `same_index`.
    fn cancel_unmatched(&mut self, id: JobId, no: TaskNo) {
        let Some(job) = self.state.job(id) else { return };
        let (spec, groups) = (job.spec.clone(), job.spec.after.clone());
        if !groups
            .iter()
            .flatten()
            .any(|one| matches!(one, Condition::Job { when: AfterWhen::SameIndex, .. }))
        {
            return;
        }
        let Some(array) = spec.task(no).and_then(|task| task.array()) else { return };
        let waits =
            |at: u32| matches!(job.task(no).indices.state(at), Some(IndexState::Pending | IndexState::Held));
        let is_unmatched =
            |at: &u32| array.index(*at).is_some_and(|index| !self.state.allows_index(&groups, index));
        let unmatched: Vec<u32> = (0..array.count).filter(|at| waits(*at)).filter(is_unmatched).collect();
        for at in unmatched {
            self.job_mut(id).set_index(no, at, IndexState::Cancelled);
        }
        self.close_if_done(id, no);
    }
}
