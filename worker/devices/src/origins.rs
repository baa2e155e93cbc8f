//! Tells the processes of tasks from other programs on a GPU, such as those of a desktop.
//!
//! Some files of a process block while it hangs in the driver. So only the threads that read GPUs ask, and
//! only once for each process. The answer also stays right when a process later leaves its parents.

use muster_host::processes::parent;
use std::collections::{BTreeMap, BTreeSet};

/// Each task has this variable, with a value of its own.
const MARK: &str = "MUSTER_SCRATCH_DIR";
/// Maximum number of ancestors. A reused ID could make a circle.
const DEPTH_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Task,
    Outside,
}

/// The origins of the processes that the driver lists for one device.
#[derive(Debug, Default)]
pub struct Origins(BTreeMap<u32, Origin>);

impl Origins {
    /// Those of the `listed` processes that can be left of a task: all but the living ones that were never
    /// a part of one.
    pub fn of_tasks(&mut self, mut listed: BTreeSet<u32>) -> BTreeSet<u32> {
        let known = |pid: &u32| Some((*pid, self.0.get(pid).copied().or_else(|| origin(*pid))?));
        self.0 = listed.iter().filter_map(known).collect();
        listed.retain(|pid| self.0.get(pid) != Some(&Origin::Outside) || file(*pid, "stat").is_empty());
        listed
    }

    /// Those of the last list that were never a part of a task.
    pub fn outside(&self) -> Vec<u32> {
        self.0.iter().filter(|(_, origin)| **origin == Origin::Outside).map(|(pid, _)| *pid).collect()
    }
}

/// `None` if the process has ended, or is ending.
fn origin(pid: u32) -> Option<Origin> {
    // The worker can itself run in a task. What a process has in common with the worker proves nothing.
    let own = std::process::id();
    let common: Vec<u32> = lineage(own).collect();
    let own_mark = std::env::var(MARK).map(|value| format!("{MARK}={value}")).ok();
    let is_shim = |pid: u32| file(pid, "cmdline").split('\0').nth(1) == Some("shim");
    let is_marked = |pid: u32| {
        let is_mark = |it: &str| it.split('=').next() == Some(MARK) && Some(it) != own_mark.as_deref();
        file(pid, "environ").split('\0').any(is_mark)
    };
    let groups = file(pid, "cgroup");
    let chain: Vec<u32> = lineage(pid).take_while(|pid| !common.contains(pid)).collect();
    // The shim adopts the orphans of its tasks. The process itself is the most likely to hang, so it is last.
    if (groups.lines().any(is_group_of_attempt) && groups != file(own, "cgroup"))
        || chain.into_iter().rev().any(|pid| is_shim(pid) || is_marked(pid))
    {
        return Some(Origin::Task);
    }
    (!file(pid, "cmdline").is_empty()).then_some(Origin::Outside)
}

/// A process, its parent, and so on.
fn lineage(pid: u32) -> impl Iterator<Item = u32> {
    let above = |pid: &u32| u32::try_from(parent(i32::try_from(*pid).ok()?)).ok().filter(|pid| *pid > 0);
    std::iter::successors(Some(pid), above).take(DEPTH_MAX)
}

/// Whether a line of `/proc/PID/cgroup` has a group such as `muster-HASH-PID/g7`.
fn is_group_of_attempt(line: &str) -> bool {
    let is_numbered = |name: &str| name.strip_prefix('g').is_some_and(|number| number.parse::<u32>().is_ok());
    line.split('/')
        .zip(line.split('/').skip(1))
        .any(|(base, name)| base.starts_with("muster-") && is_numbered(name))
}

/// Empty if the process has ended. So is the environment of another user's process, but a worker that cannot
/// read it does not start tasks as other users.
fn file(pid: u32, name: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    #[test]
    fn gpu_process_is_no_residue_only_if_it_lives_outside_of_tasks() {
        // The child of the shell has no variables. Both end when their input is closed.
        let start = |variable: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", "env -i /bin/sh -c 'echo $$; read -r line'; true"]).env(variable, "/scratch");
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let mut line = String::new();
            BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
            (child, line.trim().parse::<u32>().unwrap())
        };
        let (mut task, left) = start(MARK);
        let (mut desktop, window) = start("DISPLAY");
        let listed = BTreeSet::from([left, window, 4_000_000]);
        let mut origins = Origins::default();
        assert_eq!(origins.of_tasks(listed.clone()), BTreeSet::from([left, 4_000_000]));
        task.wait().unwrap();
        desktop.wait().unwrap();
        assert_eq!(origins.of_tasks(listed.clone()), listed, "contexts that were not released");
    }

    #[test]
    fn cgroup_of_an_attempt_is_recognised() {
        assert!(is_group_of_attempt("0::/system.slice/muster-1f2e-77/g7/main"));
        assert!(!is_group_of_attempt("0::/system.slice/muster-worker.service/agent"));
    }
}
