//! One scan of the folder: grades it, and takes the snapshots that its order wants. Everything here blocks.

use super::copied::{FilePair, are_copies};
use super::glances::Glances;
use super::holding::{CommitFacts, SnapshotFiles, StoredFile, StoredFiles};
use super::watcher::Watcher;
use crate::CommitError;
use crate::known::Base;
use crate::listing::Kind;
use crate::resuming::Resuming;
use crate::saver::Whose;
use crate::snapshot::PauseGate;
use crate::snapshot::held::{is_changed, is_full};
use crate::snapshot::scan::now_ms;
use muster_grading::pairing::{Rotation, SaveId};
use muster_grading::{Candidate, CandidateKind, Scope};
use muster_host::clock::boot_ms;
use muster_host::file_system::FileSystem;
use muster_saving::{Demand, Moment, ScanCost, ScanOrder, ScanReport, Snapshot, SnapshotError, Use};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For this time after a change, ms, the next one may follow soon.
const ACTIVE_MS: i64 = 2_000;

/// What one scan leaves for the next.
pub(crate) struct Scanner {
    whose: Arc<Whose>,
    resuming: Arc<Resuming>,
    copy_metrics: Option<fn(&Path)>,
    pauses: PauseGate,
    /// `None` before the first scan.
    watcher: Option<Watcher>,
    /// `None` until the first glance after a scan.
    glances: Option<Glances>,
    /// The checkpoint that the folder has got, until the first scan.
    pub restored: Option<Base>,
    /// The newest complete save of this attempt with its serial, and the number of snapshots.
    save: Option<(u64, SaveId)>,
    snapshots: u64,
}

#[derive(Default)]
pub(crate) struct Scanned {
    pub report: ScanReport,
    /// Those of its snapshots.
    pub files: Vec<SnapshotFiles>,
    /// From the first scan: the files that the resumed checkpoint has.
    pub restored: Option<Arc<StoredFiles>>,
}

/// A scan in progress.
struct Scan<'a> {
    scanner: &'a mut Scanner,
    watcher: &'a mut Watcher,
    order: &'a ScanOrder,
    commits: CommitFacts,
    scanned: &'a mut Scanned,
}

impl Scanned {
    /// The answer to an order of any kind whose scan could not run.
    pub fn failed(error: &dyn std::error::Error) -> Self {
        let why = format!("the check of the saves could not run: {error}");
        let failure = CommitError::Read { path: "the saves".into(), source: io::Error::other(why.clone()) };
        let error = Some(SnapshotError::Unreadable(failure.into()));
        Self {
            report: ScanReport { error, unreadable: Some(why), ..ScanReport::default() },
            ..Self::default()
        }
    }
}

impl Scanner {
    pub fn new(
        whose: Arc<Whose>,
        resuming: Arc<Resuming>,
        copy_metrics: Option<fn(&Path)>,
        pauses: PauseGate,
    ) -> Self {
        Self {
            whose,
            resuming,
            copy_metrics,
            pauses,
            watcher: None,
            glances: None,
            restored: None,
            save: None,
            snapshots: 0,
        }
    }

    pub fn scan(&mut self, order: &ScanOrder, commits: CommitFacts) -> Scanned {
        self.glances = None;
        let mut scanned = Scanned::default();
        let new = || Watcher::new(&self.whose, self.copy_metrics, self.pauses.clone());
        let done = self.watcher.take().map_or_else(new, Ok).and_then(|mut watcher| {
            let mut scan =
                Scan { scanner: self, watcher: &mut watcher, order, commits, scanned: &mut scanned };
            let done = match order.demand {
                Some(demand) => scan.on_demand(demand),
                None => scan.regular(),
            };
            scanned.report.risk = watcher.check_risk(order);
            self.watcher = Some(watcher);
            done
        });
        if let Err(error) = done {
            self.explain(error, order, &mut scanned.report);
        }
        scanned
    }

    /// Whether files have come or gone since the last scan, but not since the last glance.
    pub fn glance(&mut self) -> bool {
        let Some(watcher) = &self.watcher else { return false };
        let glances = self.glances.get_or_insert_with(|| Glances::new(watcher));
        watcher.place.with_rights(|| glances.have_changed_and_rest())
    }

