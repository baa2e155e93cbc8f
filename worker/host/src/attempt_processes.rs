//! Follows the processes of one attempt, from the first one, which its shim reports. It asks only the kernel, so it
//! works while the shim hangs, after a restart of the agent, and with the shims of all releases.

use crate::clock::boot_ms;
use crate::process_table::{Enclosure, Process, ProcessTable};
use crate::processes::{CONTAINER_INIT, SANDBOX_INIT, is_engine_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// One table serves all attempts.
static TABLE: LazyLock<Mutex<ProcessTable>> = LazyLock::new(Mutex::default);

/// The processes of an attempt at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProcessList {
    /// The first process, if it exists, and then the others.
    pub all: Vec<i32>,
    /// The same without those that only serve its container or sandbox.
    pub programs: Vec<i32>,
}

/// Why an attempt has no list of processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoProcesses {
    Ended,
    /// The attempt may run, but the worker does not see it.
    Hidden,
}

/// Finds the processes of one attempt. Its clones share what they know.
#[derive(Debug, Clone, Default)]
pub struct AttemptProcesses(Arc<Mutex<Phase>>);

#[derive(Debug, Clone, Default)]
enum Phase {
    #[default]
    Unstarted,
    Running(Family),
    Ended,
}

/// What the earlier lists have shown.
#[derive(Debug, Clone)]
struct Family {
    /// It leads the session of the attempt.
    first: u32,
    /// When the shim reported it (boot time, ms). A process that starts later only has its ID.
    reported_ms: u64,
    /// `None` until a process was seen.
    enclosure: Option<Enclosure>,
    /// The start times of the processes in the last list.
    known: BTreeMap<u32, u64>,
}

impl AttemptProcesses {
    /// Those of an attempt that has started with this process.
    #[must_use]
    pub fn of(first: u32) -> Self {
        let processes = Self::default();
        processes.on_start(first);
        processes
    }

    /// Reads nothing, because most attempts end before their processes are needed.
    pub fn on_start(&self, first: u32) {
        let mut phase = lock(&self.0);
        if matches!(*phase, Phase::Unstarted) {
            *phase = Phase::Running(Family::new(first));
        }
    }

    /// From now on, the IDs and the cgroup may be those of another attempt.
    pub fn on_end(&self) {
        *lock(&self.0) = Phase::Ended;
    }

    /// Blocks.
    ///
    /// # Errors
    /// No process of the attempt is visible.
    pub fn list(&self) -> Result<ProcessList, NoProcesses> {
        // The event loop of the agent also takes the lock of the phase, so it is not held while `/proc` is read.
        let mut table = lock(&TABLE);
        let mut family = match &*lock(&self.0) {
            Phase::Unstarted => return Err(NoProcesses::Hidden),
            Phase::Running(family) => family.clone(),
            Phase::Ended => return Err(NoProcesses::Ended),
        };
        table.refresh();
        let Some(list) = family.follow(&table, Process::read) else { return Err(family.why_none()) };
        if let Phase::Running(known) = &mut *lock(&self.0) {
            *known = family;
        }
        Ok(list)
    }

    /// All processes that are visible, for a caller to which no process means no work. Blocks.
    #[must_use]
    pub fn visible(&self) -> ProcessList {
        self.list().unwrap_or_default()
    }
}

impl Family {
    fn new(first: u32) -> Self {
        Self { first, reported_ms: boot_ms(), enclosure: None, known: BTreeMap::new() }
    }

    /// `None` if no process of the attempt is in the table. `read_now` reads a process again.
    fn follow(
        &mut self,
        table: &ProcessTable,
        read_now: impl Fn(u32) -> Option<Process>,
    ) -> Option<ProcessList> {
        // 1. Find the processes that certainly belong to the attempt. A shim gives an empty cgroup to the next
        //    attempt, so the others in it count only if one of these has outlasted the reading of the table.
        let certain = self.certain(table);
        let exists =
            |pid: &u32| read_now(*pid).map(|it| it.started_ms) == table.get(*pid).map(|it| it.started_ms);
        if !certain.iter().any(exists) {
            return None;
        }
        // 2. The one without a parent among them is the first process, or an orphan that the shim has adopted.
        let is_top = |pid: &&u32| table.get(**pid).is_some_and(|it| !certain.contains(&it.parent));
        if self.enclosure.is_none() {
            self.enclosure = Some(table.enclosure_of(*certain.iter().find(is_top)?));
        }
        let members = table.enclosed(self.enclosure.as_ref()?, certain);
        self.known = members.iter().filter_map(|pid| Some((*pid, table.get(*pid)?.started_ms))).collect();
        Some(ProcessList {
            programs: self.ordered(&self.programs(table, &members)),
            all: self.ordered(&members),
        })
    }

