//! The reports in which the ranks of a gang say whether they are in a save. Rank 0 reads all, the others read its own.

use super::notes::{Note, Poll, Topic};
use crate::rank::Rank;
use crate::turn::{Now, Turn};
use crate::{ScanReport, SharedReports};
use muster_grading::pairing::{Activity, GangReports, OwnWrites, RankReport, StopTimes};
use std::collections::BTreeSet;
use std::ops::Range;

/// Time between two checks for news to report, ms.
const CHECK_EVERY_MS: u64 = 100;
/// Minimum time between two reports that no other rank is reading yet, ms.
const UNREAD_EVERY_MS: u64 = 1_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Reports {
    known: GangReports,
    /// They were read after the last scan.
    are_new: bool,
    /// The wall time at which the last scan has ended.
    scanned_ms: i64,
    /// In a shared folder: the files of a rank above 0, and what rank 0 knows of those of all ranks.
    own_writes: Option<OwnWrites>,
    lasting_roles: BTreeSet<String>,
    next_check_ms: u64,
    posted_ms: u64,
}

impl Reports {
    pub fn for_scan(&mut self) -> SharedReports {
        SharedReports { reports: self.known.clone(), are_new: std::mem::take(&mut self.are_new) }
    }

    pub fn on_scanned(&mut self, report: &mut ScanReport, now: Now) {
        if report.unreadable.is_none() {
            self.scanned_ms = now.wall_ms;
        }
        self.own_writes = report.own_writes.take().or(self.own_writes.take());
        if let Some(roles) = report.lasting_roles.take() {
            self.lasting_roles = roles;
        }
    }

    /// Whether a stop has to wait for a save that this rank's own scans do not show.
    pub fn holds_stop(&self, stop: StopTimes) -> bool {
        self.known.holds_stop(stop)
            || self.own_writes.as_ref().is_some_and(|own| own.holds_stop(&self.known, stop.now_ms))
    }

    /// Whether another rank is writing a save during a stop, or in its grace period.
    pub fn has_writing_rank(&self, now: Now) -> bool {
        self.known.valid(now.wall_ms).any(|report| report.is_writing_save)
    }

    /// Whether another rank is finishing the last save in the shared folder, or still runs and `may_begin` it.
    pub fn has_last_writes(&self, may_begin: bool, now: Now) -> bool {
        self.known.has_writing_rank(&self.lasting_roles, now.wall_ms)
            || (may_begin && self.known.has_running_rank(now.wall_ms))
    }
}

impl Rank {
    /// The ranks that may save, from rank 0 on.
    fn reporting_ranks(&self) -> u32 {
        match self.records.gang {
            None => 0,
            Some(gang) if self.setup.spec.is_single && !gang.is_shared => 1,
            Some(gang) => gang.size,
        }
    }

    /// The ranks whose reports this one needs.
    fn read_ranks(&self) -> Range<u32> {
        let reporting = self.reporting_ranks();
        if self.setup.rank == 0 { 1..reporting } else { 0..reporting.min(1) }
    }

    /// Waits for a read of the reports that has begun at this time or later.
    pub fn read_reports(&mut self, since_ms: u64, turn: &mut Turn) -> Option<()> {
        let ranks = self.read_ranks();
        self.notes.read_of(Topic::Reports, ranks, since_ms, turn).map(drop)
    }

    /// Waits for the next read of the reports. Without any to read, this only takes its time.
    pub fn poll_reports(&mut self, poll: &mut Poll, turn: &mut Turn) -> Option<()> {
        let ranks = self.read_ranks();
        poll.next_of(&mut self.notes, ranks, turn).map(drop)
    }

    /// Where the store does not answer, the last report stays.
    pub fn on_notes_read(&mut self, topic: Topic, notes: Vec<Note>, turn: &Turn) {
        if topic != Topic::Reports {
            return self.notes.on_read(topic, notes);
        }
        for note in notes {
            if let Note::Report { rank, report } = note {
                self.reports.known.on_read(rank, report, turn.now.wall_ms);
            }
        }
        self.reports.are_new = true;
        self.notes.on_read(topic, Vec::new());
    }

    /// Rank 0 reads the reports before a scan of a shared folder, unless that rests and nothing depends on them.
    pub fn needs_reports_for_scan(&self, now: Now) -> bool {
        let has_files = || self.reports.known.valid(now.wall_ms).any(|report| !report.files.is_empty());
        self.judges_shared_folder() && (self.scans.view.has_round || self.stop(now).is_some() || has_files())
    }

    fn reports_itself(&self) -> bool {
        self.records.folder.is_some() && self.setup.rank < self.reporting_ranks()
    }

    /// Writes the report of a running rank if it has news, or has to be repeated.
    pub fn advance_reports(&mut self, turn: &mut Turn) -> Option<()> {
        if !self.reports_itself() || self.exited().is_some() || self.notes.is_writing(Topic::Reports) {
            return None;
        }
        turn.until(self.reports.next_check_ms)?;
        self.reports.next_check_ms = turn.after(CHECK_EVERY_MS);
        let report = self.report(turn);
        let is_read = self.records.gang.is_some_and(|gang| gang.is_shared)
            || self.signalled_ms().is_some()
            || report.is_stopping;
        let is_due = match self.notes.written(Topic::Reports) {
            Some(Note::Report { report: last, .. }) => {
                (is_read || turn.now.ms >= self.reports.posted_ms + UNREAD_EVERY_MS) && report.is_due(last)
            }
            _ => true,
        };
        if is_due {
            self.reports.posted_ms = turn.now.ms;
            self.notes.post(Note::Report { rank: self.setup.rank, report });
        }
        Some(())
    }

    /// Without this last report, a stop of another rank only waits a little longer.
    pub fn report_end(&mut self, turn: &Turn) {
        if self.reports_itself() {
            self.notes.post(Note::Report { rank: self.setup.rank, report: self.report(turn) });
        }
    }

    /// During a stop and a grace period, rank 0 speaks for all.
    fn report(&self, turn: &Turn) -> RankReport {
        let now = turn.now;
        let reports = &self.reports;
        let stop = self.stop(now);
        let is_first = self.setup.rank == 0;
        let holds_for_others = is_first && stop.is_some_and(|stop| reports.holds_stop(stop.times(now)));
        let activity = if self.end().is_some() {
            Activity::Ended
        } else if self.signalled_ms().is_some() {
            Activity::Signalled
        } else if self.own_saves(now).is_saving() || holds_for_others {
            Activity::Saving
        } else {
            Activity::Computing
        };
        let writes_for_others = is_first && reports.has_writing_rank(now);
        let is_writing_save = match activity {
            Activity::Signalled => self.is_writing_save(turn) || writes_for_others,
            Activity::Saving => stop.is_some() && (self.scans.view.is_saving || writes_for_others),
            Activity::Computing | Activity::Ended => false,
        };
        RankReport {
            activity,
            is_stopping: stop.is_some(),
            is_writing_save,
            // The copy of a large save delays the next scan, and the save goes on until then.
            at_ms: if activity == Activity::Saving || is_writing_save {
                now.wall_ms
            } else {
                reports.scanned_ms
            },
            files: reports.own_writes.as_ref().map(|own| own.report(reports.scanned_ms)).unwrap_or_default(),
            lasting_roles: reports.lasting_roles.clone(),
        }
    }
}
