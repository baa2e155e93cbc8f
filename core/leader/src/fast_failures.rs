//! Fast failures: if an attempt fails within seconds, its machine may be the cause. The next
//! attempt waits for another worker, so that a defective machine cannot use up the retries of an
//! index.

use crate::step::Leader;
use muster_model::command::{Report, ReportKind};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{Attempt, EXIT_SAVED, Outcome};
use muster_model::jobs::cause_kind::Retry;
use muster_model::services::service::Health;
use muster_model::workers::breaker::FAST_MS;

/// Whether the report is a failure within seconds that may not happen on another worker. A
/// requested stop is no failure. With a gang, it is unknown which worker caused the failure.
fn is_fast_failure(attempt: &Attempt, kind: &ReportKind) -> bool {
    let ReportKind::Ended { outcome, ran_ms, .. } = kind else { return false };
    let has_failed = match outcome {
        Outcome::Exit(EXIT_SAVED) => attempt.progress.committed.is_none(),
        Outcome::Exit(code) => *code != 0,
        // Nothing is placed on a full disk, so the worker needs no further delay.
        Outcome::Launch(reason) => reason.kind.meaning().retry != Retry::Untried,
        Outcome::Signal(_) | Outcome::Oom | Outcome::ContractOutput(_) => true,
        Outcome::Fenced | Outcome::Evicted | Outcome::BadCheckpoint { .. } | Outcome::ShimEnded => false,
    };
    has_failed && *ran_ms < FAST_MS && attempt.stop.is_none() && attempt.seats.len() == 1
}

impl Leader {
    /// A worker reported something about its live attempt. Remembers the worker if the attempt
    /// failed there within seconds, and forgets such failures of the same task if it succeeded.
    pub(crate) fn on_possible_failure(&mut self, worker: WorkerId, report: &Report) {
        let Some(attempt) = self.view.live.get(&report.token).map(|live| &live.attempt) else { return };
        let (at, tick) = (attempt.at, self.tick(self.clock));
        let started = attempt.started.map_or(tick, |started| started.tick);
        let is_fast = is_fast_failure(attempt, &report.kind);
        if is_fast || matches!(report.kind, ReportKind::Health(Health::Failed { .. })) {
            self.view.on_replica_failed(report.token, worker, tick);
        }
        if is_fast {
            self.view.avoid(at, worker, tick);
        } else if matches!(report.kind, ReportKind::Ended { outcome: Outcome::Exit(0), .. }) {
            self.view.trust(at, worker, started);
        }
    }
}
