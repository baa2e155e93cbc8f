//! What the processes of a step get: the environment and the directory of the caller as their worker has them,
//! the variables that tell each its place, its GPUs, and its CPUs.

use crate::layout::{Layout, counts_text};
use crate::nodes::Nodes;
use crate::place::is_for_login;
use crate::slots::Seat;
use crate::{Env, STEP_VARIABLE, number};
use muster_host::interface::{
    self, HOSTS_RENDEZVOUS, OF_GLOO, OF_NCCL, TORCHRUN_ADDRESS, TORCHRUN_RENDEZVOUS, selection,
};
use muster_host::surroundings::{self, OF_CALLER};
use muster_host::task_paths::{ROOT_VARIABLE, is_compiler_cache};
use muster_isolation::guest::protocol::{Place, Process, Run, Variables};
use muster_job_file::slurm::srun::{CpuBind, StepOptions};
use muster_model::jobs::batch::UNNAMED_GPUS;
use muster_model::jobs::slurm::{ALLOCATED_GPUS, TASKS_VARIABLE, describes_job};
use std::path::{Path, PathBuf};

const GPUS: &str = "CUDA_VISIBLE_DEVICES";
/// Variables that describe a worker, besides those of Muster.
const OF_WORKER: [&str; 15] = [
    "ROCR_VISIBLE_DEVICES",
    GPUS,
    "NVIDIA_VISIBLE_DEVICES",
    "CUDA_DEVICE_ORDER",
    "CUDA_MPS_PIPE_DIRECTORY",
    "HOSTNAME",
    "SLURMD_NODENAME",
    "SLURM_CPUS_ON_NODE",
    "SLURM_GPUS_ON_NODE",
    "SLURM_JOB_GPUS",
    "SLURM_TOPOLOGY_ADDR",
    "SLURM_TOPOLOGY_ADDR_PATTERN",
    "TMUX",
    "TMUX_PANE",
    "TMUX_TMPDIR",
];

/// How the variables begin that a process gets in spite of `--export`, besides those of its worker and `PATH`.
const OF_JOB: [&str; 3] = ["SLURM_", "OMPI_MCA_", "PRTE_MCA_"];

/// What all parts of a step have in common.
#[derive(Debug, Default)]
pub(crate) struct WholeStep {
    /// Number of processes on each seat, in the order of the ranks.
    pub counts: Vec<u32>,
    /// The workers of these seats.
    pub names: String,
    pub has_parts: bool,
    /// Whether two components have seats on one worker.
    pub shares_worker: bool,
}

impl WholeStep {
    pub fn tasks(&self) -> u32 {
        self.counts.iter().sum()
    }
}

/// A step that has its seats, or one of its parts.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    pub options: &'a StepOptions,
    pub env: &'a Env,
    pub nodes: &'a Nodes,
    pub layout: &'a Layout,
    pub seats: &'a [Seat],
    pub number: u64,
    /// CPUs of each process, and its GPUs if each has its own.
    pub cpus: u32,
    pub gpus_per_task: Option<u32>,
    /// Whether the step sees only the GPUs of its seats.
    pub selects_gpus: bool,
    pub whole: &'a WholeStep,
    /// The position of its first seat among those of all parts.
    pub first_seat: usize,
    /// `env` with the variables of its component, and those of them that its processes get.
    pub defaults: &'a Env,
    pub of_job: Variables,
}

fn is_of_worker(name: &str) -> bool {
    name.starts_with("MUSTER_") || OF_WORKER.contains(&name)
}

/// Whether only some workers of a heterogeneous job may have this variable.
fn differs_by_component(name: &str) -> bool {
    let is_copy = ALLOCATED_GPUS.iter().any(|(_, copy)| *copy == name);
    is_copy || name == UNNAMED_GPUS || OF_WORKER.contains(&name)
}