    fn explain(&self, error: io::Error, order: &ScanOrder, report: &mut ScanReport) {
        let dir = self.whose.spec.dir.as_deref().unwrap_or("$MUSTER_CHECKPOINT_DIR");
        if order.demand.is_none() {
            let why = if is_full(&error) {
                ", because the disk is full; free space on the worker"
            } else {
                &format!(": {error}")
            };
            report.unreadable = Some(format!("the saves in {dir:?} cannot be committed{why}"));
        } else if is_changed(&error) {
            report.error = Some(SnapshotError::Changed(CommitError::Changed { path: dir.into() }.into()));
        } else {
            report.error =
                Some(SnapshotError::Unreadable(CommitError::Read { path: dir.into(), source: error }.into()));
        }
    }

    /// Removes all copies. `stored`: the last scan that a checkpoint has all of.
    pub fn close(&mut self, stored: Option<u64>) {
        self.watcher.iter_mut().for_each(|watcher| watcher.close(stored));
    }
}

impl Scan<'_> {
    fn regular(&mut self) -> io::Result<()> {
        let order = self.order;
        let began = Instant::now();
        let began_cpu = cpu_time();
        // Rank 0 scans for all.
        if self.watcher.settings.scope == Scope::Folder && order.rank >= self.watcher.place.ranks {
            let report = &mut self.scanned.report;
            report.own_writes = self.watcher.note_own_writes(order.moment);
            let cost = ScanCost { cpu: cpu_time().saturating_sub(began_cpu), ..ScanCost::default() };
            report.cost = report.own_writes.is_some().then_some(cost);
            return Ok(());
        }
        // 1. Grade. On a busy machine, that takes long without any work.
        self.watcher.on_reports(order.reports.as_ref());
        self.scanner.resuming.look();
        let candidates = self.grade(order.moment)?;
        let watcher = &*self.watcher;
        self.scanned.report.cost = Some(ScanCost {
            cpu: cpu_time().saturating_sub(began_cpu),
            elapsed: began.elapsed(),
            is_active: now_ms() - watcher.grader.changed_ms() < ACTIVE_MS || watcher.changed == watcher.scans,
        });
        // 2. Take the snapshots.
        let taken = candidates.iter().try_for_each(|candidate| self.on_candidate(candidate));
        self.describe();
        taken?;
        // 3. Find out what the user has to hear.
        let (watcher, report) = (&mut *self.watcher, &mut self.scanned.report);
        if watcher.has_ended {
            report.leftover = watcher.leftover(order);
            report.gap_at_exit =
                watcher.grader.gap_at_exit().filter(|_| !order.commits_itself(watcher.settings.scope));
        } else {
            report.obstacles = watcher.obstacles(order);
        }
        Ok(())
    }

    fn on_demand(&mut self, demand: Demand) -> io::Result<()> {
        // After the exit, the last scan has seen all.
        if self.order.moment == Moment::Running {
            self.grade(Moment::Running)?;
        }
        if let Some(candidate) = demand.candidate(self.watcher.grader.present(self.watcher.scanned_ms)) {
            self.take(&candidate)?;
        }
        self.describe();
        Ok(())
    }

    /// Lets the watcher scan. After its first scan, the restored files are known to be in the store.
    fn grade(&mut self, moment: Moment) -> io::Result<Vec<Candidate>> {
        let candidates = self.watcher.scan(moment)?;
        if let Some(base) = self.scanner.restored.take_if(|_| self.watcher.scans > 0) {
            self.commits.stored = Some(Arc::new(restored(self.watcher, &base)));
            self.scanned.restored.clone_from(&self.commits.stored);
        }
        Ok(candidates)
    }

    fn on_candidate(&mut self, candidate: &Candidate) -> io::Result<()> {
        match self.order.use_of(candidate, &self.watcher.grader, &|| self.is_copy_of_resumed(candidate)) {
            Use::Skip => self.watcher.grader.taken(candidate, self.watcher.scanned_ms),
            Use::Take if !self.watcher.awaits_other_ranks() => match self.take(candidate) {
                // The next scan sees what has changed.
                Err(error) if is_changed(&error) && !self.watcher.has_ended => {
                    self.watcher.grader.spoiled(candidate)
                }
                taken => taken?,
            },
            Use::Take | Use::Postpone => {}
        }
        Ok(())
    }

    fn is_copy_of_resumed(&self, candidate: &Candidate) -> bool {
        let watcher = &*self.watcher;
        let compare = || {
            let files = watcher.select(candidate).into_iter().filter(|entry| entry.node.stamp().is_some());
            let pairs = files.map(|entry| FilePair {
                own: watcher.listing.place(&watcher.place.path, entry.path),
                resumed: watcher.whose.root.join("resume").join(entry.name),
                size: entry.node.size(),
            });
            are_copies(&pairs.collect::<Vec<_>>())
        };
        self.scanner.resuming.unobserved(|| watcher.place.with_rights(compare))
    }

    /// Takes a snapshot, and tells the grader. A regular scan drops one that would be the last one again.
    fn take(&mut self, candidate: &Candidate) -> io::Result<()> {
        let Self { scanner, watcher, order, commits, scanned } = self;
        commits.open_files = FileSystem::of(&watcher.whose.root).open_files;
        if commits.stored.is_none() && watcher.settings.scope == Scope::Folder {
            // The snapshot reads restored files too.
            scanner.resuming.conclude();
        }
        // 1. Hold the files.
        let id = watcher.identify(&candidate.save);
        scanner.snapshots += 1;
        let snapshot = Snapshot::of(candidate, id.clone(), scanner.snapshots, boot_ms());
        let delay = watcher.capturer.get_mut().delay();
        let captured = watcher.capture(candidate, snapshot, commits, order.demand.is_some());
        let paused = watcher.capturer.get_mut().delay() - delay;
        scanned.report.paused_ms += u64::try_from(paused.as_millis()).unwrap_or(u64::MAX);
        scanned.report.failed_copy =
            Some(captured.as_ref().is_err_and(is_changed).then(|| candidate.save.name.clone()));
        let captured = captured?;
        watcher.grader.taken(candidate, watcher.scanned_ms);
        if candidate.kind == CandidateKind::Save && candidate.doubt.is_none() {
            scanner.save = Some((candidate.save.serial, id));
        }
        // 2. Describe them.
        let Some((mut snapshot, mut files)) = captured else { return Ok(()) };
        files.content.habits = Some(watcher.grader.habits_with_round());
        // An amendment has the identity of its save, whatever the counts are by now.
        if let Some((_, id)) = scanner.save.as_ref().filter(|(serial, _)| *serial == snapshot.save.serial)
            && snapshot.doubt.is_none()
        {
            snapshot.id = id.clone();
        }
        if let Some(notes) =
            files.content.notes.as_ref().filter(|_| order.rank == 0 && watcher.place.ranks > 1)
        {
            let entries = files
                .content
                .entries
                .iter()
                .map(|it| (it.path.as_str(), matches!(it.kind, Kind::Dir { .. })));
            snapshot.rotation = Rotation::of(entries, &notes.removed);
        }
        order.demand.iter().for_each(|demand| demand.finish(&mut snapshot, now_ms()));
        scanned.report.snapshots.push(Arc::new(snapshot));
        scanned.files.push(files);
        Ok(())
    }

    /// Tells the machine what the scan has found, and removes the copies that no later snapshot can use.
    fn describe(&mut self) {
        let Self { scanner, watcher, order, commits, scanned } = self;
        let save = scanner.save.as_ref().map(|(_, id)| id.clone());
        let mut view = order.view(&watcher.grader, save, watcher.scanned_ms);
        if !order.commits_itself(watcher.settings.scope) {
            watcher.add_saves_elsewhere(order, &mut view);
            view.is_saving |= order.awaited_until_ms.is_some() && watcher.has_save_of_other_rank();
        }
        let report = &mut scanned.report;
        let is_idle = order.is_idle && report.snapshots.is_empty() && !view.has_round;
        report.view = Some(view);
        report.has_changes = watcher.changed == watcher.scans;
        report.lasting_roles =
            watcher.shared.as_ref().map(|shared| shared.peers.lasting_roles(&watcher.grader));
        watcher.capturer.get_mut().tidy(&watcher.listing, commits.stored.as_deref(), is_idle);
    }
}

/// The files of the folder that the resumed checkpoint has.
fn restored(watcher: &Watcher, base: &Base) -> StoredFiles {
    let unchanged = watcher.listing.scan.tree.iter().filter(|(path, _)| !watcher.written.contains(*path));
    let stored = unchanged.filter_map(|(path, node)| {
        let file = base.file(path).filter(|file| node.stamp().is_some_and(|it| it.size == file.size))?;
        Some((path.clone(), StoredFile { name: path.clone(), node: node.clone(), digest: file.digest() }))
    });
    stored.collect()
}

/// The processor time of this thread.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}
