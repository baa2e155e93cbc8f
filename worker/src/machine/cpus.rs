//! Chooses the CPUs of attempts that ask for whole ones, so that `nproc` and thread pools find the
//! right number, and attempts do not share CPUs while others are free.
//!
//! The result is only an initial affinity, which a task can change. Wrong information costs speed
//! and is never an error. Out of scope: shares of CPU time, which `cgroup` sets.
//!
//! The table belongs to the process and not to a worker, because several workers in one process
//! (`muster dev`) use the same CPUs.

use muster_host::process_table::ProcessTable;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

static MACHINE: LazyLock<Mutex<Table>> =
    LazyLock::new(|| Mutex::new(Table::new(affinity(0), core_of, std::process::id() as usize)));

/// Records how many CPUs the worker in `dir` offers.
pub fn offer(dir: &Path, cpu_milli: u64) {
    MACHINE.lock().offers.insert(dir.to_owned(), cpu_milli);
}

/// The CPUs on which the attempt with the directory `attempt` starts. Empty if it gets none of its
/// own. `near`: the CPUs near each of its GPUs.
#[must_use]
pub fn assign(attempt: &Path, cpu_millis: u32, near: &[&[u32]]) -> Vec<u32> {
    MACHINE.lock().assign(attempt, cpu_millis, near)
}

/// Records the CPUs of the attempts that an earlier agent has started: their directories, and their first processes.
pub fn adopt(running: impl Iterator<Item = (PathBuf, u32)>) {
    let processes = LazyCell::new(ProcessTable::read);
    for (attempt, first) in running {
        let members = processes.members(first).into_iter().flatten();
        MACHINE.lock().adopt(attempt, members.flat_map(|pid| affinity(pid.cast_signed())).collect());
    }
}

/// Releases the CPUs of an attempt that has ended.
pub fn release(attempt: &Path) {
    MACHINE.lock().held.remove(attempt);
}

/// The CPUs of this machine, and the attempts that have their own.
#[derive(Debug, Default)]
struct Table {
    /// In the order in which they are assigned.
    cpus: Vec<u32>,
    /// The core of each CPU. Its threads are neighbours in `cpus`.
    cores: BTreeMap<u32, u32>,
    /// Offered CPUs in thousandths, by the worker's data directory.
    offers: BTreeMap<PathBuf, u64>,
    /// By the attempt's directory.
    held: BTreeMap<PathBuf, Vec<u32>>,
}

impl Table {
    /// A table that begins with the core at position `first`. Workers in different processes do not
    /// know each other's attempts, and different beginnings make it less likely that they choose
    /// the same CPUs.
    fn new(mut cpus: Vec<u32>, core_of: fn(u32) -> u32, first: usize) -> Self {
        let cores: BTreeMap<u32, u32> = cpus.iter().map(|cpu| (*cpu, core_of(*cpu))).collect();
        let first = cpus.get(first % cpus.len().max(1)).map_or(0, |cpu| cores[cpu]);
        cpus.sort_by_key(|cpu| (cores[cpu] < first, cores[cpu]));
        Self { cpus, cores, ..Self::default() }
    }

    /// Whether the workers of this process have the CPUs to themselves. If they offer more than
    /// there are, tasks must be able to move to any free CPU. If they offer at most half, there are
    /// probably other workers on this machine, for example in other containers, which would choose
    /// the same CPUs.
    fn is_owner(&self) -> bool {
        let (offered, all) = (self.offers.values().sum::<u64>(), self.cpus.len() as u64 * 1000);
        offered <= all && offered * 2 > all
    }

    fn assign(&mut self, attempt: &Path, cpu_millis: u32, near: &[&[u32]]) -> Vec<u32> {
        // A repeated launch gets the same CPUs.
        if let Some(cpus) = self.held.get(attempt) {
            return cpus.clone();
        }
        let count = (cpu_millis / 1000) as usize;
        let is_whole = count > 0 && cpu_millis.is_multiple_of(1000);
        if !is_whole || count >= self.cpus.len() || !self.is_owner() {
            return Vec::new();
        }
        let mut users: BTreeMap<u32, usize> = BTreeMap::new();
        for cpu in self.held.values().flatten() {
            *users.entry(*cpu).or_default() += 1;
        }
        let busy: BTreeSet<&u32> = users.keys().filter_map(|cpu| self.cores.get(cpu)).collect();
        let first = self.cores.values().next();
        let threads = self.cores.values().filter(|core| Some(*core) == first).count().max(1);
        let (mut cpus, shares) = (Vec::<u32>::with_capacity(count), near.len().max(1));
        for share in 1..=shares {
            let near = near.get(share - 1).copied().unwrap_or_default();
            let end = if share == shares { count } else { count * share / shares / threads * threads };
            let mut rest = self.cpus.clone();
            rest.retain(|cpu| !cpus.contains(cpu));
            // Sharing a CPU costs more than a longer way to the GPU. The sort keeps the table's order
            // among equal CPUs.
            rest.sort_by_cached_key(|cpu| {
                (users.get(cpu).copied().unwrap_or(0), !near.contains(cpu), busy.contains(&self.cores[cpu]))
            });
            rest.truncate(end - cpus.len());
            cpus.append(&mut rest);
        }
        cpus.sort_unstable();
        self.held.insert(attempt.to_owned(), cpus.clone());
        cpus
    }

