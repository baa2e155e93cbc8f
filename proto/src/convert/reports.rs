//! Reports of workers in `muster.worker.v1`. Kinds of reports that members of version 0.1.0 do not
//! know travel in a field of their own, which those members ignore. The end of an attempt has to reach
//! them too, so it is sent in both forms.

use super::packed::{BadBytes, pack, unpack};
use crate::worker::Reports;
use muster_model::command::{Report, ReportKind};
use muster_model::jobs::attempt::Outcome;

/// The message with these reports.
#[must_use]
pub fn reports_message(reports: Vec<Report>) -> Reports {
    let newer: Vec<Report> = reports.iter().filter(|report| is_newer(report)).cloned().collect();
    let reports: Vec<Report> = reports.into_iter().filter_map(for_all).collect();
    let newer = if newer.is_empty() { bytes::Bytes::new() } else { pack(&newer) };
    Reports { reports: pack(&reports), newer }
}

fn is_newer(report: &Report) -> bool {
    matches!(
        report.kind,
        ReportKind::Storing | ReportKind::Health(_) | ReportKind::Ended { outcome: Outcome::ShimEnded, .. }
    )
}

/// The report as every member understands it. `None` if there is no such form.
fn for_all(mut report: Report) -> Option<Report> {
    match &mut report.kind {
        ReportKind::Storing | ReportKind::Health(_) => return None,
        ReportKind::Ended { outcome, .. } if *outcome == Outcome::ShimEnded => *outcome = Outcome::Fenced,
        _ => {}
    }
    Some(report)
}

/// The reports of a message. `is_upgraded` returns whether all members understand the newer kinds;
/// without that, these reports are left out.
///
/// # Errors
/// [`BadBytes`].
pub fn read_reports(message: &Reports, is_upgraded: impl FnOnce() -> bool) -> Result<Vec<Report>, BadBytes> {
    let mut reports: Vec<Report> = unpack(&message.reports)?;
    if !message.newer.is_empty() && is_upgraded() {
        let newer: Vec<Report> = unpack(&message.newer)?;
        let is_end = |report: &Report| matches!(report.kind, ReportKind::Ended { .. });
        let is_replaced = |report: &Report| {
            let is_same = |other: &Report| (other.token, other.rank) == (report.token, report.rank);
            is_end(report) && newer.iter().any(|other| is_end(other) && is_same(other))
        };
        reports.retain(|report| !is_replaced(report));
        reports.extend(newer);
    }
    Ok(reports)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};

    #[test]
    fn reports_of_newer_kinds_are_separate() {
        let of = |token, kind| Report {
            token: Token(token),
            rank: 0,
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            kind,
        };
        let all = vec![of(7, ReportKind::Running), of(8, ReportKind::Storing)];
        let message = reports_message(all.clone());
        assert_eq!(read_reports(&message, || true), Ok(all.clone()));
        assert_eq!(read_reports(&message, || false), Ok(all[..1].to_vec()));
        // A member of version 0.1.0 reads the first field only.
        assert_eq!(unpack::<Vec<Report>>(&message.reports), Ok(all[..1].to_vec()));
        assert!(reports_message(all[..1].to_vec()).newer.is_empty());
    }

    #[test]
    fn reports_of_a_killed_shim_reach_every_member() {
        let of = |token, outcome| Report {
            token: Token(token),
            rank: 0,
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            kind: ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5 },
        };
        let all = vec![of(7, Outcome::Exit(0)), of(8, Outcome::ShimEnded)];
        let message = reports_message(all.clone());
        assert_eq!(read_reports(&message, || true), Ok(all.clone()));
        let released = vec![of(7, Outcome::Exit(0)), of(8, Outcome::Fenced)];
        assert_eq!(read_reports(&message, || false), Ok(released.clone()));
        assert_eq!(unpack::<Vec<Report>>(&message.reports), Ok(released));
    }
}
