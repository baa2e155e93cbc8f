//! Each rank reports whether it is in a save, so that the stop of one rank does not cut the save of another. The
//! ranks of a program wait for each other, so the end of one is the end of all.
//!
//! Rank 0 reads all reports, and its own then speaks for the gang. The others read only that one, so the number of
//! reads grows with the ranks, and not with their square.

use super::identity::SKEW_MS;
use super::own_writes::{WriteState, WrittenFile};
use crate::names::role_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A report that is older says nothing about a save that has just begun, ms.
const FRESH_MS: i64 = 750 + SKEW_MS;
/// A stop waits this long for a fresh report. The other worker may be lost, or may not have heard of the stop, ms.
const ANSWER_MS: i64 = 3_000;
/// A rank repeats its report this often during a stop, and otherwise while it is in a save or has files, ms.
const REPEAT_IN_STOP_MS: i64 = 250;
const REPEAT_MS: i64 = 5_000;
/// A report that should have been repeated, and has stayed the same for this long, is that of a lost worker, ms.
const LOST_MS: i64 = 4 * REPEAT_MS;

/// What the program of a rank is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    #[default]
    Computing,
    Saving,
    /// It has got the signal of a stop. The save that this begins may need the other ranks, so they get theirs too.
    Signalled,
    Ended,
}

/// The note of one rank about its program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RankReport {
    pub activity: Activity,
    /// A stop waits on its worker. The activity of rank 0 is then that of the gang.
    pub is_stopping: bool,
    /// The program is writing a save in its grace period. For rank 0, that of any rank is.
    pub is_writing_save: bool,
    /// When its worker has found this, ms since 1970.
    pub at_ms: i64,
    /// In a shared folder: what a rank above 0 is writing, and the roles that rank 0 knows to stay open.
    pub files: Vec<WrittenFile>,
    pub lasting_roles: BTreeSet<String>,
}

impl RankReport {
    /// Whether this report has to replace the `last` one.
    #[must_use]
    pub fn is_due(&self, last: &Self) -> bool {
        let age_ms = self.at_ms - last.at_ms;
        if *self != (Self { at_ms: self.at_ms, ..last.clone() }) {
            true
        } else if self.is_stopping && !self.is_final() {
            age_ms >= REPEAT_IN_STOP_MS
        } else {
            self.is_repeated() && age_ms >= REPEAT_MS
        }
    }

    /// Whether no stop waits for this rank any more.
    fn is_final(&self) -> bool {
        matches!(self.activity, Activity::Signalled | Activity::Ended)
    }

    fn is_repeated(&self) -> bool {
        self.activity == Activity::Saving
            || self.is_writing_save
            || (!self.files.is_empty() && self.activity != Activity::Ended)
    }
}

/// What a stop knows about the saves of its own rank.
#[derive(Debug, Clone, Copy)]
pub struct OwnSaves {
    /// The program is making a save that can be complete in time.
    pub is_in_save: bool,
    /// A snapshot waits for its commit.
    pub is_committing: bool,
    /// A save that was complete after the beginning of the stop is committed.
    pub has_committed: bool,
    pub is_shared: bool,
}

impl OwnSaves {
    /// Whether the signal would cut a save that is worth the wait. A program that saves all the time is never idle, so
    /// a new checkpoint is enough. In a shared folder it is not, because the next save overwrites its only copy.
    #[must_use]
    pub fn is_saving(self) -> bool {
        self.is_in_save && (self.is_shared || !self.has_committed)
    }

    #[must_use]
    pub fn holds_stop(self) -> bool {
        self.is_saving() || (self.is_committing && !self.has_committed)
    }
}

/// A stop that waits on this worker. Times are in ms since 1970.
#[derive(Debug, Clone, Copy)]
pub struct StopTimes {
    pub since_ms: i64,
    pub now_ms: i64,
}

/// The last reports that a rank has read. A rank that neither saves nor watches has none.
#[derive(Debug, Clone, Default)]
pub struct GangReports(BTreeMap<u32, ReadReport>);

#[derive(Debug, Clone)]
struct ReadReport {
    report: RankReport,
    /// When this worker has first read it. The clock of the other worker decides nothing that could cut a save.
    read_ms: i64,
}

impl GangReports {
    pub fn on_read(&mut self, rank: u32, report: RankReport, now_ms: i64) {
        if self.0.get(&rank).is_none_or(|known| known.report != report) {
            self.0.insert(rank, ReadReport { report, read_ms: now_ms });
        }
    }

