//! The CPU time and the memory of the processes of an attempt, from `/proc`.
//!
//! The counters of a cgroup are not enough: groups are reused, and a machine may have none.

use std::collections::{HashMap, HashSet};

/// One process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Process {
    pid: u32,
    parent: u32,
    session: u32,
    /// CPU time of itself and of the children that it has waited for, in ticks of the clock.
    ticks: u64,
    /// Resident pages.
    pages: u64,
}

/// What the processes of an attempt use.
#[derive(Debug, Default)]
pub struct Used {
    pub pids: HashSet<u32>,
    /// CPU time since their start.
    pub cpu_ms: u64,
    /// Bytes.
    pub memory: u64,
}

/// All processes of the machine.
#[derive(Debug, Default)]
pub struct Processes {
    all: HashMap<u32, Process>,
    /// The processes by their parent and by their session.
    below: HashMap<u32, Vec<u32>>,
    /// The processes by the group of their attempt.
    groups: HashMap<String, Vec<u32>>,
    /// What `/proc/PID/cgroup` says of the processes in such groups.
    cgroups: HashMap<u32, String>,
}

impl Processes {
    pub fn read() -> Self {
        let mut found = Self::default();
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
                continue;
            };
            let read = |name: &str| {
                String::from_utf8_lossy(&std::fs::read(entry.path().join(name)).unwrap_or_default())
                    .into_owned()
            };
            let Some(process) = parse_stat(pid, &read("stat")) else { continue };
            // Threads of the kernel have no pages.
            found.add(process, if process.pages > 0 { read("cgroup") } else { String::new() });
        }
        found
    }

    fn add(&mut self, process: Process, cgroups: String) {
        self.all.insert(process.pid, process);
        for above in [process.parent, process.session] {
            self.below.entry(above).or_default().push(process.pid);
        }
        if let Some(group) = group_name(&cgroups).map(str::to_owned) {
            self.groups.entry(group).or_default().push(process.pid);
            self.cgroups.insert(process.pid, cgroups);
        }
    }

    /// What the attempt with this first process uses. `None` if that has ended.
    pub fn of(&self, first: u32) -> Option<Used> {
        let pids = self.members(first)?;
        let sum =
            |of: fn(&Process) -> u64| pids.iter().filter_map(|pid| self.all.get(pid)).map(of).sum::<u64>();
        // SAFETY: the call only reads a constant of the system.
        let constant = |name| u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(1).max(1);
        let cpu_ms = sum(|process| process.ticks) * 1_000 / constant(libc::_SC_CLK_TCK);
        // The sum counts pages that processes share several times.
        let resident = sum(|process| process.pages) * constant(libc::_SC_PAGESIZE);
        let memory = self.own_cgroups(first).and_then(memory_of_group).unwrap_or(resident);
        Some(Used { pids, cpu_ms, memory })
    }

    /// The cgroups of the first process, if the attempt has its own. A worker without cgroups may itself run
    /// in the group of an attempt, which then has the parent too.
    fn own_cgroups(&self, first: u32) -> Option<&str> {
        let of = |pid: u32| self.cgroups.get(&pid).map(String::as_str);
        let of_parent = of(self.all.get(&first)?.parent).and_then(group_name);
        of(first).filter(|own| group_name(own) != of_parent)
    }

    /// The processes of the attempt with this first process. `None` if that has ended.
    pub fn members(&self, first: u32) -> Option<HashSet<u32>> {
        self.all.get(&first)?;
        let group = self.own_cgroups(first).and_then(group_name).and_then(|name| self.groups.get(name));
        let mut open = group.cloned().unwrap_or_else(|| vec![first]);
        let mut pids = HashSet::new();
        while let Some(pid) = open.pop() {
            if pids.insert(pid) {
                open.extend(self.below.get(&pid).into_iter().flatten());
            }
        }
        Some(pids)
    }
}

fn parse_stat(pid: u32, text: &str) -> Option<Process> {
    // The name of the program can contain anything. The state after it is field 3.
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let id = |number: usize| u32::try_from(field(number)?).ok();
    let ticks = (14..=17).map(field).sum::<Option<u64>>()?;
    Some(Process { pid, parent: id(4)?, session: id(6)?, ticks, pages: field(24)? })
}

/// The path of a cgroup up to the group of its attempt, which ends as in `/muster-HASH-PID/g7`.
fn group_path(path: &str) -> Option<&str> {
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

/// The memory of a group without the cache of files. `None` if it has no memory controller.
fn memory_of_group(cgroups: &str) -> Option<u64> {
    cgroups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, keys) = match controllers {
            "" => ("/sys/fs/cgroup", ["anon", "shmem"]),
            "memory" => ("/sys/fs/cgroup/memory", ["total_rss", "total_shmem"]),
            _ => return None,
        };
        let stat = std::fs::read_to_string(format!("{mount}{}/memory.stat", group_path(path)?)).ok()?;
        let pairs = stat.lines().filter_map(|line| line.split_once(' '));
        let values = pairs.filter(|(key, _)| keys.contains(key));
        values.filter_map(|(_, value)| value.parse::<u64>().ok()).reduce(u64::saturating_add)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_of_an_attempt_are_those_of_its_group_or_below_its_first_one() {
        let mut all = Processes::default();
        let (group, other) = ("0::/a/muster-ab-1/g7", "0::/a/muster-ab-1/g70");
        for (pid, parent, session, cgroups) in [
            (10, 2, 10, format!("{group}/engine")),
            (11, 1, 11, format!("{group}/libpod-1/container")),
            (12, 2, 12, other.to_owned()),
            (20, 2, 20, "0::/muster-worker.service".to_owned()),
            (21, 20, 21, String::new()),
            (22, 2, 20, String::new()),
        ] {
            all.add(Process { pid, parent, session, ticks: 1, pages: 1 }, cgroups);
        }
        assert_eq!(all.members(10), Some(HashSet::from([10, 11])));
        assert_eq!(all.members(20), Some(HashSet::from([20, 21, 22])));
        assert_eq!(all.members(30), None);
    }

    #[test]
    fn processes_are_read_whatever_their_name_is() {
        let text = "7 (a) 1 (b) S 3 7 5 0 -1 0 0 0 0 0 10 20 30 40 20 0 1 0 99 4096 25 0";
        assert_eq!(
            parse_stat(7, text),
            Some(Process { pid: 7, parent: 3, session: 5, ticks: 100, pages: 25 })
        );
        let own = Processes::read().of(std::process::id()).unwrap();
        assert!(own.memory > 0 && own.pids.contains(&std::process::id()));
    }
}
