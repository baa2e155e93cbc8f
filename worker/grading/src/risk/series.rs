//! Sorts the changes of a folder into *series*, the files whose names differ only in numbers, and divides each
//! series into *versions*, which are what one save writes of it. Out of scope: which series belong to one save.

use crate::files::slack;
use crate::names::{FileClass, is_temporary, likely_step, name_of, part_of, role_of, step_in_name};
use crate::{Change, OpenFile, Writing};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of versions that are kept of a series.
const VERSIONS_MAX: usize = 24;
/// Maximum number of series. With random names, each file is one.
const SERIES_MAX: usize = 4_096;
/// A writer can finish a file between the listing and the search for open files. The rest of that write then
/// appears within this time, ms.
const TAIL_MS: i64 = 1_000;
/// An open file that grows by this much between two scans is being saved, even if its header changes too, bytes.
const GROWTH: u64 = 64 << 10;
/// A file that is changed in place at shorter intervals never rests, ms.
const REST_MS: i64 = 1_000;

/// The recent writes of all files other than logs.
#[derive(Debug, Clone, Default)]
pub(super) struct WriteHistory {
    /// By their role.
    series: BTreeMap<String, Series>,
    files: BTreeMap<String, WrittenFile>,
    /// The files that the last scan has found open.
    open: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy)]
struct WrittenFile {
    size: u64,
    /// Growth until this time is still the last write.
    tail_until_ms: i64,
}

#[derive(Debug, Clone)]
pub(super) struct Series {
    pub class: FileClass,
    /// The oldest first, and never empty.
    pub versions: VecDeque<Version>,
    /// The number of versions since the last advance.
    unsaved: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Version {
    pub began_ms: i64,
    pub ended_ms: i64,
    /// Its files with their sizes, and the one that was written last.
    pub sizes: BTreeMap<String, u64>,
    pub last_path: String,
    step: Option<u64>,
    is_in_place: bool,
}

impl Version {
    fn new(change: &Change) -> Self {
        Self {
            began_ms: change.at_ms,
            ended_ms: change.at_ms,
            sizes: BTreeMap::from([(change.path.clone(), change.size)]),
            last_path: change.path.clone(),
            step: step_of(&change.path),
            is_in_place: matches!(change.writing, Writing::Grown | Writing::Updated),
        }
    }

    fn add(&mut self, change: &Change) {
        self.ended_ms = self.ended_ms.max(change.at_ms);
        self.sizes.insert(change.path.clone(), change.size);
        self.last_path.clone_from(&change.path);
    }

    /// Whether a new write of `path` is another shard of this version.
    fn has_room_for(&self, path: &str) -> bool {
        if self.sizes.contains_key(path) || step_of(path) != self.step {
            return false;
        }
        // Without a step, a name with another time or hash is another save.
        self.step.is_some() || part_of(path).is_some() || name_of(path).contains("-of-")
    }
}

impl Series {
    pub fn newest(&self) -> &Version {
        self.versions.back().expect("a series begins with a version")
    }

    /// The size of all kept versions.
    pub fn bytes(&self) -> u64 {
        self.versions.iter().flat_map(|version| version.sizes.values()).sum()
    }

    /// Whether the program changes it at any time, so that none of its writes ends a save.
    pub fn is_restless(&self) -> bool {
        let mut pairs = self.versions.iter().zip(self.versions.iter().skip(1));
        let is_hasty = pairs.all(|(old, new)| new.is_in_place && new.began_ms - old.ended_ms < REST_MS);
        self.class == FileClass::Database || (is_hasty && self.versions.len() > 1)
    }

    /// Whether it is a text that always has about the same size.
    pub fn is_status(&self) -> bool {
        let mut sizes = self.versions.iter().map(|version| version.sizes.values().sum::<u64>());
        let first = sizes.next().unwrap_or(0);
        self.class != FileClass::Data && sizes.all(|size| size.abs_diff(first) <= slack(first))
    }

    /// The mean time from one version to the next.
    pub fn period_ms(&self) -> i64 {
        let intervals = i64::try_from(self.versions.len() - 1).unwrap_or(i64::MAX).max(1);
        (self.newest().began_ms - self.versions[0].began_ms) / intervals
    }

