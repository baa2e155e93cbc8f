//! Gives the [`muster_grading::RiskTracker`] its scans and the cause, and keeps its warning for the coordinators.
//! Out of scope: when the warning is due.

use super::capture::Snapshot;
use super::reason::UnsavedWork;
use super::watcher::Watcher;
use crate::CommitError;
use crate::saver::Saver;
use crate::snapshot::changes::{ScanTime, changed};
use crate::snapshot::scan::{Tree, now_ms};
use muster_grading::names::{FileClass, is_temporary};
use muster_grading::{CandidateKind, Change, FolderScan, Scope, Weight, Writing, glob_of};
use muster_model::training::grade::DoubtKind;
use muster_model::training::risk::{RiskCause, RiskWarning};
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

/// The time between two checks, ms. Each one grades the folder again.
const CHECK_EVERY_MS: u64 = 1_000;
/// A commit that takes longer than this is itself the cause, ms.
const SLOW_COMMIT_MS: i64 = 10_000;

/// What scans and commits tell each other about the work at risk.
#[derive(Debug, Default)]
pub(super) struct RiskStatus {
    /// A complete checkpoint has advanced, and the tracker does not know that yet.
    has_advanced: bool,
    /// Why the last commit has failed, and the file whose last copy has. A success removes each.
    pub failed_commit: Option<RiskCause>,
    pub failed_copy: Option<String>,
    /// The program makes regular saves, which are not among its busy files.
    resumes_from_saves: bool,
    committing_since_ms: Option<i64>,
    checked_ms: i64,
    warning: Option<RiskWarning>,
    /// An advance has ended a warning, and the task's stderr does not say that yet.
    has_recovered: bool,
}

impl RiskStatus {
    pub fn on_advance(&mut self) {
        *self = Self {
            has_advanced: true,
            has_recovered: self.has_recovered || self.warning.is_some(),
            resumes_from_saves: self.resumes_from_saves,
            ..Self::default()
        };
    }
}

impl Watcher {
    /// Passes a scan to the tracker. `old_others`: the files that `watch` did not match in the scan before.
    pub(super) fn track_risk(&mut self, scan: &FolderScan, old_others: &Tree) {
        if self.place.is_shared {
            let changes = scan.changes.iter().filter(|change| self.is_shared_save(change)).cloned().collect();
            self.risk.on_scan(&FolderScan { changes, ..scan.clone() });
        } else if self.has_no_match() {
            let time = ScanTime { clock: self.clock, now_ms: scan.now_ms };
            let changes = changed(old_others, &self.listing.others).map(|(path, node)| Change {
                path: path.clone(),
                at_ms: time.of(node.changed),
                written_ms: time.of(node.modified),
                size: node.size(),
                writing: match old_others.get(path) {
                    None => Writing::New,
                    Some(old) if old.is_same_file(node) && old.size() < node.size() => Writing::Grown,
                    Some(_) => Writing::Replaced,
                },
                is_renamed: false,
                is_link: false,
            });
            // A file that is being written may still get a name that matches.
            let changes =
                changes.filter(|it| it.writing != Writing::Grown && !is_temporary(&it.path)).collect();
            self.risk.on_scan(&FolderScan { now_ms: scan.now_ms, changes, ..FolderScan::default() });
        } else {
            self.risk.on_scan(scan);
        }
    }

    /// Whether a change in a shared folder can be a new save. Nothing there is lost, so the worker records only
    /// saves, and it cannot see which growing files other machines have open.
    fn is_shared_save(&self, change: &Change) -> bool {
        let is_beside_saves = self.grader.habits().has_save() && self.grader.is_busy(&change.path);
        change.writing != Writing::Grown && !is_beside_saves
    }

    /// The first appends to a file can look like saves, until the file turns out to be busy.
    fn resumes_from_saves(&self) -> bool {
        let is_save_busy = self.grader.last_save().is_some_and(|save| self.grader.is_busy(&save.name));
        self.grader.habits().has_recurring_data() && !is_save_busy
    }

    /// Whether `checkpoint.watch` has selected nothing so far. Only then can the other files be the saves.
    fn has_no_match(&self) -> bool {
        self.settings.scope != Scope::Folder && self.changed == 0 && self.listing.scan.tree.is_empty()
    }

    /// A `checkpoint.watch` for the largest file that the job's own one leaves out, if that selects nothing.
    fn fitting_watch(&self) -> Option<String> {
        if !self.has_no_match() {
            return None;
        }
        let others = self.listing.others.iter();
        let saves = others.filter(|(path, _)| !is_temporary(path) && FileClass::of(path) != FileClass::Log);
        let (path, _) = saves.max_by_key(|(_, node)| node.size())?;
        // A save in a directory needs all its files.
        path.split('/').next().map(glob_of)
    }
}

