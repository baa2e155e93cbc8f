//! Moves the reports in which the ranks of a gang say whether they are in a save. Each is a small object of the store.
//! Out of scope: what a report means for a stop.

use super::Status;
use super::place::GangRecord;
use super::stopping::PendingStop;
use super::watcher::Watcher;
use crate::saver::Saver;
use crate::snapshot::scan::now_ms;
use futures::StreamExt;
use muster_grading::pairing::{Activity, GangReports, OwnWrites, RankReport, StopTimes};
use muster_proto::supervise;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Time between two checks for news to report.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Minimum time between two reports that no other rank is reading yet, and after a failed one.
const UNREAD_EVERY: Duration = Duration::from_secs(1);
/// A store that does not answer delays a stop or the end of a rank by this time.
const STORE_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of reports that rank 0 reads at once.
const READS_MAX: usize = 64;

/// What a rank knows about its gang, and has to report.
#[derive(Debug, Default)]
pub(super) struct GangStatus {
    /// `None` for a single rank.
    pub record: Option<GangRecord>,
    pub reports: GangReports,
    /// The reports were read after the last scan.
    pub has_new_reports: bool,
    /// When the last scan has ended, ms since 1970.
    pub scanned_ms: i64,
    /// In a shared folder: the files of a rank above 0, and what rank 0 knows of those of all ranks.
    pub own_writes: Option<OwnWrites>,
    pub lasting_roles: BTreeSet<String>,
}

impl GangStatus {
    /// Records what the next report says about a scan.
    pub fn on_scan(&mut self, watcher: &Watcher) {
        self.scanned_ms = now_ms();
        if let Some(shared) = &watcher.shared {
            self.lasting_roles = shared.peers.lasting_roles(&watcher.grader);
        }
    }

    /// Whether a stop has to wait for a save that this rank's own scans do not show.
    pub fn holds(&self, stop: StopTimes) -> bool {
        self.reports.holds_stop(stop)
            || self.own_writes.as_ref().is_some_and(|own| own.holds_stop(&self.reports, stop.now_ms))
    }
}

fn name_of_report(rank: u32) -> String {
    format!("report {rank}")
}

impl Saver {
    pub(super) fn join_gang(&self) {
        let record = GangRecord::read(&self.whose.root);
        self.folder.status.lock().gang.record = record;
    }

    pub(super) fn gang(&self) -> Option<GangRecord> {
        self.folder.status.lock().gang.record
    }

    /// The ranks that may save, from rank 0 on.
    fn reporting_ranks(&self) -> u32 {
        match self.gang() {
            None => 0,
            Some(gang) if self.whose.spec.is_single && !gang.is_shared => 1,
            Some(gang) => gang.size,
        }
    }

    /// The ranks whose reports this one needs.
    fn read_ranks(&self) -> Range<u32> {
        let reporting = self.reporting_ranks();
        if self.whose.rank == 0 { 1..reporting } else { 0..reporting.min(1) }
    }

    /// Reads the reports that this rank needs. Where the store does not answer, the last one stays.
    pub(super) async fn read_reports(&self) {
        let read = |rank: u32| async move {
            if let Some(report) = self.read_note::<RankReport>(&name_of_report(rank)).await {
                self.folder.status.lock().gang.reports.on_read(rank, report, now_ms());
            }
        };
        let mut reads = futures::stream::iter(self.read_ranks()).map(read).buffer_unordered(READS_MAX);
        while let Ok(Some(())) = timeout(STORE_WITHIN, reads.next()).await {}
        self.folder.status.lock().gang.has_new_reports = true;
    }

    /// Starts to report, until the last process of the rank has ended.
    pub(super) fn start_reports(self: &Arc<Self>) {
        if self.whose.rank < self.reporting_ranks() {
            supervise::spawn_restarting("checkpoint_folder_reports", self.clone(), |saver| async move {
                saver.unwatched.run_until_cancelled(Box::pin(saver.keep_reporting())).await;
            });
        }
    }

    async fn keep_reporting(&self) {
        let is_shared = self.gang().is_some_and(|gang| gang.is_shared);
        let mut last: Option<RankReport> = None;
        let mut written = Instant::now();
        loop {
            let report = self.report();
            let may_write = is_shared || report.is_stopping || written.elapsed() >= UNREAD_EVERY;
            if last.as_ref().is_none_or(|last| may_write && report.is_due(last)) {
                if self.write_note(&name_of_report(self.whose.rank), &report).await {
                    last = Some(report);
                    written = Instant::now();
                } else {
                    sleep(UNREAD_EVERY).await;
                }
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Without this last report, a stop of another rank only waits a little longer.
    pub(super) async fn report_end(&self) {
        if self.whose.rank < self.reporting_ranks() {
            let name = name_of_report(self.whose.rank);
            let _ = timeout(STORE_WITHIN, self.write_note(&name, &self.report())).await;
        }
    }

    fn report(&self) -> RankReport {
        let is_signalled = self.stopped.lock().is_some();
        let status = self.folder.status.lock();
        let stop = status.stop.filter(|stop| stop.until_ms().is_some());
        let activity = if status.ended.is_some() {
            Activity::Ended
        } else if is_signalled {
            Activity::Signalled
        } else if self.is_saving_for_gang(&status, stop) {
            Activity::Saving
        } else {
            Activity::Computing
        };
        let gang = &status.gang;
        RankReport {
            activity,
            is_stopping: stop.is_some(),
            // The copy of a large save delays the next scan, and the save goes on until then.
            at_ms: if activity == Activity::Saving { now_ms() } else { gang.scanned_ms },
            files: gang.own_writes.as_ref().map(|own| own.report(gang.scanned_ms)).unwrap_or_default(),
            lasting_roles: gang.lasting_roles.clone(),
        }
    }

    /// During a stop, rank 0 speaks for all.
    fn is_saving_for_gang(&self, status: &Status, stop: Option<PendingStop>) -> bool {
        self.own_saves(status).is_saving()
            || (self.whose.rank == 0 && stop.is_some_and(|stop| status.gang.holds(stop.times())))
    }
}
