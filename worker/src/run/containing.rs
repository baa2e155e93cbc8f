//! Prepares the container of an attempt: its image, its files, and the command line of the engine.

use super::prepare::{Preparer, refused};
use crate::cgroup::Limits;
use crate::container::arguments::Order;
use crate::container::gpus::Gpus;
use crate::container::images::Image;
use crate::container::login::Login;
use crate::container::program::Program;
use crate::container::tools::{PLACE, SOCKET, Tools};
use crate::container::{engine, leftovers};
use crate::gpu::Device;
use crate::isolation::{Account, Isolator, special_devices};
use crate::secrets;
use crate::shim::client::environment::{self, PASSED_ON};
use crate::shim::client::launch::begin_preparing;
use crate::shim::client::{HostEnv, Launch, TaskEnv};
use crate::shim::engine::{ENGINE_VARIABLE, PROGRAM, RECORD};
use crate::shim::open_files;
use muster_agent::StartOrder;
use muster_core::model::attempt::Outcome;
use muster_core::model::container::{CONTAINER_VARIABLE, Container, Mount, Runtime};
use muster_core::model::image_version::progress_key;
use muster_core::model::secret::{SECRETS_VARIABLE, SecretUse, read_uses};
use nix::sys::resource::{Resource, getrlimit};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Memory and processes of the engine of an attempt, which count towards the limits of its group but not
/// towards those of the container.
const ENGINE_MEMORY: u64 = 256 << 20;
const ENGINE_PROCESSES: u32 = 1_024;

/// What only an attempt with a container has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contained<'a> {
    pub image: &'a Image,
    pub account: Option<&'a Account>,
    /// The devices that were granted.
    pub granted: &'a [&'a Device],
}

/// The description of the container of an attempt. `None` if it has none.
pub(super) fn container_of(order: &StartOrder) -> Option<&str> {
    let found = order.launch.env.iter().find(|(name, _)| name == CONTAINER_VARIABLE);
    found.map(|(_, text)| text.as_str())
}

/// The worker's socket for tasks, as a container finds it.
pub(super) fn socket() -> PathBuf {
    Path::new(PLACE).join(SOCKET)
}

