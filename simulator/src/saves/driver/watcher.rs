//! Turns a scan order of the machine into its report. A scan takes no time, and each copy succeeds.

use super::Process;
use crate::rng::Rng;
use crate::saves::SavePlant;
use crate::saves::scanner::{LATE_MS, Scanner, scan_pause_ms};
use crate::saves::timeline::{File, Folder, Purpose};
use muster_grading::pairing::{FileVersion, OwnWrites, PeerWrites, SaveId};
use muster_grading::{Candidate, CandidateKind, End, Habits, Scope, Settings};
use muster_saving::{Demand, Moment, ScanCost, ScanOrder, ScanReport, Snapshot, Use};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The machine pauses for this many times the processor time of a scan.
const REST: u32 = 20;

/// The share of the scans that a starved worker makes late, ‰, and from when on.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScanPace {
    pub late_permille: u64,
    pub late_from_ms: i64,
}

/// The files of a snapshot, or those that a program has committed by their path.
#[derive(Debug, Default)]
pub struct HeldFolder {
    pub folder: Folder,
    pub habits: Habits,
    /// Its position in [`Watcher::held`].
    pub number: usize,
    pub id: SaveId,
    pub made_ms: i64,
    pub has_ended: bool,
    pub is_complete: bool,
    /// It is a complete save, and leaves out no file.
    pub is_present_save: bool,
}

#[derive(Debug, Clone)]
pub struct Watcher {
    /// All snapshots, the oldest first.
    pub held: Vec<Rc<HeldFolder>>,
    /// Until when all scans were in time.
    pub timely_until_ms: i64,
    pub newest_save: Option<SaveId>,
    pub scanned_ms: i64,
    scanner: Scanner,
    settle_ms: i64,
    /// In a shared folder: what a rank above 0 writes, and what rank 0 knows of that.
    own_writes: OwnWrites,
    peers: PeerWrites,
    pace: ScanPace,
    plant: Option<SavePlant>,
    rng: Rng,
}

fn version_of(file: &File) -> FileVersion {
    FileVersion { size: file.size, written_ms: file.written_ms }
}

impl Watcher {
    pub fn new(
        settings: &Settings,
        scanner: Scanner,
        pace: ScanPace,
        plant: Option<SavePlant>,
        rng: Rng,
    ) -> Self {
        Self {
            held: Vec::new(),
            timely_until_ms: i64::MAX,
            newest_save: None,
            scanner,
            scanned_ms: 0,
            settle_ms: settings.settle_ms,
            own_writes: OwnWrites::new(settings.settle_ms),
            peers: PeerWrites::new(settings.settle_ms),
            pace,
            plant,
            rng,
        }
    }

    pub fn scan(&mut self, order: &ScanOrder, process: &mut impl Process, now_ms: i64) -> ScanReport {
        if let Some(shared) = &order.reports {
            self.peers.on_reports(&shared.reports, now_ms);
            process.refresh(self.peers.files());
        }
        let (end, at_ms) = match order.moment {
            Moment::Running => {
                process.advance(now_ms);
                (None, now_ms)
            }
            Moment::Ended { end, at_ms } => (Some(end), at_ms),
        };
        if self.scanner.grader.scope() == Scope::Folder && order.rank >= order.folder.ranks {
            return self.find_own_writes(process.folder(), end, now_ms);
        }
        // The folder stays as the last scan has found it.
        let is_graded = end.is_some() && order.demand.is_some();
        let (candidates, has_changes) =
            if is_graded { (Vec::new(), false) } else { self.grade(order, process, end, at_ms) };
        let mut report = ScanReport { has_changes, ..ScanReport::default() };
        let listed = |path: &str| process.folder().get(path).map(version_of);
        let has_other_save =
            order.reports.is_some() && self.peers.has_save_in_progress(&self.scanner.grader, &listed);
        if let Some(demand) = order.demand {
            let present = demand.candidate(self.scanner.grader.present(self.scanned_ms));
            report.snapshots.extend(present.and_then(|it| self.take(&it, Some(demand), process, now_ms)));
        } else {
            let awaits_others = has_other_save || order.reports.as_ref().is_some_and(|it| !it.are_new);
            for candidate in &candidates {
                match order.use_of(candidate, &self.scanner.grader, &|| false) {
                    Use::Take if !awaits_others => {
                        report.snapshots.extend(self.take(candidate, None, process, now_ms));
                    }
                    Use::Skip => self.scanner.grader.taken(candidate, self.scanned_ms),
                    Use::Take | Use::Postpone => {}
                }
            }
            report.cost = Some(self.cost(now_ms));
        }
        let grader = &self.scanner.grader;
        let mut view = order.view(grader, self.newest_save.clone(), self.scanned_ms);
        view.is_saving |= has_other_save;
        report.view = Some(view);
        report.lasting_roles = order.reports.as_ref().map(|_| self.peers.lasting_roles(grader));
        report
    }

