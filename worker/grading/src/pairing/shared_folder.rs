//! A folder that all ranks share. Only rank 0 scans it, but sees only the processes of its own machine, and on NFS the
//! writes of other machines many seconds late. So each other rank reports the files that it writes, and the grader of
//! rank 0 judges them like its own: a log or a file that stays open holds nothing back.

use super::own_writes::{FileVersion, WriteState, WrittenFile};
use super::reports::GangReports;
use crate::names::{is_temporary, role_of};
use crate::{FolderScan, Grader, OpenFile, PATIENCE};
use std::collections::{BTreeMap, BTreeSet};

/// The time that the report of an open file usually needs to reach rank 0, ms.
const REPORT_MS: i64 = 200;

/// What rank 0 knows about the writes of the other ranks.
#[derive(Debug, Clone)]
pub struct PeerWrites {
    settle_ms: i64,
    files: Vec<WrittenFile>,
    /// The files that have changed too recently for a report, with the times of the changes.
    unreported: BTreeMap<String, i64>,
    /// The open files of all ranks that are temporary or that earlier saves have had, with the time until which they count as parts of the
    /// next one. The late writes of other machines look like further saves, which such a file seems to outlive.
    begun_parts: BTreeMap<String, i64>,
    scanned_ms: i64,
}

impl PeerWrites {
    #[must_use]
    pub fn new(settle_ms: i64) -> Self {
        Self {
            settle_ms,
            files: Vec::new(),
            unreported: BTreeMap::new(),
            begun_parts: BTreeMap::new(),
            scanned_ms: 0,
        }
    }

    pub fn on_reports(&mut self, reports: &GangReports, now_ms: i64) {
        self.files = reports.valid(now_ms).flat_map(|report| report.files.iter().cloned()).collect();
    }

    #[must_use]
    pub fn files(&self) -> &[WrittenFile] {
        &self.files
    }

    /// Adds the open files of the other ranks to a scan of rank 0, before the `grader` gets it.
    pub fn complete(&mut self, scan: &mut FolderScan, grader: &Grader) {
        self.scanned_ms = scan.now_ms;
        let reported = self.files.iter().filter(|file| !matches!(file.state, WriteState::Closed(_)));
        let mut open: BTreeSet<String> = reported.map(|file| file.path.clone()).collect();
        open.extend(scan.open.iter().map(|own| own.path.clone()));
        self.note_begun_parts(&open, grader);
        if scan.end.is_none() {
            open.extend(self.possibly_open(scan));
        }
        for own in &scan.open {
            open.remove(&own.path);
        }
        scan.open.extend(open.into_iter().map(|path| OpenFile { path, is_mapped: false }));
    }

    fn patience_ms(&self) -> i64 {
        self.settle_ms.saturating_mul(PATIENCE)
    }

    fn note_begun_parts(&mut self, open: &BTreeSet<String>, grader: &Grader) {
        let until_ms = self.scanned_ms + self.patience_ms();
        self.begun_parts.retain(|path, _| open.contains(path));
        for path in open.iter().filter(|path| is_of_save(path, grader)) {
            self.begun_parts.entry(path.clone()).or_insert(until_ms);
        }
    }

    /// The files that no report calls open, although they may be. Otherwise a file would seem to be written twice:
    /// before its report and after it.
    fn possibly_open(&mut self, scan: &FolderScan) -> Vec<String> {
        let written = scan.changes.iter().filter(|change| !change.is_renamed && !change.is_link);
        self.unreported.extend(written.map(|change| (change.path.clone(), change.at_ms.min(scan.now_ms))));
        self.unreported.retain(|_, changed_ms| scan.now_ms - *changed_ms < REPORT_MS);
        self.unreported.keys().cloned().collect()
    }

    fn is_begun_part(&self, path: &str) -> bool {
        self.begun_parts.get(path).is_some_and(|until_ms| self.scanned_ms < *until_ms)
    }

    /// Whether a rank is in a save, also in one that the scans of rank 0 do not show yet. `listed` gives the
    /// version of a file in the last scan.
    #[must_use]
    pub fn has_save_in_progress(
        &self,
        grader: &Grader,
        listed: &dyn Fn(&str) -> Option<FileVersion>,
    ) -> bool {
        if self.begun_parts.keys().any(|path| self.is_begun_part(path)) {
            return true;
        }
        self.files.iter().filter(|file| !grader.is_busy(&file.path)).any(|file| match file.state {
            WriteState::Writing => true,
            WriteState::Idle => false,
            WriteState::Closed(version) => listed(&file.path) != version,
        })
    }

    /// The roles of the reported files for which no save waits.
    #[must_use]
    pub fn lasting_roles(&self, grader: &Grader) -> BTreeSet<String> {
        let lasting =
            self.files.iter().filter(|file| grader.is_busy(&file.path) && !self.is_begun_part(&file.path));
        lasting.map(|file| role_of(&file.path)).collect()
    }
}

fn is_of_save(path: &str, grader: &Grader) -> bool {
    !grader.is_busy(path) && (is_temporary(path) || grader.habits().has_saved(&role_of(path)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pairing::RankReport;
    use crate::{Habits, Scope, Settings};

    const VERSION: FileVersion = FileVersion { size: 10, written_ms: 0 };

    fn grader() -> Grader {
        let settings = Settings { settle_ms: 1_000, scope: Scope::Folder, watch: None, done: None, rank: 0 };
        Grader::new(settings, Habits::default(), 0)
    }

    fn reports_with(report: RankReport) -> GangReports {
        let mut reports = GangReports::default();
        reports.on_read(1, report, 0);
        reports
    }

    fn peers_with(path: &str, state: WriteState) -> PeerWrites {
        let files = vec![WrittenFile { path: path.to_owned(), state }];
        let mut peers = PeerWrites::new(1_000);
        peers.on_reports(&reports_with(RankReport { files, ..RankReport::default() }), 0);
        peers
    }

    #[test]
    fn save_of_another_rank_counts_although_the_scan_does_not_show_it() {
        for (path, state, listed, expected) in [
            ("a.pt", WriteState::Writing, None, true),
            ("a.pt", WriteState::Idle, None, false),
            ("a.pt", WriteState::Closed(Some(VERSION)), None, true),
            ("a.pt", WriteState::Closed(Some(VERSION)), Some(VERSION), false),
            ("a.tmp", WriteState::Closed(None), None, false),
            ("train.log", WriteState::Writing, None, false),
        ] {
            let is_saving = peers_with(path, state).has_save_in_progress(&grader(), &|_| listed);
            assert_eq!(is_saving, expected, "{path} {state:?} {listed:?}");
        }
    }
}