/// The environment of `srun`. If its caller is outside of the job, that is the caller's, with the variables that
/// describe the job.
pub(crate) fn with_caller(env: Env) -> Env {
    let (sent, mut env): (Env, Env) = env.into_iter().partition(|(name, _)| name.starts_with(OF_CALLER));
    let sent = sent.values().filter_map(|pair| pair.split_once('='));
    let mut sent: Env = sent.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    // Workers that share no directory with the caller have other paths too.
    if sent.is_empty() || !env.contains_key("SLURM_SUBMIT_HOST") {
        return env;
    }
    // The first two have `srun` and `muster`. A container has the second in `/muster`, and its own programs.
    let first: Vec<&str> = env.get("PATH").into_iter().flat_map(|path| path.split(':')).take(2).collect();
    let (first, is_same_job) = (first.join(":"), sent.get("SLURM_JOB_ID") == env.get("SLURM_JOB_ID"));
    let stays = |name: &str, value: &str| {
        let is_of_image = first.contains(":/muster/") && matches!(name, "PATH" | "LD_LIBRARY_PATH");
        is_of_image || is_of_worker(name) || is_for_login(name, value)
    };
    let of_job = ["SLURM", "MASTER_", "CUDA_MPS_", "HYDRA_ENV", OF_GLOO, OF_NCCL];
    env.retain(|name, value| {
        stays(name, value) || name == "PATH" || of_job.iter().any(|it| name.starts_with(it))
    });
    sent.retain(|name, value| !stays(name, value) && (is_same_job || !describes_job(name)));
    sent.entry("PATH".to_owned()).and_modify(|path| *path = format!("{first}:{path}"));
    env.extend(sent);
    env
}

/// A text with the paths in the caller's attempt replaced by those on another worker.
pub(crate) fn moved(text: &str, env: &Env, place: &Place) -> String {
    const SCRATCH: &str = "MUSTER_SCRATCH_DIR";
    let there = place.env.iter().find(|(name, _)| name == SCRATCH).and_then(|(_, dir)| dir.rsplit_once('/'));
    let text = match (env.get(SCRATCH).and_then(|dir| dir.rsplit_once('/')), there) {
        (Some((here, _)), Some((there, _))) if !here.is_empty() => text.replace(here, there),
        _ => text.to_owned(),
    };
    // The script itself has the path by which the worker knows the attempt.
    match (env.get(ROOT_VARIABLE), place.env.iter().find(|(name, _)| name == ROOT_VARIABLE)) {
        (Some(here), Some((_, there))) => text.replace(&format!("{here}/"), &format!("{there}/")),
        _ => text,
    }
}

/// The variables that select all GPUs of the job on a worker. Only the guest beside `srun` needs them, because it
/// has the environment of the script.
fn allocated_gpus(place: &Place) -> Variables {
    let restored = |(name, copy): (&str, &str)| {
        let (_, value) = place.env.iter().find(|(own, _)| own == copy)?;
        Some((name.to_owned(), value.clone()))
    };
    ALLOCATED_GPUS.into_iter().filter_map(restored).collect()
}

/// The variables that select the interface of the worker at `place`, which can have another name than that of the
/// caller with `env`. A caller's choice of another interface stays.
fn interfaces(env: &Env, place: &Place) -> Variables {
    let there = |name: &str| place.env.iter().find(|(known, _)| known == name).map(|(_, value)| value);
    let of_library = |variable: &str| {
        let own_interface = selection(variable, there(interface::VARIABLE)?);
        let value = match env.get(variable) {
            // Only that worker needs the variable.
            None => there(variable).filter(|value| **value == own_interface)?.clone(),
            Some(value) if *value == selection(variable, env.get(interface::VARIABLE)?) => {
                there(variable).cloned().unwrap_or(own_interface)
            }
            Some(_) => return None,
        };
        Some((variable.to_owned(), value))
    };
    [OF_GLOO, OF_NCCL].into_iter().filter_map(of_library).collect()
}

