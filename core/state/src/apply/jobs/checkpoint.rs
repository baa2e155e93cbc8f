//! Commits checkpoints. This is the only place that does: only for a live attempt with its token,
//! and only with growing steps. An attempt that was asked to stop may commit until it ends, because
//! its grace period is meant for that.
//!
//! Checkpoints stay after every end of their index, so that a later attempt resumes from the newest
//! one. They are removed with their job.

use crate::apply::Apply;
use muster_model::command::Report;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{Attempt, Cause, Outcome, StopReason};
use muster_model::jobs::checkpoint::{Checkpoint, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::jobs::saving::{known, whole};
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::bearing::Bearing;
use muster_model::training::copies::pinned;
use muster_model::training::protection::{Mark, Protection, hold, protect};
use muster_model::training::setback::drop_skipped;

/// Marks a cancelled attempt that still stores its last save. No result makes it a success (I10), and a
/// rerun queues its index again.
pub(super) const INTERRUPTED: Cause = Cause::Evicted(StopReason::Hold);

/// The part of a reported lag that was unsaved work. A stall is lost already. No save is older than the one
/// `before` it, whatever the clock of a file server says.
fn lacking_work_ms(lag_ms: u64, before: Option<&Checkpoint>, attempt: &Attempt, now: Tick) -> u64 {
    let unsaved_ms = match before.filter(|it| it.token == attempt.token) {
        Some(own) => now.since(own.committed.tick).saturating_add(own.protection.mark.lag_ms),
        None => attempt.started.map_or(0, |started| now.since(started.tick)),
    };
    let stalled_ms = attempt.verdicts.stall.as_ref().map_or(0, |stall| now.since(stall.since.tick));
    lag_ms.min(unsaved_ms).saturating_sub(stalled_ms)
}

impl Apply<'_> {
    /// Records the part of a checkpoint that a rank has stored. The part of the last rank commits
    /// the checkpoint.
    pub(crate) fn saved(&mut self, report: &Report, saved: &Saved) {
        let (token, rank) = (report.token, report.rank);
        let mut saved = *saved;
        if !self.state.rules().resumes_are_judged() {
            saved.mark.bearing = Bearing::default();
            saved.mark.begun_outputs = 0;
            saved.mark.lag_ms = 0;
        }
        let saved = &saved;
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
        // The names of the lowest rank count, whichever rank is the last.
        let marks = attempt.progress.offers.iter().map(|(_, offer)| offer.mark);
        let mut mark = marks.reduce(Mark::with).unwrap_or(saved.mark);
        self.judge_bearing(token, &mark.bearing, true);
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let kept = self.state.checkpoints.get(&at).map_or(&[][..], Vec::as_slice);
        // The attempt may have resumed from an older one than the newest, or from none.
        let before = kept.iter().rfind(|checkpoint| Some(checkpoint.step) <= attempt.progress.step());
        let before = before.filter(|it| it.token == token || !attempt.verdicts.has_started_over());
        let worked_ms = Checkpoint::worked(before, attempt, self.stamp.tick);
        mark.lag_ms = lacking_work_ms(mark.lag_ms, before, attempt, self.stamp.tick);
        if let Some(before) = before {
            let old = before.protection.mark.bearing;
            mark.bearing = mark.bearing.after(old);
            // A folder is also committed for new logs, and then stands where it stood.
            if mark.bearing.first.is_none() {
                mark.bearing.newest = old.newest;
            }
        }
        attempt.progress.committed = Some(step);
        let has_unheard_ranks = parts.len() < attempt.seats.len();
        attempt.progress.offers.clear();
        attempt.progress.obstacle = None;
        let kept = self.state.checkpoints.entry(at).or_default();
        // The attempt may have skipped newer ones, because another attempt had failed with them.
        let is_skipped = |c: &Checkpoint| c.token != token && Some(c.step) > resumed;
        drop_skipped(kept, step, is_skipped);
        kept.push(Checkpoint {
            step,
            token,
            attempt: number,
            parts,
            committed: self.stamp,
            took_ms,
            worked_ms,
            protection: Protection { mark, ..Protection::default() },
            origin: None,
        });
        self.protect_checkpoints(at, mark, has_unheard_ranks);
        self.rotate(at);
        self.forget_doubt(at);
        self.count_saved(token, mark.lag_ms);
        self.events.push(Event::CheckpointCommitted { at, number, token, step });
    }

    /// Applies the `mark` of the newest checkpoint. `has_unheard_ranks`: it is not that of all ranks.
    fn protect_checkpoints(&mut self, at: IndexRef, mark: Mark, has_unheard_ranks: bool) {
        let Some(common) = self.state.jobs.get(&at.job).map(|job| job.common(at.task)) else { return };
        let keep = common.checkpoint.as_deref().map_or(CheckpointSpec::default().keep, |it| it.keep) as usize;
        let is_guarded = common.process.guard.is_some();
        let may_lag = self.metrics_may_lag(at);
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return };
        protect(kept, keep);
        for checkpoint in kept.iter_mut().filter(|_| may_lag) {
            checkpoint.protection.is_held = false;
        }
        // A program may also report the metrics of a step only after its commit.
        if (has_unheard_ranks || keep == 1) && (is_guarded || mark.has_metrics) {
            hold(kept, keep, self.stamp.tick);
        }
        if may_lag {
            super::guard::hold_last_good(kept);
        }
    }

    /// Removes the checkpoints of an index that are older than its last `keep`, with some exceptions.
    pub(crate) fn rotate(&mut self, at: IndexRef) {
        let spec = self.state.jobs.get(&at.job).and_then(|job| job.common(at.task).checkpoint.as_deref());
        let keep = spec.map_or(CheckpointSpec::default().keep, |spec| spec.keep).max(1) as usize;
        let is_tagged = self.state.rules().is_tagged();
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return };
        let old = kept.len().saturating_sub(keep);
        let mut extra: Vec<Option<usize>> = pinned(kept).to_vec();
        // Empty checkpoints do not displace the last one with files.
        let full = kept.iter().rposition(|checkpoint| checkpoint.parts.iter().any(|part| part.files > 0));
        extra.push(full.filter(|_| is_tagged));
        // The same for the bytes of each rank. Ranks may write in turn, so only two of these stay.
        let ranks = kept.last().filter(|_| is_tagged).map_or(0, |newest| newest.parts.len());
        let written =
            |rank: usize| kept.iter().rposition(|it| it.parts.get(rank).is_some_and(|part| part.size > 0));
        let last = (0..ranks).filter_map(written).filter(|position| *position < old);
        extra.extend([last.clone().min(), last.max()]);
        let mut stays = (0..).map(|position| position >= old || extra.contains(&Some(position)));
        kept.retain(|checkpoint| stays.next() == Some(true) || checkpoint.protection.keeps());
    }

    /// Records why the saves of an attempt are not committed, and announces it once.
    pub(crate) fn note_unsaved(&mut self, token: Token, why: &str) -> Reply {
        let is_new = |attempt: &Attempt| attempt.progress.is_untold();
        if self.state.rules().is_tagged()
            && self.state.live.get(&token).is_some_and(is_new)
            && let Some(attempt) = self.state.live.get_mut(&token)
        {
            attempt.progress.obstacle = Some(why.into());
            let at = attempt.at;
            self.announce_unsaved(at.job, at.task, &format!("saves, but gets no checkpoint: {why}"));
        }
        Reply::Done
    }

    /// Whether a cancellation waits until the last save of this attempt is stored.
    pub(crate) fn keeps_last_save(&self, attempt: &Attempt) -> bool {
        let common = self.state.jobs.get(&attempt.at.job).map(|job| job.common(attempt.at.task));
        !attempt.is_outdated()
            && common.is_some_and(|task| {
                (task.process.is_strict || task.process.wanted.as_ref().is_some_and(|it| it.search.is_some()))
                    && task.checkpoint.is_some()
            })
    }

    /// Lets an attempt whose processes have ended store its last save, and end as cancelled then.
    pub(crate) fn cancel_after_save(&mut self, token: Token) {
        if let Some(attempt) = self.state.live.get_mut(&token) {
            attempt.stop = Some(StopReason::Cancel);
            attempt.failed = Some(INTERRUPTED);
        }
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
        // Older local checkpoints usually had the same holders. Each would cost another attempt.
        let lost = self.state.checkpoints(at).iter().filter(|kept| self.state.is_checkpoint_lost(at, kept));
        let lost: Vec<u64> = lost.map(|kept| kept.step).collect();
        if let Some(kept) = self.state.checkpoints.get_mut(&at) {
            // Another rank of the gang may have reported the checkpoint first.
            kept.retain(|checkpoint| checkpoint.step != *step && !lost.contains(&checkpoint.step));
            if kept.is_empty() {
                self.state.checkpoints.remove(&at);
            }
        }
        stop.is_none().then(|| Cause::BadCheckpoint { step: *step, reason: reason.clone() })
    }
}
