//! The steps of a question to a server. They leave no attempt in the history, and hold no resources.

use super::next_state::{given_up_reason, of_index, outage_pause_ms};
use crate::apply::Apply;
use muster_model::command::Target;
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::cause_kind::{CauseKind, Retry, Unstarted};
use muster_model::jobs::job::IndexState;
use muster_model::reply::Reply;
use muster_model::workers::server_question::{ANSWERED, QuestionStage, QuestionStep};

/// The pause after a question that has not reached its server, ms.
const UNASKED_MS: u64 = 5_000;

/// What the end of a question says about its servers.
enum ServerReply {
    /// Also after a failure that has another cause. A start then judges that by its own rules.
    Answered,
    Unavailable(Unstarted),
    Refused(Unstarted),
    /// The worker was lost or stopped, or could not try.
    Unknown,
}

impl Apply<'_> {
    /// A step that is late or repeated changes nothing. `Ask` also opens a question, for a suspected server.
    pub(crate) fn ask_server(&mut self, at: IndexRef, step: &QuestionStep) -> Reply {
        let Some(job) = self.state.job(at.job).filter(|job| job.spec.task(at.task).is_some()) else {
            return Reply::Done;
        };
        self.changes.reread(at.job, at.task);
        let now = self.stamp.tick;
        let Some(open) = job.open_question(at.task, at.index) else {
            if let QuestionStep::Ask { worker } = step
                && job.may_suspect_server(at, now)
            {
                self.job_mut(at.job).suspect_server(at, *worker, now);
                self.begin_question(at, *worker);
            }
            return Reply::Done;
        };
        let is_due = open.due <= now;
        match (step, open.question.stage) {
            (QuestionStep::Ask { worker }, QuestionStage::Due) if is_due => self.begin_question(at, *worker),
            (QuestionStep::Waive, QuestionStage::Due) if is_due => {
                self.job_mut(at.job).set_question_stage(at, QuestionStage::Waived);
            }
            (QuestionStep::End { token, outcome }, QuestionStage::Asked { token: asked, .. })
                if *token == asked =>
            {
                self.end_question(at, outcome);
            }
            _ => {}
        }
        Reply::Done
    }

    /// Opens the questions for the inputs that the coordinator could not read.
    pub(super) fn ask_for_inputs(&mut self, id: JobId) {
        let Some(job) = self.state.job(id) else { return };
        let unread = job.unread_inputs().into_iter().map(|(at, _)| at);
        let unasked: Vec<IndexRef> =
            unread.filter(|at| job.open_question(at.task, at.index).is_none()).collect();
        let now = self.stamp.tick;
        for at in unasked {
            self.job_mut(id).suspect_server(at, WorkerId(0), now);
            self.changes.reread(id, at.task);
        }
    }

    fn begin_question(&mut self, at: IndexRef, worker: WorkerId) {
        if self.state.worker(worker).is_some_and(|it| it.takes_work()) && self.owner_admits(worker, at.job) {
            // The worker gets the secrets of the task, and keeps what it downloads.
            self.claim_worker(worker, at.job);
            let token = self.next_token();
            let now = self.stamp.tick;
            self.job_mut(at.job).begin_question(at, token, worker, now);
        }
    }

    fn end_question(&mut self, at: IndexRef, outcome: &Outcome) {
        let now = self.stamp.tick;
        match self.server_reply(at, outcome) {
            ServerReply::Answered => self.job_mut(at.job).set_question_stage(at, QuestionStage::Answered),
            ServerReply::Unknown => self.job_mut(at.job).pause_question(at, now.plus(UNASKED_MS)),
            ServerReply::Refused(why) => {
                let reason = format!("{}{why}", of_index(self.job_mut(at.job), at));
                self.fail_unstarted(at, why, &reason);
            }
            ServerReply::Unavailable(why) => self.ask_again(at, why),
        }
    }

    fn server_reply(&self, at: IndexRef, outcome: &Outcome) -> ServerReply {
        let Outcome::Launch(why) = outcome else {
            return if *outcome == ANSWERED { ServerReply::Answered } else { ServerReply::Unknown };
        };
        if why.outage.is_some() {
            return ServerReply::Unavailable(why.clone());
        }
        match self.state.weigh_refusal(at, Cause::Launch(why.clone())) {
            Cause::Launch(why) if why.is_final || why.kind == CauseKind::Requirements => {
                ServerReply::Refused(why)
            }
            _ => match why.kind.meaning().retry {
                Retry::Untried | Retry::Endless | Retry::AfterStore => ServerReply::Unknown,
                _ => ServerReply::Answered,
            },
        }
    }

    /// Counts the question as a start that has met the outage.
    fn ask_again(&mut self, at: IndexRef, why: Unstarted) {
        let now = self.stamp.tick;
        let retry = why.kind.meaning().retry;
        let job = self.job_mut(at.job);
        let memory = job.remember(at.task, at.index);
        let is_same_kind = memory.cause.as_ref().is_some_and(|last| last.kind().meaning().retry == retry);
        memory.launch = if is_same_kind { memory.launch.saturating_add(1) } else { 1 };
        let launch = memory.launch;
        let pause_ms = outage_pause_ms(retry, launch, &why);
        // The question counts too, or one that hangs each time would stretch the limit to days.
        let waited_ms = now.since(memory.not_before).saturating_add(pause_ms);
        if retry == Retry::AfterServer && !job.awaits_server(at, now, launch == 1, waited_ms) {
            let reason = given_up_reason(job, at, &why);
            return self.fail_unstarted(at, why, &reason);
        }
        job.remember(at.task, at.index).cause = Some(Cause::Launch(why));
        job.pause_question(at, now.plus(pause_ms));
    }

    /// Fails a waiting index. Its group follows, and so does a job that has waited for this answer to start.
    fn fail_unstarted(&mut self, at: IndexRef, why: Unstarted, reason: &str) {
        let cause = Cause::Launch(why);
        let job = self.job_mut(at.job);
        let memory = job.remember(at.task, at.index);
        memory.question = None;
        memory.cause = Some(cause.clone());
        job.set_index(at.task, at.index, IndexState::Failed);
        job.task_mut(at.task).reason = Some(reason.into());
        let rejects_job =
            job.common(at.task).has_refused_input() && job.started.is_none() && job.waits_for_others();
        let tasks = job.tasks().len() as u32;
        if rejects_job || (job.common(at.task).group.is_none() && job.search(at.task).is_none()) {
            self.note_failure(at.job, &cause);
        }
        self.close_if_done(at.job, at.task);
        if rejects_job {
            for no in (0..tasks).map(TaskNo) {
                // It is rejected only for a task that has ended.
                let _ = self.cancel(&Target { job: at.job, task: Some(no), index: None });
            }
        }
    }
}
