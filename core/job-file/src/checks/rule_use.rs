//! Warnings about a `rule` that does not do what it says, because its task has no dependencies.

use crate::file::JobFile;
use muster_model::jobs::job_spec::{JobSpec, TriggerRule};
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;

/// Whether the rule is meant to keep a task from running until another one has failed or succeeded.
fn awaits_result(rule: TriggerRule) -> bool {
    use TriggerRule::{AllFailed, NoneFailedMinOneSuccess, OneFailed, OneSuccess};
    matches!(rule, AllFailed | OneFailed | OneSuccess | NoneFailedMinOneSuccess)
}

/// The warnings about a job, at most as many as there can be errors. A rule in `defaults` gets none, because
/// every job has a first task.
pub(crate) fn warnings(file: &JobFile, spec: &JobSpec) -> Vec<SpecWarning> {
    let tasks = file.tasks.0.iter().zip(&spec.tasks);
    let found = tasks.filter_map(|((name, written), task)| {
        let rule = TriggerRule::from(written.rule?);
        (task.needs.is_empty() && awaits_result(rule)).then(|| SpecWarning {
            field: format!("tasks.{name}.rule"),
            message: format!(
                "`{}` has no effect without `needs`, so the task starts at once; list the tasks that it \
                 waits for in `needs`",
                rule.name()
            ),
        })
    });
    found.take(limits::ERRORS).collect()
}

#[cfg(test)]
mod tests {
    use crate::checks::mistakes::tests::assert_verdict;

    #[test]
    fn rule_without_needs_is_refused() {
        let job = |task: &str| format!("tasks:\n  a: {{run: x}}\n  b: {{run: x, {task}}}\n");
        for rule in ["one_failed", "all_failed", "one_success", "none_failed_min_one_success"] {
            assert_verdict(&job(&format!("rule: {rule}")), "error: tasks.b.rule");
            assert_verdict(&job(&format!("rule: {rule}, needs: [a]")), "");
        }
        assert_verdict(&job("rule: always"), "");
        assert_verdict(&format!("defaults: {{rule: one_failed}}\n{}", job("needs: [a]")), "");
    }
}
