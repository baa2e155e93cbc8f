//! Sends reports. That an attempt runs is not urgent, so this report waits briefly for another one. The
//! start and the end of a short attempt then need only one message and one entry in the log.

use super::ActionRunner;
use crate::session::Outbox;
use muster_core::command::{Report, ReportKind};
use muster_failpoint::{Point, pass};
use muster_proto::convert::reports_message;
use muster_proto::worker::worker_message::Kind as Up;
use std::time::Duration;
use tokio::time::Instant;

/// How long the report of a start waits.
const START_WAITS: Duration = Duration::from_millis(2);

/// The reports of starts that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    reports: Vec<Report>,
    due: Option<Instant>,
}

impl Waiting {
    /// Adds reports, and returns those that have to be sent now, in their order.
    fn add(&mut self, mut reports: Vec<Report>, now: Instant) -> Vec<Report> {
        let is_urgent = reports.iter().any(|report| report.kind != ReportKind::Running);
        self.reports.append(&mut reports);
        if self.reports.is_empty() || (!is_urgent && now < *self.due.get_or_insert(now + START_WAITS)) {
            return Vec::new();
        }
        std::mem::take(self).reports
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
            self.waiting = Waiting::default();
            return;
        };
        let reports = self.waiting.add(reports, Instant::now());
        if reports.is_empty() {
            return;
        }
        if reports.iter().any(|report| matches!(report.kind, ReportKind::Ended { .. })) {
            pass(Point::ResultJournaled);
        }
        outbox.send(Up::Reports(reports_message(reports)));
        pass(Point::ResultSent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_core::model::ids::{IndexRef, JobId, TaskNo, Token};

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
}
