//! Why the results of a task's parents keep it from running. Used to explain a skipped task, and to reject
//! a rerun that would skip the task again.

use crate::access::rights;
use crate::access::visible::check_job;
use crate::service::{Change, Verb, find};
use muster_model::command::{Request, Target};
use muster_model::compat::version::CURRENT;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::dag::{Parents, TriggerDecision, verdict};
use muster_model::jobs::job::{IndexState, JobState, TaskOutcome};
use muster_model::jobs::job_spec::{JobSpec, Need, NeedWhen, TriggerRule};
use muster_model::reply::nothing_to;
use muster_node::error::ApiError;
use muster_proto::convert::TargetName;
use muster_state::jobs::archive::IN_MEMORY_MAX;
use muster_state::jobs::archived_job::ArchivedJob;
use muster_state::{Job, State};
use std::collections::BTreeSet;

/// The jobs and tasks that earlier changes of the same call run again.
pub(crate) type Rerun = BTreeSet<(JobId, Option<TaskNo>)>;

/// Why a task was skipped, as in `it needs w to succeed, and w failed`. `None` if it was not skipped.
pub(crate) fn why_skipped(job: &Job, no: TaskNo) -> Option<String> {
    let run = job.task(no);
    if run.outcome() != Some(TaskOutcome::Skipped) {
        return None;
    }
    let is_parent = job.spec.task(no)?.needs.iter().any(|need| Some(need.task) == run.parents.skipped_by);
    if let Some(root) = job.failed_upstream(no).filter(|_| !is_parent) {
        let is_cancelled = job.counted_outcome(no, CURRENT.rules()) == Some(TaskOutcome::Cancelled);
        let end = if is_cancelled { "was cancelled" } else { "failed" };
        return Some(format!("it depends on {root}, and {root} {end}"));
    }
    let by_condition = run.reason.as_deref().map(str::to_owned);
    by_condition.or_else(|| unmet(&job.spec, no, |parent| job.counted_outcome(parent, CURRENT.rules())))
}

/// Finds the target of a change. For a rerun of a single task, also checks that the task would run.
///
/// # Errors
/// The name does not exist, or the results of the task's parents would skip the task again.
pub(crate) fn find_to_change(
    state: &State,
    Change { verb, old_inputs, .. }: Change,
    request: &Request,
    name: &str,
    rerun: &mut Rerun,
) -> Result<Target, ApiError> {
    let parsed: TargetName = name.parse()?;
    if let Some(job) = state.archived().get(&JobId(parsed.job)) {
        check_job(state, JobId(parsed.job), &job.queue)?;
        return Err(unchangeable(verb, parsed.job, job));
    }
    let target = find(state, parsed)?;
    if matches!(verb, Verb::Release | Verb::Rerun)
        && state.answer_to(request).is_none()
        && let Some(job) = state.job(target.job)
    {
        rights::check_budgets(state, job, verb.as_str())?;
        let continues = if verb == Verb::Release { job.held && target.task.is_none() } else { !job.held };
        if continues {
            rights::warn_of_spent_budgets(state, job);
        }
    }
    // A repeated request gets its first reply.
    if verb == Verb::Rerun && state.answer_to(request).is_none() {
        if let Some((job, no)) = state.job(target.job).zip(target.task)
            && can_rerun(job, no)
            && let Some(why) = unmet(&job.spec, no, |parent| {
                let runs_again = [None, Some(parent)].iter().any(|task| rerun.contains(&(job.id, *task)));
                job.counted_outcome(parent, state.rules()).filter(|_| !runs_again)
            })
        {
            let needs = job.spec.task(no).map_or(&[][..], |task| &task.needs[..]);
            let parent_can_rerun = needs.iter().any(|need| can_rerun(job, need.task));
            let hint = if parent_can_rerun {
                format!("`muster rerun {} --failed` reruns all its tasks that did not succeed", job.id)
            } else {
                format!("`muster show {}` lists the tasks and what they need", job.id)
            };
            return Err(ApiError::WouldBeSkipped { task: name.to_owned(), why, hint });
        }
        if let Some(job) = state.job(target.job) {
            // A new submission would lose the checkpoints.
            let may_refuse = !old_inputs && state.checkpoints_of(job.id, None).next().is_none();
            let outdated = super::rerun::outdated_inputs(state, &job.spec, job.id, may_refuse)?;
            outdated.into_iter().for_each(muster_security::access::call::warn);
        }
        rerun.insert((target.job, target.task));
    }
    Ok(target)
}

/// Why an archived job cannot be changed.
fn unchangeable(verb: Verb, id: u64, job: &ArchivedJob) -> ApiError {
    let why = match verb {
        Verb::Rerun if job.state != JobState::Succeeded => {
            format!("is archived; only the last {IN_MEMORY_MAX} finished jobs can run again")
        }
        _ => nothing_to(job.state.as_str(), verb.as_str()),
    };
    ApiError::NothingToChange { part: format!("job {id}"), state: job.state.as_str(), why }
}

