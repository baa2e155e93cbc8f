//! `muster dev`: one member and its workers in one process, for one user on one machine.
//!
//! Only shims are child processes, and each has its own session. After SIGKILL the port and the
//! databases are free, and the next start in the same directory adopts the running tasks. Ctrl-C
//! drains for 10 s and then evicts the tasks, which continue from their checkpoints after the next
//! start. Finished tasks whose results are not stored yet are left to the next start. A second Ctrl-C
//! leaves all tasks running.

use super::death::die;
use super::dev_context::{self, Written};
use super::member_context::follow;
use super::{Ending, block_on, ending, ending_with_terminal, gateway, warn};
use crate::config::coordinator::socket;
use crate::config::flags::Flags;
use crate::config::gateway::GatewaySection;
use crate::config::layers::{Merged, merge};
use crate::config::log::{self, LogFormat};
use crate::config::notice::NoticeSection;
use crate::daemon_failure::{member_failure, worker_failure};
use muster_client::context::Context;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::output::plural::plural;
use muster_client::{Client, output, request_id, user};
use muster_coordinator::StartError;
use muster_coordinator::config::{CoordinatorConfig, StoreConfig};
use muster_documents::services::service::{ServiceDetailsDoc, ServicesDoc};
use muster_documents::{WorkerDoc, WorkerStateWord, WorkersDoc};
use muster_isolation::Level;
use muster_model::cost::accounting::price::PRICE_LABEL;
use muster_model::values::size::Size;
use muster_model::workers::lease::{KILL_BEFORE_MS, LEASE_DEFAULT_MS, worker_lease_ms};
use muster_model::workers::notice::NoticeSource;
use muster_node::notify::{MlflowConfig, NotifyConfig};
use muster_notices::NoticeConfig;
use muster_proto::api::{DrainRequest, GetServiceRequest, ListRequest, ListServicesRequest};
use muster_storage::{DirLock, Holder, StorageError};
use muster_worker::config::DevicesConfig;
use muster_worker::{ConfigError, Shutdown, WorkerConfig, WorkerError};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Reason of the drain at shutdown. The next start undoes only drains with this reason.
const REASON: &str = "muster dev stops";
/// Time that tasks may continue after Ctrl-C, before they are asked to stop.
const DRAIN: Duration = Duration::from_secs(10);
/// Time in which replicas end if nothing else runs. With a longer one, they would first serve on.
const REPLICAS_END: Duration = Duration::from_secs(5);
/// A deadline that no upload reaches: a year.
const FAR_DEADLINE: Duration = Duration::from_secs(YEAR_S);
const YEAR_S: u64 = 31_536_000;
/// A start takes the running tasks over if it follows this long before the end of their leases, s. The last
/// heartbeats may have been delayed, and the start needs some seconds.
const START_S: u64 = 9;
/// Time for the reports of stopped tasks.
const REPORT: Duration = Duration::from_secs(2);
/// This long before the deadline of a drain, each running task has been asked to stop, and no upload has been
/// ended yet.
const BEFORE_UPLOADS_END: Duration = Duration::from_secs(2);
/// Time for the end of the workers.
const WORKERS_STOP: Duration = Duration::from_secs(10);
/// Maximum time that the start waits for the workers.
const WORKERS_WITHIN: Duration = Duration::from_secs(10);

/// Runs a cluster on this machine, for development.
///
/// One process contains a member and its workers, and listens on loopback only. It writes the
/// context `dev` (mode 0600), so that the other commands work in another terminal without flags. A
/// second cluster gets the context `dev-2`. It prints a link to the dashboard.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster dev\n  muster dev --data-dir /tmp/m --workers 2 --gpus 8xH100-80GB\nthen, in another terminal:\n  muster run -- echo hello"
)]
pub struct Args {
    /// Directory of all data. A later start in the same directory continues with its jobs.
    #[arg(long, value_name = "DIR", default_value = "./.muster")]
    data_dir: PathBuf,
    /// Address to listen on; only loopback.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7070")]
    listen: String,
    /// Number of workers.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=256))]
    workers: u16,
    /// CPUs that each worker offers; may exceed what the machine has.
    #[arg(long, value_name = "N")]
    cpus: Option<f64>,
    /// Memory that each worker offers; may exceed what the machine has.
    #[arg(long, value_name = "SIZE")]
    memory: Option<Size>,
    /// Simulated GPUs of each worker, e.g. 8xH100-80GB; lists mark them as simulated.
    #[arg(long, value_name = "SPEC")]
    gpus: Option<String>,
    /// Replay the GPUs and network ports of this file, from `muster doctor --gpus --record`, in each
    /// worker. Tasks cannot compute on them.
    #[arg(long, value_name = "FILE", conflicts_with = "gpus")]
    machine: Option<PathBuf>,
    /// Mark the workers as spot instances.
    #[arg(long)]
    spot: bool,
    /// Price of each worker, for costs and budgets.
    #[arg(long, value_name = "USD", value_parser = price)]
    usd_per_hour: Option<f64>,
    /// Also run a gateway for services, at this address on loopback or else at 127.0.0.1:8080.
    #[arg(long, value_name = "ADDR", num_args = 0..=1, default_missing_value = "127.0.0.1:8080")]
    gateway: Option<String>,
    /// Origins of web pages that may call the REST API from a browser, or `*` for all.
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    cors_origins: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or directives.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    #[command(flatten)]
    notice: Flags<NoticeSection>,
}

