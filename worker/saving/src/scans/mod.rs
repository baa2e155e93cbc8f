//! When the folder is scanned: at a pace that needs little of a core, for a stop, for a snapshot that a commit needs,
//! and once after the exit. One scan runs at a time.

mod early;
mod order;

pub use order::{
    Demand, FolderView, Leftover, Moment, ScanCost, ScanOrder, ScanReport, SharedReports, SnapshotError, Use,
};

use crate::machine::Phase;
use crate::rank::Rank;
use crate::turn::Turn;
use crate::{Action, NewestCommit, Snapshot};
use early::EarlyScans;
use std::sync::Arc;
use std::time::Duration;

/// Minimum time between two scans. A shared file system serves many machines.
const EVERY: Duration = Duration::from_millis(100);
const EVERY_SHARED: Duration = Duration::from_millis(500);
/// The pause after a scan is this many times its processor time, and less while the program saves.
const REST: u32 = 20;
const REST_IN_SAVES: u32 = 3;
/// The same for the whole time of a scan of a shared file system.
const REST_SHARED: u32 = 5;
/// The pause after an error, which usually lasts.
const AFTER_ERROR: Duration = Duration::from_secs(2);
/// Without a stop, the other ranks hear of a save that can be complete within this time, ms.
const FORESIGHT_MS: i64 = 300_000;

/// `None` if the grade of the folder does not meet the demand.
pub(crate) type Taken = Result<Option<Arc<Snapshot>>, SnapshotError>;

/// The part that wants a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Asker {
    Watch,
    Program,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Regular,
    Last,
    /// The position of its [`Asker`].
    Demand(usize),
}

#[derive(Debug, Clone, Default)]
enum Demanded {
    #[default]
    Nothing,
    Wanted(Demand),
    Taken(Taken),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Scans {
    running: Option<Purpose>,
    /// When the next regular scan is due. `None` during one, and if none is needed.
    due_ms: Option<u64>,
    early: EarlyScans,
    /// The number of regular scans that have begun, and that have ended.
    begun: u64,
    finished: u64,
    has_ended: bool,
    demanded: [Demanded; 2],
    pub view: FolderView,
    /// When the newest snapshot of a complete save was made.
    pub saved_ms: Option<u64>,
    /// The pauses of the program that no report has had yet.
    pub paused_ms: u64,
    /// Counts what a rank above 0 should tell or offer rank 0 at once.
    pub news: u64,
}

impl Scans {
    /// Lets a regular scan begin at this time at the latest.
    pub fn hurry(&mut self, at_ms: u64) {
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due_ms| due_ms.min(at_ms)));
    }

    pub fn begun(&self) -> u64 {
        self.begun
    }

    /// Whether the scan after the exit is done.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Waits for a snapshot of the folder as it is from the first call on.
    pub fn take(&mut self, asker: Asker, demand: Demand) -> Option<Taken> {
        let slot = &mut self.demanded[asker as usize];
        if let Demanded::Taken(taken) = std::mem::replace(slot, Demanded::Wanted(demand)) {
            *slot = Demanded::Nothing;
            return Some(taken);
        }
        None
    }
}

impl Rank {
    /// Whether a regular scan after the first `begun` ones has ended, or none will.
    pub fn has_scanned_after(&self, begun: u64) -> bool {
        self.records.folder.is_none() || self.scans.finished > begun
    }

    pub fn wants_glances(&self) -> bool {
        let is_running =
            matches!(self.phase, Phase::Running | Phase::Stopping { .. } | Phase::Signalled { .. });
        self.scans.early.is_glancing && self.scans.running.is_none() && is_running && !self.is_abandoned
    }

    pub fn on_folder_changed(&mut self, turn: &Turn) {
        if self.wants_glances() && self.scans.early.on_change() {
            self.scans.hurry(turn.now.ms);
        }
    }

    pub fn advance_scans(&mut self, turn: &mut Turn) -> Option<()> {
        if self.records.folder.is_none() || self.scans.running.is_some() {
            return None;
        }
        let wanted = self.scans.demanded.iter().enumerate().find_map(|(position, slot)| match slot {
            Demanded::Wanted(demand) if !self.is_abandoned => Some((position, *demand)),
            _ => None,
        });
        let (purpose, demand) = match (&self.phase, wanted) {
            // Before the last scan, a closed file may be one whose writer has died.
            (Phase::Exited { others: None, .. }, _) if !self.scans.has_ended => (Purpose::Last, None),
            (Phase::Exited { .. }, _) | (Phase::Storing(_), None) => return None,
            (_, Some((position, demand))) => (Purpose::Demand(position), Some(demand)),
            (_, None) if self.is_abandoned => return None,
            (_, None) => {
                let due_ms = self.scans.due_ms?;
                turn.until(due_ms)?;
                if self.needs_reports_for_scan(turn.now) {
                    self.read_reports(due_ms, turn)?;
                }
                self.scans.due_ms = None;
                self.scans.early.on_pause_over();
                self.scans.begun += 1;
                (Purpose::Regular, None)
            }
        };
        self.scans.running = Some(purpose);
        let order = self.scan_order(demand, turn);
        turn.act(Action::Scan(order));
        Some(())
    }

