//! The DAG: whether a task may run, from its trigger rule and the results of its parents. This
//! module only counts results; the job stores the edges.

use crate::ids::TaskNo;
use crate::jobs::job::TaskOutcome;
use crate::jobs::job_spec::{Need, NeedWhen, TriggerRule};
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Results of a task's parents. These are counters, so that n parents take n steps in total. Edges
/// with `when:` are evaluated individually, all others together by the task's trigger rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Parents {
    /// Results of parents on edges without `when:`.
    pub finished: u32,
    pub succeeded: u32,
    pub failed: u32,
    pub cancelled: u32,
    /// Edges with `when:` whose parent ended with the required result, and with another one.
    pub satisfied: u32,
    pub broken: u32,
    /// The task whose failure or cancellation has skipped this one, directly or through others.
    #[serde(skip)]
    pub skipped_by: Option<TaskNo>,
}

impl Parents {
    /// Adds the result of a parent.
    pub fn count(&mut self, outcome: TaskOutcome, when: NeedWhen) {
        let satisfied = match when {
            NeedWhen::Unsaid => {
                self.finished += 1;
                self.succeeded += u32::from(outcome == TaskOutcome::Succeeded);
                self.failed += u32::from(outcome == TaskOutcome::Failed);
                self.cancelled += u32::from(outcome == TaskOutcome::Cancelled);
                return;
            }
            NeedWhen::Succeeded => outcome == TaskOutcome::Succeeded,
            NeedWhen::Failed => matches!(outcome, TaskOutcome::Failed | TaskOutcome::Cancelled),
            NeedWhen::Skipped => outcome == TaskOutcome::Skipped,
            NeedWhen::Finished => true,
        };
        self.satisfied += u32::from(satisfied);
        self.broken += u32::from(!satisfied);
    }
}

/// Whether a task that a failed parent has skipped on this edge could have run after its success.
#[must_use]
pub fn is_stopped_by_failure(rule: TriggerRule, when: NeedWhen) -> bool {
    use TriggerRule::{AllSuccess, NoneFailed, NoneFailedMinOneSuccess, OneSuccess};
    let by_rule = matches!(rule, AllSuccess | OneSuccess | NoneFailed | NoneFailedMinOneSuccess);
    when == NeedWhen::Succeeded || (when == NeedWhen::Unsaid && by_rule)
}

/// Result of a trigger rule for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TriggerDecision {
    Wait,
    Run,
    Skip,
}

/// The number of a task's edges of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedCounts {
    /// They state their own `when`.
    conditional: u32,
    by_rule: u32,
    /// One of them has `when: succeeded`.
    names_success: bool,
}

impl NeedCounts {
    #[must_use]
    pub fn of(needs: &[Need]) -> Self {
        let conditional = needs.iter().filter(|n| n.when != NeedWhen::Unsaid).count() as u32;
        let names_success = needs.iter().any(|n| n.when == NeedWhen::Succeeded);
        Self { conditional, by_rule: needs.len() as u32 - conditional, names_success }
    }

    /// Whether a parent that has not ended can still make a skip of the task count as a failure.
    #[must_use]
    pub fn is_cause_open(self, rule: TriggerRule, parents: &Parents) -> bool {
        let needs_success = is_stopped_by_failure(rule, NeedWhen::Unsaid);
        if needs_success && parents.failed > 0 {
            return false;
        }
        (needs_success && parents.finished < self.by_rule)
            || (self.names_success && parents.satisfied + parents.broken < self.conditional)
    }
}

/// The verdict for a task with these `needs`. It is made as early as possible, even if some parents
/// have not ended.
#[must_use]
pub fn verdict(rule: TriggerRule, needs: &[Need], parents: &Parents) -> TriggerDecision {
    counted_verdict(rule, NeedCounts::of(needs), parents)
}