fn price(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|usd| (0.0..=1e6).contains(usd))
        .ok_or("write a price from 0 to 1000000, as in 2.5")
}

impl Args {
    /// # Errors
    /// The port or directory is in use, or a member or worker cannot start or continue.
    pub fn run(self) -> Done {
        let listen = socket(&self.listen)?;
        let gateway = self.gateway.as_deref().map(socket).transpose()?;
        if let Some(listen) = gateway.into_iter().chain([listen]).find(|at| !at.ip().is_loopback()) {
            return Err(Failure::new(
                "BAD_CONFIG",
                format!("`muster dev` listens on loopback only, not on {listen}"),
            )
            .hint("use `muster coordinator` and `muster worker` with TLS beyond this machine"));
        }
        let notice = self.notice()?;
        muster_worker::data_dir::make(&self.data_dir, "workers", private_dirs(&self.data_dir))
            .map_err(|e| Failure::io("create", &self.data_dir, &e))?;
        let dir = self.data_dir.canonicalize().map_err(|e| Failure::io("use", &self.data_dir, &e))?;
        let member = CoordinatorConfig {
            data_dir: dir.join("member"),
            listen,
            bootstrap: true,
            staging: true,
            backs_up: false,
            notify: NotifyConfig { allow_loopback: true, ..NotifyConfig::default() },
            mlflow: mlflow()?,
            cors_origins: self.cors_origins.clone(),
            store: own_store(&dir),
            ..CoordinatorConfig::default()
        };
        log::start(self.log_level.as_deref(), LogFormat::Text, "warn");
        block_on(self.serve(member, notice, &dir))
    }

    /// Notice sources of all workers, from flags and environment. Unlike `muster worker`, `muster
    /// dev` detects none by itself, because no provider reclaims a developer's machine.
    fn notice(&self) -> Result<NoticeConfig, Failure> {
        let ours = std::env::vars().filter(|(name, _)| name.starts_with("MUSTER_NOTICE_"));
        let Merged { settings: NoticeSection { mut notice }, warnings, .. } =
            merge(None, &self.notice, ours)?;
        warn(&warnings);
        let sources =
            notice.sources.get_or_insert_with(|| notice.file.iter().map(|_| NoticeSource::File).collect());
        if sources.contains(&NoticeSource::Sigterm) {
            return Err(Failure::new(
                "BAD_CONFIG",
                "`muster dev` does not support the notice source `sigterm`: the signal stops it",
            )
            .hint("use `file` with --notice-file '/tmp/{worker}.notice'"));
        }
        Ok(notice)
    }

    fn worker(&self, number: u16, dir: &Path, member: &str, notice: &NoticeConfig) -> WorkerConfig {
        let name = format!("w{number}");
        WorkerConfig {
            data_dir: dir.join("workers").join(&name),
            shared_attempts: Some(dir.join("workers/attempts")),
            name: Some(name),
            join: vec![member.to_owned()],
            join_token_file: Some(dir.join("member/join-token")),
            gpus: self.gpus.clone(),
            devices: DevicesConfig { machine: self.machine.clone(), ..DevicesConfig::default() },
            cpus: self.cpus,
            memory: self.memory,
            spot: self.spot,
            labels: self.usd_per_hour.iter().map(|usd| (PRICE_LABEL.to_owned(), format!("{usd}"))).collect(),
            notice: notice.clone(),
            store: own_store(dir),
            // The tasks are those of the developer and use their files.
            isolation: Some(Level::None),
            ..WorkerConfig::default()
        }
    }

