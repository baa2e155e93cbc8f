//! Compares a modelled folder with its last scan, for the real grader. Also the pauses between scans, and the ways in
//! which a run ends.

use super::programs::between;
use super::timeline::{File, Folder};
use crate::rng::Rng;
use muster_grading::{Change, End, FolderScan, Grader, Habits, OpenFile, Removal, Settings, Writing};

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

/// A scan after this time or more is late.
pub const LATE_MS: i64 = 300;

/// The time until the next scan. `late_permille`: the share of the scans that a starved worker makes late.
pub fn scan_pause_ms(rng: &mut Rng, late_permille: u64) -> i64 {
    if rng.chance(late_permille) { between(rng, LATE_MS, 6_000) } else { between(rng, 100, 130) }
}

#[derive(Debug, Clone)]
pub struct Scanner {
    pub grader: Grader,
    seen: Folder,
}

impl Scanner {
    pub fn new(settings: Settings) -> Self {
        Self::resumed(settings, Habits::default(), &Folder::new(), 0)
    }

    pub fn resumed(settings: Settings, habits: Habits, restored: &Folder, started_ms: i64) -> Self {
        Self { grader: Grader::new(settings, habits, started_ms), seen: restored.clone() }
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
        for change in &scan.changes {
            self.seen.insert(change.path.clone(), folder[&change.path]);
        }
        for removal in &scan.removals {
            self.seen.remove(&removal.path);
        }
        scan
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