    /// When its oldest version began, if it has forgotten earlier ones.
    pub fn remembered_since_ms(&self) -> Option<i64> {
        (self.versions.len() == VERSIONS_MAX).then(|| self.versions[0].began_ms)
    }
}

impl WriteHistory {
    pub fn on_change(&mut self, change: &Change, class: FileClass) {
        let continues = self.continues_write(change, class);
        let may_go_on =
            matches!(change.writing, Writing::New | Writing::Replaced) || self.open.contains(&change.path);
        let tail_until_ms = if may_go_on { change.at_ms + TAIL_MS } else { i64::MIN };
        let role = role_of(&change.path);
        if let Some(series) = self.series.get_mut(&role) {
            match series.versions.back_mut() {
                Some(newest) if continues || newest.has_room_for(&change.path) => newest.add(change),
                _ => {
                    series.versions.push_back(Version::new(change));
                    series.unsaved += 1;
                }
            }
            if series.versions.len() > VERSIONS_MAX {
                series.versions.pop_front();
            }
        } else {
            if self.series.len() >= SERIES_MAX {
                self.forget_older_half();
            }
            self.series.insert(role, Series { class, versions: [Version::new(change)].into(), unsaved: 1 });
        }
        self.files.insert(change.path.clone(), WrittenFile { size: change.size, tail_until_ms });
    }

    /// Whether a change only continues the write that the last scan has seen.
    fn continues_write(&self, change: &Change, class: FileClass) -> bool {
        let Some(before) = self.files.get(&change.path) else { return false };
        // Each change of a database or a table is finished work, although the file stays open.
        if matches!(class, FileClass::Database | FileClass::Rows) {
            return false;
        }
        let has_grown = match change.writing {
            Writing::Grown => true,
            Writing::Updated => change.size >= before.size.saturating_add(GROWTH),
            Writing::New | Writing::Replaced => false,
        };
        has_grown && (self.open.contains(&change.path) || change.at_ms <= before.tail_until_ms)
    }

    fn forget_older_half(&mut self) {
        let mut ends: Vec<(i64, String)> =
            self.series.iter().map(|(role, series)| (series.newest().ended_ms, role.clone())).collect();
        ends.sort_unstable();
        for (_, role) in &ends[..ends.len() / 2] {
            self.series.remove(role);
        }
    }

    pub fn on_removal(&mut self, path: &str) {
        // One save can use the same temporary name for each of its files.
        if self.files.remove(path).is_some() && is_temporary(path) {
            self.series.remove(&role_of(path));
        }
    }

    pub fn on_writers(&mut self, open: &[OpenFile]) {
        self.open = open.iter().map(|file| file.path.clone()).collect();
    }

    pub fn on_advance(&mut self) {
        self.series.values_mut().for_each(|series| series.unsaved = 0);
    }

    /// The number of versions since the last advance. A series with only one does not count, because a single save
    /// can have any number of files.
    pub fn unsaved_rewrites(&self) -> usize {
        self.series.values().map(|series| series.unsaved).filter(|versions| *versions > 1).sum()
    }

    pub fn series(&self) -> impl Iterator<Item = &Series> {
        self.series.values()
    }

    /// The series that have changed since the last advance.
    pub fn unsaved_series(&self) -> impl Iterator<Item = &Series> {
        self.series().filter(|series| series.unsaved > 0)
    }

    /// Whether a series is a database, a table, or a file that is open.
    pub fn is_in_use(&self, series: &Series) -> bool {
        series.class.is_busy() || self.open.contains(&series.newest().last_path)
    }

    /// The largest unsaved file that never rests.
    pub fn restless_file(&self) -> Option<&str> {
        let largest = self.unsaved_series().filter(|it| it.is_restless()).max_by_key(|it| it.bytes())?;
        Some(&largest.newest().last_path)
    }
}

fn step_of(path: &str) -> Option<u64> {
    step_in_name(path).map(|(_, step)| step).or_else(|| likely_step(path))
}
