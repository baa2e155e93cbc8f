//! The part of `dispatch` and `latency` that measures the default isolation, beside bubblewrap.

use crate::bare::{self, Bare};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median, say};
use crate::{client, jobs};
use anyhow::{Context, Result};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// `/bin/true` with the namespaces and the file systems of a sandbox. Without `--as-pid-1`, bubblewrap does not
/// wait for its first process, whose CPU time would be missing.
const BUBBLEWRAP: &str = "bwrap --unshare-pid --unshare-ipc --as-pid-1 --new-session --die-with-parent \
    --cap-drop ALL --ro-bind / / --dev /dev --tmpfs /dev/shm --mqueue /dev/mqueue --proc /proc \
    --tmpfs /tmp --tmpfs /var/tmp /bin/true";
/// A task in a sandbox takes longer, so fewer give the same precision.
const TASKS_MAX: u32 = 2_500;

/// Starts a member and a worker with the default level of isolation. `None`, with a note, if this machine allows
/// no sandbox.
pub(super) async fn start(
    env: &Env<'_>,
    cpus: u32,
    tls: bool,
    record: &mut Recorder,
) -> Result<Option<Cluster>> {
    let certify = |dir: &std::path::Path| tls.then(|| crate::tls::certify(dir)).transpose();
    let mut cluster = Cluster::start_with(&env.dir, 1, env.options.keep, certify).await?;
    // The users of jobs have to reach the directory of the worker.
    std::fs::set_permissions(cluster.path(""), Permissions::from_mode(0o711))?;
    cluster.start_worker_with(cpus, &["--isolation", "sandbox", "--notice-sources", ""]).await?;
    let workers = client::workers(&mut cluster.connect().await?).await?.workers;
    let worker = workers.first().context("the cluster has no worker")?;
    if worker.task_isolation != "sandbox" {
        record.note(format!("no isolation; the sandbox is not measured: {}", worker.task_isolation_reason));
        return Ok(None);
    }
    record.note("sandbox_*: the default isolation; Muster's other figures: no isolation");
    Ok(Some(cluster))
}

/// Whether bubblewrap works here. A note says why not.
pub(super) async fn has_bubblewrap(record: &mut Recorder) -> bool {
    let tried = bubblewrap(1, 1).await;
    record.note(match &tried {
        Ok(_) => format!("bubblewrap_*: `{BUBBLEWRAP}`"),
        Err(error) => format!("bubblewrap is not measured, because it is missing or not allowed: {error}"),
    });
    tried.is_ok()
}

/// Runs bubblewrap `count` times in the bare loop.
pub(super) async fn bubblewrap(count: u32, threads: usize) -> Result<Bare> {
    tokio::task::spawn_blocking(move || bare::spawn_and_wait(BUBBLEWRAP, count, threads)).await?
}

/// Measures arrays on a cluster from [`start`], in turns with bubblewrap.
pub(super) async fn dispatch(cluster: &Cluster, tasks: u32, runs: u32, record: &mut Recorder) -> Result<()> {
    let tasks = tasks.min(TASKS_MAX);
    let count = f64::from(tasks);
    let has_peer = has_bubblewrap(record).await;
    let mut api = cluster.connect().await?;
    // The first tasks start the shim and create its cgroups.
    client::run_job(&mut api, &jobs::array(tasks.min(64))).await?;
    let mut ours = Vec::new();
    let mut peers = Vec::new();
    for round in 1..=runs {
        let before = cluster.cpu_ms()?;
        let seconds = client::run_job(&mut api, &jobs::array(tasks)).await?;
        ours.push(Bare { seconds, cpu_ms: cluster.cpu_ms()? - before });
        if has_peer {
            peers.push(bubblewrap(tasks, bare::THREADS).await?);
        }
        say(&format!("run {round} in the sandbox: {:.0} tasks/s", count / seconds));
    }
    figures(record, "sandbox", &ours, count);
    if has_peer {
        figures(record, "bubblewrap", &peers, count);
        let ratios: Vec<f64> = ours.iter().zip(&peers).map(|(own, peer)| own.cpu_ms / peer.cpu_ms).collect();
        record.figure("sandbox_cpu_of_bubblewrap", median(&ratios), "ratio");
    }
    record.note(format!("{tasks} tasks in the sandbox"));
    Ok(())
}

fn figures(record: &mut Recorder, name: &str, runs: &[Bare], count: f64) {
    let rates: Vec<f64> = runs.iter().map(|run| count / run.seconds).collect();
    let cpus: Vec<f64> = runs.iter().map(|run| run.cpu_ms / count).collect();
    record.figure(format!("{name}_tasks"), median(&rates), "tasks/s");
    record.figure(format!("{name}_cpu_per_task"), median(&cpus), "ms");
}
