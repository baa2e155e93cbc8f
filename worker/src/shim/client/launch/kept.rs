//! Keeps the files that attempts leave, for a while and as long as the disk has space.
//!
//! Many programs save their results where they were started, and only outputs and
//! checkpoints are stored. The files stay on the worker, and the attempt's stderr names the place.

use super::AttemptDirs;
use super::left::{Left, remove, size};
use crate::shim::client::logs;
use muster_host::{ballast, views};
use muster_model::jobs::flaw::KeptFiles;
use muster_model::jobs::left_save::place_line;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How long files are kept, in hours.
const HOURS: u64 = 24;
/// Maximum number of attempts whose places are remembered.
const RECENT_MAX: usize = 4_096;
/// With this much free disk space, the newest directory stays whatever its size is.
const FREE_MIN: u64 = 10 << 30;

/// The kept directories of a worker, one for each attempt.
#[derive(Debug)]
pub struct Kept {
    dir: PathBuf,
    /// `None` until they are needed.
    all: Mutex<Option<All>>,
    /// The directories of the last attempts with files, and where these are now. The newest first.
    recent: Mutex<VecDeque<(PathBuf, PathBuf)>>,
    /// The moves that have failed, by the directories of their attempts.
    unfinished: Mutex<BTreeMap<PathBuf, Move>>,
}

/// The move of an attempt's files to the place that was announced.
#[derive(Clone, Debug)]
struct Move {
    left: Left,
    path: PathBuf,
    /// The time of the first try.
    since: SystemTime,
}

#[derive(Debug, Default)]
struct All {
    /// The oldest first.
    entries: VecDeque<Entry>,
    /// The disk space of all entries.
    bytes: u64,
}

#[derive(Debug)]
struct Entry {
    path: PathBuf,
    since: SystemTime,
    bytes: u64,
}

impl Kept {
    /// The directories in `dir`, which may not exist.
    pub fn at(dir: PathBuf) -> Self {
        Self { dir, all: Mutex::default(), recent: Mutex::default(), unfinished: Mutex::default() }
    }

    /// Where this agent has moved the files of the attempt in `root`.
    pub fn recent_place(&self, root: &Path) -> Option<PathBuf> {
        self.recent.lock().iter().find(|(from, _)| from == root).map(|(_, to)| to.clone())
    }

    /// Adds a line to stderr that names the place of the files that the attempt has left, if any.
    pub fn announce(&self, dirs: &AttemptDirs, worker: &str, log_cap: u64) -> Option<KeptFiles> {
        let left = Left::of(dirs)?;
        let path = self.place(&left.name).display().to_string();
        let (bytes, free) = (left.bytes(), free_bytes(&dirs.root));
        // Older files make room for newer ones.
        let is_kept = has_room(free, bytes) || has_room(free.saturating_add(self.all().bytes), bytes);
        let line = if is_kept {
            place_line(HOURS, worker, &path)
        } else {
            format!(
                "[muster] the task left files that are not stored; they are deleted, because they need {} \
                 MiB and the disk of worker {worker} has {} MiB left",
                bytes >> 20,
                free >> 20
            )
        };
        let append = || logs::append(&dirs.stderr(), log_cap, &line);
        if let Err(error) = ballast::with_space(self.worker_dir(), append) {
            tracing::warn!(line, %error, "cannot write to the log of a task");
        }
        is_kept.then(|| KeptFiles {
            worker: worker.to_owned(),
            path,
            files: left.names(),
            bytes,
            hours: HOURS,
            reason: None,
        })
    }

    /// Takes over the files that an attempt has left, and ends its view, before its directories are removed.
    ///
    /// # Errors
    /// Files could not be moved, so the directories must stay. A later call continues the move. Like kept
    /// files, they are given up when they are too old or their space is needed.
    pub fn take(&self, dirs: &AttemptDirs, now: SystemTime) -> io::Result<()> {
        let earlier = self.unfinished.lock().get(&dirs.root).cloned();
        let is_first = earlier.is_none();
        let left = earlier.as_ref().map(|earlier| earlier.left.clone());
        let left = left.or_else(|| Left::of(dirs));
        // Only now, because what is stored is recognized by the device of the view.
        views::remove(&dirs.root)?;
        let Some(left) = left else { return Ok(()) };
        let mut all = self.all();
        let (path, since) = earlier.map_or_else(|| (self.place(&left.name), now), |it| (it.path, it.since));
        // A new directory may need space, and nothing is moved without it.
        if let Err(error) = ballast::with_space(self.worker_dir(), || left.move_to(&path)) {
            all.tidy(free_bytes(&dirs.root), now);
            let free = free_bytes(&dirs.root).saturating_add(all.bytes);
            if !is_expired(since, now) && has_room(free, left.bytes()) {
                if is_first {
                    tracing::error!(
                        from = %dirs.root.display(), to = %path.display(), %error,
                        "cannot move the files that a task has left; they stay, and the move is retried"
                    );
                }
                // An empty directory would take the name from a restarted agent. Any other one stays.
                let _ = std::fs::remove_dir(&path);
                self.unfinished.lock().insert(dirs.root.clone(), Move { left, path, since });
                return Err(error);
            }
            tracing::warn!(
                dir = %dirs.root.display(), %error,
                "the unmoved files of a task are removed; they are too old, or their space is needed"
            );
        }
        self.unfinished.lock().remove(&dirs.root);
        if !path.exists() {
            return Ok(());
        }
        self.recent.lock().push_front((dirs.root.clone(), path.clone()));
        self.recent.lock().truncate(RECENT_MAX);
        // A restarted agent reads the time from the directory.
        if let Err(error) = std::fs::File::open(&path).and_then(|dir| dir.set_modified(now)) {
            tracing::warn!(path = %path.display(), %error, "cannot record the age of kept files");
        }
        all.add(Entry { bytes: size(&path, &BTreeSet::new()), path, since: now });
        all.tidy(free_bytes(&self.dir), now);
        Ok(())
    }

