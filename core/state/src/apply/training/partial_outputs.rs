//! Outputs that a program had begun outside `checkpoint.dir` at the save from which it resumes. The mark of the
//! checkpoint names them, so the worker of the earlier attempt may be lost. It matters where no results come back:
//! for the checkpoint of another job, and for one that a worker of 0.6.0 has stored.

use crate::apply::Apply;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::flaw::{Flaw, JobFlaw};

impl Apply<'_> {
    /// Records the flaws of a new attempt.
    pub(crate) fn note_partial_outputs(&mut self, token: Token) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let at = attempt.at;
        if attempt.progress.resumed.is_none() {
            return self.forget_partial_outputs(at);
        }
        let Some(resumed) = self.state.restored_checkpoint(attempt) else { return };
        if resumed.origin.is_none() && resumed.results.is_some() {
            return;
        }
        let Some(job) = self.state.job(at.job) else { return };
        let Some(task) = job.spec.task(at.task) else { return };
        let Some(dir) = job.common(at.task).checkpoint.as_deref().and_then(|it| it.dir.as_deref()) else {
            return;
        };
        let begun = resumed.protection.mark.begun_outputs;
        let outputs = (0..u64::BITS).zip(task.outputs()).filter(|(bit, _)| begun & (1_u64 << *bit) != 0);
        let flaws: Vec<Flaw> = outputs
            .map(|(_, output)| Flaw::Partial {
                output: output.name.to_string(),
                path: output.path.to_string(),
                dir: dir.to_owned(),
                attempt: resumed.attempt,
            })
            .collect();
        for flaw in flaws {
            self.job_mut(at.job).record_flaw(at.task, Some(at.index), flaw);
        }
    }

    /// The bits `begun` of the outputs of `lender`, for the outputs with the same paths of the index `at`. Those of a
    /// lender that has left the state are taken to have the same order.
    pub(crate) fn begun_outputs_of(&self, at: IndexRef, lender: IndexRef, begun: u64) -> u64 {
        let outputs = |at: IndexRef| Some(self.state.job(at.job)?.spec.task(at.task)?.outputs());
        let Some((own, lent)) = outputs(at).zip(outputs(lender)) else { return begun };
        let is_begun =
            |path: &str| (0..u64::BITS).zip(lent).any(|(bit, it)| begun >> bit & 1 == 1 && *it.path == *path);
        (0..u64::BITS).zip(own).map(|(bit, it)| u64::from(is_begun(&it.path)) << bit).sum()
    }

    /// The program starts from the beginning, and so writes all of its outputs.
    pub(crate) fn forget_partial_outputs(&mut self, at: IndexRef) {
        let is_own = |one: &JobFlaw| {
            (one.task, one.index) == (at.task, Some(at.index)) && matches!(one.flaw, Flaw::Partial { .. })
        };
        if self.state.job(at.job).is_some_and(|job| job.flaws.iter().any(is_own)) {
            self.job_mut(at.job).facts_mut().flaws.retain(|one| !is_own(one));
        }
    }
}