impl Preparer {
    /// Gets the image of the attempt. `None` if it has no container.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub async fn image(&self, order: &StartOrder) -> Result<Option<Image>, Outcome> {
        let Some(text) = container_of(order) else { return Ok(None) };
        let container = Container::read(text).map_err(Outcome::Launch)?;
        let none = || Outcome::Launch("this worker cannot run containers".to_owned());
        let containers = self.containers.as_ref().ok_or_else(none)?;
        containers.tools.create().await.map_err(|error| refused("the files of containers", error))?;
        let login = match &container.login {
            Some(secret) => Some(self.login(order, secret, &container.image).await?),
            None => None,
        };
        let (job, name) = (order.at.job.0, container.image.clone());
        let key = progress_key(job, order.token.0);
        // One report is enough for the indices of an array, and for the ranks of a gang.
        let reports = order.at.index == 0 && order.rank == 0;
        tokio::select! {
            image = containers.images.get(container, job, login.as_ref()) => image.map(Some),
            never = containers.images.report_pull(&name, &key), if reports => match never {},
        }
    }

    async fn login(&self, order: &StartOrder, secret: &str, image: &str) -> Result<Login, Outcome> {
        let write = |error| refused("its directories", error);
        let dirs = self.dirs.prepare(order.token.0).map_err(write)?;
        begin_preparing(&dirs).map_err(write)?;
        let values = self.secrets.of_attempt(order.token.0).await.map_err(Outcome::Launch)?;
        let value = values.iter().find(|(name, _)| name == secret).map(|(_, value)| value);
        let login = value.ok_or_else(|| "the member did not send it".to_owned());
        let login = login.and_then(|value| Login::create(&dirs.root, value, image));
        login.map_err(|error| Outcome::Launch(format!("cannot use secret {secret:?} as a login: {error}")))
    }

    /// Puts the program of `launch` into its container.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub(super) fn contain(
        &self,
        order: &StartOrder,
        task: &TaskEnv,
        launch: Launch,
        contained: Contained<'_>,
    ) -> Result<Launch, Outcome> {
        let Contained { image, account, granted } = contained;
        let none = || Outcome::Launch("this worker cannot run containers".to_owned());
        let containers = self.containers.as_ref().ok_or_else(none)?;
        let tools = containers.tools.created().ok_or_else(none)?;
        let (root, runtime) = (&task.dirs.root, image.engine.runtime);
        // 1. Find out what the container sees of the machine.
        let (_, devices) = self.isolator.shared();
        let mounts: Result<Vec<Mount>, String> =
            image.container.mounts.iter().map(|mount| allowed(mount, &self.isolator, account)).collect();
        let mut mounts = mounts.map_err(Outcome::Launch)?;
        let home = account.and_then(|account| account.home.as_ref()).filter(|home| home.is_dir());
        let private = private(order, task, account).map_err(Outcome::Launch)?;
        let pipes = task.gpu_limits.iter().find(|(name, _)| name == "CUDA_MPS_PIPE_DIRECTORY");
        let own = [Some(root), home, private.as_ref()].into_iter().flatten();
        let own = own.map(|path| path.display().to_string()).chain(pipes.map(|(_, path)| path.clone()));
        mounts.extend(own.map(|path| Mount { source: path.clone(), target: path, read_only: false }));
        let (nodes, devices): (Vec<PathBuf>, Vec<PathBuf>) = special_devices(&launch.limits.denied, devices)
            .into_iter()
            .partition(|device| device.to_string_lossy().starts_with("/dev/nvidia"));
        let gpus = Gpus::of(&image.engine, granted, &nodes);
        // 2. Write the program for the first process of the container.
        let file = private.as_ref().unwrap_or(root).join(PROGRAM);
        let host = host_of(&self.host, account, root);
        let mut env = environment::build(task, &host);
        let has_path = task.user.iter().any(|(name, _)| name == "PATH");
        env.retain(|(name, _)| has_path || name != "PATH");
        let keeps_group = runtime == Runtime::Apptainer;
        let slurm = task.slurm.iter().map(|slurm| slurm.dir.display().to_string());
        let program = Program {
            argv: launch.argv,
            env,
            cwd: launch.cwd,
            cpus: launch.limits.cpus.clone(),
            grace_ms: order.launch.grace_ms,
            path: slurm.chain([Tools::path()]).collect(),
            libraries: gpus.libraries.clone(),
            has_group: !keeps_group,
            record: root.join(RECORD),
            umask: launch.isolation.as_ref().and_then(|isolation| isolation.umask),
            outputs: order.launch.outputs.iter().map(|(_, path)| task.dirs.out.join(path)).collect(),
        };
        program.write(&file, account).map_err(|error| refused("its program", error))?;
        // 3. Let the shim start the engine.
        containers.images.assign(image, root);
        let room = launch.isolation.as_ref().and_then(|isolation| isolation.room.as_ref());
        // New files can have the group of all jobs.
        let gid = launch.isolation.as_ref().map(|isolation| isolation.gid);
        let user = account.zip(gid).map(|(account, gid)| Account { gid, ..account.clone() });
        let command = Order {
            image,
            name: containers.names.of(order.token.0),
            label: containers.names.label(),
            home: account.map(|account| Isolator::home(account, root)),
            account: user.as_ref(),
            mounts,
            gpus: &gpus,
            devices,
            memory: order.launch.memory,
            cpu_millis: launch.limits.cpu_millis,
            processes: self.isolator.processes(),
            shared_memory: if order.launch.memory > 0 {
                order.launch.memory
            } else {
                containers.shared_memory
            },
            is_offline: room.is_some_and(|room| room.is_offline),
            tmp: room.map(|room| room.tmp.clone()),
            shares_memory: pipes.is_some(),
            ulimits: ulimits(),
            tools,
            program: file,
        };
        let mut env = engine::environment();
        // For the shim, which removes the secrets and finds out what the task is writing.
        env.extend(launch.env.into_iter().filter(|(name, _)| name.starts_with("MUSTER_")));
        env.retain(|(name, _)| name != secrets::DIR_VARIABLE);
        env.extend(private.map(|dir| (secrets::DIR_VARIABLE.to_owned(), dir.display().to_string())));
        env.push((ENGINE_VARIABLE.to_owned(), runtime.as_str().to_owned()));
        let limits = if keeps_group { launch.limits } else { limits(launch.limits) };
        let isolation = launch.isolation.map(|mut isolation| {
            // The container has its own view of the machine.
            isolation.room = None;
            isolation
        });
        Ok(Launch { argv: command.command_line(), env, cwd: "/".into(), limits, isolation, ..launch })
    }
}