impl Saver {
    /// The warning that the folder of the running task changes without a complete checkpoint.
    pub(crate) fn risk_warning(&self) -> Option<RiskWarning> {
        if self.unwatched.is_cancelled() {
            return None;
        }
        self.folder.status.lock().risk.warning.clone()
    }

    /// The time up to which a snapshot has the work of the program. Rows or a database beside regular saves do not
    /// count, because the program resumes from a save.
    pub(super) fn time_of_work(&self, snapshot: &Snapshot) -> SystemTime {
        let adds_work = snapshot.kind == CandidateKind::Amendment && snapshot.weight >= Weight::Rows;
        if adds_work && !self.folder.status.lock().risk.resumes_from_saves {
            return SystemTime::now() - snapshot.made.elapsed();
        }
        SystemTime::UNIX_EPOCH + Duration::from_millis(snapshot.save.ended_ms.unsigned_abs())
    }

    /// The log has a new complete checkpoint of this attempt.
    pub(crate) fn note_advance(&self) {
        self.folder.status.lock().risk.on_advance();
    }

    /// Records a failed commit of the save `name` as a cause. `line` is its text with the next step.
    pub(super) fn note_failed_commit(&self, error: &CommitError, name: &str, line: &str) {
        let cause = match error {
            CommitError::Refused(_) if self.has_peers() => RiskCause::Unpaired,
            CommitError::Changed { .. } => RiskCause::CopiesFail(name.to_owned()),
            _ => RiskCause::CommitFailed(line.to_owned()),
        };
        self.folder.status.lock().risk.failed_commit = Some(cause);
    }

    /// Brings the warning up to date after a scan, also after one that has failed. Blocks.
    pub(super) fn check_risk(&self, watcher: &mut Watcher) {
        let now_ms = now_ms();
        let has_recovered = std::mem::take(&mut self.folder.status.lock().risk.has_recovered);
        if has_recovered {
            self.hint("a complete checkpoint is committed now".to_owned());
        }
        {
            let mut status = self.folder.status.lock();
            let is_committing = status.is_committing;
            let risk = &mut status.risk;
            if std::mem::take(&mut risk.has_advanced) {
                watcher.risk.on_advance();
            }
            if now_ms.abs_diff(risk.checked_ms) < CHECK_EVERY_MS {
                return;
            }
            risk.checked_ms = now_ms;
            risk.resumes_from_saves = watcher.resumes_from_saves();
            risk.committing_since_ms =
                if is_committing { risk.committing_since_ms.or(Some(now_ms)) } else { None };
        }
        let cause = self.cause_in_commits(now_ms).unwrap_or_else(|| self.cause_in_folder(watcher));
        let Some(warning) = watcher.risk.warning(now_ms, cause) else {
            self.folder.status.lock().risk.warning = None;
            return;
        };
        let hint = format!("the task changes its files, but gets no complete checkpoint: {warning}");
        let mut status = self.folder.status.lock();
        let is_first = !status.risk.has_advanced && status.risk.warning.replace(warning).is_none();
        drop(status);
        if is_first {
            self.hint(hint);
        }
    }

    /// What keeps the snapshots from becoming checkpoints, the gravest first.
    fn cause_in_commits(&self, now_ms: i64) -> Option<RiskCause> {
        let status = self.folder.status.lock();
        if let Some(UnsavedWork::Unreadable(error)) = &status.unsaved {
            return Some(RiskCause::Unreadable(error.clone()));
        }
        if self.lacks_store.load(Ordering::Relaxed) {
            return Some(RiskCause::StoreUnreachable(self.waits_for.lock().clone()));
        }
        if let Some(cause) = &status.risk.failed_commit {
            return Some(cause.clone());
        }
        let is_slow =
            status.risk.committing_since_ms.is_some_and(|since_ms| now_ms - since_ms >= SLOW_COMMIT_MS);
        if is_slow && self.is_uploading() {
            return Some(RiskCause::SlowUpload);
        }
        if is_slow && self.has_peers() {
            return Some(RiskCause::Unpaired);
        }
        status.risk.failed_copy.clone().map(RiskCause::CopiesFail)
    }

    /// What keeps the folder from becoming a complete snapshot.
    fn cause_in_folder(&self, watcher: &Watcher) -> RiskCause {
        let is_folder = watcher.settings.scope == Scope::Folder;
        if self.has_asked.load(Ordering::Relaxed) && (is_folder || watcher.has_no_match()) {
            return RiskCause::OwnCommits;
        }
        if let Some(glob) = watcher.fitting_watch() {
            return RiskCause::Unwatched(glob);
        }
        match watcher.grader.present(watcher.scanned_ms).doubt {
            Some(doubt) if doubt.kind == DoubtKind::Ranks => RiskCause::Unpaired,
            Some(doubt) => RiskCause::Doubt(doubt),
            // Such a rank stores a complete save only when rank 0 has made the same one.
            None if is_folder && self.whose.rank > 0 => RiskCause::Unpaired,
            None => RiskCause::Unknown,
        }
    }
}
