//! Which refused runs of a definition can be submitted again. Out of scope: when the leader tries them, and
//! backfills, whose command runs the dates without a job when it is repeated.

use crate::store::State;
use muster_model::automation::definition::{
    CHAIN_MAX, CatchUp, Definition, DefinitionId, Firing, FiringState, Overlap, Reason,
};
use muster_model::time::Wall;
use std::collections::BTreeSet;

/// For how long a date that must not be left out is tried, although later ones have run: a week, in ms. That
/// covers a late input and a long weekend. After months, a run would surprise its owner.
const OVERTAKEN_MS: i64 = 7 * 24 * 3_600_000;

/// What has followed a run.
#[derive(Default)]
struct LaterRuns {
    /// The logical times of the runs that wait or have a job.
    times: BTreeSet<Wall>,
    has_any: bool,
    /// Whether the schedule or a trigger has submitted a job.
    has_automatic_job: bool,
}

impl LaterRuns {
    fn add(&mut self, run: &Firing) {
        let has_job = run.state.job().is_some();
        if has_job || run.state.is_open() {
            self.times.insert(run.time);
        }
        self.has_any = true;
        self.has_automatic_job |= has_job && !matches!(run.reason, Reason::Manual | Reason::Backfill);
    }

    /// Whether a refused run before these is still wanted. The result of an old event must not replace that of a
    /// newer one, so the leader tries refused runs before those that wait.
    fn leave(&self, head: &Definition, run: &Firing) -> bool {
        match (run.reason, &head.automation.schedule) {
            (Reason::Manual | Reason::Backfill, _) | (Reason::Schedule, None) => false,
            (Reason::Schedule, Some(schedule)) if schedule.catch_up == CatchUp::All => {
                let is_recent = head.cursor.0.saturating_sub(run.time.0) <= OVERTAKEN_MS;
                !self.times.contains(&run.time) && (is_recent || !self.has_automatic_job)
            }
            (Reason::Schedule, Some(_)) => !self.has_any,
            (Reason::Artifact | Reason::Job | Reason::Webhook, _) => {
                !head.automation.triggers.is_empty() && !self.has_automatic_job
            }
        }
    }
}

impl State {
    /// The numbers of the refused runs that can be submitted now, oldest first.
    #[must_use]
    pub fn retryable_runs(&self, id: &DefinitionId) -> Vec<u64> {
        let all = self.definitions();
        let Some(head) = all.heads().get(id).filter(|head| !head.paused) else { return Vec::new() };
        let mut later = LaterRuns::default();
        let mut numbers = Vec::new();
        for (number, run) in all.firings(id).rev() {
            let is_refused = matches!(run.state, FiringState::Refused(_)) && run.depth <= CHAIN_MAX;
            if is_refused && later.leave(head, run) && !self.holds_back(id, head, run) {
                numbers.push(number);
            }
            if !self.rules().automation_is_exact() {
                // The last release accepts only the newest run, and only while no other is open.
                return if all.open_counts(id).0 == 0 { numbers } else { Vec::new() };
            }
            later.add(run);
        }
        numbers.reverse();
        numbers
    }

    /// Whether a run that waits or runs has to end before this one.
    fn holds_back(&self, id: &DefinitionId, head: &Definition, run: &Firing) -> bool {
        let all = self.definitions();
        if head.automation.reads_previous {
            let is_earlier = |number| all.firing(id, number).is_some_and(|other| other.time < run.time);
            return all.open(id).any(|(number, _, runs)| runs || is_earlier(number));
        }
        let may_overlap = head.automation.schedule.as_ref().is_none_or(|it| it.overlap == Overlap::Allow);
        run.reason == Reason::Schedule
            && !may_overlap
            && all.open(id).any(|(_, reason, runs)| runs && reason == Reason::Schedule)
    }
}
