//! Attempts that do not continue their checkpoint: the verdict, its warning, and the work that is lost. The
//! rules for the evidence are in the model.

use crate::State;
use crate::apply::Apply;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::flaw::{Flaw, JobFlaw, Remnant};
use muster_model::reply::Reply;
use muster_model::training::bearing::{Bearing, ResumeNews};
use muster_model::training::lineage::{Quality, best_quality, newest_save};
use muster_model::training::setback::{Setback, Symptom, in_line, keep_furthest};

impl State {
    /// The checkpoints up to the one from which the attempt resumed. Empty if that is not kept any more.
    fn resumed_line(&self, attempt: &Attempt) -> &[Checkpoint] {
        let kept = in_line(self.checkpoints(attempt.at));
        let resumed = self.restored_checkpoint(attempt).filter(|_| attempt.progress.resumed.is_some());
        let place = resumed.and_then(|resumed| kept.iter().position(|it| std::ptr::eq(it, resumed)));
        place.map_or(&[], |place| &kept[..=place])
    }

    /// What this bearing shows, unless the attempt has its verdict already.
    fn new_symptom(&self, attempt: &Attempt, bearing: &Bearing, has_saved: bool) -> Option<Symptom> {
        let mut bearing = *bearing;
        let mut has_saved = has_saved;
        let is_opened = bearing.is_opened || attempt.verdicts.has_opened_save();
        bearing.is_unopened &= !is_opened;
        if self.has_dir(attempt.at) {
            // Some programs load their save, and count from 0 in a new folder. That is only noted.
            if is_opened {
                return None;
            }
            // In a folder, only the replacement of a save sets this.
            has_saved |= bearing.is_unopened;
        }
        let symptom = bearing.symptom(self.resumed_line(attempt), has_saved, self.rules())?;
        // A replacement may get its state from its peers, so only its steps show a setback.
        if !matches!(symptom, Symptom::StepsBack { .. }) && self.has_joined_peers(attempt) {
            return None;
        }
        let known = attempt.verdicts.setback.as_deref();
        known.is_none_or(|known| !known.loses_work() && symptom != known.symptom).then_some(symptom)
    }

    /// The numbers that have gone back in the folder of a program that has read its save, unless they are known.
    fn new_steps_back(&self, attempt: &Attempt, bearing: &Bearing) -> Option<(u64, u64)> {
        let verdicts = &attempt.verdicts;
        let is_known =
            verdicts.has_started_over() || verdicts.saves.as_ref().is_some_and(|it| it.steps_back.is_some());
        let is_opened = bearing.is_opened || verdicts.has_opened_save();
        if is_known || !is_opened || !self.has_dir(attempt.at) || !self.rules().setbacks_are_exact() {
            return None;
        }
        bearing.earlier_name(self.resumed_line(attempt), self.rules())
    }

    /// Whether these news of a running attempt would change anything.
    #[must_use]
    pub fn lacks_resume_news(&self, attempt: &Attempt, news: &ResumeNews) -> bool {
        let lacks_warning = |best: &String| {
            let at = attempt.at;
            let flaw = Flaw::BestMissing { name: best.clone() };
            self.job(at.job).is_some_and(|job| job.takes_flaw(at.task, Some(at.index), &flaw))
        };
        let lacks_open = news.bearing.is_opened
            && attempt.progress.restored().is_some()
            && !attempt.verdicts.has_opened_save();
        lacks_open
            || self.new_symptom(attempt, &of_one_rank(attempt, news.bearing), false).is_some()
            || news.missing_best.as_ref().is_some_and(lacks_warning)
    }
}

/// Another rank may have opened the checkpoint.
fn of_one_rank(attempt: &Attempt, bearing: Bearing) -> Bearing {
    Bearing { is_unopened: bearing.is_unopened && attempt.seats.len() == 1, ..bearing }
}

