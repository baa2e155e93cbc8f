//! Start and stop.

use crate::capture::{CountsFile, keep_publishing};
use crate::config::{Cluster, Config};
use crate::confirmation;
use crate::endpoint::THREAD;
use crate::gateway::Gateway;
use crate::listen::{Port, Server};
use crate::members::{self, Members};
use crate::unreported::UsageFile;
use muster_proto::supervise;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Open files for all but the connections.
const FILES_RESERVED: u64 = 128;
const TIDY_EVERY: Duration = Duration::from_millis(250);

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot listen")]
    Listen(#[source] io::Error),
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    #[error("cannot create {}", path.display())]
    DataDir { path: PathBuf, source: io::Error },
}

/// Serves until `shutdown` ends and the open requests have finished.
pub async fn run(
    config: Config,
    cluster: Arc<dyn Cluster>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), StartError> {
    let running = Running::start(config, cluster).await?;
    shutdown.await;
    running.stop().await;
    Ok(())
}

/// Everything ends when this is dropped.
struct Running {
    gateway: Arc<Gateway>,
    members: Members,
    listeners: [AbortOnDropHandle<()>; 2],
    tasks: Vec<AbortOnDropHandle<()>>,
    saving: Vec<AbortOnDropHandle<()>>,
    /// Ends the saving of the use and of captured requests.
    reported: CancellationToken,
    /// Saves the counts of captured requests until its token is cancelled, which comes last.
    counting: Option<(AbortOnDropHandle<()>, CancellationToken)>,
    threads: tokio_util::sync::DropGuard,
    stop_delay: Duration,
    stop_timeout: Duration,
}

impl Running {
    async fn start(config: Config, cluster: Arc<dyn Cluster>) -> Result<Self, StartError> {
        let address = config.listener.local_addr().map_err(StartError::Listen)?;
        let scheme = if config.tls.is_some() { "https" } else { "http" };
        let url = config.url.unwrap_or_else(|| format!("{scheme}://{address}"));
        let count = match config.threads {
            0 => std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16)),
            count => count,
        };
        let gateway = Arc::new(Gateway::new(
            url,
            config.tls,
            config.claims,
            config.key_max_age,
            fit_to_files(config.max_connections),
            count,
        ));

        let mut saved = None;
        if let Some(path) = &config.data_dir {
            let failed = |source| StartError::DataDir { path: path.clone(), source };
            saved = members::load_table(path).map_err(failed)?;
        }
        let usage = config.data_dir.as_deref().and_then(|dir| UsageFile::open(dir, &gateway));
        if let Some(table) = &saved {
            gateway.install(table);
            if let Some(confirmed) = config.data_dir.as_deref().and_then(confirmation::saved) {
                gateway.contact.lock().on_saved_table(confirmed);
            }
        }
        // `usage` has the lock of the directory.
        let counting = config.data_dir.as_deref().filter(|_| usage.is_some()).map(|dir| {
            let file = CountsFile::open(dir, &gateway);
            let stop = CancellationToken::new();
            (start_loop("capture_file", stop.clone(), move |stop| file.clone().keep_saving(stop)), stop)
        });
        let (current, changes) = watch::channel(saved.map(Arc::new));
        let mut saving = Vec::new();
        let reported = CancellationToken::new();
        if let Some(dir) = config.data_dir {
            let inputs = (dir.clone(), gateway.clone(), reported.clone());
            saving.push(start_loop("confirmation_file", inputs, |(dir, gateway, stop)| {
                confirmation::keep_saving(dir, gateway, stop)
            }));
            saving.push(start_loop("table_file", dir, move |dir| members::keep_saving(dir, changes.clone())));
        }

        let stop = CancellationToken::new();
        let threads = stop.clone().drop_guard();
        let mut handles = Vec::new();
        for number in 0..count {
            handles.push(start_thread(number, stop.clone()).await.map_err(StartError::Thread)?);
        }
        let server = Server { gateway: gateway.clone(), threads: handles.into() };
        let members = Members::new(gateway.clone(), cluster.clone());
        if let Some(file) = usage {
            let run = members.id.clone();
            saving.push(start_loop("usage_file", reported.clone(), move |stop| {
                file.clone().keep_saving(run.clone(), stop)
            }));
        }
        let is_counted = counting.is_some();
        let samples = gateway.table().samples.clone();
        saving.push(start_loop("capture", reported.clone(), move |stop| {
            keep_publishing(samples.clone(), cluster.clone(), is_counted, stop)
        }));
        let head_timeout = config.head_timeout;
        let idle_timeout = config.idle_timeout;
        let mut tasks = vec![
            start_loop("routing_table", members.clone(), move |members| members.follow(current.clone())),
            start_loop("gateway_reports", members.clone(), Members::keep_reporting),
            start_loop("gateway_timeouts", gateway.clone(), move |gateway| {
                keep_tidy(gateway, head_timeout, idle_timeout)
            }),
        ];
        if let Some(listener) = config.metrics_listener {
            tasks.push(server.listen(listener, Port::Metrics).map_err(StartError::Listen)?);
        }
        let main = server.listen(config.listener, Port::Main).map_err(StartError::Listen)?;
        let listeners =
            [main, start_loop("service_ports", server, move |server| server.keep_ports(address.ip()))];
        let (stop_delay, stop_timeout) = (config.stop_delay, config.stop_timeout);
        Ok(Self {
            gateway,
            members,
            listeners,
            tasks,
            saving,
            reported,
            counting,
            threads,
            stop_delay,
            stop_timeout,
        })
    }

    async fn stop(self) {
        self.gateway.is_stopping.store(true, Ordering::Relaxed);
        // The next report withdraws its URL.
        self.gateway.table().held.notify_one();
        tokio::time::sleep(self.stop_delay).await;
        drop(self.listeners);
        let (clients, since) = (&self.gateway.clients, Instant::now());
        while clients.count() > 0 && since.elapsed() < self.stop_timeout {
            clients.finish_all(Instant::now());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        if clients.count() > 0 {
            tracing::warn!("closing {} connections after {:?}", clients.count(), self.stop_timeout);
        }
        drop(self.threads);
        // The requests that are dropped with the threads still add their usage.
        while clients.count() > 0 && since.elapsed() < self.stop_timeout + Duration::from_secs(1) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        drop(self.tasks);
        self.members.report_last().await;
        self.reported.cancel();
        for saving in self.saving {
            let _ = tokio::time::timeout(Duration::from_secs(5), saving).await;
        }
        self.members.report_last_losses().await;
        if let Some((counting, stop)) = self.counting {
            stop.cancel();
            let _ = tokio::time::timeout(Duration::from_secs(5), counting).await;
        }
    }
}

