//! The failures of the ranks of a gang in its document. Their messages are only in the logs.

use muster_documents::{EndFacts, RankFailureDoc, RankProcessDoc};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::strict::FailedLine;
use muster_model::training::evidence::ProcessName;
use muster_model::training::first_failure::{
    FailureKind, RankFailure, failed_process, first_failure_of, left_early,
};
use muster_state::History;

/// The culprit, and then the other ranks in the order of their failures.
pub(super) fn docs(ended: &History) -> Vec<RankFailureDoc> {
    let mut all: Vec<RankFailure> = ended.remnants.iter().filter_map(Remnant::failure).collect();
    // An index of a group reports its failure also from one worker. Its cause shows that, unless it was stopped.
    let is_listed = ended.seats.len() > 1 || ended.cause == Cause::Evicted(StopReason::Group);
    all.retain(|it| it.kind != FailureKind::Left && is_listed);
    all.sort_by_key(|it| (Some(it.rank) != ended.failed_rank, it.at()));
    all.iter().map(|it| RankFailureDoc { rank: it.rank, kind: it.kind.word().to_owned() }).collect()
}

/// The process of the culprit: that of the stall which has ended the attempt, or the one that failed.
pub(super) fn process_doc(ended: &History) -> Option<RankProcessDoc> {
    let rank = ended.failed_rank?;
    let process = match ended.verdicts.stall.as_ref().filter(|_| ended.cause == Cause::Stalled) {
        Some(stall) => stall.suspects.iter().find(|it| it.rank == rank)?.process,
        None => failed_process(&ended.remnants, rank),
    };
    process.map(RankProcessDoc::from)
}

/// The cause as a sentence, with the process that failed. `usual`: the sentence if the culprit gave the cause.
pub(super) fn cause_text(ended: &History, spec: &JobSpec, facts: EndFacts<'_>, usual: String) -> String {
    let has_crashed = matches!(ended.cause, Cause::Exit(_) | Cause::Signal(_));
    let process =
        ended.failed_rank.filter(|_| has_crashed).and_then(|rank| failed_process(&ended.remnants, rank));
    let text = text(ended, facts, process).or_else(|| stopped_after_error(ended));
    text.unwrap_or_else(|| {
        let text = ProcessName::after(process, &usual);
        // Each index has its own command then, but indices that fail at the same line share their cause.
        let varies =
            spec.task(ended.at.task).is_some_and(|task| task.array().is_some() && task.run.contains("{{"));
        match failed_line(ended) {
            Some(line) if varies => format!("{text}; line {} failed", line.number),
            Some(line) => format!("{text}; {line}"),
            None => text,
        }
    })
}

/// Where the text of the rank that gave the cause has failed.
fn failed_line(ended: &History) -> Option<&FailedLine> {
    let rank = ended.failed_rank.unwrap_or(0);
    let lines = ended.remnants.iter().filter(|_| matches!(ended.cause, Cause::Exit(_)));
    lines.filter_map(Remnant::failed_line).find(|line| line.rank == rank)
}

/// The sentence for an attempt that its group has stopped, and found to be the cause.
fn stopped_after_error(ended: &History) -> Option<String> {
    let Cause::Exit(code) = ended.cause else { return None };
    let first = first_failure_of(&ended.remnants).filter(|_| ended.asked.is_some())?;
    let had = match first.kind {
        FailureKind::UncaughtThenStopped => "had",
        FailureKind::ErrorThenStopped => "may have had",
        _ => return None,
    };
    Some(format!("{had} the first error in its group and was then stopped, which counts as exit code {code}"))
}

/// The cause as a sentence, if it comes from another rank than the culprit.
fn text(ended: &History, facts: EndFacts<'_>, process: Option<ProcessName>) -> Option<String> {
    let first = ended
        .remnants
        .iter()
        .filter_map(Remnant::failure)
        .find(|it| it.gave_cause && ended.seats.len() > 1)?;
    let end = EndFacts { rank: None, ..facts }.text(&ended.cause);
    if let Some(rank) = left_early(&ended.remnants).filter(|_| ended.failed_rank.is_none()) {
        return Some(format!("rank {rank} exited with code 0, and another rank lost a connection and {end}"));
    }
    match ended.failed_rank.zip(facts.worker) {
        Some((rank, _)) if rank == first.rank => None,
        Some((rank, worker)) => {
            let first = ProcessName::after(process, &format!("rank {rank} on {worker} failed first"));
            Some(format!("{first}, and another rank then {end}"))
        }
        None => Some(format!("a rank {end}; the evidence does not decide which rank failed first")),
    }
}

/// The failed rank of a gang whose other ranks have not all ended yet. A known victim is not named.
pub(super) fn so_far(attempt: &Attempt) -> Option<u32> {
    let rank = attempt.failed_rank()?;
    let own = attempt.remnants.iter().filter_map(Remnant::failure).find(|it| it.rank == rank);
    own.is_none_or(|it| it.kind != FailureKind::LostPeer).then_some(rank)
}