    /// The candidates, and whether the folder has changed.
    fn grade(
        &mut self,
        order: &ScanOrder,
        process: &impl Process,
        end: Option<End>,
        at_ms: i64,
    ) -> (Vec<Candidate>, bool) {
        self.scanned_ms = at_ms;
        let mut scan = self.scanner.compare(process.folder(), at_ms, end);
        if order.reports.is_some() {
            self.peers.complete(&mut scan, &self.scanner.grader);
        }
        let candidates = self.scanner.grader.on_scan(&scan, &|path| process.form(path));
        (candidates, !scan.changes.is_empty() || !scan.removals.is_empty())
    }

    /// A cost after which the machine makes the drawn pause.
    fn cost(&mut self, now_ms: i64) -> ScanCost {
        let late_permille = if now_ms < self.pace.late_from_ms { 0 } else { self.pace.late_permille };
        let pause_ms = scan_pause_ms(&mut self.rng, late_permille);
        if pause_ms >= LATE_MS {
            self.timely_until_ms = self.timely_until_ms.min(now_ms);
        }
        ScanCost { cpu: Duration::from_millis(pause_ms.unsigned_abs()) / REST, ..ScanCost::default() }
    }

    /// A rank above 0 of a shared folder only looks at its open files.
    fn find_own_writes(&mut self, folder: &Folder, end: Option<End>, now_ms: i64) -> ScanReport {
        if let Some(end) = end {
            self.own_writes.on_end(end.manner);
        } else {
            let grader = &self.scanner.grader;
            let open = folder.iter().filter(|(path, file)| file.is_open && !grader.is_busy(path));
            let open = open.map(|(path, _)| path.clone()).collect();
            self.own_writes.observe(&open, &|path| folder.get(path).map(version_of), now_ms);
        }
        let own_writes = Some(self.own_writes.clone());
        ScanReport { own_writes, cost: Some(self.cost(now_ms)), ..ScanReport::default() }
    }

    /// Makes a snapshot. Only a plant drops it.
    fn take(
        &mut self,
        candidate: &Candidate,
        demand: Option<Demand>,
        process: &mut impl Process,
        now_ms: i64,
    ) -> Option<Arc<Snapshot>> {
        self.scanner.grader.taken(candidate, self.scanned_ms);
        let is_complete = candidate.doubt.is_none();
        if !is_complete && self.plant == Some(SavePlant::DiscardsDoubtful) {
            return None;
        }
        let id = process.identify(&candidate.save);
        let is_complete_save = is_complete && candidate.kind == CandidateKind::Save;
        if is_complete_save {
            self.newest_save = Some(id.clone());
        }
        // An amendment has the identity of its save.
        let of_save = self.newest_save.clone().filter(|save| is_complete && save.serial == id.serial);
        let id = of_save.unwrap_or(id);
        let mut folder = process.folder().clone();
        folder.retain(|path, file| !candidate.left_out.contains(path) || self.is_kept_by_plant(file));
        let number = self.held.len();
        let mut snapshot = Snapshot::of(candidate, id.clone(), number as u64, now_ms.unsigned_abs());
        if let Some(demand) = demand {
            demand.finish(&mut snapshot, now_ms);
        }
        self.held.push(Rc::new(HeldFolder {
            folder,
            habits: self.scanner.grader.habits_with_round(),
            number,
            id,
            made_ms: self.scanned_ms,
            has_ended: self.scanner.grader.end().is_some(),
            is_complete,
            is_present_save: is_complete_save && candidate.left_out.is_empty(),
        }));
        Some(Arc::new(snapshot))
    }

    fn is_kept_by_plant(&self, file: &File) -> bool {
        self.plant == Some(SavePlant::KeepsFastHalves)
            && file.purpose == Purpose::Result
            && self.scanned_ms - file.born_ms < self.settle_ms
    }
}
