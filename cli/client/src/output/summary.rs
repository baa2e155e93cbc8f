//! Summary of how far a job or a task is. It never contradicts the state.

use muster_documents::CountsDoc;
use std::fmt::Write;

/// Number of indices that are done, of all, such as `14/15` or `5/5 (2 pruned)`. Skipped ones never count as
/// done, so that the numbers of a job are the sums of those of its tasks.
#[must_use]
pub fn fraction(counts: &CountsDoc) -> String {
    let pruned = counts.pruned.map(|pruned| format!(" ({pruned} pruned)")).unwrap_or_default();
    format!("{}/{}{pruned}", counts.done(), counts.total)
}

/// For example `14/15 done, 1 failed`.
#[must_use]
pub fn text(counts: &CountsDoc) -> String {
    let mut text = format!("{}/{} done", counts.done(), counts.total);
    for (number, state) in [
        (counts.failed, "failed"),
        (counts.pruned.unwrap_or(0), "pruned"),
        (counts.skipped.saturating_sub(counts.pruned.unwrap_or(0)), "skipped"),
        (counts.cancelled, "cancelled"),
        (counts.running, "running"),
        (counts.starting, "starting"),
        (counts.stopping, "stopping"),
        (counts.ready, "ready"),
        (counts.waiting, "waiting"),
        (counts.held, "held"),
    ] {
        if number > 0 {
            let _ = write!(text, ", {number} {state}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_summary_counts_only_successful_work_as_done() {
        let all = CountsDoc { total: 15, ..CountsDoc::default() };
        for (counts, expected) in [
            (CountsDoc { succeeded: 15, ..all }, "15/15 done"),
            (CountsDoc { succeeded: 14, failed: 1, ..all }, "14/15 done, 1 failed"),
            (CountsDoc { failed: 1, skipped: 14, ..all }, "0/15 done, 1 failed, 14 skipped"),
            (CountsDoc { succeeded: 3, cancelled: 12, ..all }, "3/15 done, 12 cancelled"),
            (CountsDoc { succeeded: 9, skipped: 6, pruned: Some(6), ..all }, "15/15 done, 6 pruned"),
            (CountsDoc { succeeded: 14, skipped: 1, ..all }, "14/15 done, 1 skipped"),
            (CountsDoc { succeeded: 3, running: 2, waiting: 10, ..all }, "3/15 done, 2 running, 10 waiting"),
        ] {
            assert_eq!(text(&counts), expected);
        }
    }
}
