//! Commits checkpoints. This is the only place that does: only for a live attempt with its token,
//! and only with growing steps. An attempt that was asked to stop may commit until it ends, because
//! its grace period is meant for that.
//!
//! Checkpoints stay after every end of their index, so that a later attempt resumes from the newest
//! one. They are removed with their job.

use crate::apply::Apply;
use muster_model::command::Report;
use muster_model::event::Event;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::checkpoint::{Checkpoint, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::jobs::saving::{known, whole};

impl Apply<'_> {
    /// Records the part of a checkpoint that a rank has stored. The part of the last rank commits
    /// the checkpoint.
    pub(crate) fn saved(&mut self, report: &Report, saved: &Saved) {
        let (token, rank) = (report.token, report.rank);
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let at = attempt.at;
        let kept = self.state.checkpoints.get(&at).map_or(&[][..], Vec::as_slice);
        if known(attempt, kept, rank, saved).is_some() {
            return;
        }
        let offers = &mut attempt.progress.offers;
        offers.retain(|(other, _)| *other != rank);
        let place = offers.partition_point(|(other, _)| *other < rank);
        offers.insert(place, (rank, *saved));
        let Some((parts, took_ms)) = whole(attempt, saved) else { return };
        let (step, number, resumed) = (saved.step, attempt.number, attempt.progress.resumed);
        // The attempt may have resumed from an older one than the newest, or from none.
        let before = kept.iter().rfind(|checkpoint| Some(checkpoint.step) <= attempt.progress.step());
        let worked_ms = Checkpoint::worked(before, attempt, self.stamp.tick);
        attempt.progress.committed = Some(step);
        attempt.progress.offers.clear();
        let spec = self.state.jobs.get(&at.job).and_then(|job| job.common(at.task).checkpoint.as_deref());
        let keep = spec.map_or(CheckpointSpec::default().keep, |spec| spec.keep).max(1) as usize;
        let kept = self.state.checkpoints.entry(at).or_default();
        // The attempt may have skipped newer ones, because another attempt had failed with them.
        let is_skipped = |c: &Checkpoint| c.token != token && Some(c.step) > resumed;
        kept.retain(|checkpoint| !is_skipped(checkpoint));
        kept.push(Checkpoint {
            step,
            token,
            attempt: number,
            parts,
            committed: self.stamp,
            took_ms,
            worked_ms,
        });
        kept.drain(..kept.len().saturating_sub(keep));
        self.forget_doubt(at);
        self.count_saved(token);
        self.events.push(Event::CheckpointCommitted { at, number, token, step });
    }

    /// Removes a checkpoint that a rank could not resume from, so that the next attempt resumes
    /// from the previous one. Returns the cause, if this is why the rank ended.
    ///
    /// Only the checkpoint that the attempt itself resumed from can be removed, and only while the
    /// attempt has committed no other.
    pub(crate) fn unusable(&mut self, token: Token, outcome: &Outcome) -> Option<Cause> {
        let Outcome::BadCheckpoint { step, reason } = outcome else { return None };
        let attempt = self.state.live.get(&token)?;
        let (at, stop) = (attempt.at, attempt.stop);
        if attempt.progress.resumed != Some(*step) || attempt.progress.committed.is_some() {
            return None;
        }
        if let Some(kept) = self.state.checkpoints.get_mut(&at) {
            // Another rank of the gang may have reported the checkpoint first.
            kept.retain(|checkpoint| checkpoint.step != *step);
            if kept.is_empty() {
                self.state.checkpoints.remove(&at);
            }
        }
        stop.is_none().then(|| Cause::BadCheckpoint { step: *step, reason: reason.clone() })
    }
}
