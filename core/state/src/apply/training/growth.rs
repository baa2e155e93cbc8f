//! A growth is on trial until the larger gang has saved. Out of scope: the move itself (`moves`).

use crate::apply::Apply;
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};

/// Whether the number of ranks may explain this end.
fn may_be_due_to_size(cause: &Cause) -> bool {
    cause.is_charged()
        && matches!(cause, Cause::Exit(_) | Cause::Signal(_) | Cause::Oom | Cause::Stalled | Cause::Launch(_))
}

impl Apply<'_> {
    /// An attempt has ended. If that undoes a growth, returns the size to which the gang goes back. This happens
    /// once for an index, because it grows no more.
    pub(crate) fn judge_growth(&mut self, attempt: &Attempt, cause: &Cause) -> Option<u32> {
        let at = attempt.at;
        let grows = *cause == Cause::Evicted(StopReason::Grow);
        let is_on_trial = self.state.seating(at).is_some_and(|it| !it.grown_from.is_empty());
        if !(grows || is_on_trial) || self.state.job(at.job)?.cancels(at.task) {
            return None;
        }
        let seating = self.job_mut(at.job).remember(at.task, at.index).seating.get_or_insert_default();
        let is_larger = attempt.seats.len() > seating.grown_from.len();
        if attempt.progress.committed.is_some() && is_larger {
            seating.grown_from.clear();
        }
        if seating.grown_from.is_empty() {
            if grows {
                seating.grown_from = attempt.seats.iter().map(|seat| seat.worker).collect();
            }
        } else if is_larger && may_be_due_to_size(cause) {
            seating.size_max = Some(seating.grown_from.len() as u32);
            return seating.size_max;
        }
        None
    }
}
