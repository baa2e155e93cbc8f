//! The processes of the machine, and the one rule for which of them belong to an attempt: its cgroup, or else its
//! shim. A program can change its name, its environment, its session and its parent, but neither of these.
//!
//! Out of scope: following an attempt beyond its first process, which [`crate::attempt_processes`] does.

use crate::clock::boot_ms;
use crate::processes::stat;
use procfs_core::process::Stat;
use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::DirEntryExt;

/// The length of a tick in `/proc`, ms.
const TICK_MS: u64 = 10;
/// `PF_EXITING` in the flags of a process.
const EXITING: u32 = 4;
/// A process joins its cgroup and gets its name after its start. Until this age, each refresh reads it, ms.
const YOUNG_MS: u64 = 2_000;
/// A refresh reads the other processes this often, ms.
const REREAD_MS: u64 = 5_000;

/// What `/proc/PID/stat` says about a process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Process {
    pub pid: u32,
    pub name: String,
    pub parent: u32,
    pub session: u32,
    /// Boot time, ms. It tells two processes with one ID apart.
    pub started_ms: u64,
    /// CPU time of itself and of the children that it has waited for, in ticks of the clock.
    pub ticks: u64,
    /// Resident pages.
    pub pages: u64,
    /// Its first thread is ending, or has ended.
    is_ending: bool,
}

impl Process {
    /// `None` if the process does not exist, or is hidden.
    #[must_use]
    pub fn read(pid: u32) -> Option<Self> {
        Self::of(pid, stat(pid)?)
    }

    fn of(pid: u32, stat: Stat) -> Option<Self> {
        Some(Self {
            pid,
            name: stat.comm,
            parent: u32::try_from(stat.ppid).ok()?,
            session: u32::try_from(stat.session).ok()?,
            started_ms: stat.starttime * TICK_MS,
            ticks: (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime),
            pages: stat.rss,
            is_ending: matches!(stat.state, 'Z' | 'X') || stat.flags & EXITING != 0,
        })
    }

    /// Whether it still runs its program. The first thread can end before the others.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        if !self.is_ending {
            return true;
        }
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let mut threads = threads.filter_map(|thread| thread.file_name().to_str()?.parse().ok());
        threads.any(|thread| Self::read(thread).is_some_and(|thread| !thread.is_ending))
    }
}

/// What holds all processes of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Enclosure {
    /// Its cgroup, as in `muster-HASH-PID/g7`. A later attempt gets it again.
    Cgroup(String),
    /// A shim without cgroups has only this attempt, and adopts its orphans.
    Shim(u32),
    /// No shim has started the process, so only its descendants and its session are known.
    None,
}

#[derive(Debug)]
struct Row {
    process: Process,
    /// The text of `/proc/PID/cgroup`, if the process is in the group of an attempt.
    cgroups: Option<String>,
    /// The inode of its directory, which another process with its ID does not have.
    inode: u64,
    read_ms: u64,
}

impl Row {
    fn read(pid: u32, inode: u64, now: u64) -> Option<Self> {
        let process = Process::read(pid)?;
        // Threads of the kernel have no session.
        let is_program = process.session > 0 || process.pages > 0;
        let cgroups = if is_program { text(pid, "cgroup") } else { String::new() };
        Some(Self::new(process, cgroups, inode, now))
    }

    fn new(process: Process, cgroups: String, inode: u64, now: u64) -> Self {
        Self { process, cgroups: Some(cgroups).filter(|it| group_name(it).is_some()), inode, read_ms: now }
    }

    fn group(&self) -> Option<&str> {
        self.cgroups.as_deref().and_then(group_name)
    }

    /// Whether the row still tells to which attempt its process belongs. `listed`: the inodes of all processes.
    fn is_current(&self, listed: &HashMap<u32, u64>, now: u64) -> bool {
        let Process { pid, parent, started_ms, .. } = self.process;
        listed.get(&pid) == Some(&self.inode)
            && (parent == 0 || listed.contains_key(&parent))
            && self.read_ms >= started_ms + YOUNG_MS
            && now < self.read_ms + REREAD_MS
    }
}

/// All processes of the machine.
#[derive(Debug, Default)]
pub struct ProcessTable {
    rows: HashMap<u32, Row>,
    /// The processes by their parent and by their session.
    below: HashMap<u32, Vec<u32>>,
    /// The processes by the group of their attempt.
    groups: HashMap<String, Vec<u32>>,
}

impl ProcessTable {
    /// Blocks.
    #[must_use]
    pub fn read() -> Self {
        let mut table = Self::default();
        table.refresh();
        table
    }

