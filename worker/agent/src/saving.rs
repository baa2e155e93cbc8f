//! The reports about the saves of an attempt that the log has not answered: a stored checkpoint, and the results
//! that travel with saves. The agent repeats them with each heartbeat until their answers arrive.

use muster_model::command::ReportKind;
use muster_model::jobs::checkpoint::{SaveId, Saved};
use muster_model::training::results::{Coverage, ResultsReport};
use muster_model::workers::lease::RENEW_MS;

#[derive(Debug, Clone, Default)]
pub struct Saving {
    saved: Option<Unanswered<Saved>>,
    results: Option<Unanswered<ResultsReport>>,
}

#[derive(Debug, Clone)]
struct Unanswered<T> {
    content: T,
    /// Time of the last report (boot-time clock, ms).
    reported: Option<u64>,
}

impl<T: Clone> Unanswered<T> {
    fn is_due(&self, now: u64) -> bool {
        self.reported.is_none_or(|at| at + RENEW_MS <= now)
    }

    fn report(&mut self, now: u64) -> T {
        self.reported = Some(now);
        self.content.clone()
    }
}

impl Saving {
    pub fn on_saved(&mut self, saved: Saved) {
        self.saved = Some(Unanswered { content: saved, reported: None });
    }

    pub fn on_results(&mut self, report: ResultsReport) {
        self.results = Some(Unanswered { content: report, reported: None });
    }

    pub fn on_verdict(&mut self, id: SaveId) {
        self.saved.take_if(|it| it.content.id() == id);
    }

    pub fn on_results_answer(&mut self, coverage: Coverage) {
        self.results.take_if(|it| it.content.coverage == coverage);
    }

    pub fn is_empty(&self) -> bool {
        self.saved.is_none() && self.results.is_none()
    }

    /// Whether a report was not sent within the last heartbeat interval.
    pub fn is_due(&self, now: u64) -> bool {
        self.saved.as_ref().is_some_and(|it| it.is_due(now))
            || self.results.as_ref().is_some_and(|it| it.is_due(now))
    }

    /// Creates the reports that are due, and records their time.
    pub fn due(&mut self, now: u64) -> Vec<ReportKind> {
        let saved = self.saved.as_mut().filter(|it| it.is_due(now)).map(|it| it.report(now));
        let results = self.results.as_mut().filter(|it| it.is_due(now)).map(|it| it.report(now));
        saved.map(ReportKind::Saved).into_iter().chain(results.map(ReportKind::Results)).collect()
    }

    /// Creates all reports, and records their time.
    pub fn all(&mut self, now: u64) -> Vec<ReportKind> {
        let saved = self.saved.as_mut().map(|it| it.report(now));
        let results = self.results.as_mut().map(|it| it.report(now));
        saved.map(ReportKind::Saved).into_iter().chain(results.map(ReportKind::Results)).collect()
    }
}
