//! Finds the processes of an attempt that take part in its training. Launchers and data loaders do not:
//! they always wait, whatever the training does. A process counts before it has joined the others, too.

use super::look::{self, Backend, Look, PROCESSES_MAX};
use muster_model::training::evidence::ProcessName;
use std::collections::BTreeMap;
use std::io::Read;

const TEXT_MAX: u64 = 1 << 20;
/// The names that `PyTorch` gives to torchrun and to the processes of a `DataLoader`.
const LAUNCHER: &str = "pt_elastic";
const LOADER: &str = "pt_data_worker";

/// A process that works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    pub pid: u32,
    pub(super) backend: Backend,
    pub name: ProcessName,
    /// It has started the other members, as the first process of Lightning does.
    pub leads: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Roster {
    pub members: Vec<Member>,
    /// Whether nothing tells members from helpers. The list then has both.
    pub is_vague: bool,
}

/// What launchers tell their children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Numbers {
    rank: Option<u32>,
    local: Option<u32>,
    is_of_torchrun: bool,
}

impl Numbers {
    fn of(pid: u32) -> Self {
        let text = text(pid, "environ");
        let value = |name: &str| text.split('\0').find_map(|pair| pair.strip_prefix(name));
        let number = |name: &str| value(name).and_then(|it| it.parse::<u32>().ok());
        let is_of_torchrun = value("TORCHELASTIC_RUN_ID=").is_some();
        Self { rank: number("RANK="), local: number("LOCAL_RANK="), is_of_torchrun }
    }

    /// The numbers that a process has inherited from `above` are those of its worker.
    fn name(self, pid: u32, above: Self) -> ProcessName {
        ProcessName {
            global: self.rank.filter(|_| self.is_of_torchrun || self.rank != above.rank),
            local: self.local.filter(|_| self.is_of_torchrun || self.local != above.local),
            pid: Some(pid),
        }
    }
}

/// A process that runs Python, has a library of collectives, or has no children.
#[derive(Debug, Clone)]
struct Candidate {
    pid: u32,
    /// The nearest candidate among its ancestors.
    above: Option<u32>,
    comm: String,
    backend: Backend,
    numbers: Numbers,
    /// The script or module, if it runs Python.
    program: Option<String>,
}