    /// Adds a running attempt of an earlier agent. One that may use all CPUs holds none.
    fn adopt(&mut self, attempt: PathBuf, cpus: BTreeSet<u32>) {
        if !cpus.is_empty() && cpus.len() < self.cpus.len() {
            self.held.entry(attempt).or_insert_with(|| cpus.into_iter().collect());
        }
    }
}

/// The first thread of the core of a CPU.
fn core_of(cpu: u32) -> u32 {
    let file = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
    muster_host::numa::list(Path::new(&file)).first().copied().unwrap_or(cpu)
}

/// The CPUs that a process may use. 0 is this process. Empty if unknown.
fn affinity(pid: i32) -> Vec<u32> {
    let Ok(set) = sched_getaffinity(Pid::from_raw(pid)) else { return Vec::new() };
    let is_set = |cpu: &u32| set.is_set(*cpu as usize).unwrap_or(false);
    (0..CpuSet::count() as u32).filter(is_set).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(cpus: u32, offered: u64) -> Table {
        let mut table = Table::new((0..cpus).collect(), |cpu| cpu, 0);
        table.offers.insert("/w1".into(), offered * 1000);
        table
    }

    #[test]
    fn cpus_are_not_shared_while_others_are_free() {
        let mut table = table(4, 4);
        assert_eq!(table.assign(Path::new("a"), 2000, &[]), [0, 1]);
        assert_eq!(table.assign(Path::new("b"), 1000, &[]), [2]);
        assert_eq!(table.assign(Path::new("a"), 2000, &[]), [0, 1], "a repeated launch");
        table.held.remove(Path::new("a"));
        assert_eq!(table.assign(Path::new("c"), 3000, &[]), [0, 1, 3]);
        // All CPUs are taken, for example because the end of an attempt is not known yet.
        assert_eq!(table.assign(Path::new("d"), 1000, &[]), [0]);
        assert_eq!(table.assign(Path::new("e"), 1000, &[]), [1]);
    }

    #[test]
    fn cpus_near_the_gpu_are_preferred() {
        let mut table = table(6, 6);
        assert_eq!(table.assign(Path::new("a"), 2000, &[&[3, 4, 5]]), [3, 4]);
        assert_eq!(table.assign(Path::new("b"), 2000, &[&[3, 4, 5]]), [0, 5]);
    }

    #[test]
    fn cpus_are_restricted_only_for_whole_cpus_on_an_own_machine() {
        for (cpus, offered, asked, near, expected) in [
            (4, 4, 1000, vec![], vec![0]),
            (4, 3, 1000, vec![], vec![0]),
            (4, 4, 1500, vec![], vec![]),
            (4, 4, 0, vec![], vec![]),
            (4, 4, 4000, vec![], vec![]),
            (4, 4, 500, vec![2, 3], vec![]),
            // More CPUs than there are, and probably one of several workers.
            (4, 8, 1000, vec![], vec![]),
            (4, 2, 1000, vec![], vec![]),
            (0, 1, 1000, vec![], vec![]),
        ] {
            let found = table(cpus, offered).assign(Path::new("a"), asked, &[near.as_slice()]);
            assert_eq!(found, expected, "{asked} of {offered} offered and {cpus} real");
        }
    }

    #[test]
    fn cpus_of_running_attempts_are_known_after_a_restart() {
        let mut table = table(3, 3);
        table.adopt("a".into(), [0, 1].into());
        table.adopt("free".into(), [0, 1, 2].into());
        table.adopt("unknown".into(), BTreeSet::new());
        assert_eq!(table.assign(Path::new("b"), 1000, &[]), [2]);
    }

    #[test]
    fn cpus_begin_at_different_positions_in_different_processes() {
        assert_eq!(Table::new(vec![0, 1, 2], |cpu| cpu, 4).cpus, [1, 2, 0]);
        assert_eq!(Table::new(Vec::new(), |cpu| cpu, 4).cpus, [0; 0]);
        assert!(!affinity(0).is_empty());
    }
    #[test]
    fn cpus_are_whole_cores_from_the_socket_of_each_gpu() {
        // Two sockets with four cores. The second threads have the numbers from 8.
        let mut table = Table::new((0..16).collect(), |cpu| cpu % 8, 0);
        table.offers.insert("/w1".into(), 16_000);
        let (left, right): (&[u32], &[u32]) = (&[0, 1, 2, 3, 8, 9, 10, 11], &[4, 5, 6, 7, 12, 13, 14, 15]);
        assert_eq!(table.assign(Path::new("a"), 1000, &[]), [0]);
        assert_eq!(
            table.assign(Path::new("b"), 8000, &[left, left, right, right]),
            [1, 2, 4, 5, 9, 10, 12, 13]
        );
        assert_eq!(table.assign(Path::new("c"), 6000, &[left, right]), [3, 6, 7, 11, 14, 15]);
    }
}