    /// Removes the directories that are too old or whose space is needed.
    pub fn tidy(&self, now: SystemTime) {
        // Another thread may be removing a large directory.
        let Some(all) = self.all.try_lock() else { return };
        let mut all = self.known(all);
        if !all.entries.is_empty() {
            all.tidy(free_bytes(&self.dir), now);
        }
    }

    fn worker_dir(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    fn all(&self) -> MappedMutexGuard<'_, All> {
        self.known(self.all.lock())
    }

    /// Reads the directories of an earlier agent at the first use.
    fn known<'a>(&self, all: MutexGuard<'a, Option<All>>) -> MappedMutexGuard<'a, All> {
        MutexGuard::map(all, |all| all.get_or_insert_with(|| All::found(&self.dir)))
    }

    /// A place that does not exist yet. An earlier cluster may have had a job with the same number.
    fn place(&self, name: &str) -> PathBuf {
        let (mut path, mut number) = (self.dir.join(name), 1);
        let unfinished = self.unfinished.lock();
        while path.symlink_metadata().is_ok() || unfinished.values().any(|other| other.path == path) {
            number += 1;
            path = self.dir.join(format!("{name}_{number}"));
        }
        path
    }
}

impl All {
    fn found(dir: &Path) -> Self {
        let entry = |entry: std::fs::DirEntry| {
            let (path, since) = (entry.path(), entry.metadata().ok()?.modified().ok()?);
            Some(Entry { bytes: size(&path, &BTreeSet::new()), path, since })
        };
        let mut found: Vec<Entry> =
            std::fs::read_dir(dir).into_iter().flatten().flatten().filter_map(entry).collect();
        found.sort_by_key(|entry| entry.since);
        let mut all = Self::default();
        found.into_iter().for_each(|entry| all.add(entry));
        all
    }

    fn add(&mut self, entry: Entry) {
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
    }

    /// Removes the oldest directories until the rest may stay. `free`: the free disk space.
    fn tidy(&mut self, mut free: u64, now: SystemTime) {
        while self.is_over(free, now)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes;
            free = free.saturating_add(oldest.bytes);
            if let Err(error) = remove(&oldest.path) {
                tracing::warn!(path = %oldest.path.display(), %error, "cannot remove the kept files of a task");
            }
        }
    }

    /// Whether the oldest directory must be removed. All together take at most half of the space
    /// that is free without them, so that running tasks always find some.
    fn is_over(&self, free: u64, now: SystemTime) -> bool {
        let Some(oldest) = self.entries.front() else { return false };
        let is_needed = self.bytes > free && (self.entries.len() > 1 || free < FREE_MIN);
        is_expired(oldest.since, now) || is_needed
    }
}

fn is_expired(since: SystemTime, now: SystemTime) -> bool {
    now.duration_since(since).unwrap_or_default() >= Duration::from_secs(HOURS * 3600)
}

/// Whether files of `bytes` may stay on a disk with this much `free` space.
fn has_room(free: u64, bytes: u64) -> bool {
    free >= FREE_MIN || free >= bytes
}

/// The free disk space. None if the file system can hardly take more files, however small they are.
fn free_bytes(dir: &Path) -> u64 {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return u64::MAX };
    // File systems without a limit report 0 files.
    if disk.f_favail < disk.f_files / 20 { 0 } else { disk.f_bavail.saturating_mul(disk.f_frsize) }
}

#[cfg(test)]
mod tests {
    use super::super::left::record;
    use super::*;

    const CAP: u64 = 1 << 20;

