//! Finds the processes of an attempt that can write to a file, through a descriptor or a map.

use super::scan::Node;
use muster_grading::names::name_of;
use muster_host::clock::boot_ms;
use muster_host::processes::has_variable;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::os::unix::fs::{DirEntryExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Other processes are looked at again after this time, ms. One that is about to start the task has no variable yet.
const OTHERS_MS: u64 = 5_000;
/// A process that was this old when it had a file open was not started only to write that file, ms.
const LASTING_MS: u64 = 2_000;
/// `PF_EXITING` in the flags of a process, and the length of a tick in `/proc`, ms.
const EXITING: u64 = 4;
const TICK_MS: u64 = 10;

/// A process ID and the inode of its directory in `/proc`, which tells two processes with one ID apart.
type ProcessId = (i32, u64);

/// The fields of `/proc/PID/stat` that matter here.
struct Status {
    parent: i32,
    is_alive: bool,
    age_ms: u64,
}

fn status(pid: i32) -> Option<Status> {
    let bytes = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    // The name before them can have any bytes.
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let has_ended = matches!(*fields.first()?, "Z" | "X") || number(6)? & EXITING != 0;
    Some(Status {
        parent: i32::try_from(number(1)?).ok()?,
        // The first thread of a program can end before the others.
        is_alive: !has_ended || (number(17)? > 1 && fields[0] == "Z" && has_live_thread(pid)),
        age_ms: boot_ms().saturating_sub(number(19)? * TICK_MS),
    })
}

fn has_live_thread(pid: i32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.into_iter().any(|thread| thread.path().join("exe").read_link().is_ok())
}

/// The writers of one file.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileWriters {
    pub pids: BTreeSet<i32>,
    pub is_mapped: bool,
    /// Those of them that are much older than their work on this file.
    lasting: BTreeSet<i32>,
}

/// The processes of one attempt, and what they had open at the last search.
#[derive(Debug)]
pub(crate) struct Writers {
    /// Identifies the processes.
    variable: String,
    own: HashSet<ProcessId>,
    others: HashSet<ProcessId>,
    others_ms: u64,
    has_seen_task: bool,
    pub open: BTreeMap<String, FileWriters>,
}

/// What a search has found besides the open files.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// All processes have died, so a closed file says nothing about its content.
    pub is_over: bool,
    pub abandoned: Vec<String>,
}

/// The files to search for: by name, their identities and paths.
type Wanted<'a> = HashMap<&'a str, Vec<(&'a Node, &'a str)>>;

impl Writers {
    pub fn new(variable: String) -> Self {
        Self {
            variable,
            own: HashSet::new(),
            others: HashSet::new(),
            others_ms: 0,
            has_seen_task: false,
            open: BTreeMap::new(),
        }
    }

    /// Searches the writers of these files. A sandbox has other paths, so the identity of a file decides.
    pub fn search<'a>(&mut self, files: impl Iterator<Item = (&'a str, &'a Node)>) -> Search {
        let mut wanted = Wanted::new();
        for (path, node) in files {
            wanted.entry(name_of(path)).or_default().push((node, path));
        }
        let pids = self.processes();
        let before = std::mem::take(&mut self.open);
        for &pid in &pids {
            let by_descriptor = described(pid, &wanted).map(|path| (path, false));
            for (path, is_mapped) in
                by_descriptor.chain(mapped(pid, &wanted).into_iter().map(|path| (path, true)))
            {
                let writers = self.open.entry(path.to_owned()).or_default();
                writers.is_mapped |= is_mapped;
                writers.pids.insert(pid);
                let is_lasting = match before.get(path).filter(|known| known.pids.contains(&pid)) {
                    Some(known) => known.lasting.contains(&pid),
                    None => status(pid).is_some_and(|it| it.age_ms >= LASTING_MS),
                };
                writers.lasting.extend(is_lasting.then_some(pid));
            }
        }
        // Last, because a process that dies closes its files.
        let is_alive = |pid: &i32| status(*pid).is_some_and(|it| it.is_alive);
        let is_over =
            self.has_seen_task && !pids.iter().any(is_alive) && !self.processes().iter().any(is_alive);
        if is_over {
            self.open = before;
            return Search { is_over, abandoned: Vec::new() };
        }
        let closed = before.into_iter().filter(|(path, _)| !self.open.contains_key(path));
        let abandoned = closed.filter(|(_, it)| !it.lasting.is_empty() && !it.lasting.iter().any(is_alive));
        Search { is_over, abandoned: abandoned.map(|(path, _)| path).collect() }
    }

    /// The files below `top` that the attempt has open for writing.
    pub fn open_below(&mut self, top: &Path) -> Vec<PathBuf> {
        let links = self.processes().into_iter().flat_map(written_descriptors);
        links.filter_map(|link| muster_host::task_paths::opened_below(&link, top)).collect()
    }

    /// The processes that have the variable, and all that those have started.
    fn processes(&mut self) -> Vec<i32> {
        if !self.has_seen_task || boot_ms() - self.others_ms >= OTHERS_MS {
            self.others.clear();
            self.others_ms = boot_ms();
        }
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let all: BTreeSet<ProcessId> = entries
            .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino())))
            .collect();
        self.own.retain(|id| all.contains(id));
        let mut pids: HashSet<i32> = self.own.iter().map(|(pid, _)| *pid).collect();
        for id in all {
            if self.own.contains(&id) || self.others.contains(&id) {
                continue;
            }
            if has_variable(id.0, &self.variable) || status(id.0).is_some_and(|it| pids.contains(&it.parent))
            {
                self.own.insert(id);
                pids.insert(id.0);
            } else {
                self.others.insert(id);
            }
        }
        self.has_seen_task |= !pids.is_empty();
        pids.into_iter().collect()
    }
}

/// The links in `/proc/PID/fd` through which a process can write. The permissions of a link are those of its
/// descriptor.
fn written_descriptors(pid: i32) -> impl Iterator<Item = PathBuf> {
    let links = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    links
        .filter(|link| link.metadata().is_ok_and(|it| it.permissions().mode() & 0o200 != 0))
        .map(|link| link.path())
}

fn described<'a>(pid: i32, wanted: &'a Wanted<'a>) -> impl Iterator<Item = &'a str> {
    written_descriptors(pid).filter_map(|link| {
        // The name is compared first, because other files may be on a file system that does not answer.
        let candidates = wanted.get(link.read_link().ok()?.file_name()?.to_str()?)?;
        let found = link.metadata().ok()?;
        let is_same =
            |node: &Node| node.stamp().is_some_and(|it| (it.dev, it.ino) == (found.dev(), found.ino()));
        candidates.iter().find(|(node, _)| is_same(node)).map(|(_, path)| *path)
    })
}

fn mapped<'a>(pid: i32, wanted: &Wanted<'a>) -> Vec<&'a str> {
    let bytes = std::fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let shared = text.match_indices(" rw-s ").filter_map(|(at, _)| text[at..].lines().next());
    let found = shared.filter_map(|line| {
        // An overlay shows another device here, so only the name and the inode are compared.
        let inode: u64 = line.split_ascii_whitespace().nth(3)?.parse().ok()?;
        let candidates = wanted.get(name_of(line))?;
        candidates
            .iter()
            .find(|(node, _)| node.stamp().is_some_and(|it| it.ino == inode))
            .map(|(_, path)| *path)
    });
    found.collect()
}
