//! The tasks and indices that have failed for good, with their parameters. Each error appears once.

use super::attempts::{self, ListedAttempt};
use super::evidence::{FAILURES_READ, JobEvidence};
use super::shortened;
use muster_documents::{FailedIndexDoc, JobDoc, LISTED_MAX};

/// Maximum number of errors, and of the named indices of each.
const ERRORS_MAX: usize = 3;
const NAMES_MAX: usize = 4;

/// Failures with the same cause and the same error.
struct AlikeFailures {
    why: String,
    names: Vec<String>,
    /// As in ` on w1`, if it is the same for all.
    place: String,
    /// Number of indices.
    count: u64,
}

pub(super) fn lines(job: &JobDoc, evidence: &JobEvidence) -> Vec<String> {
    let mut sets = Vec::new();
    for task in job.tasks.iter().filter(|task| task.cause_kind.is_some()) {
        let Some(why) = task.reason.as_deref().map(shortened) else { continue };
        let names = vec![task.name.clone()];
        add(&mut sets, AlikeFailures { why, names, place: String::new(), count: task.counts.failed });
    }
    for listed in attempts::failed(job).into_iter().take(FAILURES_READ) {
        add(&mut sets, of_attempt(job, listed, evidence));
    }
    sets.truncate(ERRORS_MAX);
    let mut lines: Vec<String> = sets.iter().map(line).collect();
    if job.counts.failed > sets.iter().map(|set| set.count).sum::<u64>() {
        lines.push(format!(
            "{} failed in all; `muster show {} --failed` lists them",
            job.counts.failed, job.id
        ));
    }
    lines
}

fn of_attempt(job: &JobDoc, listed: ListedAttempt<'_>, evidence: &JobEvidence) -> AlikeFailures {
    let mut name = listed.index_name();
    name.extend(evidence.parameters.get(&listed.attempt.token).map(|values| format!(" {values}")));
    name.extend(listed.group(job).map(|group| format!(" (a task in the group `{}`)", group.name)));
    let mut why = listed.cause();
    why.extend(evidence.errors.get(&listed.attempt.token).map(|error| format!(": {error}")));
    if job.is_failed_by_doubt(listed.task, listed.attempt.index) {
        why.extend(listed.task.reason.as_ref().map(|reason| format!("; {reason}")));
    }
    AlikeFailures { why, names: vec![name], place: listed.place(), count: 1 }
}

fn add(sets: &mut Vec<AlikeFailures>, new: AlikeFailures) {
    let Some(set) = sets.iter_mut().find(|set| set.why == new.why) else {
        sets.push(new);
        return;
    };
    if set.place != new.place {
        set.place.clear();
    }
    set.count += new.count;
    set.names.extend(new.names);
}

fn line(set: &AlikeFailures) -> String {
    let (named, others) = set.names.split_at(set.names.len().min(NAMES_MAX));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!("{}{more} failed{}: {}", named.join(", "), set.place, set.why)
}

pub(super) fn documents(job: &JobDoc, evidence: &JobEvidence) -> Vec<FailedIndexDoc> {
    let document = |listed: ListedAttempt<'_>| FailedIndexDoc {
        attempt: listed.name(),
        parameters: evidence.parameters.get(&listed.attempt.token).cloned(),
        error: evidence.errors.get(&listed.attempt.token).cloned(),
    };
    attempts::failed(job).into_iter().take(LISTED_MAX).map(document).collect()
}
