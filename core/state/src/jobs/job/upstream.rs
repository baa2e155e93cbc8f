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
    #[must_use]
    pub fn cancels(&self, no: TaskNo) -> bool {
        self.cancelled && !self.spec.task(no).is_some_and(|task| self.spec.common(task).runs_after_cancel)
    }
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState, at, whole};
    use muster_model::command::{Command, Target};
    use muster_model::compat::version::BASELINE;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::job::IndexState::{Pending, Skipped};
    use muster_model::jobs::job_spec::TriggerRule::{NoneFailed, OneFailed};

    /// The success of `t0` skips the alarm `t1`, and so `t3`, which also needs `t2`.
    fn branches() -> TestJob {
        TestJob::new()
            .task(&[])
            .task(&[0])
            .rule(OneFailed)
            .task(&[])
            .task(&[1, 2])
            .task(&[3])
            .rule(NoneFailed)
    }

    #[test]
    fn skip_counts_the_same_in_any_order_of_the_parents() {
        for (code, expected) in [(0, Pending), (1, Skipped)] {
            for [first, second] in [[(0, 0), (2, code)], [(2, code), (0, 0)]] {
                let mut test = TestState::with_worker(0);
                let job = test.submit(&branches());
                test.run(at(job, first.0, 0), Outcome::Exit(first.1));
                assert_eq!(test.place(at(job, 4, 0), &[]), None, "{first:?}");
                test.run(at(job, second.0, 0), Outcome::Exit(second.1));
                assert_eq!(
                    [3, 4].map(|no| test.index_state(at(job, no, 0))),
                    [Skipped, expected],
                    "{first:?}"
                );
                assert_eq!(test.place(at(job, 4, 0), &[]).is_some(), code == 0, "{first:?}");
            }
        }
    }

    #[test]
    fn skip_is_early_during_an_upgrade() {
        let mut test = TestState::new();
        test.apply(Command::Bootstrap { version: BASELINE });
        test.register("w1", 0, "a", &[]);
        let job = test.submit(&branches());
        test.run(at(job, 0, 0), Outcome::Exit(0));
        assert_eq!(test.index_state(at(job, 3, 0)), Skipped);
    }

    #[test]
    fn skip_names_a_cancelled_task_as_its_cause() {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).task(&[0]).task(&[1]));
        let request = test.request();
        test.apply(Command::Cancel { request, target: Target { task: Some(TaskNo(0)), ..whole(job) } });
        assert_eq!(test.state.job(JobId(job)).expect("a job").failed_upstream(TaskNo(2)), Some("t0"));
    }
}
