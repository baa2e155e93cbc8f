//! Applies the leader's result of a `when:` condition. The expression is never evaluated here.

use crate::apply::{Answer, Apply};
use crate::jobs::job::Phase;
use muster_model::command::UNDECIDED;
use muster_model::ids::{JobId, TaskNo};
use muster_model::reply::{Rejection, Reply};
use muster_model::version::UNDECIDED_CONDITIONS_FAIL;

impl Apply<'_> {
    pub(crate) fn resolve_when(&mut self, id: JobId, no: TaskNo, run: bool, reason: &str) -> Answer {
        let job = self.state.jobs.get(&id).ok_or(Rejection::NoJob(id))?;
        let task = job.tasks().get(no.0 as usize).ok_or(Rejection::NoTask { job: id, task: no.0 })?;
        if task.phase == Phase::Asking {
            // Members of the first version skip the task in both cases.
            let fails = reason.starts_with(UNDECIDED) && self.state.version() >= UNDECIDED_CONDITIONS_FAIL;
            if run {
                self.open(id, no);
            } else if fails {
                self.fail(id, no, reason);
            } else {
                self.skip(id, no, Some(reason));
            }
        }
        Ok(Reply::Done)
    }
}