    /// The reports that still hold.
    pub fn valid(&self, now_ms: i64) -> impl Iterator<Item = &RankReport> {
        let valid =
            self.0.values().filter(move |it| !it.report.is_repeated() || now_ms - it.read_ms < LOST_MS);
        valid.map(|it| &it.report)
    }

    /// Whether a rank is in a save, or is about to say so.
    #[must_use]
    pub fn holds_stop(&self, stop: StopTimes) -> bool {
        self.valid(stop.now_ms).any(|report| report.activity == Activity::Saving || is_awaited(report, stop))
    }

    /// Whether a program still runs that is writing a file of another role than the `lasting` ones.
    #[must_use]
    pub fn has_writing_rank(&self, lasting: &BTreeSet<String>, now_ms: i64) -> bool {
        let running = self.valid(now_ms).filter(|report| report.activity != Activity::Ended);
        let mut files = running.flat_map(|report| &report.files);
        files.any(|file| file.state == WriteState::Writing && !lasting.contains(&role_of(&file.path)))
    }

    /// Whether a program still runs that may begin a last save.
    #[must_use]
    pub fn has_running_rank(&self, now_ms: i64) -> bool {
        self.valid(now_ms).any(|report| report.activity != Activity::Ended)
    }
}

/// Whether a newer report of the rank is due, because its worker gets the same stop.
fn is_awaited(report: &RankReport, stop: StopTimes) -> bool {
    let is_fresh = report.is_stopping && stop.now_ms - report.at_ms <= FRESH_MS;
    let last_sign_ms = if report.is_stopping { stop.since_ms.max(report.at_ms) } else { stop.since_ms };
    !report.is_final() && !is_fresh && stop.now_ms - last_sign_ms < ANSWER_MS
}

#[cfg(test)]
mod tests {
    use super::*;
    use Activity::{Computing, Ended, Saving, Signalled};

    fn report(activity: Activity, is_stopping: bool, at_ms: i64) -> RankReport {
        RankReport { activity, is_stopping, at_ms, ..RankReport::default() }
    }

    #[test]
    fn stop_waits_for_a_rank_that_saves_and_briefly_for_a_fresh_report() {
        // The stop has begun at 10,000, when the report was read.
        for (report, now_ms, expected) in [
            (report(Saving, true, 10_000), 10_100, true),
            (report(Saving, false, 0), 25_000, true),
            (report(Saving, false, 0), 30_000, false),
            (report(Computing, true, 10_000), 10_100, false),
            (report(Computing, true, 10_000), 12_000, true),
            (report(Computing, false, 10_000), 10_100, true),
            (report(Computing, false, 0), 13_000, false),
            (report(Signalled, true, 0), 10_100, false),
            (report(Ended, false, 0), 10_100, false),
        ] {
            let mut reports = GangReports::default();
            reports.on_read(1, report.clone(), 10_000);
            reports.on_read(1, report.clone(), now_ms);
            let holds = reports.holds_stop(StopTimes { since_ms: 10_000, now_ms });
            assert_eq!(holds, expected, "{report:?} at {now_ms}");
        }
    }

    #[test]
    fn new_checkpoint_ends_the_wait_for_a_save_only_if_it_is_a_copy() {
        let local = OwnSaves { is_in_save: true, is_committing: true, has_committed: true, is_shared: false };
        assert!(!local.holds_stop());
        assert!(OwnSaves { is_shared: true, ..local }.holds_stop());
        assert!(OwnSaves { has_committed: false, is_in_save: false, ..local }.holds_stop());
    }

    #[test]
    fn stop_does_not_wait_for_a_rank_without_reports() {
        assert!(!GangReports::default().holds_stop(StopTimes { since_ms: 0, now_ms: 0 }));
    }

    #[test]
    fn report_is_written_at_a_change_and_repeated_only_in_a_save_or_a_stop() {
        for (last, next, expected) in [
            (report(Computing, false, 0), report(Saving, false, 1), true),
            (report(Computing, false, 0), report(Computing, false, 3_600_000), false),
            (report(Saving, false, 0), report(Saving, false, 1_000), false),
            (report(Saving, false, 0), report(Saving, false, 5_000), true),
            (report(Computing, true, 0), report(Computing, true, 250), true),
            (report(Signalled, true, 0), report(Signalled, true, 5_000), false),
        ] {
            assert_eq!(next.is_due(&last), expected, "{last:?} {next:?}");
        }
    }
}