    async fn serve(self, config: CoordinatorConfig, notice: NoticeConfig, dir: &Path) -> Done {
        // 1. Report an invalid configuration before anything starts.
        for number in 1..=self.workers {
            let config = self.worker(number, dir, "127.0.0.1:1", &notice);
            config.validate().map_err(|error| {
                let hint = match &error {
                    // `muster dev` has no configuration file.
                    ConfigError::Gpus(_) => "write --gpus 8xH100-80GB",
                    error => error.hint(),
                };
                Failure::new("BAD_CONFIG", error.to_string()).hint(hint)
            })?;
        }
        let settings = self.gateway.clone().map(|listen| GatewaySection {
            listen,
            max_connections: 1_000,
            data_dir: Some(dir.join("gateway")),
            ..GatewaySection::default()
        });
        let ports = settings.as_ref().map(gateway::open).transpose()?;
        // One listener from here on, because a signal between two listeners would be lost.
        let mut stop_signal = std::pin::pin!(ending_with_terminal());
        // 2. Start the member and write the context with its address.
        let mut running = tokio::select! {
            running = muster_coordinator::start(config) => running.map_err(|error| not_started(error, dir))?,
            _ = &mut stop_signal => return Ok(DONE),
        };
        running.ready().await;
        let address = running.address.to_string();
        let context =
            Context { addresses: vec![address.clone()], token: running.user_token.clone(), tls: None };
        let written = dev_context::write(context.clone())?;
        follow(running.user_tokens.clone(), running.node_status());
        let mut client = Client::of(context.clone());
        undrain(&mut client).await?;
        // 3. Start the workers.
        let (stop, stopping) = watch::channel(None);
        let mut workers = JoinSet::new();
        for number in 1..=self.workers {
            let config = self.worker(number, dir, &address, &notice);
            let mut stopping = stopping.clone();
            // Unsupervised: the command ends when a worker does, see `worker_end`.
            workers.spawn(async move {
                let shutdown = async move {
                    match stopping.wait_for(Option::is_some).await {
                        Ok(how) => how.unwrap_or(Shutdown::LeaveTasks),
                        Err(_) => Shutdown::LeaveTasks,
                    }
                };
                muster_worker::run(config, Box::pin(shutdown)).await
            });
        }
        await_ready(&mut client, usize::from(self.workers), &mut workers).await?;
        let link = crate::commands::dashboard::link(&mut client, false).await?;
        // One write, because a script may close the pipe after the first line.
        let served = ports.as_ref().map(|it| format!("\ngateway: http://{}", gateway::address(it)));
        output::data(&format!("address: {address}\ndashboard: {}{}", link.url, served.unwrap_or_default()))?;
        let Written { name, current } = written;
        output::talk(&format!("{} in {}", plural(self.workers.into(), "worker"), dir.display()));
        if name == current {
            output::talk(&format!("context `{name}` was written and is selected"));
        } else {
            output::talk(&format!(
                "context `{name}` was written; `{current}`, another running cluster, stays selected"
            ));
        }
        let option = if name == current { String::new() } else { format!("--context {name} ") };
        output::talk(&format!(
            "run `muster {option}run -- echo hello` in another terminal; press Ctrl-C here to stop"
        ));
        // 4. Run until a signal or a failure.
        let death = running.asked_to_die();
        let mut serving: Pin<Box<dyn Future<Output = Done>>> = Box::pin(async {
            let Some(ports) = ports else { return std::future::pending().await };
            // The member runs, and the table in a copied directory has the replicas of another cluster.
            let _ = std::fs::remove_file(dir.join("gateway").join(muster_gateway::TABLE_FILE));
            gateway::serve(ports, context, None, std::future::pending()).await
        });
        let failed = tokio::select! {
            Err(failure) = &mut serving => Some(failure),
            how = stop_signal => {
                let how = match how {
                    Ending::Interrupt => {
                        // The token changes with the secret of the cluster.
                        let token = running.user_tokens.borrow().clone();
                        let context = Context { addresses: vec![address.clone()], token, tls: None };
                        let mut client = Client::of(context);
                        tokio::select! {
                            how = drain(&mut client, || running.stop_takes()) => how,
                            _ = &mut serving => Shutdown::LeaveTasks,
                        }
                    }
                    Ending::Terminate => Shutdown::LeaveTasks,
                };
                let _ = stop.send(Some(how));
                None
            }
            away = death => return Err(die(away)),
            error = running.failed() => Some(member_failure(error)),
            Some(ended) = workers.join_next() => Some(worker_end(ended)),
        };
        drop(serving);
        // 5. Stop the workers first, because their last reports need a member.
        if failed.is_some() {
            let _ = stop.send(Some(Shutdown::LeaveTasks));
        }
        let all = async { while workers.join_next().await.is_some() {} };
        if tokio::time::timeout(WORKERS_STOP, all).await.is_err() {
            output::talk("warning: a worker did not stop in time; the next start continues its tasks");
        }
        running.stop().await;
        failed.map_or(Ok(DONE), Err)
    }
}

