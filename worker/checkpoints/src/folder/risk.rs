//! Gives the [`muster_grading::RiskTracker`] its scans, and the cause if that is in the folder. Out of scope: when its
//! warning is due.

use super::watcher::Watcher;
use crate::snapshot::changes::{ScanTime, changed};
use crate::snapshot::scan::{Tree, now_ms};
use muster_grading::names::{FileClass, is_temporary};
use muster_grading::{Change, FolderScan, Scope, Writing, glob_of};
use muster_model::training::grade::DoubtKind;
use muster_model::training::risk::RiskCause;
use muster_saving::{RiskFinding, ScanOrder};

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

    /// Brings the warning up to date after a scan, also after one that has failed. Blocks.
    pub(super) fn check_risk(&mut self, order: &ScanOrder) -> Option<RiskFinding> {
        if order.risk.has_advanced {
            self.risk.on_advance();
        }
        if !order.risk.is_due {
            return None;
        }
        let cause = order.risk.cause.clone().unwrap_or_else(|| self.cause_in_folder(order));
        let warning = self.risk.warning(now_ms(), cause);
        Some(RiskFinding { warning, resumes_from_saves: self.resumes_from_saves() })
    }

    /// What keeps the folder from becoming a complete snapshot.
    fn cause_in_folder(&self, order: &ScanOrder) -> RiskCause {
        let is_folder = self.settings.scope == Scope::Folder;
        if order.has_asked && (is_folder || self.has_no_match()) {
            return RiskCause::OwnCommits;
        }
        if let Some(glob) = self.fitting_watch() {
            return RiskCause::Unwatched(glob);
        }
        match self.grader.present(self.scanned_ms).doubt {
            Some(doubt) if doubt.kind == DoubtKind::Ranks => RiskCause::Unpaired,
            Some(doubt) => RiskCause::Doubt(doubt),
            // Such a rank stores a complete save only when rank 0 has made the same one.
            None if is_folder && self.whose.rank > 0 => RiskCause::Unpaired,
            None => RiskCause::Unknown,
        }
    }
}
