//! A temporary cluster: real processes of this program, on loopback, in their own directory. It
//! stops when its value is dropped.
//!
//! All of its processes have a mark in their environment. The processes that daemons start
//! themselves (the shim) inherit it, so they are counted and stopped too. The functions wait for
//! states, not for time. If a daemon ends meanwhile, they fail at once, with the end of its log.

use crate::client::{self, Api, Target};
use crate::procfs;
use crate::report::say;
use anyhow::{Context, Result, bail};
use muster_documents::WorkerStateWord;
use muster_proto::caller::Caller;
use muster_proto::channel::Tls;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for every state.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two checks.
const LOOK: Duration = Duration::from_millis(5);
const MARK: &str = "BENCH_CLUSTER";

/// A process with its log.
#[derive(Debug)]
pub struct Daemon {
    name: String,
    child: Child,
    log: PathBuf,
    /// Whether the process was killed on purpose.
    killed: bool,
}

impl Daemon {
    /// Starts `command` with its output in `log`.
    ///
    /// # Errors
    /// The system cannot start the process.
    pub fn start(name: &str, mut command: Command, log: PathBuf) -> Result<Self> {
        let out = File::options().create(true).append(true).open(&log);
        let out = out.with_context(|| format!("cannot create {}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name: name.to_owned(), child, log, killed: false })
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process without warning, as a power failure would.
    ///
    /// # Errors
    /// The system cannot kill the process.
    pub fn kill(&mut self) -> Result<()> {
        self.killed = true;
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Checks that the process still runs.
    ///
    /// # Errors
    /// The process has ended. The message contains the end of its log.
    pub fn check(&mut self) -> Result<()> {
        if self.killed {
            return Ok(());
        }
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let tail: Vec<&str> = log.lines().rev().take(8).collect();
        bail!("{} ended with {status}:\n{}", self.name, tail.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }
}

impl Daemon {
    /// Sends a signal and waits until the process has ended.
    ///
    /// # Errors
    /// The process did not exist or does not end.
    pub async fn end(&mut self, signal: Signal) -> Result<()> {
        kill(Pid::from_raw(i32::try_from(self.child.id())?), signal)?;
        let started = Instant::now();
        while self.child.try_wait()?.is_none() {
            if started.elapsed() > PATIENCE {
                bail!("{} did not end within {} s of {signal}", self.name, PATIENCE.as_secs());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Calls `look` until it returns a value, at most for [`PATIENCE`].
///
/// # Errors
/// The time is over, or one of `daemons` has ended.
pub async fn until<T>(
    what: &str,
    daemons: &mut [Daemon],
    mut look: impl AsyncFnMut() -> Option<T>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = look().await {
            return Ok(found);
        }
        for daemon in daemons.iter_mut() {
            daemon.check()?;
        }
        if started.elapsed() > PATIENCE {
            bail!("{what}: not reached within {} s", PATIENCE.as_secs());
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// A free address on loopback.
///
/// # Errors
/// The system has no free port.
pub fn free_address() -> Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// A cluster of members and workers.
#[derive(Debug)]
pub struct Cluster {
    mark: String,
    /// All processes, members first.
    daemons: Vec<Daemon>,
    members: usize,
    target: Target,
    keep: bool,
    dir: Option<TempDir>,
}

impl Cluster {
    /// Starts `members` members below `parent` and waits until they are a cluster with a leader.
    ///
    /// # Errors
    /// A member does not start.
    pub async fn start(parent: &Path, members: usize, keep: bool) -> Result<Self> {
        Self::start_with(parent, members, keep, |_| Ok(None)).await
    }

    /// As [`Cluster::start`], with mutual TLS. `certify` creates the certificates in the directory
    /// of the cluster.
    ///
    /// # Errors
    /// As for [`Cluster::start`].
    pub async fn start_with(
        parent: &Path,
        members: usize,
        keep: bool,
        certify: impl FnOnce(&Path) -> Result<Option<Tls>>,
    ) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("muster-bench-").tempdir_in(parent)?;
        let mark = format!("{:016x}", rand::random::<u64>());
        let target = Target { tls: certify(dir.path())?, ..Target::default() };
        let mut cluster = Self { mark, daemons: Vec::new(), members, target, keep, dir: Some(dir) };
        for number in 1..=members {
            cluster.start_member(number).await?;
        }
        let mut api = cluster.connect().await?;
        until("a group with a leader", &mut cluster.daemons, async || {
            let status = client::cluster_status(&mut api).await.ok()?;
            let voters = status
                .members
                .iter()
                .filter(|member| matches!(member.role.as_str(), "leader" | "follower"))
                .count();
            (status.leader.is_some() && voters == members).then_some(())
        })
        .await?;
        // Commands need it, and the first member already answers calls before it has written it.
        let contexts = cluster.path("config/contexts.toml");
        until("the context of the cluster", &mut cluster.daemons, async || contexts.exists().then_some(()))
            .await?;
        Ok(cluster)
    }

    /// Starts one member and one worker that offers `cpus` cores, with mutual TLS if `tls` is set.
    ///
    /// # Errors
    /// A daemon does not start.
    pub async fn with_worker(parent: &Path, cpus: u32, keep: bool, tls: bool) -> Result<Self> {
        Self::with_members(parent, 1, cpus, keep, tls).await
    }

    /// As [`Cluster::with_worker`], with `members` members.
    ///
    /// # Errors
    /// A daemon does not start.
    pub async fn with_members(
        parent: &Path,
        members: usize,
        cpus: u32,
        keep: bool,
        tls: bool,
    ) -> Result<Self> {
        let certify = |dir: &Path| tls.then(|| crate::tls::certify(dir)).transpose();
        let mut cluster = Self::start_with(parent, members, keep, certify).await?;
        cluster.start_worker(cpus).await?;
        Ok(cluster)
    }

    /// Starts the process of a member. At the first start it creates or joins the cluster. Later,
    /// these flags have no effect.
    fn member(&self, number: usize, address: &str) -> Result<Daemon> {
        let name = format!("c{number}");
        let mut command = self.member_command(&name, address);
        if number == 1 {
            command.arg("--bootstrap");
        } else {
            command
                .args(["--join", &self.target.addresses[0]])
                .arg("--join-token-file")
                .arg(self.join_token_file());
        }
        Daemon::start(&name, command, self.path(&format!("{name}.log")))
    }

    async fn start_member(&mut self, number: usize) -> Result<()> {
        let address = free_address()?;
        self.daemons.push(self.member(number, &address)?);
        let file = self.path("c1").join("secrets/user-token");
        let mut target = self.target.clone();
        let token = until("a member's user token", &mut self.daemons, async || {
            let token = fs::read_to_string(&file).ok()?;
            (!token.is_empty()).then(|| token.trim().to_owned())
        })
        .await?;
        target.token = token;
        let mut api = until("a member that listens", &mut self.daemons, async || {
            client::connect_to(&target, &address).await.ok()
        })
        .await?;
        until("a member that knows its leader", &mut self.daemons, async || {
            client::cluster_status(&mut api).await.ok().filter(|status| status.leader.is_some())
        })
        .await?;
        target.addresses.push(address);
        self.target = target;
        Ok(())
    }

    fn member_command(&self, name: &str, address: &str) -> Command {
        let mut command = self.daemon_command("coordinator", name);
        command.args(["--listen", address]);
        // All clients of a benchmark are one user. The default limit would slow them down after the first
        // seconds, so that later measurements had smaller batches than earlier ones.
        command.env("MUSTER_LIMITS_RATE", "30000");
        command
    }

    /// The command of a member or a worker, with its data directory and its certificates.
    fn daemon_command(&self, verb: &str, name: &str) -> Command {
        let mut command = self.command();
        command.arg(verb).arg("--data-dir").arg(self.path(name));
        if let Some(tls) = &self.target.tls {
            command.arg("--tls-ca").arg(&tls.ca).arg("--tls-certificate").arg(&tls.certificate);
            command.arg("--tls-key").arg(&tls.key);
        }
        command
    }

    /// Checks that each process still runs, unless it was killed.
    ///
    /// # Errors
    /// As for [`Daemon::check`].
    pub fn check(&mut self) -> Result<()> {
        self.daemons.iter_mut().try_for_each(Daemon::check)
    }

    /// Kills a member, by its number from 1. [`Cluster::restart_member`] starts it again.
    ///
    /// # Errors
    /// The system cannot kill the process.
    pub fn kill_member(&mut self, number: usize) -> Result<()> {
        self.daemons[number - 1].kill()
    }

    /// Starts a killed member with the same data and address, and waits until it can read
    /// everything that was acknowledged.
    ///
    /// # Errors
    /// The member does not start.
    pub async fn restart_member(&mut self, number: usize) -> Result<()> {
        let (name, address) = (format!("c{number}"), self.target.addresses[number - 1].clone());
        let command = self.member_command(&name, &address);
        self.daemons[number - 1] = Daemon::start(&name, command, self.path(&format!("{name}.log")))?;
        let target = self.target.clone();
        until("a restarted member", &mut self.daemons, async || {
            let mut api = client::connect_to(&target, &address).await.ok()?;
            client::probe(&mut api).await
        })
        .await?;
        Ok(())
    }

    /// Stops member `number`, counted from 1, with a signal.
    ///
    /// # Errors
    /// The member does not end.
    pub async fn end_member(&mut self, number: usize, signal: Signal) -> Result<()> {
        self.daemons[number - 1].end(signal).await
    }

    /// Starts member `number` again with the same data and address.
    ///
    /// # Errors
    /// The system cannot start the process.
    pub fn start_again(&mut self, number: usize) -> Result<()> {
        let address = self.target.addresses[number - 1].clone();
        self.daemons[number - 1] = self.member(number, &address)?;
        Ok(())
    }

    /// Waits until member `number` answers a read that includes everything acknowledged before the
    /// request.
    ///
    /// # Errors
    /// The member does not answer in time.
    pub async fn until_serving(&mut self, number: usize) -> Result<()> {
        let (target, address) = (self.target.clone(), self.target.addresses[number - 1].clone());
        until("a member that serves reads", &mut self.daemons, async || {
            let mut api = client::connect_to(&target, &address).await.ok()?;
            client::probe(&mut api).await
        })
        .await
    }

    /// Number of the leader, as reported by the members.
    ///
    /// # Errors
    /// No leader is known in time.
    pub async fn leader(&mut self) -> Result<usize> {
        let target = self.target.clone();
        until("a leader", &mut self.daemons, async || {
            let status = client::cluster_status(&mut client::connect(&target).await.ok()?).await.ok()?;
            let leader = status.members.iter().find(|member| Some(member.id) == status.leader)?;
            target.addresses.iter().position(|address| *address == leader.address).map(|at| at + 1)
        })
        .await
    }

    /// A client with the retries of the command line. It starts with member `number` and can use
    /// all members.
    #[must_use]
    pub fn caller(&self, number: usize) -> Caller {
        let mut addresses = self.target.addresses.clone();
        addresses.rotate_left(number - 1);
        Caller::new(addresses, self.target.token.clone(), self.target.tls.clone())
    }

    /// Runs one command of the command line until it ends.
    ///
    /// # Errors
    /// The command failed. The message contains its output.
    pub async fn run(&self, args: &[&str]) -> Result<String> {
        let mut command = self.command();
        command.args(args).stdin(Stdio::null());
        command
            .env("MUSTER_ADDRESS", self.target.addresses.join(","))
            .env("MUSTER_TOKEN", &self.target.token);
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("`muster {}` ended with {}: {}", args.join(" "), output.status, said.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Stops worker `number`, counted from 1: only its agent, not its tasks.
    ///
    /// # Errors
    /// The agent does not end.
    pub async fn end_worker(&mut self, number: usize, signal: Signal) -> Result<()> {
        self.daemons[self.members + number - 1].end(signal).await
    }

    /// Starts worker `number` again in the same directory and waits until it is ready.
    ///
    /// # Errors
    /// The worker does not start.
    pub async fn start_worker_again(&mut self, number: usize, cpus: u32) -> Result<()> {
        let at = self.members + number - 1;
        self.daemons[at] = self.worker(number, cpus, &[])?;
        self.until_worker(number).await
    }

    /// Starts a worker that offers `cpus` cores, even if the machine has fewer, and waits until it
    /// is ready.
    ///
    /// # Errors
    /// The worker does not start.
    pub async fn start_worker(&mut self, cpus: u32) -> Result<()> {
        self.start_worker_with(cpus, &[]).await
    }

    /// As [`Cluster::start_worker`], with additional arguments.
    ///
    /// # Errors
    /// The worker does not start.
    pub async fn start_worker_with(&mut self, cpus: u32, more: &[&str]) -> Result<()> {
        let number = self.daemons.len() - self.members + 1;
        self.daemons.push(self.worker(number, cpus, more)?);
        self.until_worker(number).await
    }

    fn worker(&self, number: usize, cpus: u32, more: &[&str]) -> Result<Daemon> {
        let name = format!("w{number}");
        let mut command = self.daemon_command("worker", &name);
        // Figures must not depend on the isolation that a machine allows. A flag in `more` overrides this.
        command.args(["--name", &name]).env("MUSTER_WORKER_ISOLATION", "none");
        // A scenario that asks for a level is left out if the machine allows only a lower one.
        command.env("MUSTER_ISOLATION_STRICT", "false");
        command
            .args(["--join", &self.target.addresses.join(",")])
            .arg("--join-token-file")
            .arg(self.join_token_file());
        command.args(["--cpus", &cpus.to_string()]).args(more);
        Daemon::start(&name, command, self.path(&format!("{name}.log")))
    }

    async fn until_worker(&mut self, number: usize) -> Result<()> {
        let name = format!("w{number}");
        let mut api = self.connect().await?;
        until("a worker that is ready", &mut self.daemons, async || {
            let workers = client::workers(&mut api).await.ok()?.workers;
            workers
                .iter()
                .any(|worker| worker.name == name && worker.state == WorkerStateWord::Ready)
                .then_some(())
        })
        .await
    }

    /// A command of the measured program in the environment of this cluster.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(crate::program::path());
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("MUSTER_"))
        {
            command.env_remove(name);
        }
        command.env("MUSTER_CONFIG_DIR", self.path("config")).env(MARK, &self.mark);
        command
    }

    /// A path in the directory of the cluster.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.as_ref().map(|dir| dir.path().join(name)).unwrap_or_default()
    }

    /// File with the token with which workers and members join.
    #[must_use]
    pub fn join_token_file(&self) -> PathBuf {
        self.path("c1").join("join-token")
    }

    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// # Errors
    /// No member answers.
    pub async fn connect(&self) -> Result<Api> {
        client::connect(&self.target).await
    }

    /// Process ID of the first member.
    #[must_use]
    pub fn member_pid(&self) -> u32 {
        self.daemons[0].pid()
    }

    /// Process IDs of all members, in the order of their numbers.
    #[must_use]
    pub fn member_pids(&self) -> Vec<u32> {
        self.daemons[..self.members].iter().map(Daemon::pid).collect()
    }

    /// Total CPU time of all processes of the cluster, including children that were waited for, ms.
    ///
    /// # Errors
    /// /proc cannot be read.
    pub fn cpu_ms(&self) -> Result<f64> {
        self.processes().into_iter().map(|pid| Ok(procfs::cpu_ms(pid)?.unwrap_or(0.0))).sum()
    }

    fn processes(&self) -> Vec<u32> {
        procfs::marked(&format!("{MARK}={}", self.mark))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Stop workers before members, so that they do not log errors.
        while self.daemons.pop().is_some() {}
        for pid in self.processes() {
            if let Ok(pid) = i32::try_from(pid) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        if let Some(mut dir) = self.dir.take()
            && self.keep
        {
            dir.disable_cleanup(true);
            say(&format!("kept {}", dir.path().display()));
        }
    }
}