impl Apply<'_> {
    /// Judges what a worker tells about a rank that has resumed.
    pub(crate) fn note_resume(&mut self, token: Token, news: &ResumeNews) -> Reply {
        let Some(attempt) = self.state.live.get(&token) else { return Reply::Done };
        let at = attempt.at;
        let bearing = of_one_rank(attempt, news.bearing);
        if let Some(name) = news.missing_best.clone() {
            self.job_mut(at.job).record_flaw(at.task, Some(at.index), Flaw::BestMissing { name });
        }
        self.note_use_of_restored(token, &bearing);
        self.judge_bearing(token, &bearing, false);
        Reply::Done
    }

    /// The same for the news that come with the end of a rank.
    pub(crate) fn note_last_resume(&mut self, token: Token, remnants: &[Remnant]) {
        for remnant in remnants {
            if let Remnant::Resume(news) = remnant {
                self.note_resume(token, news);
            }
        }
    }

    /// Compares the bearing of an attempt with that of its checkpoint. With a save, this precedes the rotation.
    pub(crate) fn judge_bearing(&mut self, token: Token, bearing: &Bearing, has_saved: bool) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        if let Some(step) = attempt.progress.resumed
            && let Some(symptom) = self.state.new_symptom(attempt, bearing, has_saved)
        {
            self.set_back(token, step, symptom);
        } else if let Some(numbers) = self.state.new_steps_back(attempt, bearing) {
            self.change_save_facts(token, |facts| facts.steps_back = Some(numbers));
        }
    }

    /// Judges a new attempt that gets no checkpoint.
    pub(crate) fn judge_start(&mut self, token: Token) {
        let attempt = self.state.live.get(&token);
        let Some(attempt) =
            attempt.filter(|it| it.progress.resumed.is_none() && !self.state.has_joined_peers(it))
        else {
            return;
        };
        let at = attempt.at;
        // Logs are no work that could be lost.
        if best_quality(self.state.checkpoints(at)) == Some(Quality::OnlyLogs) {
            return;
        }
        let memory = self.state.job(at.job).and_then(|job| job.task(at.task).indices.memory(at.index));
        if let Some(Cause::BadCheckpoint { step, .. }) = memory.and_then(|memory| memory.cause.as_ref()) {
            // Checkpoints that are damaged in the store are not kept.
            let step = newest_save(self.state.checkpoints(at)).map_or(*step, |newest| newest.step);
            self.set_back(token, step, Symptom::Unusable);
        }
    }

    fn set_back(&mut self, token: Token, step: u64, symptom: Symptom) {
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let at = attempt.at;
        let spec = self.state.jobs.get(&at.job).and_then(|job| job.common(at.task).checkpoint.as_deref());
        let has_dir = spec.is_some_and(|spec| spec.dir.is_some());
        let best = self.state.checkpoints.get(&at).and_then(|kept| best_quality(kept));
        let lacks_done = spec.is_some_and(|spec| spec.done.is_some()) && best == Some(Quality::Doubtful);
        let setback =
            Setback { attempt: attempt.number, step, symptom, has_dir, is_graded: true, lacks_done };
        attempt.verdicts.setback = Some(Box::new(setback));
        let has_saved = attempt.progress.committed.is_some();
        // Its own checkpoints, if it has any already, have counted the earlier work.
        let sheet = attempt.progress.timesheet.as_deref_mut().filter(|_| setback.loses_work());
        let lost_ms = sheet.map_or(0, |sheet| std::mem::take(&mut sheet.from_ms));
        if let Some(kept) = self.state.checkpoints.get_mut(&at) {
            let earlier = kept.iter().take_while(|it| it.saver() != token).count();
            let (earlier, own) = kept.split_at_mut(earlier);
            keep_furthest(earlier);
            own.iter_mut().for_each(|it| it.worked_ms = it.worked_ms.saturating_sub(lost_ms));
        }
        if has_saved {
            self.count_repeated(token);
        }
        if setback.loses_work() {
            self.forget_partial_outputs(at);
            self.book_repeated_work_of_move(token);
        }
        // One that is no longer the furthest must not stay beyond `keep`.
        self.rotate(at);
        let job = self.job_mut(at.job);
        let is_milder = |one: &JobFlaw| {
            (one.task, one.index) == (at.task, Some(at.index))
                && matches!(one.flaw, Flaw::StartedOver(old) if setback.loses_work() && !old.loses_work())
        };
        job.facts_mut().flaws.retain(|one| !is_milder(one));
        job.record_flaw(at.task, Some(at.index), Flaw::StartedOver(setback));
    }

    /// Takes the warning about a start from the beginning back if the attempt has failed too, and the next one
    /// returns to a checkpoint.
    pub(crate) fn revoke_setback(&mut self, attempt: &Attempt, cause: &Cause, resumes: Option<u64>) {
        let Some(setback) = attempt.verdicts.setback.as_deref() else { return };
        let at = attempt.at;
        let flaw = Flaw::StartedOver(*setback);
        let returns = resumes.is_some() && attempt.progress.step().is_none() && cause.is_charged();
        if returns && let Some(job) = self.state.jobs.get_mut(at.job) {
            let own = JobFlaw { task: at.task, index: Some(at.index), flaw };
            job.facts_mut().flaws.retain(|one| *one != own);
        }
    }
}