/// The section `[mlflow]`, from the variables that a member reads too.
fn mlflow() -> Result<MlflowConfig, Failure> {
    let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let config = MlflowConfig {
        url: read("MUSTER_MLFLOW_URL"),
        token_file: read("MUSTER_MLFLOW_TOKEN_FILE").map(Into::into),
    };
    match config.fault() {
        Some(why) => Err(Failure::new("BAD_CONFIG", why).hint("correct or unset MUSTER_MLFLOW_URL")),
        None => Ok(config),
    }
}

/// The store in the data directory. The URL that a worker remembers is wrong after a move or a copy.
fn own_store(dir: &Path) -> StoreConfig {
    StoreConfig { url: Some(format!("file://{}", dir.join("store").display())), ..StoreConfig::default() }
}

/// The private directories that a start creates if they are missing. The store of an existing cluster may only
/// be away, and an empty one would hide that.
fn private_dirs(data_dir: &Path) -> &'static [&'static str] {
    if data_dir.join("member").exists() { &["member"] } else { &["store", "member"] }
}

/// Why the member does not start. The port is most often in use because the previous cluster in the same
/// directory has not stopped yet.
fn not_started(error: StartError, dir: &Path) -> Failure {
    if matches!(error, StartError::Listen { .. })
        && let Some(holder) = holder(&dir.join("member"))
    {
        let message = format!("the cluster in {} still runs or is stopping ({holder})", dir.display());
        return Failure::new("NO_START", message).hint(
            "if you have stopped it, try again in a few seconds; a second cluster needs another --data-dir \
             and --listen",
        );
    }
    member_failure(error)
}

/// The process that has locked the data directory of a member. `None` if it is free.
fn holder(member: &Path) -> Option<Holder> {
    // Taking the lock would create its file.
    if !DirLock::path(member).exists() {
        return None;
    }
    match DirLock::take(member) {
        Err(StorageError::Locked { holder, .. }) => Some(holder),
        _ => None,
    }
}

fn worker_end(ended: Result<Result<(), WorkerError>, tokio::task::JoinError>) -> Failure {
    match ended {
        Ok(Err(error)) => worker_failure(error),
        Ok(Ok(())) => Failure::new("NO_START", "a worker stopped unexpectedly"),
        Err(error) => Failure::new("INTERNAL", format!("a worker crashed: {error}")),
    }
}

/// Waits until all workers are ready, but only for a limited time: a slow disk must not delay the
/// output of the address.
async fn await_ready(
    client: &mut Client,
    count: usize,
    workers: &mut JoinSet<Result<(), WorkerError>>,
) -> Result<(), Failure> {
    let until = Instant::now() + WORKERS_WITHIN;
    while Instant::now() < until {
        let ready = list(client)
            .await?
            .workers
            .iter()
            .filter(|w| w.state == WorkerStateWord::Ready && is_ours(&w.name, count))
            .count();
        if ready >= count {
            return Ok(());
        }
        tokio::select! {
            () = sleep(Duration::from_millis(10)) => {}
            Some(ended) = workers.join_next() => return Err(worker_end(ended)),
        }
    }
    output::talk("warning: not all workers are ready yet");
    Ok(())
}

fn is_ours(name: &str, count: usize) -> bool {
    name.strip_prefix('w').and_then(|n| n.parse::<usize>().ok()).is_some_and(|n| (1..=count).contains(&n))
}

async fn list(client: &mut Client) -> Result<WorkersDoc, Failure> {
    Ok(client.document(async |api| api.list_workers(ListRequest {}).await).await?.1)
}

