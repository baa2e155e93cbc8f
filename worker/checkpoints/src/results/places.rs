//! Which paths of an attempt can have results. Out of scope: what is there ([`super::listing`]).

use super::records::Record;
use muster_host::shipped_folders::ShippedFolders;
use muster_host::task_paths;
use muster_model::artifacts::reuse::WITHOUT_TIMES;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::artifacts::tree::times::Modified;
use muster_model::workers::instruction::LaunchOrder;
use std::io;
use std::path::{Path, PathBuf};

/// The directories of an attempt that can have results. Only the workdir has files before the start.
pub(super) const OUT: &str = "out";
pub(super) const WORK: &str = "work";
pub(super) const AREAS: [&str; 3] = [OUT, WORK, "scratch"];

/// What the job says about the results of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResultPlaces {
    /// The paths of the declared outputs, below the output directory or the start.
    pub(super) declared: Vec<String>,
    pub(super) has_changed_files: bool,
    /// The task does not start in a shared `directory`, whose files are on one disk in any case.
    has_own_start: bool,
}

/// The same for the directories of one attempt.
#[derive(Debug)]
pub(super) struct Scope {
    pub root: PathBuf,
    /// The declared outputs where the program starts, and those of them that were shipped.
    pub declared: Vec<String>,
    pub shipped: Vec<String>,
    /// The area whose changed files are results.
    pub changed: Option<String>,
    /// `checkpoint.dir`, which the save has.
    pub folder: Option<String>,
    placed: (i64, i64),
    folders: ShippedFolders,
}

impl ResultPlaces {
    /// Whether the results of an attempt with this order travel with its saves.
    #[must_use]
    pub fn travel_with(order: &LaunchOrder) -> bool {
        order.rules().results_travel() && order.listening.is_none()
    }

    /// `outputs` (name, path) include those that only another rank stores.
    pub fn new<'a>(outputs: impl Iterator<Item = &'a (String, String)>, has_own_start: bool) -> Self {
        let mut places = Self { declared: Vec::new(), has_changed_files: false, has_own_start };
        for (_, path) in outputs {
            match path.strip_prefix(WITHOUT_TIMES).unwrap_or(path) {
                CHANGED_FILES => places.has_changed_files = true,
                path => places.declared.extend(joined("", path)),
            }
        }
        places.declared.sort_unstable();
        places.declared.dedup();
        places
    }

    /// Records which outputs the placed workdir has already, so that a capture notices their removal. Blocks.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn record_shipped(&self, root: &Path) -> io::Result<()> {
        let mut shipped = self.in_start(&start_of(root)?);
        shipped.retain(|path| root.join(path).symlink_metadata().is_ok());
        if shipped.is_empty() { Ok(()) } else { Record::Shipped.write(root, &shipped) }
    }

    fn in_start(&self, start: &str) -> Vec<String> {
        if !self.has_own_start {
            return Vec::new();
        }
        self.declared.iter().filter_map(|path| joined(start, path)).collect()
    }
}

impl Scope {
    /// For the attempt in `root`, which has started. Blocks.
    pub fn of(places: &ResultPlaces, root: &Path, has_folder: bool) -> io::Result<Self> {
        let start = start_of(root)?;
        let has_changed_files = places.has_changed_files && places.has_own_start;
        let folder = if has_folder {
            let path = crate::folder::path_of(root);
            below(
                root,
                &path.ok_or_else(|| io::Error::other("the place of `checkpoint.dir` is not recorded"))?,
            )
        } else {
            None
        };
        Ok(Self {
            root: root.to_owned(),
            declared: places.in_start(&start),
            shipped: Record::Shipped.read(root)?,
            changed: has_changed_files.then(|| area_of(&start).to_owned()),
            folder,
            placed: task_paths::placed_at(root),
            folders: muster_isolation::with_rights_of(&root.join(OUT), || ShippedFolders::of(root))?,
        })
    }

    pub fn place(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Runs `work` with the rights of the task, which can replace each name by a link to any file.
    pub fn with_rights<T>(&self, work: impl FnOnce() -> T) -> T {
        muster_isolation::with_rights_of(&self.place(OUT), work)
    }

    /// Whether a time is that of a change by the task.
    pub fn is_since_start(&self, (seconds, nanos): Modified) -> bool {
        (seconds, i64::from(nanos)) >= self.placed
    }

    /// Whether the task has created a directory, or has moved it here. The files in a moved one keep their times.
    pub fn has_arrived(&self, dir: &str) -> bool {
        self.folders.has_arrived(&self.place(dir))
    }

    /// The path in the attempt to which the link at `link` leads with its text `to`, by names alone.
    pub fn target_of(&self, link: &str, to: &str) -> Option<String> {
        if to.starts_with('/') {
            return below(&self.root, &task_paths::on_worker(Path::new(to), &self.root))
                .or_else(|| below(&self.root.canonicalize().ok()?, Path::new(to)));
        }
        joined(muster_grading::names::parent_of(link), to)
    }
}

fn start_of(root: &Path) -> io::Result<String> {
    below(root, &task_paths::start_of(root))
        .ok_or_else(|| io::Error::other("the task starts outside its attempt"))
}

/// The path in the attempt of a `place` on the worker.
pub(super) fn below(root: &Path, place: &Path) -> Option<String> {
    joined("", place.strip_prefix(root).ok()?.to_str()?)
}

pub(super) fn area_of(path: &str) -> &str {
    path.split_once('/').map_or(path, |(area, _)| area)
}

/// Whether `path` is `top`, or below it.
pub(super) fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// `relative` from the directory `from` on, without `.` and `..`. `None` if it leads out.
pub(super) fn joined(from: &str, relative: &str) -> Option<String> {
    let mut names = Vec::new();
    for name in from.split('/').chain(relative.split('/')) {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().checked_sub(1)?),
            name => names.push(name),
        }
    }
    Some(names.join("/"))
}