impl Preparer {
    /// Removes the container of an attempt that its engine may have left.
    pub fn uncontain(&self, token: u64) {
        let is_contained = self.dirs.of(token).root.join(RECORD).exists();
        let Some(containers) = self.containers.clone().filter(|_| is_contained) else { return };
        tokio::spawn(async move { leftovers::remove(&containers.images, &containers.names, token).await });
    }

    /// Removes the containers of attempts up to the token `last`, except the `running` ones.
    pub fn uncontain_all(&self, running: BTreeSet<u64>, last: u64) {
        let Some(containers) = self.containers.clone().filter(|containers| containers.tools.exist()) else {
            return;
        };
        tokio::spawn(async move {
            let is_over = |token: u64| token <= last && !running.contains(&token);
            leftovers::sweep(&containers.images, &containers.names, is_over).await;
        });
    }
}

/// The mount, if the task may have it. A task could replace a part of a path below a shared directory, so
/// these are mounted whole. `account` is `None` without isolation.
fn allowed(mount: &Mount, isolator: &Isolator, account: Option<&Account>) -> Result<Mount, String> {
    let source = Path::new(&mount.source);
    if !source.exists() {
        return Err(format!("the mount {} does not exist on this worker", mount.source));
    }
    let Some(account) = account else { return Ok(mount.clone()) };
    let (shared, _) = isolator.shared();
    if shared.iter().any(|dir| dir == source) {
        return Ok(mount.clone());
    }
    let refused = |why: String| Err(format!("the mount {} {why}", mount.source));
    match shared.iter().find(|dir| source.starts_with(dir)).map(|dir| dir.display().to_string()) {
        Some(dir) if mount.source == mount.target => {
            Ok(Mount { source: dir.clone(), target: dir, read_only: mount.read_only })
        }
        Some(dir) => refused(format!("must have the same path in the container, because it is below {dir}")),
        None if mount.read_only => {
            match isolator.readable(source, account).as_ref().map(|real| real.to_str()) {
                // The target of a link can contain the separators of the engine's options.
                Ok(Some(real)) => Mount::parse(&format!("{real}:{}:ro", mount.target)),
                Ok(None) => refused("leads to a path that is not UTF-8".to_owned()),
                Err(why) => refused(why.clone()),
            }
        }
        None => refused("is not in `isolation.writable` of this worker; add `:ro` to read it".to_owned()),
    }
}

/// The directory in memory with the files of secrets, which the program needs too if a variable has one.
fn private(order: &StartOrder, task: &TaskEnv, account: Option<&Account>) -> Result<Option<PathBuf>, String> {
    let names = order.launch.env.iter().filter(|(name, _)| name == SECRETS_VARIABLE);
    let mut uses = names.flat_map(|(_, names)| read_uses(names));
    match &task.secrets {
        Some(dir) => Ok(Some(dir.clone())),
        None if uses.any(|(_, how)| how == SecretUse::Variable) => {
            secrets::place(&task.dirs.root, &[], account).map(Some)
        }
        None => Ok(None),
    }
}

/// The variables of the worker that make sense in a container: `TZ`, `TERM` and those that the operator
/// lists.
fn host_of(host: &HostEnv, account: Option<&Account>, root: &Path) -> HostEnv {
    let is_passed = |name: &str| name == "TZ" || !PASSED_ON.contains(&name);
    let mut passed: Vec<(String, String)> =
        host.passed.iter().filter(|(name, _)| is_passed(name)).cloned().collect();
    if let Some(account) = account {
        let home = Isolator::home(account, root).display().to_string();
        let login = [("HOME", &home), ("USER", &account.name), ("LOGNAME", &account.name)];
        passed.extend(login.map(|(name, value)| (name.to_owned(), value.clone())));
    }
    HostEnv { muster_dir: None, passed }
}

