//! Follows which processes of an attempt write which files, from search to search.

use super::descriptors::{AccessDenied, WantedFiles, is_appending, written_descriptors};
use super::scan::Node;
use muster_host::attempt_processes::{AttemptProcesses, NoProcesses};
use muster_host::clock::boot_ms;
use muster_host::process_table::Process;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

/// A process that was this old when it had a file open was not started only to write that file, ms.
const LASTING_MS: u64 = 2_000;
/// What a search has seen of a file counts for this long, ms. A program can change how it writes.
const REMEMBERED_MS: u64 = 60_000;
/// A file that was found closed after this many changes is opened for each step. Once is only its creation.
const CLOSINGS_MIN: u32 = 2;

/// The writers of one file.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileWriters {
    pub pids: BTreeSet<i32>,
    pub is_mapped: bool,
    /// Those of them that are much older than their work on this file.
    lasting: BTreeSet<i32>,
}

/// What the recent searches have seen of one file.
#[derive(Debug, Default)]
struct FileHistory {
    /// The processes that had it open, at any of them.
    pids: BTreeSet<i32>,
    searched_ms: u64,
    /// How often it was closed after a change, and when last.
    closings: u32,
    closed_ms: u64,
}

/// The processes of one attempt, and what they had open at the last search.
#[derive(Debug)]
pub(crate) struct Writers {
    pub processes: AttemptProcesses,
    pub open: BTreeMap<String, FileWriters>,
    /// The files of which the last search could not tell whether they are open.
    pub unknown: BTreeSet<String>,
    histories: HashMap<String, FileHistory>,
}

/// What a search has found besides the open files.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// All processes have died, so a closed file says nothing about its content.
    pub is_over: bool,
    pub abandoned: Vec<String>,
}

impl Writers {
    pub fn new(processes: AttemptProcesses) -> Self {
        Self { processes, open: BTreeMap::new(), unknown: BTreeSet::new(), histories: HashMap::new() }
    }