/// Whether a rerun changes an index of the task.
fn can_rerun(job: &Job, no: TaskNo) -> bool {
    let has = |state| job.task(no).indices.count(state) > 0;
    [IndexState::Failed, IndexState::Skipped, IndexState::Cancelled].into_iter().any(has)
}

/// Why the trigger rule skips the task with these results of its parents. `None` if it may run or waits.
fn unmet(spec: &JobSpec, no: TaskNo, outcome: impl Fn(TaskNo) -> Option<TaskOutcome>) -> Option<String> {
    let task = spec.task(no)?;
    let rule = spec.common(task).rule;
    let ended: Vec<(&Need, TaskOutcome)> =
        task.needs.iter().filter_map(|need| Some((need, outcome(need.task)?))).collect();
    let mut parents = Parents::default();
    ended.iter().for_each(|(need, outcome)| parents.count(*outcome, need.when));
    if verdict(rule, &task.needs, &parents) != TriggerDecision::Skip {
        return None;
    }
    let name = |need: &Need| spec.task(need.task).map_or("", |parent| &*parent.name);
    let broken =
        ended.iter().find_map(|(need, outcome)| Some((*need, *outcome, wanted(need, rule, *outcome)?)));
    if let Some((need, outcome, wanted)) = broken {
        let name = name(need);
        return Some(format!("it needs {name} {wanted}, and {name} {}", ended_as(outcome)));
    }
    // The rule requires one parent of several.
    let wanted = if rule == TriggerRule::OneFailed { "fail" } else { "succeed" };
    let names: Vec<&str> =
        task.needs.iter().filter(|need| need.when == NeedWhen::Unsaid).map(name).take(5).collect();
    match names[..] {
        [only] => Some(format!("it needs {only} to {wanted}, which it did not")),
        _ => Some(format!("it needs one of {} to {wanted}, and none did", names.join(", "))),
    }
}

/// What the task needs of this parent, if the parent ended in another way. `None` for rules that no single
/// parent breaks.
fn wanted(need: &Need, rule: TriggerRule, outcome: TaskOutcome) -> Option<&'static str> {
    use TaskOutcome::{Cancelled, Failed, Skipped, Succeeded};
    let (is_met, wanted) = match (need.when, rule) {
        (NeedWhen::Succeeded, _) | (NeedWhen::Unsaid, TriggerRule::AllSuccess) => {
            (outcome == Succeeded, "to succeed")
        }
        (NeedWhen::Failed, _) => (matches!(outcome, Failed | Cancelled), "to fail"),
        (NeedWhen::Unsaid, TriggerRule::AllFailed) => (outcome == Failed, "to fail"),
        (NeedWhen::Skipped, _) => (outcome == Skipped, "to be skipped"),
        (NeedWhen::Unsaid, TriggerRule::NoneFailed | TriggerRule::NoneFailedMinOneSuccess) => {
            (!matches!(outcome, Failed | Cancelled), "not to fail")
        }
        (NeedWhen::Finished | NeedWhen::Unsaid, _) => return None,
    };
    (!is_met).then_some(wanted)
}

fn ended_as(outcome: TaskOutcome) -> &'static str {
    match outcome {
        TaskOutcome::Succeeded => "succeeded",
        TaskOutcome::Failed => "failed",
        TaskOutcome::Skipped => "was skipped",
        TaskOutcome::Cancelled => "was cancelled",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TaskOutcome::{Failed, Skipped, Succeeded};
    use muster_job_file::{Format, load};

    /// The reason for a task that needs `a` and `b`, with these results.
    fn reason(rule: &str, outcomes: [Option<TaskOutcome>; 2]) -> Option<String> {
        let file = format!(
            "name: j\ntasks:\n  a: {{run: x}}\n  b: {{run: x}}\n  c: {{run: x, needs: [a, b], rule: {rule}}}\n"
        );
        let none: [&str; 0] = [];
        let (_, checked) = load(file.as_bytes(), Format::Yaml, "job.yaml", &none[..]).expect("a valid job");
        unmet(&checked.spec, TaskNo(2), |parent| outcomes[parent.0 as usize])
    }

    #[test]
    fn unmet_need_of_a_skipped_task_is_named() {
        for (rule, outcomes, expected) in [
            ("all_success", [Some(Succeeded), Some(Failed)], "it needs b to succeed, and b failed"),
            ("all_success", [Some(Skipped), None], "it needs a to succeed, and a was skipped"),
            ("all_failed", [Some(Succeeded), None], "it needs a to fail, and a succeeded"),
            ("none_failed", [None, Some(Failed)], "it needs b not to fail, and b failed"),
            ("one_success", [Some(Failed), Some(Skipped)], "it needs one of a, b to succeed, and none did"),
            ("one_failed", [Some(Succeeded), Some(Skipped)], "it needs one of a, b to fail, and none did"),
        ] {
            assert_eq!(reason(rule, outcomes).as_deref(), Some(expected), "{rule}");
        }
        assert_eq!(reason("all_success", [Some(Succeeded), Some(Succeeded)]), None);
        assert_eq!(reason("all_success", [None, Some(Succeeded)]), None, "it waits for a");
    }
}
