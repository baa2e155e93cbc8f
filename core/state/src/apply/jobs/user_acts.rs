//! Records who has acted on a job, for its timeline and the events of the cluster. Out of scope: the acts.

use super::job_change::name_of;
use crate::apply::{Answer, Apply};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::Target;
use muster_model::ids::JobId;

#[derive(Debug, Clone, Copy)]
pub(crate) enum UserAct {
    Cancel,
    Hold,
    Release,
    Rerun,
}

impl UserAct {
    fn verb(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Rerun => "rerun",
        }
    }

    fn past_tense(self) -> &'static str {
        match self {
            Self::Cancel => "cancelled",
            Self::Hold => "held",
            Self::Release => "released",
            Self::Rerun => "reran",
        }
    }
}

impl Apply<'_> {
    pub(crate) fn act(&mut self, act: UserAct, target: &Target, user: &str) -> Answer {
        let reply = match act {
            UserAct::Cancel => self.cancel_with_cleanup(target),
            UserAct::Hold => self.hold(target),
            UserAct::Release => self.release(target),
            UserAct::Rerun => self.rerun(target),
        }?;
        let text = format!("{user} {} {}", act.past_tense(), name_of(&self.state.jobs[&target.job], target));
        self.announce_act(target.job, &text);
        self.add_job_note(target.job, act.verb(), text);
        Ok(reply)
    }

    /// Adds the event of an act. `text` names its user.
    pub(super) fn announce_act(&mut self, job: JobId, text: &str) {
        self.recorded.push(Happened::new(ClusterEventKind::JobChanged, job.to_string(), text));
    }
}