    /// Searches the writers of these files, which have changed or were open.
    pub fn search<'a>(&mut self, files: impl Iterator<Item = (&'a str, &'a Node)>) -> Search {
        // 1. Read what each process has open.
        let wanted = WantedFiles::new(files);
        let list = self.processes.visible();
        let before = std::mem::take(&mut self.open);
        let mut denied = Vec::new();
        for &pid in &list.all {
            if self.add_files_of(pid, &wanted, &before) == Err(AccessDenied) && list.programs.contains(&pid) {
                denied.push(pid);
            }
        }
        // 2. Only now ask whether the programs live, because a process that dies closes its files.
        if !list.programs.iter().copied().any(is_alive) {
            self.open = before;
            let is_over = self.has_ended();
            // The engine of a container outlasts the programs, and a hidden program may run on.
            self.unknown =
                if is_over { BTreeSet::new() } else { wanted.paths().map(str::to_owned).collect() };
            return Search { is_over, abandoned: Vec::new() };
        }
        // 3. A file without a visible writer is closed only if no writer can be hidden.
        self.unknown.clear();
        if denied.into_iter().any(is_alive) {
            self.unknown
                .extend(wanted.paths().filter(|path| !self.open.contains_key(*path)).map(str::to_owned));
        }
        self.remember(&wanted, boot_ms());
        let closed = before.into_iter().filter(|(path, _)| !self.open.contains_key(path));
        let abandoned =
            closed.filter(|(_, it)| !it.lasting.is_empty() && !it.lasting.iter().copied().any(is_alive));
        Search { is_over: false, abandoned: abandoned.map(|(path, _)| path).collect() }
    }

    fn add_files_of(
        &mut self,
        pid: i32,
        wanted: &WantedFiles<'_>,
        before: &BTreeMap<String, FileWriters>,
    ) -> Result<(), AccessDenied> {
        let opened = wanted.opened_by(pid)?;
        let mapped = wanted.mapped_by(pid)?;
        for path in opened.iter().chain(&mapped) {
            let writers = self.open.entry((*path).to_owned()).or_default();
            writers.is_mapped |= mapped.contains(path);
            writers.pids.insert(pid);
            let is_lasting = match before.get(*path).filter(|known| known.pids.contains(&pid)) {
                Some(known) => known.lasting.contains(&pid),
                None => Process::read(pid.unsigned_abs())
                    .is_some_and(|it| it.started_ms + LASTING_MS <= boot_ms()),
            };
            writers.lasting.extend(is_lasting.then_some(pid));
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        match self.processes.list() {
            Ok(list) => !list.all.into_iter().any(is_alive),
            Err(why) => why == NoProcesses::Ended,
        }
    }

    fn remember(&mut self, wanted: &WantedFiles<'_>, now: u64) {
        self.histories.retain(|_, history| now < history.searched_ms + REMEMBERED_MS);
        for path in wanted.paths().filter(|path| !self.unknown.contains(*path)) {
            let history = self.histories.entry(path.to_owned()).or_default();
            history.searched_ms = now;
            if let Some(writers) = self.open.get(path) {
                // A script may start a new process for each step.
                history.pids.retain(|pid| writers.pids.contains(pid) || is_alive(*pid));
                history.pids.extend(&writers.pids);
            } else {
                history.closings = history.closings.saturating_add(1);
                history.closed_ms = now;
            }
        }
    }

    /// The processes that were seen writing a file. One that opens it for each step rarely has it open at a search.
    pub fn seen_writing(&self, path: &str) -> impl Iterator<Item = i32> {
        self.histories.get(path).into_iter().flat_map(|history| history.pids.iter().copied())
    }

    /// Whether the program closes a file between its changes.
    pub fn is_reopened(&self, path: &str) -> bool {
        let history = self.histories.get(path);
        history.is_some_and(|it| it.closings >= CLOSINGS_MIN && boot_ms() < it.closed_ms + REMEMBERED_MS)
    }

    /// The files below `top` that the attempt is seen to have open for writing.
    pub fn open_below(&self, top: &Path) -> Vec<PathBuf> {
        let links = self.processes.visible().all.into_iter().flat_map(written_descriptors).flatten();
        links.filter_map(|link| muster_host::task_paths::opened_below(&link, top)).collect()
    }
}

/// How a process can write a file. Of several writers, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Appending,
    Writing,
    Mapped,
}

/// The result of one search that remembers nothing.
#[derive(Debug, Default)]
pub(crate) struct Accesses {
    pub open: HashMap<String, Access>,
    /// No writer can be hidden or have died, so the other files are closed.
    pub is_complete: bool,
}

impl Accesses {
    pub fn search<'a>(
        processes: &AttemptProcesses,
        files: impl Iterator<Item = (&'a str, &'a Node)>,
    ) -> Self {
        let wanted = WantedFiles::new(files);
        let list = processes.visible();
        let mut found = Self::default();
        let mut is_denied = false;
        for &pid in &list.all {
            is_denied |= found.add(pid, &wanted).is_err() && list.programs.contains(&pid) && is_alive(pid);
        }
        // Last, because a process that dies closes its files.
        found.is_complete = !is_denied && list.programs.iter().copied().any(is_alive);
        found
    }

    fn add(&mut self, pid: i32, wanted: &WantedFiles<'_>) -> Result<(), AccessDenied> {
        for (path, link) in wanted.descriptors_of(pid)? {
            let access = if is_appending(&link) == Some(true) { Access::Appending } else { Access::Writing };
            let known = self.open.entry(path.to_owned()).or_insert(access);
            *known = access.max(*known);
        }
        self.open.extend(wanted.mapped_by(pid)?.into_iter().map(|path| (path.to_owned(), Access::Mapped)));
        Ok(())
    }
}

fn is_alive(pid: i32) -> bool {
    Process::read(pid.unsigned_abs()).is_some_and(|process| process.is_alive())
}