/// The same for a caller that asks at the end of each parent, of which a task can have 100,000.
#[must_use]
pub fn counted_verdict(rule: TriggerRule, needs: NeedCounts, parents: &Parents) -> TriggerDecision {
    let NeedCounts { conditional, by_rule: all, .. } = needs;
    let done = parents.finished == all;
    let bad = parents.failed + parents.cancelled;
    let (run, skip) = match rule {
        TriggerRule::AllSuccess => (parents.succeeded == all, parents.finished > parents.succeeded),
        TriggerRule::AllDone | TriggerRule::Always => (done, false),
        TriggerRule::AllFailed => (parents.failed == all, parents.finished > parents.failed),
        TriggerRule::OneSuccess => (parents.succeeded > 0, done),
        TriggerRule::OneFailed => (parents.failed > 0, done),
        TriggerRule::NoneFailed => (done && bad == 0, bad > 0),
        TriggerRule::NoneFailedMinOneSuccess => (done && bad == 0 && parents.succeeded > 0, bad > 0 || done),
    };
    let (run, skip) = if all == 0 { (true, false) } else { (run, skip && !run) };
    if parents.broken > 0 || skip {
        TriggerDecision::Skip
    } else if run && parents.satisfied == conditional {
        TriggerDecision::Run
    } else {
        TriggerDecision::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TaskOutcome::{Cancelled, Failed, Skipped, Succeeded};
    use TriggerDecision::{Run, Skip, Wait};

    fn judge(rule: TriggerRule, when: NeedWhen, outcomes: &[TaskOutcome]) -> TriggerDecision {
        let needs = [0, 1].map(|n| Need { task: TaskNo(n), when });
        let mut parents = Parents::default();
        outcomes.iter().for_each(|o| parents.count(*o, when));
        verdict(rule, &needs, &parents)
    }

    #[test]
    fn trigger_rules_decide_on_the_results_of_two_parents() {
        use TriggerRule::*;
        let table: &[(TriggerRule, &[TaskOutcome], TriggerDecision)] = &[
            (AllSuccess, &[], Wait),
            (AllSuccess, &[Succeeded], Wait),
            (AllSuccess, &[Succeeded, Succeeded], Run),
            (AllSuccess, &[Failed], Skip),
            (AllSuccess, &[Skipped], Skip),
            (AllDone, &[Failed], Wait),
            (AllDone, &[Failed, Skipped], Run),
            (AllFailed, &[Failed, Failed], Run),
            (AllFailed, &[Failed, Succeeded], Skip),
            (OneSuccess, &[Succeeded], Run),
            (OneSuccess, &[Failed, Failed], Skip),
            (OneFailed, &[Failed], Run),
            (OneFailed, &[Succeeded, Succeeded], Skip),
            (NoneFailed, &[Succeeded, Skipped], Run),
            (NoneFailed, &[Cancelled], Skip),
            (NoneFailedMinOneSuccess, &[Skipped, Skipped], Skip),
            (NoneFailedMinOneSuccess, &[Skipped, Succeeded], Run),
            (Always, &[Failed], Wait),
            (Always, &[Failed, Cancelled], Run),
        ];
        for (rule, outcomes, expected) in table {
            assert_eq!(judge(*rule, NeedWhen::Unsaid, outcomes), *expected, "{rule:?} {outcomes:?}");
        }
    }

    #[test]
    fn edge_with_when_is_evaluated_individually() {
        let rule = TriggerRule::AllSuccess;
        assert_eq!(judge(rule, NeedWhen::Finished, &[Failed]), Wait);
        assert_eq!(judge(rule, NeedWhen::Finished, &[Failed, Skipped]), Run);
        assert_eq!(judge(rule, NeedWhen::Failed, &[Failed, Cancelled]), Run);
        assert_eq!(judge(rule, NeedWhen::Failed, &[Succeeded]), Skip);
        assert_eq!(judge(rule, NeedWhen::Skipped, &[Skipped, Skipped]), Run);
    }
}