/// Starts a loop that restarts after a panic, and ends when the result is dropped.
fn start_loop<I, F>(
    name: &'static str,
    inputs: I,
    run: impl Fn(I) -> F + Send + 'static,
) -> AbortOnDropHandle<()>
where
    I: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    AbortOnDropHandle::new(supervise::spawn_restarting(name, inputs, run))
}

/// Raises the limit of open files, and returns how many clients fit, each with a connection to a replica.
fn fit_to_files(wanted: usize) -> usize {
    let hard = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: hard, maximum: hard });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let fitting = usize::try_from(files.saturating_sub(FILES_RESERVED) / 2).unwrap_or(usize::MAX);
    if fitting < wanted {
        tracing::warn!("the limit of {files} open files allows only {fitting} connections of clients");
    }
    wanted.min(fitting).max(1)
}

/// Starts a thread with a runtime, which drops its tasks at `stop`.
async fn start_thread(number: usize, stop: CancellationToken) -> io::Result<Handle> {
    let (started, handle) = oneshot::channel();
    std::thread::Builder::new().name(format!("gateway-{number}")).spawn(supervise::vital_thread(
        "gateway_thread",
        move || {
            THREAD.set(number);
            match tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build() {
                Ok(runtime) => {
                    let _ = started.send(Ok(runtime.handle().clone()));
                    // Without an earlier timer, that of a request would cost a system call to wake the
                    // runtime.
                    runtime.block_on(async {
                        while tokio::time::timeout(TIDY_EVERY, stop.cancelled()).await.is_err() {}
                    });
                }
                Err(error) => drop(started.send(Err(error))),
            }
        },
    ))?;
    handle.await.map_err(io::Error::other)?
}

async fn keep_tidy(gateway: Arc<Gateway>, head_timeout: Duration, idle_timeout: Duration) {
    loop {
        for _ in 0..4 {
            tokio::time::sleep(TIDY_EVERY).await;
            gateway.tidy(Instant::now());
        }
        gateway.clients.sweep(head_timeout, idle_timeout, Instant::now());
        if let Some(tls) = &gateway.tls {
            tls.reload();
        }
    }
}