    /// An ended attempt that has written `file` into its scratch directory, where it started.
    fn ended(top: &Path, token: u64, name: &str, file: &str) -> AttemptDirs {
        let dirs = AttemptDirs::below(top, token);
        std::fs::create_dir_all(&dirs.scratch).unwrap();
        std::fs::write(dirs.scratch.join(file), token.to_string()).unwrap();
        record(&dirs, name, &[]).unwrap();
        dirs
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut all: Vec<String> = entries.map(|e| e.file_name().into_string().unwrap()).collect();
        all.sort();
        all
    }

    #[test]
    fn kept_files_are_moved_to_the_place_that_stderr_names() {
        let top = tempfile::tempdir().unwrap();
        let kept = Kept::at(top.path().join("kept"));
        let dirs = ended(top.path(), 1, "42.train-1", "r.txt");
        std::fs::write(dirs.stderr(), "no newline").unwrap();
        for _ in 0..2 {
            kept.announce(&dirs, "w1", CAP);
        }
        kept.take(&dirs, SystemTime::now()).unwrap();
        let text = std::fs::read_to_string(dirs.stderr()).unwrap();
        let place = top.path().join("kept/42.train-1");
        let end = format!("are kept for up to 24 hours on worker w1: {}\n", place.display());
        assert!(text.starts_with("no newline\n[muster] the task left files"), "{text}");
        assert!(text.ends_with(&end) && text.lines().count() == 2, "{text}");
        assert_eq!(std::fs::read_to_string(place.join("workdir/r.txt")).unwrap(), "1");
    }

    #[test]
    fn kept_files_of_another_attempt_are_never_replaced() {
        let top = tempfile::tempdir().unwrap();
        let kept = Kept::at(top.path().join("kept"));
        for token in 1..=3 {
            kept.take(&ended(top.path(), token, "42.train-1", "r.txt"), SystemTime::now()).unwrap();
        }
        let dir = top.path().join("kept");
        assert_eq!(names(&dir), ["42.train-1", "42.train-1_2", "42.train-1_3"]);
        assert_eq!(std::fs::read_to_string(dir.join("42.train-1/workdir/r.txt")).unwrap(), "1");
    }

    #[test]
    fn kept_files_that_cannot_be_moved_are_given_up_after_a_day() {
        let top = tempfile::tempdir().unwrap();
        std::fs::write(top.path().join("kept"), "not a directory").unwrap();
        let kept = Kept::at(top.path().join("kept"));
        let dirs = ended(top.path(), 1, "42.train-1", "r.txt");
        let start = SystemTime::now();
        for (hours, may_be_removed) in [(0, false), (23, false), (24, true)] {
            let now = start + Duration::from_secs(hours * 3600);
            assert_eq!(kept.take(&dirs, now).is_ok(), may_be_removed, "{hours}");
        }
    }

    #[test]
    fn kept_files_do_not_exist_after_an_attempt_that_left_none() {
        let top = tempfile::tempdir().unwrap();
        let kept = Kept::at(top.path().join("kept"));
        let dirs = AttemptDirs::below(top.path(), 1);
        std::fs::create_dir_all(&dirs.scratch).unwrap();
        kept.announce(&dirs, "w1", CAP);
        kept.take(&dirs, SystemTime::now()).unwrap();
        assert!(!dirs.stderr().exists() && !top.path().join("kept").exists());
    }

    #[test]
    fn kept_files_are_removed_after_a_day_and_not_by_their_number() {
        let top = tempfile::tempdir().unwrap();
        let (start, hour) = (SystemTime::now(), Duration::from_secs(3600));
        let dir = top.path().join("kept");
        let kept = Kept::at(dir.clone());
        for n in 0..40 {
            let dirs = ended(top.path(), n, &format!("{n:02}"), "a");
            kept.take(&dirs, start + Duration::from_secs(n)).unwrap();
        }
        assert_eq!(names(&dir).len(), 40);
        // A restarted agent knows their age.
        let kept = Kept::at(dir.clone());
        kept.tidy(start + hour * 24 + Duration::from_secs(5));
        assert_eq!(names(&dir)[0], "06");
        kept.tidy(start + hour * 25);
        assert!(names(&dir).is_empty());
    }

    #[test]
    fn kept_files_give_way_when_the_disk_has_less_space_than_they_need() {
        const GIB: u64 = 1 << 30;
        let now = SystemTime::now();
        for (sizes, free, left) in [
            (vec![50, 60], 200, 2),
            (vec![50, 60], 100, 1),
            // The newest one stays if enough space is free for most tasks.
            (vec![1, 60], 20, 1),
            (vec![1, 60], 5, 0),
            (vec![1, 2], 5, 2),
            (vec![], 0, 0),
        ] {
            let mut all = All::default();
            for size in &sizes {
                all.add(Entry { path: "/nonexistent/kept".into(), since: now, bytes: size * GIB });
            }
            all.tidy(free * GIB, now);
            assert_eq!(all.entries.len(), left, "{sizes:?} {free}");
        }
    }
}