/// Undoes the drains of the last shutdown.
async fn undrain(client: &mut Client) -> Result<(), Failure> {
    for worker in list(client).await?.workers.iter().filter(|w| w.drain_reason.as_deref() == Some(REASON)) {
        let request = DrainRequest {
            request_id: request_id(None),
            worker: worker.name.clone(),
            user: user(),
            ..DrainRequest::default()
        };
        client.call(async |api| api.undrain(request.clone()).await).await?;
    }
    Ok(())
}

/// Drains the workers, so that tasks may finish within [`DRAIN`]. The others are then evicted with their
/// grace period. A second signal leaves them running until the next start. `stop_takes` returns the time
/// that the running tasks need to stop.
async fn drain(client: &mut Client, stop_takes: impl Fn() -> Duration) -> Shutdown {
    let work = async {
        let none = BTreeSet::new();
        if !is_busy(client, &none).await {
            return Shutdown::StopTasks;
        }
        // 1. The tasks continue. Replicas of services never finish.
        let replicas = replicas(client).await.unwrap_or_default();
        if is_busy(client, &replicas).await {
            output::talk(&format!("stopping: running tasks have {} s to finish", DRAIN.as_secs()));
            output::talk(&exit_line(&leases(client).await));
        }
        drain_workers(client, None).await;
        if is_idle_within(client, &replicas, DRAIN).await && replicas.is_empty() {
            return Shutdown::StopTasks;
        }
        // 2. The tasks that still run save and stop.
        let finished = storing(client).await;
        if is_busy(client, &finished).await {
            let has_tasks = is_busy(client, &(&finished | &replicas)).await;
            evict(client, &finished, if has_tasks { stop_takes() } else { REPLICAS_END }).await;
        }
        // 3. The next start continues the uploads of finished tasks, which a stop would discard.
        let unstored = storing(client).await.intersection(&finished).count() as u64;
        if unstored == 0 {
            return Shutdown::StopTasks;
        }
        output::talk(&format!(
            "the results of {} are not stored yet; the next start stores them",
            plural(unstored, "finished task")
        ));
        Shutdown::LeaveTasks
    };
    tokio::select! {
        how = work => how,
        _ = ending() => Shutdown::LeaveTasks,
    }
}

/// Evicts the running tasks and waits for their end. `limit` leaves the longest grace period complete. The
/// attempts with the tokens in `finished` continue to store their results.
async fn evict(client: &mut Client, finished: &BTreeSet<u64>, limit: Duration) {
    output::talk(&format!(
        "stopping the running tasks, within {} s; they run again after the next start, from their last \
         checkpoint if they have one",
        limit.as_secs()
    ));
    drain_workers(client, Some(limit)).await;
    is_idle_within(client, finished, limit.saturating_sub(BEFORE_UPLOADS_END)).await;
    if !finished.is_empty() {
        // At the deadline, the finished tasks would be evicted too. A drain cannot remove a deadline.
        drain_workers(client, Some(FAR_DEADLINE)).await;
    }
    is_idle_within(client, finished, BEFORE_UPLOADS_END + REPORT).await;
}

/// What a second signal does to tasks with `leases` of these lengths, s.
fn exit_line(leases: &[u64]) -> String {
    let longest = left_s(leases.iter().max().copied());
    let within = left_s(leases.iter().min().copied()).saturating_sub(START_S);
    let then = if within < START_S {
        "the next `muster dev` runs a task again if it has been stopped by then".to_owned()
    } else {
        format!("if you restart `muster dev` within {within} s, they continue")
    };
    format!("press Ctrl-C again to exit at once and leave the tasks running for up to {longest} s; {then}")
}

/// How long a task runs at most after the end of this process, s. Its lease counts from the last heartbeat.
fn left_s(lease_s: Option<u64>) -> u64 {
    let lease_ms = lease_s.map_or(LEASE_DEFAULT_MS, |lease| lease.saturating_mul(1_000));
    worker_lease_ms(lease_ms).saturating_sub(KILL_BEFORE_MS).div_ceil(1_000)
}

/// The lengths of the leases of the running tasks, s.
async fn leases(client: &mut Client) -> Vec<u64> {
    let workers = list(client).await.map(|doc| doc.workers).unwrap_or_default();
    workers.iter().flat_map(|worker| &worker.leases).map(|lease| lease.lease_seconds).collect()
}