fn text(pid: u32, file: &str) -> String {
    let mut bytes = Vec::new();
    if let Ok(file) = std::fs::File::open(format!("/proc/{pid}/{file}")) {
        let _ = file.take(TEXT_MAX).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The name of the script or module, or the start of the code after `-c`, whose end differs among the children
/// of `multiprocessing`.
fn program(pid: u32) -> String {
    let line = text(pid, "cmdline");
    let script = line.split('\0').skip(1).find(|word| !word.starts_with('-')).unwrap_or_default();
    let name = if script.contains(' ') { script } else { script.rsplit('/').next().unwrap_or(script) };
    name.chars().take(48).collect()
}

/// The name of any process of an attempt. A data loader has the numbers of the process that it serves.
pub(super) fn name_of(pid: u32, roster: &Roster) -> ProcessName {
    let member = |pid: u32| roster.members.iter().find(|it| it.pid == pid);
    let known = member(pid).or_else(|| member(Look::at(pid)?.parent));
    ProcessName { pid: Some(pid), ..known.map(|it| it.name).unwrap_or_default() }
}

impl Roster {
    /// Reads `/proc`.
    pub fn of(pids: &[u32]) -> Self {
        let looks: BTreeMap<u32, Look> =
            pids.iter().filter_map(|pid| Some((*pid, Look::at(*pid)?))).collect();
        let candidate = |look: &Look| {
            let (pid, is_python) = (look.pid, look::is_python(look.pid));
            let backend = look::backend(pid);
            let is_leaf = looks.values().all(|other| other.parent != pid);
            (is_python || is_leaf || backend != Backend::Other).then(|| Candidate {
                pid,
                above: None,
                comm: look.name.clone(),
                backend,
                numbers: Numbers::of(pid),
                program: is_python.then(|| program(pid)),
            })
        };
        let mut all: Vec<Candidate> =
            looks.values().filter(|it| it.name != LOADER).filter_map(candidate).collect();
        let known: Vec<u32> = all.iter().map(|it| it.pid).collect();
        for one in &mut all {
            let ancestors = std::iter::successors(Some(one.pid), |pid| looks.get(pid).map(|it| it.parent));
            one.above = ancestors.skip(1).take(looks.len()).find(|pid| known.contains(pid));
        }
        Self::among(&all)
    }

    fn among(all: &[Candidate]) -> Self {
        let above = |one: &Candidate| all.iter().find(|it| Some(it.pid) == one.above);
        let is_launched = |one: &Candidate| {
            // A process that has joined may set such variables itself, and its helpers inherit them.
            let launches = |it: &Candidate| it.backend <= Backend::Transport || it.program == one.program;
            one.program.is_some()
                && one.numbers.rank.or(one.numbers.local).is_some()
                && above(one).is_some_and(|it| it.numbers != one.numbers && launches(it))
        };
        let leads = |one: &Candidate| {
            let children = all.iter().filter(|it| it.above == Some(one.pid) && is_launched(it));
            // A launcher that works itself has the local rank 0, and starts the others.
            children.map(|it| it.numbers.local.unwrap_or(0)).min().map(|lowest| lowest > 0)
        };
        let is_certain = |one: &Candidate| {
            let is_launcher = one.comm == LAUNCHER || leads(one) == Some(false);
            let has_joined = one.backend != Backend::Other || is_launched(one) || leads(one).is_some();
            one.backend > Backend::Transport || (has_joined && !is_launcher)
        };
        // The same program beside a member has not joined yet. Below a member, it loads data.
        let is_twin = |one: &Candidate| {
            let is_alike =
                |it: &Candidate| it.pid != one.pid && it.above == one.above && it.program == one.program;
            one.program.is_some()
                && one.comm != LAUNCHER
                && leads(one).is_none()
                && !above(one).is_some_and(is_certain)
                && all.iter().any(|it| is_alike(it) && (one.above.is_none() || is_certain(it)))
        };
        let member = |one: &Candidate| {
            let leads = leads(one) == Some(true);
            let name = one.numbers.name(one.pid, above(one).map_or(one.numbers, |it| it.numbers));
            let local = name.local.or(leads.then_some(0));
            Member { pid: one.pid, backend: one.backend, name: ProcessName { local, ..name }, leads }
        };
        let members: Vec<Member> =
            all.iter().filter(|it| is_certain(it) || is_twin(it)).map(member).take(PROCESSES_MAX).collect();
        if members.is_empty() {
            return Self { members: all.iter().map(member).take(PROCESSES_MAX).collect(), is_vague: true };
        }
        Self { members, is_vague: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Backend::{Gloo, Other, Transport};

    fn python(pid: u32, above: u32, backend: Backend, program: &str, local: u32) -> Candidate {
        Candidate {
            pid,
            above: (above > 0).then_some(above),
            comm: "python3".to_owned(),
            backend,
            numbers: Numbers { rank: Some(1), local: Some(local), is_of_torchrun: false },
            program: Some(program.to_owned()),
        }
    }

    fn members(all: &[Candidate]) -> Vec<u32> {
        let roster = Roster::among(all);
        roster.members.iter().map(|it| it.pid).filter(|_| !roster.is_vague).collect()
    }

    #[test]
    fn roster_of_torchrun_has_the_process_that_has_not_joined() {
        let child = |pid, backend, local| Candidate {
            numbers: Numbers { rank: Some(2 + local), local: Some(local), is_of_torchrun: true },
            ..python(pid, 1, backend, "t.py", local)
        };
        let all = [python(1, 0, Transport, "torchrun", 0), child(2, Transport, 0), child(3, Other, 1)];
        assert_eq!(members(&all), [2, 3]);
        let name = Roster::among(&all).members[1].name;
        assert_eq!(name, ProcessName { global: Some(3), local: Some(1), pid: Some(3) });
    }

    #[test]
    fn roster_leaves_out_loaders_and_helpers() {
        let lightning =
            [python(1, 0, Other, "t.py", 0), python(2, 1, Other, "t.py", 1), python(3, 1, Other, "t.py", 0)];
        assert_eq!(members(&lightning), [1, 2]);
        assert_eq!(members(&[python(1, 0, Gloo, "t.py", 0), python(2, 1, Other, "compiler", 1)]), [1]);
        let spawned = |pid, backend, program| python(pid, 1, backend, program, 0);
        let spawn = [
            python(1, 0, Other, "t.py", 0),
            spawned(2, Other, "tracker"),
            spawned(3, Gloo, "c"),
            spawned(4, Other, "c"),
        ];
        assert_eq!(members(&spawn), [3, 4]);
        let shell =
            [python(1, 0, Other, "t.py", 0), python(2, 0, Other, "t.py", 0), python(3, 0, Other, "board", 0)];
        assert_eq!(members(&shell), [1, 2]);
        assert!(members(&shell[1..]).is_empty());
    }
}
