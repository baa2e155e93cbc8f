//! The warning that a folder changes without a complete checkpoint, and its cause if that is in the commits. Out of
//! scope: when it is due, which [`muster_grading::RiskTracker`] decides during a scan.

use crate::rank::Rank;
use crate::turn::{Now, Turn};
use crate::{ScanReport, Snapshot, UnsavedWork};
use muster_grading::{CandidateKind, Weight};
use muster_model::training::risk::{RiskCause, RiskWarning};

/// The time between two checks, ms. Each one grades the folder again.
const CHECK_EVERY_MS: u64 = 1_000;
/// A commit that takes longer than this is itself the cause, ms.
const SLOW_COMMIT_MS: u64 = 10_000;

/// What a scan does for the warning.
#[derive(Debug, Clone, Default)]
pub struct RiskCheck {
    /// A complete checkpoint has advanced since the last scan.
    pub has_advanced: bool,
    pub is_due: bool,
    /// `None` if the cause is in the folder.
    pub cause: Option<RiskCause>,
}

#[derive(Debug, Clone)]
pub struct RiskFinding {
    pub warning: Option<RiskWarning>,
    /// The program makes regular saves, which are not among its busy files.
    pub resumes_from_saves: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Risk {
    has_advanced: bool,
    /// Why the last commit has failed, and the file whose last copy has. A success removes each.
    pub failed_commit: Option<RiskCause>,
    failed_copy: Option<String>,
    resumes_from_saves: bool,
    committing_since_ms: Option<u64>,
    next_check_ms: u64,
    pub warning: Option<RiskWarning>,
    /// An advance has ended a warning, and the task's stderr does not say that yet.
    has_recovered: bool,
}

impl Risk {
    /// The log has a new complete checkpoint of this attempt.
    pub fn on_advance(&mut self) {
        *self = Self {
            has_advanced: true,
            has_recovered: self.has_recovered || self.warning.is_some(),
            resumes_from_saves: self.resumes_from_saves,
            ..Self::default()
        };
    }
}

impl Rank {
    pub fn risk_check(&mut self, now: Now) -> RiskCheck {
        let has_advanced = std::mem::take(&mut self.risk.has_advanced);
        if now.ms < self.risk.next_check_ms || self.exited().is_some() {
            return RiskCheck { has_advanced, ..RiskCheck::default() };
        }
        let since_ms = self.risk.committing_since_ms.unwrap_or(now.ms);
        self.risk.committing_since_ms = self.queue.is_committing.then_some(since_ms);
        self.risk.next_check_ms = now.ms + CHECK_EVERY_MS;
        RiskCheck { has_advanced, is_due: true, cause: self.cause_in_commits(now) }
    }

    /// What keeps the snapshots from becoming checkpoints, the gravest first.
    fn cause_in_commits(&self, now: Now) -> Option<RiskCause> {
        let is_slow =
            self.risk.committing_since_ms.is_some_and(|since_ms| now.ms - since_ms >= SLOW_COMMIT_MS);
        match (&self.account.unsaved, &self.commits.store_trouble, &self.risk.failed_commit) {
            (Some(UnsavedWork::Unreadable(error)), _, _) => Some(RiskCause::Unreadable(error.clone())),
            (_, Some(failure), _) => Some(RiskCause::StoreUnreachable(failure.message.clone())),
            (_, _, Some(cause)) => Some(cause.clone()),
            _ if is_slow && self.commits.reported_ms().is_none() => Some(RiskCause::SlowUpload),
            _ if is_slow && self.records.has_peers => Some(RiskCause::Unpaired),
            _ => self.risk.failed_copy.clone().map(RiskCause::CopiesFail),
        }
    }

    pub fn on_risk_scanned(&mut self, report: &mut ScanReport, turn: &mut Turn) {
        if let Some(failed_copy) = report.failed_copy.take() {
            self.risk.failed_copy = failed_copy;
        }
        if self.exited().is_none() && std::mem::take(&mut self.risk.has_recovered) {
            self.account.hint("a complete checkpoint is committed now".to_owned(), turn);
        }
        let Some(RiskFinding { warning, resumes_from_saves }) = report.risk.take() else { return };
        self.risk.resumes_from_saves = resumes_from_saves;
        // A checkpoint may have advanced during the scan.
        let warning = warning.filter(|_| !self.risk.has_advanced);
        if let (Some(warning), None) = (&warning, &self.risk.warning) {
            self.account.hint(
                format!("the task changes its files, but gets no complete checkpoint: {warning}"),
                turn,
            );
        }
        self.risk.warning = warning;
    }

    /// The wall time up to which a snapshot has the work of the program. Rows or a database beside regular saves do
    /// not count, because the program resumes from a save.
    pub fn time_of_work(&self, snapshot: &Snapshot, now: Now) -> i64 {
        let adds_work = snapshot.kind == CandidateKind::Amendment && snapshot.weight >= Weight::Rows;
        if adds_work && !self.risk.resumes_from_saves {
            now.wall_of(snapshot.made_ms)
        } else {
            snapshot.save.ended_ms
        }
    }
}