    /// Lists the processes again, and reads those that are new or may have moved. The counters of the others stay
    /// old: a machine with GPUs has thousands of processes, and a save is scanned ten times a second.
    pub(crate) fn refresh(&mut self) {
        let now = boot_ms();
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let listed: HashMap<u32, u64> = entries
            .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino())))
            .collect();
        let mut earlier = std::mem::take(self).rows;
        for (pid, inode) in &listed {
            let current = earlier.remove(pid).filter(|row| row.is_current(&listed, now));
            if let Some(row) = current.or_else(|| Row::read(*pid, *inode, now)) {
                self.add(row);
            }
        }
    }

    fn add(&mut self, row: Row) {
        let Process { pid, parent, session, .. } = row.process;
        for above in [parent, session] {
            self.below.entry(above).or_default().push(pid);
        }
        if let Some(group) = row.group() {
            self.groups.entry(group.to_owned()).or_default().push(pid);
        }
        self.rows.insert(pid, row);
    }

    #[must_use]
    pub fn get(&self, pid: u32) -> Option<&Process> {
        self.rows.get(&pid).map(|row| &row.process)
    }

    /// Whether the process is the parent of one that has not ended.
    #[must_use]
    pub fn has_children(&self, pid: u32) -> bool {
        self.rows.values().any(|row| row.process.parent == pid && row.process.is_alive())
    }

    /// The processes of the attempt with this first process. `None` if that has ended.
    #[must_use]
    pub fn members(&self, first: u32) -> Option<BTreeSet<u32>> {
        self.get(first)?;
        Some(self.enclosed(&self.enclosure_of(first), vec![first]))
    }

    /// The text of `/proc/PID/cgroup` for the first process of an attempt, if the attempt has its own group. A worker
    /// without cgroups may itself run in the group of an attempt, which then has the shim too.
    #[must_use]
    pub fn own_cgroups(&self, first: u32) -> Option<&str> {
        let row = self.rows.get(&first)?;
        let of_parent = self.rows.get(&row.process.parent).and_then(Row::group);
        if row.group() == of_parent { None } else { row.cgroups.as_deref() }
    }

    /// The enclosure of a process that a shim has started or adopted.
    pub(crate) fn enclosure_of(&self, child: u32) -> Enclosure {
        if let Some(group) = self.own_cgroups(child).and_then(group_name) {
            return Enclosure::Cgroup(group.to_owned());
        }
        match self.get(child) {
            Some(child) if is_single_shim(child.parent) => Enclosure::Shim(child.parent),
            _ => Enclosure::None,
        }
    }

    /// The processes in an enclosure, the `known` ones, and all that any of them has started.
    pub(crate) fn enclosed(&self, enclosure: &Enclosure, known: Vec<u32>) -> BTreeSet<u32> {
        let mut open = known;
        match enclosure {
            Enclosure::Cgroup(name) => open.extend(self.groups.get(name).into_iter().flatten()),
            Enclosure::Shim(shim) => open.extend(self.below(*shim).iter().filter(|pid| *pid != shim)),
            Enclosure::None => {}
        }
        let mut pids = BTreeSet::new();
        while let Some(pid) = open.pop() {
            if pids.insert(pid) {
                open.extend(self.below(pid));
            }
        }
        pids
    }

    /// The children of a process, and the members of its session. The process itself may have ended.
    pub(crate) fn below(&self, pid: u32) -> &[u32] {
        self.below.get(&pid).map_or(&[], Vec::as_slice)
    }
}

/// Empty if the process has ended.
fn text(pid: u32, file: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default()).into_owned()
}

fn is_single_shim(pid: u32) -> bool {
    let line = text(pid, "cmdline");
    ["shim", "--single"].iter().all(|expected| line.split('\0').any(|word| word == *expected))
}

/// The path of a cgroup up to the group of its attempt, which ends as in `/muster-HASH-PID/g7`.
#[must_use]
pub fn group_path(path: &str) -> Option<&str> {
    path.rmatch_indices("/muster-").find_map(|(start, _)| {
        let mut parts = path[start + 1..].split('/');
        let (base, group) = (parts.next()?, parts.next()?);
        group.strip_prefix('g')?.parse::<u32>().ok()?;
        Some(&path[..start + base.len() + group.len() + 2])
    })
}

/// The group of an attempt in the text of `/proc/PID/cgroup`, as in `muster-HASH-PID/g7`.
fn group_name(cgroups: &str) -> Option<&str> {
    let path = cgroups.lines().find_map(group_path)?;
    Some(&path[path.rfind("/muster-")? + 1..])
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A table of (process, parent, session, name, cgroup). Each process has started at the time of its ID.
    pub(crate) fn table(processes: &[(u32, u32, u32, &str, &str)]) -> ProcessTable {
        let mut table = ProcessTable::default();
        for &(pid, parent, session, name, group) in processes {
            let started_ms = pid.into();
            let process =
                Process { pid, name: name.into(), parent, session, started_ms, ..Process::default() };
            table.add(Row::new(process, format!("0::{group}"), 0, 0));
        }
        table
    }

    #[test]
    fn processes_of_an_attempt_are_those_of_its_group_or_below_its_first_one() {
        let all = table(&[
            (10, 2, 10, "podman", "/a/muster-ab-1/g7/engine"),
            (11, 1, 11, "train", "/a/muster-ab-1/g7/libpod-1/container"),
            (12, 2, 12, "train", "/a/muster-ab-1/g70"),
            (20, 2, 20, "sh", "/muster-worker.service"),
            (21, 20, 21, "train", "/"),
            (22, 2, 20, "tee", "/"),
        ]);
        assert_eq!(all.members(10), Some(BTreeSet::from([10, 11])));
        assert_eq!(all.members(20), Some(BTreeSet::from([20, 21, 22])));
        assert_eq!(all.members(30), None);
    }

    #[test]
    fn processes_are_read_whatever_their_name_is() {
        let text =
            "7 (a) 1 (b) S 3 7 5 0 -1 0 0 0 0 0 10 20 30 40 20 0 1 0 99 4096 25 0 0 0 0 0 0 0 0 0 0 0 0 0";
        let stat = procfs_core::FromRead::from_read(text.as_bytes()).unwrap();
        let name = "a) 1 (b".to_owned();
        let expected = Process {
            pid: 7,
            name,
            parent: 3,
            session: 5,
            started_ms: 990,
            ticks: 100,
            pages: 25,
            is_ending: false,
        };
        assert_eq!(Process::of(7, stat), Some(expected));
    }
}
