//! Sends reports. That an attempt runs is not urgent, so this report waits briefly for another one. The
//! start and the end of a short attempt then need only one message and one entry in the log.
//!
//! While the shim has many attempts to start, ends wait too: the attempts that would replace them could only
//! join that queue. A burst then needs few entries.

use super::ActionRunner;
use crate::session::Outbox;
use muster_failpoint::{Point, pass};
use muster_model::command::{Report, ReportKind};
use muster_proto::worker::worker_message::Kind as Up;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long the report of a start waits.
const START_WAITS: Duration = Duration::from_millis(2);
/// With more attempts to start than this, the shim is busy until the answer to a report arrives.
const BUSY_FROM: usize = 24;
/// How long starts and ends wait while the shim is busy.
const BURST_WAITS: Duration = Duration::from_millis(25);

/// The reports that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    reports: Vec<Report>,
    /// When the first of them was added.
    since: Option<Instant>,
    due: Option<Instant>,
    /// The attempts that a shim has yet to start.
    pub unstarted: BTreeSet<u64>,
}

impl Waiting {
    /// Adds reports, and returns those that have to be sent now, in their order.
    fn add(&mut self, mut reports: Vec<Report>, now: Instant) -> Vec<Report> {
        self.reports.append(&mut reports);
        let is_busy = self.unstarted.len() > BUSY_FROM;
        let patience = |report: &Report| match report.kind {
            ReportKind::Running | ReportKind::Ended { .. } if is_busy => BURST_WAITS,
            ReportKind::Running => START_WAITS,
            _ => Duration::ZERO,
        };
        let Some(waits) = self.reports.iter().map(patience).min() else { return Vec::new() };
        let due = *self.since.get_or_insert(now) + waits;
        self.due = Some(due);
        if now < due { Vec::new() } else { self.take() }
    }

    fn take(&mut self) -> Vec<Report> {
        (self.since, self.due) = (None, None);
        std::mem::take(&mut self.reports)
    }
}

impl ActionRunner {
    /// When a turn is necessary to send the waiting reports or releases.
    pub fn messages_due(&self) -> Option<Instant> {
        self.waiting.due.into_iter().chain(self.unreleased.as_ref().map(|unreleased| unreleased.due)).min()
    }

    pub(super) fn report(&mut self, reports: Vec<Report>, outbox: Option<&Outbox>) {
        let Some(outbox) = outbox else {
            // The next session begins with all reports.
            self.waiting.take();
            return;
        };
        let reports = self.waiting.add(reports, Instant::now());
        if reports.is_empty() {
            return;
        }
        if reports.iter().any(|report| matches!(report.kind, ReportKind::Ended { .. })) {
            pass(Point::ResultJournaled);
        }
        outbox.send(Up::Reports(muster_proto::worker::Reports::new(&reports)));
        pass(Point::ResultSent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
    use muster_model::jobs::attempt::Outcome;

    fn report(token: u64, kind: ReportKind) -> Report {
        Report { token: Token(token), rank: 0, at: IndexRef::new(JobId(7), TaskNo(1), 2), kind }
    }

    #[test]
    fn report_of_a_start_is_sent_before_the_next_other_report() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        let (start, end) = (report(1, ReportKind::Running), report(1, ReportKind::Storing));
        assert!(waiting.add(vec![start.clone()], now).is_empty());
        assert_eq!(waiting.add(vec![end.clone()], now), [start, end]);
        assert!(waiting.add(Vec::new(), now).is_empty());
        assert_eq!(waiting.due, None);
    }

    #[test]
    fn report_of_a_start_is_not_delayed_by_later_starts() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        assert!(waiting.add(vec![report(1, ReportKind::Running)], now).is_empty());
        assert!(waiting.add(vec![report(2, ReportKind::Running)], now + START_WAITS / 2).is_empty());
        assert_eq!(waiting.due, Some(now + START_WAITS));
        assert_eq!(waiting.add(Vec::new(), now + START_WAITS).len(), 2);
        assert_eq!(waiting.due, None);
    }

    #[test]
    fn ends_wait_only_while_the_shim_is_busy_and_not_for_long() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        let ended = ReportKind::Ended {
            outcome: Outcome::Exit(0),
            artifacts: Vec::new(),
            ran_ms: 1,
            remnants: Vec::new(),
        };
        let end = || vec![report(1, ended.clone())];
        waiting.unstarted.extend(0..=BUSY_FROM as u64);
        assert!(waiting.add(end(), now).is_empty());
        assert_eq!(waiting.add(Vec::new(), now + BURST_WAITS), end());
        assert!(waiting.add(end(), now).is_empty());
        assert_eq!(waiting.add(vec![report(2, ReportKind::Storing)], now).len(), 2);
        assert!(waiting.add(end(), now).is_empty());
        waiting.unstarted.pop_first();
        assert_eq!(waiting.add(Vec::new(), now), end());
    }
}
