//! How failures and cancellations reach the later tasks of a job.

use super::Job;
use muster_model::compat::version::Rules;
use muster_model::ids::TaskNo;
use muster_model::jobs::dag::{TriggerDecision, is_stopped_by_failure, verdict};
use muster_model::jobs::job::TaskOutcome;

impl Job {
    /// The name of the task whose failure, rejection or cancel has skipped this one, directly or through others.
    #[must_use]
    pub fn failed_upstream(&self, no: TaskNo) -> Option<&str> {
        let root = self.task(no).parents.skipped_by?;
        let is_bad = matches!(self.task(root).outcome(), Some(TaskOutcome::Failed | TaskOutcome::Cancelled));
        self.spec.task(root).filter(|_| is_bad).map(|task| &*task.name)
    }

    /// The result of a task for the rules of its children. A skip counts as its cause.
    #[must_use]
    pub fn counted_outcome(&self, no: TaskNo, rules: Rules) -> Option<TaskOutcome> {
        let root = self.task(no).parents.skipped_by.filter(|_| rules.has_common_rules(self.spec.is_strict()));
        root.and_then(|root| self.task(root).outcome()).or(self.task(no).outcome())
    }

    /// The failed, or else cancelled, task because of which the rule of this one is not met now.
    pub(crate) fn cause_of_skip(&self, no: TaskNo) -> Option<TaskNo> {
        let (rule, needs) = (self.common(no).rule, &self.spec.task(no)?.needs);
        if verdict(rule, needs, &self.task(no).parents) != TriggerDecision::Skip {
            return None;
        }
        [TaskOutcome::Failed, TaskOutcome::Cancelled].into_iter().find_map(|end| {
            let edges = needs.iter().filter(|need| is_stopped_by_failure(rule, need.when));
            let mut roots = edges.map(|need| self.task(need.task).parents.skipped_by.unwrap_or(need.task));
            roots.find(|root| self.task(*root).outcome() == Some(end))
        })
    }

    /// Whether the cancellation of the whole job keeps this task from starting.
    pub(crate) fn cancels(&self, no: TaskNo) -> bool {
        self.cancelled && !self.spec.task(no).is_some_and(|task| self.spec.common(task).runs_after_cancel)
    }
}
