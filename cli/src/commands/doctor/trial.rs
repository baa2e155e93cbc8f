//! `muster doctor --gpus`: runs a task in each way in which a worker can start one. Each isolation gets a
//! temporary cluster on loopback, so the machine needs no installed daemon.

use super::finding::Finding;
use muster_client::output::visible::visible;
use muster_devices::machine::REPLAYED_LABEL;
use muster_isolation::{IsolationConfig, Level};
use muster_model::jobs::container::RUNTIMES_LABEL;
use muster_model::workers::worker::AMD_PREFIX;
use muster_worker::config::DevicesConfig;
use muster_worker::{Shutdown, WorkerConfig};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{Error, Result};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

pub const SEND: &str =
    "send the output and the file of `muster doctor --gpus --record FILE` to the developers of Muster";
/// Time for the start of a daemon, with a slow driver.
const START: Duration = Duration::from_secs(60);
/// Time for a task, with the download of its image.
const RUN: Duration = Duration::from_secs(900);
/// Time for two measurements. The driver of an old AMD GPU may have no values.
const MEASURED: Duration = Duration::from_secs(12);
/// Bytes for the context of CUDA and the buffer of a trial.
const FREE_MIN: u64 = 1 << 30;
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the tasks with the devices and the isolation settings of the worker `own`.
pub async fn check(own: &WorkerConfig, image: Option<&str>) -> Vec<Finding> {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let (version, arch) = (env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    let mut all = vec![Finding::ok("machine", format!("Muster {version}, Linux {}, {arch}", kernel.trim()))];
    // One listener for all trials, so that a signal between two of them is not lost.
    let mut terminate = match signal(SignalKind::terminate()) {
        Ok(signals) => signals,
        Err(error) => {
            return vec![Finding::error("machine", format!("cannot handle SIGTERM: {error}"), SEND)];
        }
    };
    for (name, level) in [("plain task", Level::None), ("sandbox task", Level::Sandbox)] {
        muster_client::output::talk(&format!("starting a temporary cluster for the {name}"));
        let found = async { Trial::new()?.run(own, level, image, &mut terminate).await }.await;
        match found {
            Ok(found) => all.extend(found),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {
                all.push(Finding::warning(name, "interrupted", "run the command again"));
                break;
            }
            Err(error) => all.push(Finding::error(name, visible(&error.to_string()), SEND)),
        }
    }
    all
}

/// Whether a trial could take the last memory of another program, such as a training. A desktop leaves enough.
fn is_full(gpu: &Value) -> bool {
    let total = gpu["memory"].as_u64().unwrap_or(0);
    let free = gpu["sample"]["memory_used"].as_u64().map_or(0, |used| total.saturating_sub(used));
    gpu["mig"].is_null() && gpu["sample"]["processes"][0].is_object() && free < FREE_MIN.max(total / 10)
}

/// The directory of a temporary cluster.
struct Trial(PathBuf);

impl Trial {
    fn new() -> Result<Self> {
        // `/tmp` is often memory. The users of jobs must be able to enter the directory.
        let trial = Self(nix::unistd::mkdtemp("/var/tmp/muster-doctor-XXXXXX")?);
        std::fs::set_permissions(&trial.0, std::fs::Permissions::from_mode(0o711))?;
        Ok(trial)
    }

    /// This program, without the contexts and settings of the user.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("muster").args(args).env_clear().env("MUSTER_CONFIG_DIR", self.0.join("config"));
        command.current_dir(&self.0).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// The output of a command, or its messages as the error.
    async fn ask(&self, args: &[&str]) -> Result<String> {
        let output = timeout(RUN, self.command(args).output()).await??;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(Error::other(text(&output.stderr)))
        }
    }

    /// Waits until the list of workers is ready, and returns the first one.
    async fn worker(&self, what: &str, is_ready: impl Fn(&Value) -> bool) -> Result<Value> {
        let give_up = Instant::now() + START;
        loop {
            let listed = self.ask(&["workers", "--output", "json"]).await;
            match listed.map(|text| serde_json::from_str::<Value>(&text).unwrap_or_default()) {
                Ok(doc) if is_ready(&doc["workers"][0]) => return Ok(doc["workers"][0].clone()),
                last if Instant::now() > give_up => {
                    let last = last.map_or_else(|error| error.to_string(), |doc| doc["workers"].to_string());
                    return Err(Error::other(format!("no {what} after {START:?}; last answer: {last:.600}")));
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    async fn run(
        self,
        own: &WorkerConfig,
        level: Level,
        image: Option<&str>,
        terminate: &mut Signals,
    ) -> Result<Vec<Finding>> {
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let mut member =
            self.command(&["coordinator", "--bootstrap", "--ballast", "0", "--listen", &address]);
        member.arg("--data-dir").arg(self.0.join("member"));
        let mut member = member.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let token = self.0.join("member/join-token");
        let mut config = WorkerConfig {
            data_dir: self.0.join("worker"),
            join: vec![address],
            join_token_file: Some(token.clone()),
            peer_port: Some(0),
            labels: own.labels.clone().into_iter().filter(|(name, _)| name == RUNTIMES_LABEL).collect(),
            gpus: own.gpus.clone(),
            env: own.env.clone(),
            devices: DevicesConfig { is_trial: true, ..own.devices.clone() },
            isolation: Some(level),
            // A machine without sandboxes skips that task.
            isolation_settings: IsolationConfig { strict: Some(false), ..own.isolation_settings.clone() },
            ..WorkerConfig::default()
        };
        config.notice.sources = Some(Vec::new());
        let worker = async {
            self.worker("coordinator", |_| token.exists()).await?;
            let ended = muster_worker::run(config, Box::pin(std::future::pending::<Shutdown>())).await;
            ended.map_err(|error| Error::other(crate::daemon_failure::chain(&error)))
        };
        let found = tokio::select! {
            found = self.tasks(level, image) => found,
            Err(error) = worker => Err(error),
            _ = tokio::signal::ctrl_c() => Err(std::io::ErrorKind::Interrupted.into()),
            _ = terminate.recv() => Err(std::io::ErrorKind::Interrupted.into()),
        };
        let _ = member.kill().await;
        self.stop_shim().await;
        found
    }

    async fn tasks(&self, level: Level, image: Option<&str>) -> Result<Vec<Finding>> {
        let gpus = |worker: &Value| worker["gpus"].as_array().cloned().unwrap_or_default();
        self.worker("ready worker", |it| it["state"] == "ready").await?;
        let ready = Instant::now();
        let is_measured = |gpu: &Value| {
            let is_amd = gpu["uuid"].as_str().is_some_and(|uuid| uuid.starts_with(AMD_PREFIX));
            gpu["simulated"] == true || gpu["sample"].is_object() || (is_amd && ready.elapsed() > MEASURED)
        };
        let worker = self.worker("measurement of each GPU", |it| gpus(it).iter().all(is_measured)).await?;
        let gpus = gpus(&worker);
        let name = if level == Level::None { "plain task" } else { "sandbox task" };
        let whole = gpus.iter().filter(|gpu| gpu["mig"].is_null() && gpu["health"] == "healthy");
        let mut models: BTreeSet<Option<&str>> = whole.map(|gpu| gpu["model"].as_str()).collect();
        let is_replayed = worker["labels"][REPLAYED_LABEL].is_string();
        let is_real = !models.is_empty() && !is_replayed && gpus.iter().all(|gpu| gpu["simulated"] == false);
        if models.is_empty() {
            models.insert(None);
        }
        let (mut all, mut ways) = (Vec::new(), Vec::new());
        if level == Level::None || worker["task_isolation"] == "sandbox" {
            ways.push((name, None));
        } else {
            all.push(Finding::skipped(name, worker["task_isolation_reason"].as_str().unwrap_or_default()));
        }
        let name = "container task";
        match (level, worker["containers"][0].as_str(), image) {
            (Level::None, ..) => {}
            (_, None, _) => all.push(Finding::skipped(name, "this machine has no usable container runtime")),
            (_, Some(runtime), None) => {
                all.push(Finding::skipped(name, format!("name an image for {runtime} with --image")));
            }
            _ => ways.push((name, image)),
        }
        let mut ran = Vec::new();
        for (name, image) in ways {
            for model in &models {
                // The task can get any GPU of its model.
                if let Some(full) =
                    model.filter(|it| gpus.iter().any(|gpu| gpu["model"] == *it && is_full(gpu)))
                {
                    let result =
                        visible(&format!("{full}: not run: a GPU is in use, and has little free memory"));
                    ran.push(Finding::warning(
                        name,
                        result,
                        "drain the worker, or end the programs on the GPU",
                    ));
                    continue;
                }
                let found = self.task(*model, is_real, image).await;
                let found = found.unwrap_or_else(|error| Finding::error(name, error.to_string(), SEND));
                let result = visible(&format!("{}: {}", model.unwrap_or("no whole GPU"), found.result));
                ran.push(Finding { check: name.to_owned(), result, ..found });
            }
        }
        Ok([ran, all].concat())
    }

    async fn task(&self, model: Option<&str>, is_real: bool, image: Option<&str>) -> Result<Finding> {
        let options = [model.map(|it| format!("--gpus=1x{it}")), image.map(|it| format!("--container={it}"))];
        let mut args = vec!["run", "--attempts=1", "--time=2m"];
        args.extend(options.iter().flatten().map(String::as_str));
        args.extend(["--", "muster", "doctor", "--gpu-task", if is_real { "true" } else { "false" }]);
        Ok(serde_json::from_str(self.ask(&args).await?.lines().last().unwrap_or_default())?)
    }

    /// Ends the shim with its tasks. It would wait for another agent.
    async fn stop_shim(&self) {
        let dir = self.0.join("worker");
        // The agent ends on its own thread, and would start a new shim until then.
        sleep(PAUSE).await;
        let socket = muster_worker::shim::socket::connect(&dir).ok();
        let peer = socket.and_then(|socket| getsockopt(&socket, PeerCredentials).ok());
        let Some(pid) = peer.map(|peer| peer.pid()).filter(|pid| *pid > 1) else { return };
        let _ = kill(nix::unistd::Pid::from_raw(pid), Signal::SIGTERM);
        let give_up = Instant::now() + START;
        // An ended process has no program, even before its parent has waited for it.
        while std::fs::read_link(format!("/proc/{pid}/exe")).is_ok() && Instant::now() < give_up {
            sleep(PAUSE).await;
        }
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
