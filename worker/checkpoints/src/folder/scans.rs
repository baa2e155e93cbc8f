//! One scan of the folder: grades it, takes the snapshots that are due, and says when to scan again.

use super::capture::Snapshot;
use super::copied::{FilePair, are_copies};
use super::holding::{CommitFacts, StoredFile, StoredFiles};
use super::place::SavesRecord;
use super::reason::UnsavedWork;
use super::watcher::{FolderView, Watcher};
use crate::known::Base;
use crate::saver::Saver;
use crate::snapshot::held::{is_changed, is_full};
use crate::snapshot::scan::now_ms;
use muster_grading::{Candidate, CandidateKind, End, Manner, Scope, Weight};
use muster_host::file_system::FileSystem;
use muster_model::training::grade::DoubtKind;
use muster_store::stoppable::with_flag;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Minimum time between two scans. A shared file system serves many machines.
const EVERY: Duration = Duration::from_millis(100);
const EVERY_SHARED: Duration = Duration::from_millis(500);
/// The pause after a scan is this many times its processor time, so that scans need little of a core.
const REST: u32 = 20;
/// For this time after a change, ms, the next one may follow soon, and the pause is shorter.
const ACTIVE_MS: i64 = 2_000;
const REST_IN_SAVES: u32 = 3;
/// The same for the whole time of a scan of a shared file system.
const REST_SHARED: u32 = 5;
/// The pause after an error, which usually lasts.
const AFTER_ERROR: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(super) enum Moment {
    Running,
    Ended { end: End, at_ms: i64 },
}

/// Why the present state is to become a snapshot, although the grader has not asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// The program says that its save is complete.
    Declared,
    /// The gang or a failed commit needs it: only if it is complete, or with any grade.
    Complete,
    Any,
}

impl Saver {
    /// Scans the folder. Returns the time until the next scan.
    pub(super) async fn scan_folder(self: &Arc<Self>, moment: Moment) -> Duration {
        self.read_writes_of_others(moment).await;
        let saver = self.clone();
        let scan = move || {
            let mut watcher = saver.folder.watcher.lock();
            // A scan that has waited for the last one must not take the end for a pause.
            if matches!(moment, Moment::Running) && saver.unwatched.is_cancelled() {
                return EVERY;
            }
            let scanned = saver.watcher(&mut watcher).and_then(|watcher| saver.scan_now(watcher, moment));
            let pause = scanned.unwrap_or_else(|error| {
                saver.on_unreadable(&error);
                AFTER_ERROR
            });
            if let (Some(watcher), Moment::Running) = (watcher.as_mut(), moment) {
                saver.check_risk(watcher);
            }
            pause
        };
        let is_over = self.is_over.clone();
        muster_proto::tasks::blocking(move || with_flag(is_over, scan)).await.unwrap_or_else(|error| {
            let why = format!("the check of the saves could not run: {error}");
            self.folder.status.lock().unsaved = Some(UnsavedWork::Unreadable(why));
            AFTER_ERROR
        })
    }

    fn on_unreadable(&self, error: &io::Error) {
        let dir = self.whose.spec.dir.as_deref().unwrap_or("$MUSTER_CHECKPOINT_DIR");
        let why = if is_full(error) {
            format!(
                "the saves in {dir:?} cannot be committed, because the disk is full; free space on the worker"
            )
        } else {
            format!("the saves in {dir:?} cannot be committed: {error}")
        };
        self.report_obstacle(why.clone());
        let mut status = self.folder.status.lock();
        status.unsaved = Some(UnsavedWork::Unreadable(why));
        status.view.is_saving = false;
    }