    fn scan_order(&mut self, demand: Option<Demand>, turn: &Turn) -> ScanOrder {
        let now = turn.now;
        let stop = self.stop(now);
        let foreseen_ms = self.records.gang.map(|_| now.wall_ms + FORESIGHT_MS);
        let has_saved = self.steps.committed_ms.is_some();
        let is_regular = demand.is_none();
        ScanOrder {
            moment: match self.exited() {
                Some(exited) => Moment::Ended { end: exited.end, at_ms: exited.exit.wall_ms },
                None => Moment::Running,
            },
            demand,
            rank: self.setup.rank,
            folder: self.records.folder.unwrap_or_default(),
            has_asked: self.requests.has_asked,
            awaited_until_ms: stop.map(|stop| now.wall_of(stop.latest_ms)).or(foreseen_ms),
            is_stopping: stop.is_some(),
            signalled_ms: self.signalled_ms(),
            has_revisions: self.has_revisions(),
            has_checkpoint: self.steps.newest.is_some(),
            // An earlier agent may have made the commit.
            has_own_save: has_saved || self.steps.newest.is_some_and(NewestCommit::is_own_save),
            is_after_resume: self.setup.resumed.is_some() && !has_saved,
            awaited_step: self.steps.awaited.map(|awaited| (awaited.address.step, now.ms - awaited.since_ms)),
            is_idle: self.queue.is_empty() && !self.queue.is_committing,
            has_obstacle: self.obstacle().is_some(),
            reports: (is_regular && self.judges_shared_folder()).then(|| self.reports.for_scan()),
            risk: if is_regular { self.risk_check(now) } else { crate::RiskCheck::default() },
        }
    }

    pub fn on_scanned(&mut self, mut report: ScanReport, turn: &mut Turn) {
        let Some(purpose) = self.scans.running.take() else { return };
        // 1. What any scan tells.
        self.scans.paused_ms += report.paused_ms;
        if let Some(view) = report.view.take() {
            let has_news = report.has_changes || view.has_new_work != self.scans.view.has_new_work;
            self.scans.news += u64::from(has_news);
            self.scans.view = view;
        }
        let saves = report.snapshots.iter().filter(|snapshot| snapshot.is_complete_save());
        self.scans.saved_ms = saves.map(|snapshot| snapshot.made_ms).max().or(self.scans.saved_ms);
        self.on_risk_scanned(&mut report, turn);
        if let Purpose::Demand(position) = purpose {
            let taken = report.error.map_or_else(|| Ok(report.snapshots.pop()), Err);
            self.scans.demanded[position] = Demanded::Taken(taken);
            return;
        }
        // 2. The snapshots that the grader has asked for. Those of a program that has just begun to commit its
        //    folder by itself would come after its own.
        let is_gang = self.folder_ranks() > 1 || self.is_watched_gang();
        if !(self.requests.has_asked && self.has_dir()) {
            for snapshot in std::mem::take(&mut report.snapshots) {
                self.queue.add(snapshot, is_gang);
                self.scans.news += 1;
            }
        }
        self.reports.on_scanned(&mut report, turn.now);
        // 3. The next scan.
        if purpose == Purpose::Last {
            self.scans.has_ended = true;
        } else {
            self.scans.finished += 1;
            if let Some(pause) = self.pause_after(&report) {
                if report.unreadable.is_none() && self.records.folder.is_some_and(|folder| !folder.is_shared)
                {
                    self.scans.early.on_pause(pause);
                }
                self.scans.hurry(turn.after(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)));
            }
        }
        self.account_for_scan(report, turn);
    }

    fn pause_after(&self, report: &ScanReport) -> Option<Duration> {
        if report.unreadable.is_some() {
            return Some(AFTER_ERROR);
        }
        let cost = report.cost?;
        let pause = cost.cpu * if cost.is_active { REST_IN_SAVES } else { REST };
        // During a stop, only a scan tells what the files in the reports of the other ranks mean.
        let is_awaited = matches!(self.phase, Phase::Stopping { .. }) && self.judges_shared_folder();
        if self.has_shared_folder() && self.setup.rank == 0 && !is_awaited {
            return Some(pause.max(EVERY_SHARED).max(cost.elapsed * REST_SHARED));
        }
        Some(pause.max(EVERY))
    }
}
