//! Checkpoints on the leader. Reports of stored checkpoints are proposed, and answered from the view. A new
//! leader can therefore answer, too, and a report that is repeated after its commit is not proposed again.

use crate::io::SessionId;
use crate::step::Leader;
use crate::training::large_gangs::is_large;
use muster_model::command::{Report, ReportKind};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::{Checkpoint, Part, PartTotals, SaveAnswer, SaveId, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::jobs::saving::{is_committed, known};
use muster_model::training::lineage::Quality;
use muster_model::workers::instruction::{Instruction, ResumeOrder};
use muster_state::LiveDelta;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An order lists at most this many parts, which take about 1 KB.
const LISTED_MAX: usize = 16;

impl Leader {
    /// A worker reports that a rank has stored a checkpoint.
    pub(crate) fn on_checkpoint_stored(&mut self, session: SessionId, worker: WorkerId, report: Report) {
        let token = report.token;
        let ReportKind::Saved(saved) = &report.kind else { return };
        let live = self.view.live.get(&token).filter(|live| live.attempt.lives_on(worker));
        let Some(live) = live else {
            let why = format!(
                "the attempt of token {token} has ended; the next attempt resumes from the last committed \
                 checkpoint"
            );
            let verdict = SaveAnswer::Refused(why);
            self.sessions.send(session, instruction(token, saved.id(), verdict));
            self.sessions.send(session, Instruction::Kill { token });
            return;
        };
        match answer(&live.attempt, &live.kept, report.rank, saved) {
            Some(mut verdict) => {
                if let SaveAnswer::Committed { kept } = &mut verdict
                    && report.rank > 0
                {
                    abridge(&live.attempt, kept);
                }
                self.sessions.send(session, instruction(token, saved.id(), verdict));
                self.tell_awaited(token, report.rank);
            }
            None => self.reports.add(&self.view, worker, report),
        }
    }

    /// A rank repeats its report. If the first watched checkpoint of the gang still lacks parts, tells the
    /// workers of those ranks, which can see whether their programs save at all.
    fn tell_awaited(&mut self, token: Token, rank: u32) {
        let Some(LiveDelta { attempt, .. }) = self.view.live.get(&token).map(Arc::as_ref) else { return };
        let offers = &attempt.progress.offers;
        let Some((_, first)) = offers.first().filter(|(lowest, _)| *lowest == rank) else { return };
        let checkpoint = self.checkpoint_of_attempt(token);
        // With `checkpoint.dir`, a rank that saves nothing learns of each step of rank 0 in this way.
        let is_proposed = rank == 0 && checkpoint.is_some_and(|spec| spec.dir.is_some());
        let is_first =
            attempt.progress.committed.is_none() && checkpoint.is_some_and(|spec| spec.watch.is_some());
        if !is_proposed && !is_first {
            return;
        }
        for (other, seat) in (0..).zip(&attempt.seats) {
            let lacks_part =
                attempt.progress.offer(other).is_none_or(|it| is_proposed && it.id() < first.id());
            if !attempt.has_ended(other) && lacks_part {
                self.sessions.send_to(seat.worker, instruction(token, first.id(), SaveAnswer::Waits));
            }
        }
    }

    fn checkpoint_of_attempt(&self, token: Token) -> Option<&CheckpointSpec> {
        let at = self.view.live.get(&token)?.attempt.at;
        let spec = &self.view.job(at.job)?.spec;
        spec.common(spec.task(at.task)?).checkpoint.as_deref()
    }

    /// The attempt has committed a checkpoint: tells the workers of all ranks that still run.
    pub(crate) fn on_checkpoint_committed(&mut self, token: Token) {
        let Some(LiveDelta { attempt, kept, .. }) = self.view.live.get(&token).map(Arc::as_ref) else {
            return;
        };
        let Some(id) = attempt.progress.last_save() else { return };
        let seats = (0..).zip(&attempt.seats).filter(|(rank, _)| !attempt.has_ended(*rank));
        let mut abridged = kept.clone();
        abridge(attempt, &mut abridged);
        for (rank, seat) in seats {
            let Some(session) = self.sessions.of_worker(seat.worker) else { continue };
            let verdict =
                SaveAnswer::Committed { kept: if rank == 0 { kept.clone() } else { abridged.clone() } };
            self.sessions.send(session, instruction(token, id, verdict));
        }
    }

    /// The report of a checkpoint was applied: tells the worker if the checkpoint was rejected or waits for
    /// other ranks. A commit is announced by [`Leader::on_checkpoint_committed`].
    pub(crate) fn on_checkpoint_applied(&mut self, worker: WorkerId, report: &Report) {
        let ReportKind::Saved(saved) = &report.kind else { return };
        let Report { token, rank, .. } = *report;
        let Some(live) = self.view.live.get(&token) else { return };
        let Some(session) = self.sessions.of_worker(worker) else { return };
        if !is_committed(&live.attempt, &live.kept, rank, saved)
            && let Some(verdict @ (SaveAnswer::Waits | SaveAnswer::Refused(_))) =
                answer(&live.attempt, &live.kept, rank, saved)
        {
            self.sessions.send(session, instruction(token, saved.id(), verdict));
        }
        self.refuse_hopeless(token, rank);
        if rank == 0 && self.checkpoint_of_attempt(token).is_some_and(|spec| spec.dir.is_some()) {
            self.tell_awaited(token, rank);
        }
    }

    /// Tells the ranks of a gang, except `cause`, whose stored step can no longer become a checkpoint, so
    /// that they do not wait for it. If this message is lost, they get the same answer when they repeat their
    /// report.
    pub(crate) fn refuse_hopeless(&mut self, token: Token, cause: u32) {
        if self.view.live.get(&token).is_some_and(|live| is_large(&live.attempt)) {
            self.rounds.saving.insert(token);
        } else {
            self.send_refusals(token, Some(cause));
        }
    }

    pub(crate) fn send_refusals(&mut self, token: Token, except: Option<u32>) {
        let Some(live) = self.view.live.get(&token) else { return };
        // All offers of one step have the same answer.
        let mut answers = BTreeMap::new();
        for (rank, saved) in &live.attempt.progress.offers {
            let Some(seat) = live.attempt.seats.get(*rank as usize) else { continue };
            if Some(*rank) == except || live.attempt.has_ended(*rank) {
                continue;
            }
            let find = || answer(&live.attempt, &live.kept, *rank, saved);
            if let Some(verdict @ SaveAnswer::Refused(_)) =
                answers.entry(saved.id()).or_insert_with(find).clone()
            {
                self.sessions.send_to(seat.worker, instruction(token, saved.id(), verdict));
            }
        }
    }
}

fn instruction(token: Token, SaveId { step, revision }: SaveId, verdict: SaveAnswer) -> Instruction {
    Instruction::Checkpoint { token, step, verdict, revision }
}

/// Replaces the parts of a large gang with their sum. Only rank 0 needs each part, to remove old files.
fn abridge(attempt: &Attempt, kept: &mut [Checkpoint]) {
    for checkpoint in kept.iter_mut().filter(|_| is_large(attempt)) {
        let files = checkpoint.parts.iter().map(|part| part.files).fold(0, u32::saturating_add);
        let revision = checkpoint.id().revision;
        checkpoint.parts = vec![Part { size: checkpoint.size(), files, revision, ..Part::default() }];
        checkpoint.paths.clear();
        checkpoint.results = None;
    }
}

/// The answer to a rank's report, if it is known. Also refuses a step that another rank of the gang has
/// passed: the steps of a rank only grow, so that rank never stores this one, and waiting for it would keep
/// an ended gang from its next attempt. The log does not need this rule, and members of all versions have to
/// apply its entries in the same way.
fn answer(attempt: &Attempt, kept: &[Checkpoint], rank: u32, saved: &Saved) -> Option<SaveAnswer> {
    let verdict = known(attempt, kept, rank, saved)?;
    let passed =
        attempt.progress.offers.iter().find(|(other, offer)| *other != rank && offer.id() > saved.id());
    match (verdict, passed) {
        (SaveAnswer::Waits, Some((other, offer))) => Some(SaveAnswer::Refused(format!(
            "step {} is incomplete, because rank {other} has already stored step {}: commit the same steps \
             from all ranks",
            saved.step, offer.step
        ))),
        (verdict, _) => Some(verdict),
    }
}

/// The step above which a worker counts, so that it replaces no checkpoint. Logs alone are in no save's way.
pub(crate) fn highest_kept(kept: &[Checkpoint]) -> Option<u64> {
    kept.iter().filter(|it| it.quality() > Quality::OnlyLogs).map(|it| it.step).max()
}

/// The checkpoint that a rank resumes from: the newest one when the attempt was placed. `None` if there was
/// none.
///
/// # Errors
/// The checkpoint was deleted.
pub(crate) fn resume(
    live: &LiveDelta,
    rank: u32,
    totals: &OnceCell<PartTotals>,
) -> Result<Option<ResumeOrder>, String> {
    let Some(step) = live.attempt.progress.restored() else { return Ok(None) };
    let order =
        live.attempt.progress.restored_in(&live.kept).and_then(|kept| resume_order(kept, rank, totals));
    order
        .map(Some)
        .ok_or_else(|| format!("the checkpoint of step {step}, from which the attempt resumes, was deleted"))
}

/// What a rank is told about a checkpoint. `None` if that has no parts. `totals` is shared by all ranks.
pub(crate) fn resume_order(
    checkpoint: &Checkpoint,
    rank: u32,
    totals: &OnceCell<PartTotals>,
) -> Option<ResumeOrder> {
    let totals = (checkpoint.parts.len() > LISTED_MAX).then_some(totals);
    let (rank, part) = checkpoint.part_of(rank)?;
    Some(ResumeOrder {
        step: checkpoint.step,
        origin: checkpoint.origin,
        origin_index: checkpoint.origin_index.map(Box::new),
        token: checkpoint.token,
        rank,
        part: *part,
        parts: if totals.is_some() { Vec::new() } else { checkpoint.parts.clone() },
        totals: totals.map(|cell| Box::new(*cell.get_or_init(|| PartTotals::of(&checkpoint.parts)))),
        doubt: checkpoint.grade.doubt.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_order_has_only_the_totals_of_many_parts() {
        for (count, listed) in [(LISTED_MAX, LISTED_MAX), (LISTED_MAX + 1, 0)] {
            let checkpoint = Checkpoint { parts: vec![Part::default(); count], ..Checkpoint::default() };
            let order = resume_order(&checkpoint, 7, &OnceCell::new()).unwrap();
            assert_eq!((order.parts.len(), order.part_totals()), (listed, PartTotals::of(&checkpoint.parts)));
        }
    }
}