/// The limits of the group of an attempt whose container has limits of its own. The container gets only
/// the devices that it may open.
fn limits(of_task: Limits) -> Limits {
    let memory = of_task.memory_bytes;
    Limits {
        memory_bytes: if memory > 0 { memory.saturating_add(ENGINE_MEMORY) } else { 0 },
        pids: if of_task.pids > 0 { of_task.pids.saturating_add(ENGINE_PROCESSES) } else { 0 },
        denied: Vec::new(),
        cpus: Vec::new(),
        ..of_task
    }
}

/// The limits of this process, with the soft limit of open files that tasks have. An engine without the right
/// to raise limits would fail with its own defaults. podman lowers its own limit of processes to the number of
/// IDs that the kernel has, and then cannot give more to a container. -1 is no limit.
fn ulimits() -> [(&'static str, i64, i64); 2] {
    let number = |limit: u64| i64::try_from(limit).unwrap_or(-1);
    let of = |resource| getrlimit(resource).map_or((1_024, 1_024), |(soft, hard)| (soft, hard));
    let (files, files_hard) = of(Resource::RLIMIT_NOFILE);
    let ids =
        std::fs::read_to_string("/proc/sys/kernel/pid_max").ok().and_then(|text| text.trim().parse().ok());
    let ids: u64 = ids.unwrap_or(32_768);
    let (processes, processes_hard) = of(Resource::RLIMIT_NPROC);
    let (processes, processes_hard) = (processes.min(ids), processes_hard.min(ids));
    let files = open_files::original().unwrap_or(files);
    [("nofile", number(files), number(files_hard)), ("nproc", number(processes), number(processes_hard))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::isolation::{IsolationConfig, Level};

    #[test]
    fn mount_of_an_isolated_task_is_a_shared_directory() {
        let top = tempfile::tempdir().unwrap();
        let data = top.path().join("data");
        std::fs::create_dir_all(data.join("set")).unwrap();
        let config = IsolationConfig { writable: vec![data.clone()], ..IsolationConfig::default() };
        let isolator = Isolator::new(Level::Sandbox, config, top.path(), None, false);
        let account = isolator.account(7, "ann").unwrap();
        let path = |path: &Path| path.display().to_string();
        let mount = |text: String| Mount::parse(&text).unwrap();
        let (whole, below) = (path(&data), path(&data.join("set")));
        let of = |text: String, account| allowed(&mount(text), &isolator, account);
        for text in [whole.clone(), format!("{whole}:/mnt:ro"), format!("{below}:/mnt")] {
            assert_eq!(of(text.clone(), None), Ok(mount(text)));
        }
        assert_eq!(of(format!("{whole}:/mnt"), account.as_ref()), Ok(mount(format!("{whole}:/mnt"))));
        assert_eq!(of(format!("{below}:ro"), account.as_ref()), Ok(mount(format!("{whole}:ro"))));
        let readable = "/usr/bin/env:/mnt/env:ro".to_owned();
        assert!(of(readable, account.as_ref()).unwrap().read_only);
        for (text, reason) in [
            (format!("{below}:/mnt"), "must have the same path"),
            (path(top.path()), "add `:ro`"),
            (format!("{}:ro", path(top.path())), "overlaps"),
            ("/dev/null:ro".to_owned(), "overlaps /dev"),
            (format!("{whole}/absent"), "does not exist"),
        ] {
            let refused = of(text, account.as_ref()).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }

    #[test]
    fn engine_does_not_use_the_memory_of_the_task() {
        let of_task = Limits { memory_bytes: 64, pids: 10, cpus: vec![1], ..Limits::default() };
        let group = limits(of_task);
        assert_eq!((group.memory_bytes, group.pids, group.cpus.len()), (ENGINE_MEMORY + 64, 1_034, 0));
        assert_eq!(limits(Limits::default()), Limits::default());
        assert!(ulimits().iter().all(|(_, soft, hard)| *hard == -1 || soft <= hard));
    }
}
