//! Records who has acted on a job, for its timeline and the events of the cluster. Out of scope: the acts.

use super::job_actions::Unstored;
use super::job_change::name_of;
use crate::apply::{Answer, Apply};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::Target;
use muster_model::ids::JobId;

#[derive(Debug, Clone, Copy)]
pub(crate) enum UserAct {
    Cancel,
    CancelAndDiscard,
    Hold,
    Release,
    Rerun,
}

impl UserAct {
    fn verb(self) -> &'static str {
        match self {
            Self::Cancel | Self::CancelAndDiscard => "cancel",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Rerun => "rerun",
        }
    }

    fn past_tense(self) -> &'static str {
        match self {
            Self::Cancel | Self::CancelAndDiscard => "cancelled",
            Self::Hold => "held",
            Self::Release => "released",
            Self::Rerun => "reran",
        }
    }
}

impl Apply<'_> {
    pub(crate) fn act(&mut self, act: UserAct, target: &Target, user: &str) -> Answer {
        let reply = match act {
            UserAct::Cancel => self.cancel_with_cleanup(target, Unstored::Awaited),
            UserAct::CancelAndDiscard => self.cancel_with_cleanup(target, Unstored::Discarded),
            UserAct::Hold => self.hold(target),
            UserAct::Release => self.release(target),
            UserAct::Rerun => self.rerun(target),
        }?;
        let name = name_of(&self.state.jobs[&target.job], target);
        let option = if matches!(act, UserAct::CancelAndDiscard) { " with --discard-results" } else { "" };
        let text = format!("{user} {} {name}{option}", act.past_tense());
        self.announce_act(target.job, &text);
        self.add_job_note(target.job, act.verb(), text);
        Ok(reply)
    }

    /// Adds the event of an act. `text` names its user.
    pub(super) fn announce_act(&mut self, job: JobId, text: &str) {
        self.recorded.push(Happened::new(ClusterEventKind::JobChanged, job.to_string(), text));
    }
}
