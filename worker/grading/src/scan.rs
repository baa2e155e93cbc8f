//! The inputs of the grader. All times are in ms since 1970.

use crate::names::{FileClass, Pattern};

/// What the job says about its saves.
#[derive(Debug, Clone)]
pub struct Settings {
    pub settle_ms: i64,
    pub scope: Scope,
    pub watch: Option<Pattern>,
    pub done: Option<Pattern>,
    /// The ranks above 0 never write the last file of a save.
    pub rank: u32,
}

/// What becomes a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The whole folder.
    Folder,
    /// The newest save that matches `watch`. The scans have only files that match.
    Matches,
    /// The same in a gang, whose ranks commit each step once.
    MatchesOfGang,
}

impl Settings {
    pub(crate) fn is_done(&self, path: &str) -> bool {
        self.done.as_ref().is_some_and(|done| done.is_match(path))
    }

    /// The class of a file by its name, and by what the job says about that name.
    pub(crate) fn class_of(&self, path: &str) -> FileClass {
        let class = FileClass::of(path);
        match &self.watch {
            _ if self.is_done(path) => FileClass::Data,
            Some(watch) if watch.names(path) => FileClass::Data,
            Some(watch) if class == FileClass::Data && !watch.covers(path) => FileClass::Text,
            _ => class,
        }
    }
}

/// What has happened in the folder since the last scan.
#[derive(Debug, Clone, Default)]
pub struct FolderScan {
    /// When the listing began, or when the task ended.
    pub now_ms: i64,
    pub changes: Vec<Change>,
    pub removals: Vec<Removal>,
    /// The files that a process had open for writing after the listing.
    pub open: Vec<OpenFile>,
    /// The files whose writer has died, and was not only started to write them.
    pub abandoned: Vec<String>,
    /// The files whose writer a signal of Muster has ended.
    pub interrupted: Vec<String>,
    /// The task runs, but the worker cannot see its processes, so `open` proves nothing.
    pub are_writers_unknown: bool,
    pub is_disk_full: bool,
    /// The last step in the metrics.
    pub step: Option<u64>,
    pub end: Option<End>,
}

/// A file or link that is new or has changed.
#[derive(Debug, Clone)]
pub struct Change {
    pub path: String,
    /// By the time that a program cannot set.
    pub at_ms: i64,
    /// By the time of its content, which stays when the file is moved.
    pub written_ms: i64,
    pub size: u64,
    pub writing: Writing,
    /// It was complete before it got this name.
    pub is_renamed: bool,
    pub is_link: bool,
}

/// How a file differs from the last scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writing {
    New,
    /// It has its old bytes, and more.
    Grown,
    /// It is the same file, and not shorter.
    Updated,
    /// It is another file, or shorter.
    Replaced,
}

#[derive(Debug, Clone)]
pub struct Removal {
    pub path: String,
    pub size: u64,
}

#[derive(Debug, Clone)]
pub struct OpenFile {
    pub path: String,
    /// A write through a map need not change any time.
    pub is_mapped: bool,
}

/// What the content of a file says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Whole,
    /// The program has closed the file. If an exception interrupted it, parts can be missing.
    Closed,
    /// It lacks its end.
    Torn,
    /// Its header has another size. That is normal for an HDF5 file while it is open.
    Unflushed,
    /// Programs change this format in place, and its header does not tell whether one has finished.
    InPlace,
    /// The format does not tell, or not completely.
    Unknown,
}

/// Gives the form of a file. The grader asks once for each version.
pub type FormReader<'a> = &'a dyn Fn(&str) -> Form;

/// The end of the task's last process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub manner: Manner,
    /// When the task was told to stop.
    pub signalled_ms: Option<i64>,
}

impl End {
    /// Whether the program has ended in order, and by itself.
    pub(crate) fn is_done(self) -> bool {
        self.manner == Manner::Finished && self.signalled_ms.is_none()
    }

    /// Whether it can have interrupted what the program began at this time.
    pub(crate) fn may_cut(self, begun_ms: i64) -> bool {
        self.manner != Manner::Finished || self.signalled_ms.is_some_and(|at_ms| begun_ms < at_ms)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// Exit code 0 or 85.
    Finished,
    /// The program has handled the signal of a stop, and has ended in another way.
    Stopped,
    /// An error of its own, after which a program closes its files.
    Failed,
    /// A signal has ended it wherever it was.
    Killed,
}