    /// The first process, its session, and what is left of the last list.
    fn certain(&self, table: &ProcessTable) -> Vec<u32> {
        let is_same = |(pid, started_ms): &(&u32, &u64)| {
            table.get(**pid).is_some_and(|it| it.started_ms == **started_ms)
        };
        let first = table.get(self.first);
        let mut certain = Vec::new();
        if first.is_none_or(|first| first.started_ms <= self.reported_ms) {
            certain.extend(first.map(|first| first.pid));
            certain.extend(table.below(self.first));
        }
        certain.extend(self.known.iter().filter(is_same).map(|(pid, _)| *pid));
        certain
    }

    fn programs(&self, table: &ProcessTable, members: &BTreeSet<u32>) -> BTreeSet<u32> {
        let name = |pid: u32| table.get(pid).map_or("", |process| process.name.as_str());
        let init = members.iter().copied().find(|pid| name(*pid) == CONTAINER_INIT);
        let mut programs = match init {
            // An engine has helpers of any name beside its container.
            Some(init) if is_engine_name(name(self.first)) => table.enclosed(&Enclosure::None, vec![init]),
            _ => members.clone(),
        };
        programs.retain(|pid| !is_engine_name(name(*pid)) && name(*pid) != SANDBOX_INIT);
        programs
    }

    fn ordered(&self, pids: &BTreeSet<u32>) -> Vec<i32> {
        let others = pids.iter().filter(|pid| **pid != self.first);
        pids.get(&self.first).into_iter().chain(others).map(|pid| pid.cast_signed()).collect()
    }

    fn why_none(&self) -> NoProcesses {
        // With `hidepid`, `/proc` lacks processes that a signal still finds.
        let first = rustix::process::Pid::from_raw(self.first.cast_signed());
        let is_gone =
            first.is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH));
        if is_gone && self.enclosure.is_some() { NoProcesses::Ended } else { NoProcesses::Hidden }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process_table::tests::table;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    const GROUP: &str = "/muster-ab-2/g7";
    const SHIM: (u32, u32, u32, &str, &str) = (2, 1, 2, "muster", "/");

    fn follow(family: &mut Family, processes: &[(u32, u32, u32, &str, &str)]) -> Option<ProcessList> {
        let table = table(processes);
        family.follow(&table, |pid| table.get(pid).cloned())
    }

    #[test]
    fn attempt_outlasts_its_first_process_but_does_not_get_the_next_one_in_its_cgroup() {
        let mut family = Family::new(10);
        let daemon = (11, 2, 11, "trainer", GROUP);
        let mut all = |processes: &[_]| follow(&mut family, processes).map(|list| list.all);
        assert_eq!(all(&[SHIM, (10, 2, 10, "sh", GROUP), daemon]), Some(vec![10, 11]));
        assert_eq!(all(&[SHIM, daemon, (12, 2, 12, "guest", GROUP)]), Some(vec![11, 12]));
        assert_eq!(all(&[SHIM, (20, 2, 20, "sh", GROUP)]), None);
    }

    #[test]
    fn restarted_agent_finds_an_attempt_whose_first_process_has_ended() {
        let processes = [SHIM, (11, 2, 10, "python", GROUP), (12, 2, 12, "daemon", GROUP)];
        assert_eq!(follow(&mut Family::new(10), &processes).unwrap().all, [11, 12]);
    }

    #[test]
    fn programs_are_the_processes_in_a_container_and_not_those_around_it() {
        let processes = [
            SHIM,
            (10, 2, 10, "podman", GROUP),
            (11, 2, 11, "fuse-overlayfs", GROUP),
            (12, 2, 12, "conmon", GROUP),
            (13, 12, 13, CONTAINER_INIT, GROUP),
            (14, 13, 13, "python", GROUP),
        ];
        let expected = ProcessList { all: vec![10, 11, 12, 13, 14], programs: vec![14] };
        assert_eq!(follow(&mut Family::new(10), &processes), Some(expected));
    }

    #[test]
    fn processes_without_cgroups_are_all_children_of_the_shim() {
        // The shell stands for a shim with a task and a guest. All end when their input is closed.
        let script = "exec 3<&0; for _ in 1 2; do env -i cat <&3 & echo $!; done; wait";
        let mut shim = Command::new("sh");
        shim.args(["-c", script, "shim", "--single"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shim = shim.spawn().unwrap();
        let lines = BufReader::new(shim.stdout.take().unwrap()).lines().take(2);
        let children: Vec<i32> = lines.map(|line| line.unwrap().parse().unwrap()).collect();
        let processes = AttemptProcesses::default();
        assert_eq!(processes.list(), Err(NoProcesses::Hidden));
        processes.on_start(children[0].unsigned_abs());
        assert_eq!(processes.list().unwrap().all, children);
        shim.wait().unwrap();
        assert_eq!(processes.list(), Err(NoProcesses::Ended));
    }
}
