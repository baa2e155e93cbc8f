//! What keeps a job from making progress now. The reasons are those of the scheduler and of the leader.

use super::attempts;
use super::evidence::JobEvidence;
use super::{listed_names, shortened};
use muster_documents::{ExplainDoc, JobDoc, SharedNote, TaskDoc, TaskStateWord, task_names};
use std::collections::BTreeSet;

/// Maximum number of faults, and of reasons.
const LINES_MAX: usize = 2;

/// Stalls, stragglers, work at risk, and attempts on lost workers.
pub(super) fn faults(job: &JobDoc, evidence: &JobEvidence) -> Vec<String> {
    let lost: Vec<String> =
        attempts::all(job).filter(|it| it.attempt.unreachable).map(|it| it.name()).collect();
    let lost = (!lost.is_empty()).then(|| {
        format!(
            "a worker of {} is unreachable; `muster explain {}` says what follows",
            listed_names(job, &lost),
            job.id
        )
    });
    lost.into_iter().chain(evidence.verdicts.iter().cloned()).take(LINES_MAX).collect()
}

pub(super) fn lines(job: &JobDoc, evidence: &JobEvidence) -> Vec<String> {
    let mut blocked: Vec<&TaskDoc> =
        job.tasks.iter().filter(|task| is_blocked(job, task, evidence)).collect();
    // A task that can run next tells more than those that depend on it.
    blocked.sort_by_key(|task| task.state == TaskStateWord::Waiting);
    let reasons = SharedNote::all(blocked.iter().map(|task| (task.name.as_str(), task.blocker.as_slice())));
    let line =
        |reason: &SharedNote<'_>| format!("{}: {}", listed_names(job, &reason.tasks), shortened(reason.text));
    let mut lines: Vec<String> = reasons.iter().take(LINES_MAX).map(line).collect();
    if let Some(explained) = &evidence.explained {
        if lines.is_empty() {
            lines.extend(explained.blockers.first().map(|blocker| shortened(&blocker.reason)));
        }
        lines.extend(outlook(explained));
    }
    lines
}

fn is_blocked(job: &JobDoc, task: &TaskDoc, evidence: &JobEvidence) -> bool {
    let follows_running =
        task.state == TaskStateWord::Waiting && task.attempts.is_empty() && job.counts.live() > 0;
    // Its blocker would repeat the verdict.
    let is_stalled = task.counts.live() > 0 && !evidence.verdicts.is_empty();
    !(task.state.has_ended() || follows_running || is_stalled)
}

/// The jobs in the way, and the estimate.
fn outlook(explained: &ExplainDoc) -> Option<String> {
    let holders: BTreeSet<u64> = explained.blockers.iter().flat_map(|it| &it.holders).copied().collect();
    let holders: Vec<String> = holders.iter().map(|id| format!("job {id}")).collect();
    let parts = [
        (!holders.is_empty()).then(|| format!("what it needs is in use by {}", task_names(&holders))),
        explained.estimated_start.as_ref().map(|time| format!("estimated start {time}")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}