/// Replaces what Muster has told torchrun about the caller's worker with what holds at `place`.
fn set_torchrun_defaults(env: &mut Env, place: &Place) {
    if !env.contains_key(interface::VARIABLE) {
        return;
    }
    env.remove(TORCHRUN_ADDRESS);
    if env.get(TORCHRUN_RENDEZVOUS).is_some_and(|value| value == HOSTS_RENDEZVOUS) {
        env.remove(TORCHRUN_RENDEZVOUS);
    }
    for (name, value) in &place.env {
        if name == TORCHRUN_ADDRESS || name == TORCHRUN_RENDEZVOUS {
            env.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Replaces the caches that the `caller`'s worker has chosen by those at `place`, where another level of isolation
/// has other paths.
fn set_compiler_caches(env: &mut Env, caller: &Env, place: &Place) {
    for (name, _) in caller.iter().filter(|(_, value)| is_compiler_cache(value)) {
        env.extend(place.env.iter().filter(|(known, _)| known == name).cloned());
    }
}

impl Step<'_> {
    /// The rank of the first process on the seat at this position.
    pub fn first(&self, at: usize) -> u32 {
        self.whole.counts[..self.first_seat + at].iter().sum()
    }

    /// The directory of the processes, if the caller is in `here`.
    pub fn directory(&self, here: &Path) -> PathBuf {
        self.options.directory.as_ref().map_or_else(|| here.to_owned(), |dir| here.join(dir))
    }

    /// Whether output files are extended. For Slurm, that is the default if several parts could name the same one.
    pub fn appends(&self) -> bool {
        self.options.appends.unwrap_or(self.whole.has_parts)
    }

    /// The processes on the seat at this position. `directory`: that of the caller.
    pub fn run(&self, at: usize, place: &Place, directory: &str) -> Run {
        let here = |text: &String| moved(text, self.env, place);
        let mut env: Env = self.env.iter().map(|(name, value)| (name.clone(), here(value))).collect();
        if let Some(exported) = &self.options.exported {
            let is_of_job = |name: &str| name == "PATH" || OF_JOB.iter().any(|start| name.starts_with(start));
            env.retain(|name, _| exported.contains(name) || is_of_job(name) || is_of_worker(name));
        }
        if self.nodes.is_in_other_component(self.seats[at].node) {
            // The worker replaces only what it has, and it may have no GPUs.
            env.retain(|name, _| !differs_by_component(name));
        }
        env.extend(self.of_job.iter().cloned());
        env.extend(interfaces(&env, place));
        set_torchrun_defaults(&mut env, place);
        set_compiler_caches(&mut env, self.env, place);
        env.extend(place.env.iter().filter(|(name, _)| is_of_worker(name)).cloned());
        env.extend(allocated_gpus(place));
        let count = number(&env, "MUSTER_GPU_COUNT").unwrap_or(0) as usize;
        // As on Slurm, a step has no variables for GPUs that no option has asked for.
        let has_option = self.selects_gpus || self.options.gpu_bind.is_some();
        let is_unasked = count > 0 && number(&env, UNNAMED_GPUS) == Some(1) && !has_option;
        let listed = env.get(GPUS).filter(|_| count > 0);
        let listed: Vec<&str> =
            listed.map(|listed| listed.split(',').map(str::trim).collect()).unwrap_or_default();
        let gpus = self.seats[at].gpus.iter().filter_map(|at| listed.get(*at as usize));
        let gpus: Vec<&str> = if self.selects_gpus { gpus.copied().collect() } else { listed.clone() };
        let mut gpus: Vec<String> = gpus.into_iter().map(str::to_owned).collect();
        let has_all = gpus.iter().filter(|gpu| !gpu.is_empty()).count() == count;
        if is_unasked && has_all {
            gpus.clear();
            env.remove(GPUS);
        }
        let inherited = surroundings::own(self.options.limits.as_deref());
        let process = |local| Process {
            argv: crate::hooks::command(self.options).iter().map(here).collect(),
            env: self.of_process(at, local, &gpus).into_iter().chain([inherited.clone()]).collect(),
            cpus: self.bound(at, local, &place.cpus),
            ..Process::default()
        };
        let processes = (0..self.layout.counts[at]).map(process).collect();
        env.retain(|name, _| !name.starts_with("SLURM_PTY_"));
        if gpus.is_empty() {
            env.remove("SLURM_GPUS_ON_NODE");
        } else {
            env.insert("SLURM_GPUS_ON_NODE".to_owned(), gpus.len().to_string());
        }
        env.extend(self.of_seat(at));
        env.extend(self.options.env.iter().cloned());
        let directory = Some(moved(directory, self.env, place));
        Run { processes, env: Some(env.into_iter().collect()), directory, is_step: true, is_direct: false }
    }

    fn of_seat(&self, at: usize) -> Variables {
        let (tasks, nodes, first) = (self.whole.tasks(), self.whole.counts.len(), self.first(at));
        let ranks: Vec<String> =
            (first..first + self.layout.counts[at]).map(|rank| rank.to_string()).collect();
        let mut all = vec![
            ("SLURM_NODEID", (self.first_seat + at).to_string()),
            ("SLURMD_NODENAME", self.nodes.names[self.seats[at].node].clone()),
            ("SLURM_GTIDS", ranks.join(",")),
            (TASKS_VARIABLE, tasks.to_string()),
            ("SLURM_NPROCS", tasks.to_string()),
            ("SLURM_UMASK", format!("{:04o}", surroundings::umask())),
            (
                "SLURM_DISTRIBUTION",
                if self.layout.tasks() as usize > self.seats.len() { "block" } else { "cyclic" }.to_owned(),
            ),
            ("SLURM_TASKS_PER_NODE", counts_text(&self.whole.counts)),
            ("SLURM_NNODES", nodes.to_string()),
            ("SLURM_STEP_NODELIST", self.whole.names.clone()),
            ("SLURM_STEP_NUM_NODES", nodes.to_string()),
            ("SLURM_STEP_NUM_TASKS", tasks.to_string()),
            ("SLURM_STEP_TASKS_PER_NODE", counts_text(&self.whole.counts)),
            (STEP_VARIABLE, self.number.to_string()),
            ("SLURM_STEPID", self.number.to_string()),
        ];
        let address = self.nodes.addresses.get(self.nodes.own).map_or("127.0.0.1", String::as_str);
        all.extend(
            ["SLURM_LAUNCH_NODE_IPADDR", "SLURM_SRUN_COMM_HOST"].map(|name| (name, address.to_owned())),
        );
        if self.options.has_terminal {
            let size = muster_isolation::guest::terminal::size();
            all.extend([
                ("SLURM_PTY_WIN_COL", size.columns.to_string()),
                ("SLURM_PTY_WIN_ROW", size.rows.to_string()),
            ]);
        }
        // Without the option, the processes have the variables of the job.
        all.extend(self.options.cpus_per_task.map(|cpus| ("SLURM_CPUS_PER_TASK", cpus.to_string())));
        if self.options.cpus_per_task.is_some() || self.options.is_exact {
            let of_seat = self.cpus.saturating_mul(self.layout.counts[at]);
            let of_seat = of_seat.min(self.cpus_on_node().unwrap_or(of_seat));
            all.push(("SLURM_CPUS_ON_NODE", of_seat.to_string()));
        }
        let of_job_file = (!self.env.contains_key("SLURM_CLUSTER_NAME")).then_some(self.layout.counts[0]);
        all.extend(
            self.options
                .tasks_per_node
                .or(of_job_file)
                .map(|each| ("SLURM_NTASKS_PER_NODE", each.to_string())),
        );
        // Muster divides the CPUs of the task by its GPUs, but here the processes share them.
        let gpus = number(self.env, "MUSTER_GPU_COUNT").unwrap_or(0).max(1);
        let per_gpu = number(self.env, "MUSTER_CPUS").map(|cpus| (cpus / gpus).max(1));
        // Only a batch job has the name of the cluster. There, the number of threads is the user's.
        let is_shared = ranks.len() > 1 && !self.env.contains_key("SLURM_CLUSTER_NAME");
        if is_shared && per_gpu.is_some() && number(self.env, "OMP_NUM_THREADS") == per_gpu {
            all.push(("OMP_NUM_THREADS", self.cpus.to_string()));
        }
        all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The CPUs of the job on each worker of this part.
    fn cpus_on_node(&self) -> Option<u32> {
        number(
            self.defaults,
            if self.nodes.components.is_empty() { "SLURM_CPUS_ON_NODE" } else { "MUSTER_CPUS" },
        )
    }

    /// `gpus`: those that the step sees on this worker.
    fn of_process(&self, at: usize, local: u32, gpus: &[String]) -> Variables {
        let rank = self.first(at) + local;
        let mut all = vec![("SLURM_PROCID", rank.to_string()), ("SLURM_LOCALID", local.to_string())];
        if let Some(bind) = self.options.gpu_bind.as_ref().filter(|_| !gpus.is_empty()) {
            let positions = bind.positions(local, u32::try_from(gpus.len()).unwrap_or(u32::MAX));
            let own: Vec<&str> = positions.into_iter().map(|at| gpus[at as usize].as_str()).collect();
            all.push((GPUS, own.join(",")));
        } else if self.selects_gpus {
            let own = match self.gpus_per_task {
                Some(each) => gpus.chunks(each.max(1) as usize).nth(local as usize).unwrap_or_default(),
                None => gpus,
            };
            all.push((GPUS, own.join(",")));
        }
        let seen =
            all.iter().find(|(name, _)| *name == GPUS).map_or_else(|| gpus.join(","), |(_, own)| own.clone());
        all.extend((!seen.is_empty()).then_some(("SLURM_STEP_GPUS", seen)));
        // Slurm does not set these. The gang of a job file has them, with the numbers of its workers. If the script
        // has changed one of them, it stays.
        let set = |name: &str| self.env.get(name).map(String::as_str);
        // A rank with several GPUs has no local ones, but several processes on a worker need them.
        let is_needed = self.layout.counts[0] > 1 && set("RANK").is_some() && set("LOCAL_RANK").is_none();
        let of_gang = [
            ("RANK", set("MUSTER_RANK"), rank.to_string()),
            ("NODE_RANK", set("MUSTER_RANK"), (self.first_seat + at).to_string()),
            ("WORLD_SIZE", set("MUSTER_RANKS"), self.whole.tasks().to_string()),
            ("LOCAL_RANK", (!is_needed).then_some("0"), local.to_string()),
            ("LOCAL_WORLD_SIZE", (!is_needed).then_some("1"), self.layout.counts[at].to_string()),
        ];
        for (name, before, value) in of_gang {
            if self.env.contains_key("MUSTER_RANKS") && set(name) == before {
                all.push((name, value));
            }
        }
        all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The CPUs to which a process is bound, among those of the job on its worker. Empty for all of them.
    fn bound(&self, at: usize, local: u32, of_job: &[u32]) -> Vec<u32> {
        let positions: Vec<u32> = match &self.options.cpu_bind {
            CpuBind::None => Vec::new(),
            CpuBind::Cores => {
                let own = self.seats[at].cpus.iter().cycle().skip(local.saturating_mul(self.cpus) as usize);
                own.take((self.cpus as usize).min(of_job.len())).copied().collect()
            }
            CpuBind::Lists(lists) => lists.iter().cycle().nth(local as usize).cloned().unwrap_or_default(),
        };
        positions
            .into_iter()
            .filter_map(|at| of_job.get(at as usize % of_job.len().max(1)).copied())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env_of;

    #[test]
    fn srun_process_has_the_compiler_caches_of_its_worker_unless_the_script_names_one() {
        let own = ("TORCHINDUCTOR_CACHE_DIR", "/shared/inductor");
        let triton = ("TRITON_CACHE_DIR", "/b/room/home/.muster-compiled/triton");
        let caller = env_of(&[own, (triton.0, "/a/.muster-compiled/triton")]);
        let there = env_of(&[(own.0, "/b/room/home/.muster-compiled/inductor"), triton]);
        let place = Place { env: there.into_iter().collect(), cpus: Vec::new(), has_called: false };
        let mut env = caller.clone();
        set_compiler_caches(&mut env, &caller, &place);
        assert_eq!(env, env_of(&[own, triton]));
    }

    #[test]
    fn srun_process_has_the_environment_of_the_caller_and_the_paths_and_gpus_of_its_worker() {
        let env = env_of(&[
            ("MUSTER_SCRATCH_DIR", "/a/7/scratch"),
            ("DATA", "/a/7/work/data:/shared"),
            ("MUSTER_GPU_COUNT", "3"),
            (GPUS, "0,1,2"),
        ]);
        let there = env_of(&[("MUSTER_SCRATCH_DIR", "/b/7/scratch"), ("DATA", "old"), (GPUS, "5,6,7")]);
        let place = Place { env: there.into_iter().collect(), cpus: vec![8, 9, 10, 11], has_called: false };
        let options = StepOptions {
            cpu_bind: CpuBind::Cores,
            cpus_per_task: Some(2),
            command: vec!["/a/7/work/x".into()],
            ..StepOptions::default()
        };
        let nodes = Nodes { names: vec!["n1".into(), "n2".into()], ..Nodes::default() };
        let layout = Layout { counts: vec![3, 2], needed: Vec::new(), others: Vec::new() };
        let seats = [Seat::default(), Seat { node: 1, cpus: vec![0, 1, 2, 3], gpus: vec![1, 2] }];
        let step = Step {
            options: &options,
            env: &env,
            nodes: &nodes,
            layout: &layout,
            seats: &seats,
            number: 4,
            cpus: 2,
            gpus_per_task: Some(1),
            selects_gpus: true,
            whole: &WholeStep { counts: layout.counts.clone(), ..WholeStep::default() },
            first_seat: 0,
            defaults: &env,
            of_job: Vec::new(),
        };
        let run = step.run(1, &place, "/a/7/work");
        let last = &run.processes[1];
        let all: Env = run.env.iter().flatten().chain(&last.env).cloned().collect();
        let names =
            ["DATA", GPUS, "SLURM_PROCID", "SLURM_LOCALID", "SLURM_NODEID", "SLURM_GTIDS", STEP_VARIABLE];
        assert_eq!(
            names.map(|name| all[name].as_str()),
            ["/b/7/work/data:/shared", "7", "4", "1", "1", "3,4", "4"]
        );
        assert_eq!((run.directory.as_deref(), last.argv[0].as_str()), (Some("/b/7/work"), "/b/7/work/x"));
        assert_eq!(last.cpus, [10, 11]);
        assert_eq!(all["SLURM_GPUS_ON_NODE"], "2");
        assert_eq!(["SLURM_CPUS_PER_TASK", "SLURM_CPUS_ON_NODE"].map(|name| all[name].as_str()), ["2", "4"]);
    }

    #[test]
    fn srun_outside_of_its_job_has_the_variables_of_its_caller() {
        let mut env =
            env_of(&[("PATH", "/s:/m:/old"), ("GONE", "1"), (GPUS, "3"), ("SLURM_SUBMIT_HOST", "h")]);
        for (at, pair) in
            ["PATH=/new", "A=b=c", "CUDA_VISIBLE_DEVICES=0", "SLURM_JOB_ID=9"].iter().enumerate()
        {
            env.insert(format!("{OF_CALLER}{at}"), (*pair).to_owned());
        }
        let expected = [("PATH", "/s:/m:/new"), ("A", "b=c"), (GPUS, "3"), ("SLURM_SUBMIT_HOST", "h")];
        assert_eq!(with_caller(env), env_of(&expected));
    }

    #[test]
    fn srun_process_has_the_interface_of_its_worker_unless_the_caller_has_chosen_another() {
        for (of_caller, of_worker, expected) in [
            (Some("e1"), Some("e2"), Some("e2")),
            (Some("e1"), None, Some("e2")),
            (None, Some("e2"), Some("e2")),
            (None, None, None),
            (Some("ib0"), Some("e2"), None),
            // The job itself sets the variable.
            (Some("e1"), Some("e1"), Some("e1")),
            (None, Some("ib0"), None),
        ] {
            let env = |own: &str, gloo: Option<&str>| {
                let mut env = env_of(&[(interface::VARIABLE, own)]);
                env.extend(gloo.map(|value| (OF_GLOO.to_owned(), value.to_owned())));
                env
            };
            let place = Place { env: env("e2", of_worker).into_iter().collect(), ..Place::default() };
            let expected = Variables::from_iter(expected.map(|it| (OF_GLOO.to_owned(), it.to_owned())));
            assert_eq!(interfaces(&env("e1", of_caller), &place), expected, "{of_caller:?} {of_worker:?}");
        }
    }
}
