//! The CPU time and the memory of the processes of an attempt, from `/proc`.
//!
//! The counters of a cgroup are not enough: groups are reused, and a machine may have none.

use muster_host::process_table::{Process, ProcessTable, group_path};
use std::collections::HashSet;

/// What the processes of an attempt use.
#[derive(Debug, Default)]
pub struct Used {
    pub pids: HashSet<u32>,
    /// CPU time since their start.
    pub cpu_ms: u64,
    /// Bytes.
    pub memory: u64,
}

/// All processes of the machine, with their present counters.
#[derive(Debug)]
pub struct Processes(ProcessTable);

impl Processes {
    pub fn read() -> Self {
        Self(ProcessTable::read())
    }

    /// What the attempt with this first process uses. `None` if that has ended.
    pub fn of(&self, first: u32) -> Option<Used> {
        let pids = self.members(first)?;
        let sum =
            |of: fn(&Process) -> u64| pids.iter().filter_map(|pid| self.0.get(*pid)).map(of).sum::<u64>();
        // SAFETY: the call only reads a constant of the system.
        let constant = |name| u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(1).max(1);
        let cpu_ms = sum(|process| process.ticks) * 1_000 / constant(libc::_SC_CLK_TCK);
        // The sum counts pages that processes share several times.
        let resident = sum(|process| process.pages) * constant(libc::_SC_PAGESIZE);
        let memory = self.0.own_cgroups(first).and_then(memory_of_group).unwrap_or(resident);
        Some(Used { pids, cpu_ms, memory })
    }

    /// The processes of the attempt with this first process. `None` if that has ended.
    pub fn members(&self, first: u32) -> Option<HashSet<u32>> {
        Some(self.0.members(first)?.into_iter().collect())
    }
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
    fn usage_of_a_process_has_its_memory() {
        let own = Processes::read().of(std::process::id()).unwrap();
        assert!(own.memory > 0 && own.pids.contains(&std::process::id()));
    }
}
