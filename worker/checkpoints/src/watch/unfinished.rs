//! Finds a save that the last look at the watched files does not show. Careful programs write a
//! checkpoint under another name, in the checkpoint directory or in the scratch directory, and
//! rename it when it is complete.
//!
//! A file counts if it is open for writing, or if it changed a short time ago. Logs are open all the
//! time, so a file with an ordinary name counts only if it is newer than the last save.

use super::awaited::QUIET;
use super::links;
use super::names::{Pattern, WHOLE, is_log, is_temporary_inside, is_text, since_1970};
use super::whole_copy::writes;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A program that has not written to an open file for this long keeps it open for another reason.
const IDLE: Duration = Duration::from_secs(60);

/// Where and since when a program may be saving.
#[derive(Debug)]
pub struct Search {
    pub pattern: Pattern,
    /// The checkpoint directory.
    pub dir: PathBuf,
    pub scratch: PathBuf,
    /// The watched files and directories, and when they had changed last at the last look.
    pub seen: BTreeMap<String, Modified>,
    /// Watched files to which the program writes all the time.
    pub logs: Vec<String>,
    pub settle: Duration,
    /// How long the program can still run.
    pub left: Duration,
}

impl Search {
    /// The path of a file that the program is saving. Blocks.
    pub fn find(&self) -> Option<PathBuf> {
        self.changed().or_else(|| self.open())
    }

    /// A file that changed less than `settle` ago and that the last look has not seen, unless it
    /// cannot settle in time.
    fn changed(&self) -> Option<PathBuf> {
        let walk = walkdir::WalkDir::new(&self.dir).min_depth(1).into_iter();
        let is_skipped = |entry: &walkdir::DirEntry| entry.file_name().to_str().is_none_or(is_left_out);
        let mut files = walk.filter_entry(|entry| !is_skipped(entry)).flatten();
        let is_being_saved = |entry: &walkdir::DirEntry| {
            let path = entry.path().strip_prefix(&self.dir).ok().and_then(Path::to_str);
            let Some((path, found)) = path.zip(entry.metadata().ok()) else { return false };
            let may_settle = |age: Duration| {
                age < self.settle && (age < QUIET || self.settle.saturating_sub(age) < self.left)
            };
            let is_recent = found.is_file() && may_settle(age(&found));
            is_recent && self.is_save(path, &found) && !self.is_seen(path, &found)
        };
        files.find(is_being_saved).map(walkdir::DirEntry::into_path)
    }

    /// A file that is open for writing.
    fn open(&self) -> Option<PathBuf> {
        let (dir, scratch) = (self.dir.canonicalize().ok()?, self.scratch.canonicalize().ok());
        let tops: Vec<&Path> = [Some(dir.as_path()), scratch.as_deref()].into_iter().flatten().collect();
        written_below(&tops).into_iter().find_map(|file| {
            // Files that have no name any more are no checkpoints.
            let found = file.metadata().ok()?;
            if let Ok(inside) = file.strip_prefix(&dir) {
                let path = inside.to_str().filter(|path| !is_log_inside(path))?;
                return (age(&found) < IDLE && self.is_save(path, &found)).then(|| self.dir.join(path));
            }
            let path = file.strip_prefix(scratch.as_deref()?).ok()?.to_str()?;
            let is_save = !is_log_inside(path) && !is_text(path) && self.is_new(&found);
            is_save.then(|| self.scratch.join(path))
        })
    }

    /// Whether a file of the checkpoint directory can be a part of a save.
    fn is_save(&self, path: &str, found: &Metadata) -> bool {
        let is_temporary = is_temporary_inside(path) || path.split('/').any(|name| name.starts_with('.'));
        match self.pattern.is_watched(path) {
            true => !self.pattern.is_minor(path) && !self.logs.iter().any(|log| log == path),
            false => is_temporary || (!is_text(path) && self.is_new(found)),
        }
    }

    /// Whether the last look has seen this content of a watched file.
    fn is_seen(&self, path: &str, found: &Metadata) -> bool {
        let modified = found.modified().ok().and_then(since_1970);
        let is_current = |path: &str| self.seen.get(path).is_some_and(|seen| modified <= Some(*seen));
        ancestors(path).any(is_current) || is_current(WHOLE)
    }

    /// Whether the file was created after the last save. Some file systems do not know that.
    fn is_new(&self, found: &Metadata) -> bool {
        let created = found.created().ok().and_then(since_1970);
        created.is_none_or(|created| self.seen.values().max().is_none_or(|last| created >= *last))
    }
}