    fn watcher<'a>(&self, watcher: &'a mut Option<Watcher>) -> io::Result<&'a mut Watcher> {
        if let Some(watcher) = watcher {
            return Ok(watcher);
        }
        let mut record = SavesRecord::read(&self.whose.root);
        let newest = record.newest.take();
        let new = Watcher::new(&self.whose, record, self.copy_metrics)?;
        let mut status = self.folder.status.lock();
        status.ranks = new.place.ranks;
        status.is_shared = new.place.is_shared;
        status.newest = newest.or(status.newest.take());
        Ok(watcher.insert(new))
    }

    fn scan_now(&self, watcher: &mut Watcher, moment: Moment) -> io::Result<Duration> {
        // Rank 0 scans for all.
        if watcher.settings.scope == Scope::Folder && self.whose.rank >= watcher.place.ranks {
            let began_cpu = cpu_time();
            let is_reporting = self.note_own_writes(watcher, moment);
            let pause = EVERY.max(cpu_time().saturating_sub(began_cpu) * REST);
            return Ok(if is_reporting { pause } else { Duration::MAX });
        }
        self.pass_on_reports(watcher);
        let began = Instant::now();
        let began_cpu = cpu_time();
        self.resuming.look();
        let candidates = self.grade(watcher, moment)?;
        // On a busy machine, a scan takes long without any work. Snapshots have their own pace.
        let took = cpu_time().saturating_sub(began_cpu);
        let shared_pause = EVERY_SHARED.max(began.elapsed() * REST_SHARED);
        // A program that commits its folder by itself knows best when a save is complete.
        let is_own = self.has_asked.load(Ordering::Relaxed) && watcher.settings.scope == Scope::Folder;
        let taken = candidates.iter().filter(|_| !is_own).try_for_each(|it| self.on_candidate(watcher, it));
        self.publish(watcher, is_own);
        taken?;
        if watcher.has_ended {
            self.note_last_state(watcher);
            self.folder.status.lock().gap_at_exit = watcher.grader.gap_at_exit().filter(|_| !is_own);
        } else {
            self.look_for_obstacles(watcher);
        }
        let is_active =
            now_ms() - watcher.grader.changed_ms() < ACTIVE_MS || watcher.changed == watcher.scans;
        let pause = took * if is_active { REST_IN_SAVES } else { REST };
        Ok(pause.max(if watcher.place.is_shared { shared_pause } else { EVERY }))
    }

    /// What the log of the ended task should say about a last save with fewer files than usual, if a shell
    /// may have hidden a failure. `advice`: how to prevent that.
    pub fn gap_note(&self, advice: &str) -> Option<String> {
        let gap = self.folder.status.lock().gap_at_exit.clone()?;
        Some(format!(
            "the last save counts as complete because of the exit code, although {gap}; if a script has hidden a \
             failure of the program, use an earlier checkpoint, and {advice}"
        ))
    }

    /// Lets the watcher scan. After its first scan, the restored files are known to be in the store.
    fn grade(&self, watcher: &mut Watcher, moment: Moment) -> io::Result<Vec<Candidate>> {
        let candidates = watcher.scan(moment)?;
        if let Some(base) = self.folder_base.lock().take_if(|_| watcher.scans > 0) {
            self.folder.status.lock().stored = Some(Arc::new(restored(watcher, &base)));
        }
        Ok(candidates)
    }

    fn on_candidate(&self, watcher: &mut Watcher, candidate: &Candidate) -> io::Result<()> {
        // A rank above 0 stores its folder when rank 0 asks for it, and only keeps its saves until then.
        let is_follower = self.whose.rank > 0 && watcher.settings.scope == Scope::Folder;
        if is_follower
            && (candidate.kind != CandidateKind::Save || (candidate.doubt.is_some() && !watcher.has_ended))
        {
            return Ok(());
        }
        if !self.is_wanted(watcher, candidate) {
            // What cannot be an amendment waits for the next save, or for the end.
            if candidate.kind != CandidateKind::Amendment || self.is_copy_of_resumed(watcher, candidate) {
                watcher.grader.taken(candidate, watcher.scanned_ms);
            }
            return Ok(());
        }
        // A later scan returns it again.
        if watcher.awaits_other_ranks() {
            return Ok(());
        }
        match self.take(watcher, candidate, false) {
            Ok(Some(snapshot)) => {
                let is_gang = watcher.place.ranks > 1 || watcher.settings.scope == Scope::MatchesOfGang;
                self.folder.status.lock().add(snapshot, is_gang);
                self.folder.news.notify_one();
                Ok(())
            }
            // The next scan sees what has changed.
            Err(error) if is_changed(&error) && !watcher.has_ended => {
                watcher.grader.spoiled(candidate);
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Whether the log can use a candidate.
    fn is_wanted(&self, watcher: &Watcher, candidate: &Candidate) -> bool {
        let is_save = candidate.kind == CandidateKind::Save;
        let doubt = candidate.doubt.as_ref().map(|doubt| doubt.kind);
        match watcher.settings.scope {
            // Nothing is copied there, so only complete saves are of interest.
            _ if watcher.place.is_shared => is_save && doubt.is_none(),
            Scope::Matches
                if doubt == Some(DoubtKind::NoSave) || self.is_copy_of_resumed(watcher, candidate) =>
            {
                false
            }
            Scope::MatchesOfGang => {
                is_save
                    && (doubt.is_none() || watcher.has_ended)
                    && !self.is_copy_of_resumed(watcher, candidate)
            }
            // Logs are not worth the time that the other ranks of a failed gang would wait for them.
            _ if candidate.weight == Weight::Log && watcher.place.ranks > 1 => {
                watcher.grader.end().is_some_and(|end| end.manner == Manner::Finished) && doubt.is_none()
            }
            _ if candidate.kind == CandidateKind::Amendment && !self.can_revise(candidate.save.serial) => {
                let is_own_save = watcher.grader.last_save().is_some();
                candidate.weight >= Weight::Rows || (watcher.has_ended && is_own_save)
            }
            _ => true,
        }
    }

    /// Whether a snapshot with this serial can replace a checkpoint, and so needs no step of its own.
    fn can_revise(&self, serial: u64) -> bool {
        self.has_revisions() && (serial > 0 || self.folder.status.lock().newest.is_some())
    }

    fn is_copy_of_resumed(&self, watcher: &Watcher, candidate: &Candidate) -> bool {
        let is_first = self.whose.resumed.is_some() && self.saved_at().is_none();
        if !is_first || watcher.settings.scope == Scope::Folder {
            return false;
        }
        let compare = || {
            let files = watcher.select(candidate).into_iter().filter(|entry| entry.node.stamp().is_some());
            let pairs = files.map(|entry| FilePair {
                own: watcher.listing.place(&watcher.place.path, entry.path),
                resumed: self.whose.root.join("resume").join(entry.name),
                size: entry.node.size(),
            });
            are_copies(&pairs.collect::<Vec<_>>())
        };
        self.resuming.unobserved(|| watcher.place.with_rights(compare))
    }

    /// Takes a snapshot, and tells the grader. `None` if it would be the last one again, unless it `is_needed`.
    fn take(
        &self,
        watcher: &mut Watcher,
        candidate: &Candidate,
        is_needed: bool,
    ) -> io::Result<Option<Snapshot>> {
        let open_files = FileSystem::of(&self.whose.root).open_files;
        let commits = {
            let status = self.folder.status.lock();
            CommitFacts {
                stored: status.stored.clone(),
                copies_all: status.copies_all,
                open_files,
                exited: self.unwatched.clone(),
            }
        };
        if commits.stored.is_none() && watcher.settings.scope == Scope::Folder {
            // The snapshot reads restored files too.
            self.resuming.conclude();
        }
        let id = watcher.identify(&candidate.save);
        let delay = watcher.capturer.get_mut().delay();
        let snapshot = watcher.capture(candidate, id.clone(), &commits, is_needed);
        self.folder.status.lock().delay += watcher.capturer.get_mut().delay() - delay;
        self.folder.status.lock().risk.failed_copy =
            snapshot.as_ref().is_err_and(is_changed).then(|| candidate.save.name.clone());
        let mut snapshot = snapshot?;
        watcher.grader.taken(candidate, watcher.scanned_ms);
        if candidate.kind == CandidateKind::Save && candidate.doubt.is_none() {
            let mut status = self.folder.status.lock();
            status.view.save = Some((candidate.save.serial, id));
            status.view.has_recurring_data = watcher.grader.habits().has_recurring_data();
        }
        if let Some(snapshot) = &mut snapshot {
            snapshot.content.habits = Some(watcher.grader.habits_with_round());
            // An amendment has the identity of its save, whatever the counts are by now.
            let save = self
                .folder
                .status
                .lock()
                .view
                .save
                .clone()
                .filter(|(serial, _)| *serial == snapshot.save.serial);
            if let Some((_, id)) = save.filter(|_| snapshot.doubt.is_none()) {
                snapshot.id = id;
            }
        }
        Ok(snapshot)
    }

    /// Tells the commits and the stops what the scan has found.
    fn publish(&self, watcher: &mut Watcher, is_own: bool) {
        let is_saving = !is_own && self.is_in_save(watcher);
        let mut status = self.folder.status.lock();
        status.gang.on_scan(watcher);
        let had_work = status.view.has_new_work;
        status.view = FolderView {
            bytes: watcher.grader.bytes(),
            has_round: watcher.grader.has_round(),
            is_save_continued: watcher.grader.is_save_continued(),
            is_saving,
            save: status.view.save.take(),
            has_recurring_data: watcher.grader.habits().has_recurring_data(),
            has_saved: watcher.grader.habits().has_save(),
            has_new_work: watcher.grader.has_new_work(),
        };
        if status.view.has_new_work != had_work || (watcher.changed == watcher.scans && self.whose.rank > 0) {
            self.folder.news.notify_one();
        }
        status.unsaved.take_if(|unsaved| matches!(unsaved, UnsavedWork::Unreadable(_)));
        let is_idle = status.queue.is_empty() && !status.is_committing && !status.view.has_round;
        let stored = status.stored.clone();
        drop(status);
        watcher.capturer.get_mut().tidy(&watcher.listing, stored.as_deref(), is_idle);
    }

    /// A snapshot of the folder as it is now. `None` if its grade does not meet the demand.
    pub(super) async fn snapshot_now(self: &Arc<Self>, demand: Demand) -> io::Result<Option<Arc<Snapshot>>> {
        let saver = self.clone();
        let take = move || {
            let mut watcher = saver.folder.watcher.lock();
            let watcher = saver.watcher(&mut watcher)?;
            // Before the last scan, a closed file may be one whose writer has died.
            if !watcher.has_ended && !saver.unwatched.is_cancelled() {
                saver.grade(watcher, Moment::Running)?;
            }
            let mut present = watcher.grader.present(watcher.scanned_ms);
            if demand == Demand::Declared {
                present.kind = CandidateKind::Save;
                present.doubt = None;
            }
            let is_complete = present.doubt.as_ref().is_none_or(|doubt| doubt.kind == DoubtKind::NoSave);
            if demand == Demand::Complete && !is_complete {
                return Ok(None);
            }
            present.is_urgent = true;
            Ok(saver.take(watcher, &present, true)?.map(Arc::new))
        };
        let is_over = self.is_over.clone();
        let taken = muster_proto::tasks::blocking(move || with_flag(is_over, take)).await;
        taken.unwrap_or_else(|error| Err(io::Error::other(error)))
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
