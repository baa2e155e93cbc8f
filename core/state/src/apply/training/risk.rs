//! Records and announces that the folder of an attempt changes without a complete checkpoint, and ends that
//! warning when an amendment has more than logs. A commit of a complete checkpoint ends it too.

use crate::apply::Apply;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::ids::Token;
use muster_model::reply::Reply;
use muster_model::time::Wall;
use muster_model::training::lineage::newest_complete;
use muster_model::training::risk::{RiskFacts, RiskWarning};

impl Apply<'_> {
    /// A warning that is outdated or repeated changes nothing.
    pub(crate) fn note_risk(&mut self, token: Token, warning: &RiskWarning) -> Reply {
        let now = self.stamp.tick;
        if !self.state.takes_risk_warning(token, warning, now) {
            return Reply::Changed { indices: 0 };
        }
        let Some(at) = self.state.live.get(&token).map(|attempt| attempt.at) else {
            return Reply::Changed { indices: 0 };
        };
        // The first index stands for an array, which could otherwise fill the list of events.
        let is_announced = self.state.live_of_task(at.job, at.task).any(|it| it.risk_warning().is_some());
        if let Some(attempt) = self.state.live.get_mut(&token) {
            let facts = attempt.progress.risk.get_or_insert_default();
            facts.warning = Some(warning.clone());
            facts.warned = now;
        }
        if !is_announced {
            self.announce_risk(token, warning);
        }
        Reply::Changed { indices: 1 }
    }

    /// The event of the cluster may name files, because only viewers of all namespaces read it.
    fn announce_risk(&mut self, token: Token, warning: &RiskWarning) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let at = attempt.at;
        let Some(name) = self.state.index_name(at) else { return };
        let text = format!("changes its files, but gets no complete checkpoint: {warning}");
        let detail = format!("{name} {text}");
        self.recorded.push(Happened::new(ClusterEventKind::JobAtRisk, at.job.to_string(), detail));
        self.announce_unsaved(at.job, at.task, &text);
    }

    /// The attempt has amended the checkpoint of `step` with more than logs. The program has worked on for
    /// `lag_ms` since the work that this checkpoint has.
    pub(crate) fn note_amended_work(&mut self, token: Token, step: u64, lag_ms: u64) {
        let now = self.stamp;
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let kept = self.state.checkpoints.get(&attempt.at).map_or(&[][..], Vec::as_slice);
        let Some(newest) = newest_complete(kept).filter(|newest| newest.step == step) else { return };
        let earlier = attempt.progress.risk.as_ref().and_then(|facts| facts.amended_work);
        let reported = Wall(now.wall.0.saturating_sub_unsigned(lag_ms));
        let amended_work =
            if newest.grade.has_only_side_files { earlier } else { earlier.max(Some(reported)) };
        attempt.progress.risk =
            Some(Box::new(RiskFacts { amended: now.tick, amended_work, ..RiskFacts::default() }));
    }
}
