//! The files that a rank above 0 writes in a shared folder. It knows them from its own processes, and scans nothing.
//! Out of scope: what rank 0 makes of them (`shared_folder`).

use super::reports::{Activity, GangReports};
use crate::names::role_of;
use crate::{Manner, PATIENCE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A program that has not written to an open file for this long keeps it open for another reason, ms.
const IDLE_MS: i64 = 60_000;
/// Maximum number of files in a report.
const FILES_MAX: usize = 64;

/// What tells two versions of a file apart on all machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVersion {
    pub size: u64,
    pub written_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteState {
    /// It is open, and has changed lately. It stays so if its writer dies.
    Writing,
    /// It is open, and has not changed for long.
    Idle,
    /// It was closed less than `settle` ago, so the next file of the save may follow. `None` if it has another name now.
    Closed(Option<FileVersion>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenFile {
    pub path: String,
    pub state: WriteState,
}

/// The files that a rank above 0 is writing.
#[derive(Debug, Clone)]
pub struct OwnWrites {
    settle_ms: i64,
    files: BTreeMap<String, OwnFile>,
}

#[derive(Debug, Clone, Copy)]
struct OwnFile {
    version: Option<FileVersion>,
    opened_ms: i64,
    changed_ms: i64,
    closed_ms: Option<i64>,
}

impl OwnWrites {
    #[must_use]
    pub fn new(settle_ms: i64) -> Self {
        Self { settle_ms, files: BTreeMap::new() }
    }

    /// Records which files the processes of the rank have `open` for writing. `version_of` reads a file's size and time.
    pub fn observe(
        &mut self,
        open: &BTreeSet<String>,
        version_of: &dyn Fn(&str) -> Option<FileVersion>,
        now_ms: i64,
    ) {
        let begun = OwnFile { version: None, opened_ms: now_ms, changed_ms: now_ms, closed_ms: None };
        for path in open {
            if self.files.get(path).is_none_or(|file| file.closed_ms.is_some()) {
                self.files.insert(path.clone(), begun);
            }
        }
        for (path, file) in &mut self.files {
            if !open.contains(path) {
                file.closed_ms.get_or_insert(now_ms);
            }
            // On NFS, this read sends the file's cached writes to the server, so it is rare for a file in progress.
            if file.version.is_none() || file.state(now_ms) != WriteState::Writing {
                file.on_version(version_of(path), now_ms);
            }
        }
        self.files.retain(|_, file| file.closed_ms.is_none_or(|at_ms| now_ms - at_ms < self.settle_ms));
    }

    /// Whether one of the files that were open is not among those that are.
    #[must_use]
    pub fn has_closed(&self, open: &BTreeSet<String>) -> bool {
        self.files.iter().any(|(path, file)| file.closed_ms.is_none() && !open.contains(path))
    }

    /// The program has ended. Unless that was in order, its open files stay unfinished.
    pub fn on_end(&mut self, manner: Manner) {
        let is_orderly = matches!(manner, Manner::Finished | Manner::Stopped);
        self.files.retain(|_, file| file.closed_ms.is_none() && !is_orderly);
    }

    /// The files for the report. If there are too many, those that were opened last matter most.
    #[must_use]
    pub fn report(&self, now_ms: i64) -> Vec<WrittenFile> {
        let mut files: Vec<(&String, &OwnFile)> = self.files.iter().collect();
        files.sort_by_key(|(_, file)| (file.closed_ms.is_some(), std::cmp::Reverse(file.opened_ms)));
        let reported = files.into_iter().take(FILES_MAX);
        reported.map(|(path, file)| WrittenFile { path: path.clone(), state: file.state(now_ms) }).collect()
    }

    /// Whether the rank is writing a file of a save, whatever rank 0 has heard of it so far. Without the `reports` of
    /// rank 0, a file stays open for another reason if a save would be over by now.
    #[must_use]
    pub fn holds_stop(&self, reports: &GangReports, now_ms: i64) -> bool {
        let mut writing = self.files.iter().filter(|(_, file)| file.state(now_ms) == WriteState::Writing);
        match reports.valid(now_ms).find(|report| report.activity != Activity::Ended) {
            Some(first) => writing.any(|(path, _)| !first.lasting_roles.contains(&role_of(path))),
            None => {
                writing.any(|(_, file)| now_ms - file.opened_ms < self.settle_ms.saturating_mul(PATIENCE))
            }
        }
    }
}

impl OwnFile {
    fn on_version(&mut self, version: Option<FileVersion>, now_ms: i64) {
        match (self.version, version) {
            // A program may open an old file for writing, and only read it.
            (None, Some(first)) => self.changed_ms = first.written_ms.min(now_ms),
            (before, present) if before != present => self.changed_ms = now_ms,
            _ => {}
        }
        self.version = version;
    }

    fn state(&self, now_ms: i64) -> WriteState {
        match self.closed_ms {
            Some(_) => WriteState::Closed(self.version),
            None if now_ms - self.changed_ms >= IDLE_MS => WriteState::Idle,
            None => WriteState::Writing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pairing::RankReport;

    const VERSION: FileVersion = FileVersion { size: 10, written_ms: 0 };

    fn observe(own: &mut OwnWrites, open: &[&str], now_ms: i64) -> Vec<WriteState> {
        own.observe(&open.iter().map(|path| (*path).to_owned()).collect(), &|_| Some(VERSION), now_ms);
        own.report(now_ms).iter().map(|file| file.state).collect()
    }

    fn reports_with(report: RankReport) -> GangReports {
        let mut reports = GangReports::default();
        reports.on_read(1, report, 0);
        reports
    }

    #[test]
    fn written_file_is_reported_until_settle_after_its_close() {
        let mut own = OwnWrites::new(1_000);
        assert_eq!(observe(&mut own, &["a.pt"], 0), [WriteState::Writing]);
        assert_eq!(observe(&mut own, &["a.pt"], IDLE_MS), [WriteState::Idle]);
        assert_eq!(observe(&mut own, &[], IDLE_MS + 100), [WriteState::Closed(Some(VERSION))]);
        assert_eq!(observe(&mut own, &[], IDLE_MS + 1_100), []);
    }

    #[test]
    fn open_file_of_a_killed_rank_stays_unfinished() {
        for (manner, files) in [(Manner::Killed, 1), (Manner::Finished, 0)] {
            let mut own = OwnWrites::new(1_000);
            observe(&mut own, &["a.pt"], 0);
            own.on_end(manner);
            assert_eq!(own.report(0).len(), files);
        }
    }

    #[test]
    fn own_open_file_holds_a_stop_unless_it_stays_open() {
        let mut own = OwnWrites::new(1_000);
        observe(&mut own, &["frames-1.xyz"], 0);
        let lasting =
            RankReport { lasting_roles: ["frames-#.xyz".to_owned()].into(), ..RankReport::default() };
        assert!(own.holds_stop(&reports_with(RankReport::default()), 20_000));
        assert!(!own.holds_stop(&reports_with(lasting), 0));
        // Rank 0 has not reported.
        assert!(own.holds_stop(&GangReports::default(), 9_000));
        assert!(!own.holds_stop(&GangReports::default(), 10_000));
    }
}
