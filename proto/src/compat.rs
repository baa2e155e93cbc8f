//! Messages of a session from or to a program of 0.2.0.

use crate::convert::{BadBytes, pack, unpack};
use crate::worker::{Register, Reports};
use muster_format::Format;
use muster_model::command::{Report, ReportKind};
use muster_model::workers::worker::WorkerSpec;

impl Register {
    /// Sets the description in both formats, because the worker does not know the member's version yet.
    #[must_use]
    pub fn with_spec(self, spec: &WorkerSpec) -> Self {
        Self { spec: pack(Format::Positional, spec), tagged_spec: pack(Format::Tagged, spec), ..self }
    }

    /// The description, as far as the format of the cluster has it.
    pub fn read_spec(&self, format: Format) -> Result<WorkerSpec, BadBytes> {
        unpack(if format == Format::Tagged && !self.tagged_spec.is_empty() {
            &self.tagged_spec
        } else {
            &self.spec
        })
    }
}

impl Reports {
    #[must_use]
    pub fn new(format: Format, reports: &[Report]) -> Self {
        Self { reports: pack(format, &reports), ..Self::default() }
    }

    /// A worker of 0.2.0 sends some kinds in a second list, and some ends in both.
    pub fn read(&self) -> Result<Vec<Report>, BadBytes> {
        let mut reports: Vec<Report> = unpack(&self.reports)?;
        if !self.newer.is_empty() {
            let newer: Vec<Report> = unpack(&self.newer)?;
            let end =
                |it: &Report| matches!(it.kind, ReportKind::Ended { .. }).then_some((it.token, it.rank));
            reports.retain(|report| {
                end(report).is_none() || newer.iter().all(|other| end(other) != end(report))
            });
            reports.extend(newer);
        }
        Ok(reports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
    use muster_model::jobs::attempt::Outcome;

    #[test]
    fn end_in_both_lists_counts_once() {
        let report =
            |kind| Report { token: Token(1), rank: 0, at: IndexRef::new(JobId(1), TaskNo(0), 0), kind };
        let end = |outcome| {
            report(ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 0, remnants: Vec::new() })
        };
        let message = Reports {
            newer: pack(Format::Positional, &vec![end(Outcome::ShimEnded)]),
            ..Reports::new(Format::Positional, &[report(ReportKind::Running), end(Outcome::Fenced)])
        };
        assert_eq!(message.read(), Ok(vec![report(ReportKind::Running), end(Outcome::ShimEnded)]));
    }
}
