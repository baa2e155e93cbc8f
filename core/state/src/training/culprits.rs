//! The rank at which the interruption of an attempt began. Out of scope: which attempt of a group is the cause
//! (`apply::groups::blame`).

use crate::{History, State};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::training::first_failure::shares_error;
use muster_model::training::verdict::Culprit;
use muster_model::workers::worker::Worker;

/// Adds the verdict to the row of an attempt that has just ended.
pub(crate) fn with_verdict(mut ended: History, state: &State) -> History {
    let is_peer = || state.job(ended.at.job).is_some_and(|job| job.spec.role_of(ended.at.task).is_some());
    if ended.cause == Cause::Exit(0) && !is_peer() {
        ended.verdicts.end = None;
        return ended;
    }
    let culprit = culprit_of(&ended);
    ended.verdicts.end.get_or_insert_default().culprit = culprit;
    ended
}

pub(crate) fn culprit_of(ended: &History) -> Option<Culprit> {
    let noted = ended.verdicts.end.as_ref().and_then(|end| end.culprit.clone());
    let failed = ended.failed_rank.map(Culprit::of_rank);
    let stalled = ended.verdicts.culprit().map(Culprit::of_rank);
    let is_of_program = || ended.failed_rank.is_some_and(|rank| shares_error(&ended.remnants, rank));
    match &ended.cause {
        Cause::Device(_) => noted,
        Cause::Evicted(StopReason::Notice | StopReason::Drain) => failed.or(noted),
        // A requeue is the user's answer to a stall.
        Cause::Evicted(StopReason::Hold) => stalled,
        Cause::Evicted(_) | Cause::BadCheckpoint { .. } | Cause::Exit(0) | Cause::GroupEnded => None,
        cause if ended.verdicts.is_failed_load || cause.server_outage().is_some() => None,
        Cause::Exit(_) | Cause::Signal(_) if is_of_program() => None,
        _ => failed.or(stalled),
    }
}

impl State {
    /// The first rank whose worker is the reason for this stop. The worker may be gone when the attempt ends.
    pub(crate) fn leaving_rank(&self, attempt: &Attempt, reason: StopReason) -> Option<Culprit> {
        let leaves: fn(&Worker) -> bool = match reason {
            StopReason::Notice => Worker::goes,
            StopReason::Drain => |worker| worker.drain.is_some(),
            _ => return None,
        };
        let mut ranks = (0..).zip(&attempt.seats);
        let (rank, _) = ranks.find(|(_, seat)| self.worker(seat.worker).is_some_and(leaves))?;
        Some(Culprit::of_rank(rank))
    }
}
