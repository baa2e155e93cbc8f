//! Which logs of an ended attempt have its errors, and which line of each. Out of scope: reading them.

use crate::last_error::LastError;
use muster_documents::AttemptDoc;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::training::first_failure::FailureKind;

/// The summary of a launcher and the stacks of other processes follow an exception.
pub const TAIL_LINES: u64 = 1_000;
/// In place of the kind of a failure, for the culprit of a stall.
const STALLED: &str = "stalled";
/// The cause of an attempt that was killed, also in place of the kind of a failure. Its last line is no error,
/// because a program cannot report this signal.
const SIGKILL: &str = "signal(9)";

#[must_use]
pub fn is_of_program(kind: CauseKind) -> bool {
    matches!(kind, CauseKind::Exit | CauseKind::Signal)
}

/// The ranks that may have an error, each with the kind of its failure. The culprit is the first.
#[must_use]
pub fn failed_ranks(attempt: &AttemptDoc) -> Vec<(Option<u32>, &str)> {
    let is_gang = attempt.ranks.len() > 1;
    let mut ranks: Vec<(Option<u32>, &str)> =
        attempt.rank_failures.iter().map(|it| (is_gang.then_some(it.rank), it.kind.as_str())).collect();
    if ranks.is_empty() && is_of_program(attempt.kind().0) {
        let kind = if attempt.cause.as_deref() == Some(SIGKILL) { SIGKILL } else { "" };
        ranks.push((attempt.failed_rank.filter(|_| attempt.ranks.len() > 1), kind));
    }
    if attempt.kind().0 == CauseKind::Stalled {
        let culprit = attempt.failed_rank.filter(|_| attempt.ranks.len() > 1);
        if culprit.is_some() || attempt.ranks.len() < 2 {
            ranks.retain(|(rank, _)| *rank != culprit);
            ranks.insert(0, (culprit, STALLED));
        }
    }
    ranks
}

/// The line that fits the kind of failure which the worker has found. An exception before a kill or a
/// silent exit was handled.
#[must_use]
pub fn error_in(stderr: &str, kind: &str) -> Option<String> {
    if kind == STALLED {
        // The lines have no times. With these, an exception that three other lines follow was handled.
        let exception = LastError::of((0..).step_by(400).zip(stderr.lines())).exception?;
        return (exception.has_traceback && !exception.is_followed).then_some(exception.text);
    }
    let LastError { exception, child, last_line, lost_peer, hidden } =
        LastError::of(stderr.lines().map(|line| (0, line)));
    if kind == FailureKind::LostPeer.word() && lost_peer.is_some() {
        return lost_peer.map(|line| line.text);
    }
    let exception = hidden.filter(|_| kind == FailureKind::Error.word()).or(exception);
    // Python exits with 1 after an exception, and may write its buffered metrics in between.
    let has_raised = child.as_ref().is_some_and(|(code, _)| *code == 1);
    let child = child.map(|(_, line)| line);
    let line = if kind == FailureKind::Killed.word() {
        return Some(child.map_or_else(|| "killed by a signal".to_owned(), |line| line.text));
    } else if kind == SIGKILL {
        exception.or(child)
    } else if kind == FailureKind::Exited.word() && !has_raised {
        child.or(last_line)
    } else {
        exception.or(child).or(last_line)
    };
    line.map(|line| line.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_line_before_sigkill_is_no_error() {
        assert_eq!(error_in("epoch 3", SIGKILL), None);
        assert_eq!(error_in("no data", "").as_deref(), Some("no data"));
    }
}