/// The tokens of the attempts whose programs have ended, and whose results are being stored.
async fn storing(client: &mut Client) -> BTreeSet<u64> {
    let workers = list(client).await.map(|doc| doc.workers).unwrap_or_default();
    let leases = workers.iter().flat_map(|worker| &worker.leases);
    leases.filter(|lease| lease.state == "storing").map(|lease| lease.token).collect()
}

/// The tokens of the replicas of services.
async fn replicas(client: &mut Client) -> Result<BTreeSet<u64>, Failure> {
    let (_, all): (_, ServicesDoc) =
        client.document(async |api| api.services.list(ListServicesRequest::default()).await).await?;
    let mut jobs = BTreeSet::new();
    for service in all.services {
        let request = GetServiceRequest { name: service.name, namespace: service.namespace };
        let (_, details): (_, ServiceDetailsDoc) =
            client.document(async |api| api.services.get(request.clone()).await).await?;
        jobs.extend(details.replicas.iter().map(|replica| replica.job));
    }
    let workers = list(client).await?.workers;
    let leases = workers.iter().flat_map(|worker| &worker.leases);
    Ok(leases.filter(|lease| jobs.contains(&lease.job)).map(|lease| lease.token).collect())
}

/// Whether a worker has an attempt whose token is not in `except`.
async fn is_busy(client: &mut Client, except: &BTreeSet<u64>) -> bool {
    let workers = list(client).await.map(|doc| doc.workers).unwrap_or_default();
    workers.iter().flat_map(|worker| &worker.leases).any(|lease| !except.contains(&lease.token))
}

/// Waits until only the attempts with the tokens in `except` are left, for at most `limit`.
async fn is_idle_within(client: &mut Client, except: &BTreeSet<u64>, limit: Duration) -> bool {
    let until = Instant::now() + limit;
    while is_busy(client, except).await {
        if Instant::now() >= until {
            return false;
        }
        sleep(Duration::from_millis(50)).await;
    }
    true
}

/// Drains all workers that are in service or are already drained by this shutdown. Without a deadline,
/// running tasks continue.
async fn drain_workers(client: &mut Client, deadline: Option<Duration>) {
    let Ok(doc) = list(client).await else { return };
    let ours = |worker: &&WorkerDoc| {
        worker.state == WorkerStateWord::Ready || worker.drain_reason.as_deref() == Some(REASON)
    };
    for worker in doc.workers.iter().filter(ours) {
        let request = DrainRequest {
            request_id: request_id(None),
            worker: worker.name.clone(),
            deadline_ms: deadline.and_then(|limit| u64::try_from(limit.as_millis()).ok()),
            reason: REASON.to_owned(),
            user: user(),
        };
        let _ = client.call(async |api| api.drain(request.clone()).await).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_names_the_time_for_which_it_leaves_tasks_running() {
        for (leases, expected) in [
            // The section on `muster dev` in cli.md has these times too.
            (&[60][..], "for up to 59 s; if you restart `muster dev` within 50 s, they continue"),
            (&[600, 60], "for up to 594 s; if you restart `muster dev` within 50 s, they continue"),
            (&[10], "for up to 10 s; the next `muster dev` runs a task again if it has been stopped by then"),
        ] {
            let line = exit_line(leases);
            assert!(line.ends_with(expected), "{line}");
        }
    }

    #[test]
    fn dev_creates_a_store_only_for_a_new_cluster() {
        let dir = std::env::temp_dir().join(format!("muster-dev-store-{}", std::process::id()));
        assert_eq!(private_dirs(&dir), ["store", "member"]);
        std::fs::create_dir_all(dir.join("member")).unwrap();
        assert_eq!(private_dirs(&dir), ["member"]);
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn dev_names_the_cluster_that_still_uses_its_directory() {
        let dir = std::env::temp_dir().join(format!("muster-dev-held-{}", std::process::id()));
        let member = dir.join("member");
        std::fs::create_dir_all(&member).unwrap();
        let failure = || {
            let error = std::io::Error::from(std::io::ErrorKind::AddrInUse);
            not_started(StartError::Listen { address: "127.0.0.1:7070".parse().unwrap(), error }, &dir)
        };
        assert!(failure().message.starts_with("cannot listen on 127.0.0.1:7070"));
        let held = DirLock::take(&member).unwrap();
        let expected = format!("the cluster in {} still runs or is stopping (", dir.display());
        assert!(failure().message.starts_with(&expected), "{}", failure().message);
        drop(held);
        assert!(failure().message.starts_with("cannot listen on 127.0.0.1:7070"));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