/// How long ago a file changed.
fn age(found: &Metadata) -> Duration {
    let age = found.modified().ok().and_then(|modified| SystemTime::now().duration_since(modified).ok());
    // The clock may have been set back.
    age.unwrap_or_default()
}

/// Whether a file or directory with this name is no part of any save.
fn is_left_out(name: &str) -> bool {
    links::is_own(name) || is_log(name)
}

fn is_log_inside(path: &str) -> bool {
    path.split('/').any(is_left_out)
}

/// The path and all directories above it.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| path.rsplit_once('/').map(|(above, _)| above))
}

/// The files below these directories that a process has open for writing.
pub fn written_below(tops: &[&Path]) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for process in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let process = process.path();
        // Processes of other users have no readable list.
        for link in std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
            let path = tops.iter().find_map(|top| muster_host::task_paths::opened_below(&link.path(), top));
            all.extend(path.filter(|_| writes(&process, &link)));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// What is found in a directory with this file, which is open for writing or changed long ago.
    fn find(path: &str, is_open: bool, last: Option<SystemTime>) -> bool {
        let top = tempfile::tempdir().unwrap();
        for dir in ["ckpt", "scratch"] {
            std::fs::create_dir(top.path().join(dir)).unwrap();
        }
        let place = top.path().join(path);
        std::fs::create_dir_all(place.parent().unwrap()).unwrap();
        let file = File::create(&place).unwrap();
        let age = Duration::from_secs(if is_open { 8 } else { 2 });
        file.set_modified(SystemTime::now() - age).unwrap();
        let file = is_open.then_some(file);
        let seen = last.and_then(since_1970).map(|last| ("model.pt".to_owned(), last));
        let search = Search {
            pattern: Pattern::new("*.pt").unwrap(),
            dir: top.path().join("ckpt"),
            scratch: top.path().join("scratch"),
            seen: seen.into_iter().collect(),
            logs: vec!["always.pt".to_owned()],
            settle: Duration::from_secs(5),
            left: Duration::from_secs(60),
        };
        let found = search.find();
        drop(file);
        found.is_some()
    }

    #[test]
    fn unfinished_save_is_found_under_any_name() {
        let now = SystemTime::now();
        let (before, after) = (Some(now - HOUR), Some(now + HOUR));
        for (path, is_open, last, expected) in [
            ("ckpt/model.pt.tmp", true, after, true),
            ("ckpt/tmp-step-5/a.bin", true, after, true),
            ("ckpt/.ckpt.partial", true, after, true),
            ("ckpt/new-model", true, before, true),
            ("ckpt/new-model", true, None, true),
            ("ckpt/model.pt", true, after, true),
            ("scratch/x.bin", true, before, true),
            // It has just been closed or renamed.
            ("ckpt/model.pt.tmp", false, after, true),
            ("ckpt/other.pt", false, after, true),
            // These are open all the time, or are no checkpoints.
            ("ckpt/always.pt", true, before, false),
            ("ckpt/history", true, after, false),
            ("ckpt/train.log", true, before, false),
            ("ckpt/runs/events", true, before, false),
            ("scratch/cache.db", true, after, false),
            ("scratch/x.bin", false, before, false),
            ("ckpt/.muster-group/model.pt", true, before, false),
            // The last look has seen it, and the watch waits until it has settled.
            ("ckpt/model.pt", false, after, false),
        ] {
            assert_eq!(find(path, is_open, last), expected, "{path} {is_open} {last:?}");
        }
    }

    #[test]
    fn unfinished_save_is_not_awaited_if_it_cannot_settle() {
        let top = tempfile::tempdir().unwrap();
        let write = |ago: u64| {
            let file = File::create(top.path().join("a.pt")).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(ago)).unwrap();
        };
        let search = |left| Search {
            pattern: Pattern::new("*.pt").unwrap(),
            dir: top.path().to_owned(),
            scratch: top.path().join("scratch"),
            seen: BTreeMap::new(),
            logs: Vec::new(),
            settle: HOUR,
            left,
        };
        write(5);
        assert!(search(Duration::from_secs(60)).find().is_none());
        assert!(search(HOUR).find().is_some());
        write(0);
        assert!(search(Duration::from_secs(60)).find().is_some(), "the program may go on");
    }
}
