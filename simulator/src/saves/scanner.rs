//! The worker of one rank: scans a modelled folder, in time or late, for the real grader. Formats tell nothing here,
//! and each copy succeeds.

use super::programs::between;
use super::timeline::{File, Folder};
use crate::rng::Rng;
use muster_grading::{
    Candidate, Change, End, FolderScan, Form, Grader, Habits, Manner, OpenFile, Removal, Settings, Writing,
};

/// How a run is interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    LostWorker,
    Kill,
    Error,
    /// A handler exits with 0 at the signal, wherever the program is.
    Handler,
}

pub const STOPS: [Stop; 4] = [Stop::LostWorker, Stop::Kill, Stop::Error, Stop::Handler];

impl Stop {
    /// What the worker learns of a stop at this time.
    pub fn end(self, now_ms: i64) -> Option<End> {
        match self {
            Self::LostWorker => None,
            Self::Kill => Some(End { manner: Manner::Killed, signalled_ms: None }),
            Self::Error => Some(End { manner: Manner::Failed, signalled_ms: None }),
            Self::Handler => Some(End { manner: Manner::Finished, signalled_ms: Some(now_ms + 1) }),
        }
    }
}

/// A scan after this time or more is late.
pub const LATE_MS: i64 = 300;

/// The time until the next scan. `late_permille`: the share of the scans that a starved worker makes late.
pub fn scan_pause_ms(rng: &mut Rng, late_permille: u64) -> i64 {
    if rng.chance(late_permille) { between(rng, LATE_MS, 6_000) } else { between(rng, 100, 130) }
}

/// The folder at one instant, with its grade.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub candidate: Candidate,
    pub folder: Folder,
}

#[derive(Debug, Clone)]
pub struct Scanner {
    pub grader: Grader,
    seen: Folder,
}

impl Scanner {
    pub fn new(settings: Settings) -> Self {
        Self { grader: Grader::new(settings, Habits::default(), 0), seen: Folder::new() }
    }

    /// Returns the snapshots that are due, the older one first.
    pub fn scan(&mut self, folder: &Folder, now_ms: i64, end: Option<End>) -> Vec<Snapshot> {
        let scan = self.compare(folder, now_ms, end);
        self.grade(&scan, folder)
    }

    /// What has changed since the last scan.
    pub fn compare(&mut self, folder: &Folder, now_ms: i64, end: Option<End>) -> FolderScan {
        let changed = folder
            .iter()
            .filter(|(path, file)| self.seen.get(*path).is_none_or(|old| old.changed_ms != file.changed_ms));
        let gone = self.seen.iter().filter(|(path, _)| !folder.contains_key(*path));
        let open = folder.iter().filter(|(_, file)| file.is_open && end.is_none());
        let scan = FolderScan {
            now_ms,
            changes: changed.map(|(path, file)| change(path, self.seen.get(path), file)).collect(),
            removals: gone.map(|(path, file)| Removal { path: path.clone(), size: file.size }).collect(),
            open: open.map(|(path, _)| OpenFile { path: path.clone(), is_mapped: false }).collect(),
            end,
            ..FolderScan::default()
        };
        if !scan.changes.is_empty() || !scan.removals.is_empty() {
            self.seen.clone_from(folder);
        }
        scan
    }

    pub fn grade(&mut self, scan: &FolderScan, folder: &Folder) -> Vec<Snapshot> {
        let mut snapshots = Vec::new();
        for candidate in self.grader.on_scan(scan, &|_| Form::Unknown) {
            self.grader.taken(&candidate, scan.now_ms);
            let mut folder = folder.clone();
            folder.retain(|path, _| !candidate.left_out.contains(path));
            snapshots.push(Snapshot { candidate, folder });
        }
        snapshots
    }
}

fn change(path: &str, old: Option<&File>, file: &File) -> Change {
    let writing = match old {
        None => Writing::New,
        Some(old) if old.inode != file.inode || old.size > file.size => Writing::Replaced,
        Some(old) if old.size < file.size && (old.content == file.content || old.size == 0) => Writing::Grown,
        Some(_) => Writing::Updated,
    };
    Change {
        path: path.to_owned(),
        at_ms: file.changed_ms,
        written_ms: file.written_ms,
        size: file.size,
        writing,
        is_renamed: file.changed_ms > file.written_ms,
        is_link: false,
    }
}
