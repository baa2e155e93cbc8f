//! Applies the leader's result of a `when:` condition. The expression is never evaluated here.

use crate::apply::{Answer, Apply};
use crate::jobs::job::Phase;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::reply::{Rejection, Reply};

impl Apply<'_> {
    pub(crate) fn resolve_when(&mut self, id: JobId, no: TaskNo, run: bool, reason: &Unstarted) -> Answer {
        let job = self.state.jobs.get(&id).ok_or(Rejection::NoJob(id))?;
        let task = job.tasks().get(no.0 as usize).ok_or(Rejection::NoTask { job: id, task: no.0 })?;
        if task.phase == Phase::Asking {
            if run {
                self.accept_late(id, no, &reason.detail)?;
                self.open(id, no);
            } else if matches!(reason.kind, CauseKind::Condition | CauseKind::InputMissing) {
                self.fail(id, no, reason.kind, &reason.detail);
            } else {
                self.skip(id, no, Some(&reason.detail));
            }
        }
        Ok(Reply::Done)
    }
}
