//! `muster bench dashboard`: time and size of the first page, the page of a large job, and the processor time of
//! the leader with many open pages.

use crate::client::{self, Api};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median};
use crate::speed::latency::figures;
use crate::{jobs, procfs};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Number of requests for the first page, and for that of a large job.
const FIRST_READS: usize = 100;
const LARGE_READS: usize = 9;
/// Number of jobs that run or wait during the whole benchmark.
const OPEN_JOBS: usize = 100;
/// Time between two short jobs, which keep the pages changing.
const CHANGE_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench dashboard --pages 200")]
pub struct DashboardArgs {
    /// Number of open pages.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=800))]
    pages: u16,
    /// Number of tasks of the large jobs.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// Length of each measurement of the processor time, in seconds.
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// A client of the pages of one member.
struct Browser {
    http: reqwest::Client,
    address: String,
    token: String,
}

impl Browser {
    async fn open(&self, path: &str, accept: &str) -> Result<reqwest::Response> {
        let request = self.http.get(format!("http://{}{path}", self.address)).bearer_auth(&self.token);
        Ok(request.header("accept", accept).send().await?.error_for_status()?)
    }

    /// The time of each request in ms, and the size of the last answer.
    async fn read(&self, path: &str, count: usize) -> Result<(Vec<f64>, usize)> {
        let (mut times, mut size) = (Vec::new(), 0);
        for _ in 0..count {
            let started = Instant::now();
            size = self.open(path, "text/html").await?.bytes().await?.len();
            times.push(started.elapsed().as_secs_f64() * 1000.0);
        }
        Ok((times, size))
    }
}

/// The use of one core by the leader in per cent, while short jobs arrive.
async fn leader_percent(cluster: &Cluster, api: &mut Api, seconds: u64) -> Result<f64> {
    let used = || procfs::cpu_ms(cluster.member_pid())?.context("the member has ended");
    let (before, started) = (used()?, Instant::now());
    let mut ticks = tokio::time::interval(CHANGE_EVERY);
    while started.elapsed().as_secs() < seconds {
        ticks.tick().await;
        client::submit(api, &jobs::single(), false).await?;
    }
    Ok((used()? - before) / started.elapsed().as_secs_f64() / 10.0)
}

pub async fn run(args: DashboardArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    // 1. A cluster with running and waiting jobs.
    let mut cluster = Cluster::start(&env.dir, 1, env.options.keep).await?;
    cluster.start_worker_with(68, &["--gpus", "64xH100-80GB"]).await?;
    let mut api = cluster.connect().await?;
    let task = json!({"run": ["sleep", "3600"], "timeout": "2h", "resources": {"gpus": 1}});
    let long = json!({"name": "long", "tasks": {"t": task}}).to_string();
    let mut ids = Vec::new();
    for _ in 0..OPEN_JOBS {
        ids.push(client::submit(&mut api, &long, false).await?.job);
    }
    // The client needs one, although it does not use TLS.
    muster_crypto::install();
    let (address, token) = (cluster.target().addresses[0].clone(), cluster.target().token.clone());
    let browser = Browser { http: reqwest::Client::builder().no_proxy().build()?, address, token };

    // 2. The processor time without pages, and the first page.
    let without = leader_percent(&cluster, &mut api, args.seconds).await?;
    let (times, mut size) = browser.read("/", FIRST_READS).await?;
    figures(record, "first_page", times);
    for file in ["style.css", "page.js", "icon.svg"] {
        size += browser.read(&format!("/assets/{file}"), 1).await?.1;
    }
    record.figure("first_page_size", size as f64 / 1000.0, "KB");

    // 3. Open pages. Each second one is that of another job.
    let (mut readers, updates) = (JoinSet::new(), Arc::new(AtomicU64::new(0)));
    for number in 0..usize::from(args.pages) {
        let path = match number % 2 {
            0 => ["/", "/jobs", "/gpus", "/queues"][number / 2 % 4].to_owned(),
            _ => format!("/jobs/{}", ids[number / 2 % ids.len()]),
        };
        let (mut events, updates) = (browser.open(&path, "text/event-stream").await?, updates.clone());
        readers.spawn(async move {
            while let Ok(Some(part)) = events.chunk().await {
                updates.fetch_add(u64::from(part.starts_with(b"event: page")), Ordering::Relaxed);
            }
        });
    }
    let with = leader_percent(&cluster, &mut api, args.seconds).await?;
    let updates = updates.load(Ordering::Relaxed);
    ensure!(readers.try_join_next().is_none() && updates > 0, "an open page got no updates");
    drop(readers);
    record.figure("open_pages_cpu", (with - without).max(0.0), "%");
    record.figure("update_interval", f64::from(args.pages) * args.seconds as f64 / updates as f64, "s");

    // 4. Large jobs, while their tasks run.
    for (name, job) in [("array_page", jobs::array(args.tasks)), ("tasks_page", jobs::explicit(args.tasks))] {
        let id = client::submit(&mut api, &job, false).await?.job;
        record.figure(name, median(&browser.read(&format!("/jobs/{id}"), LARGE_READS).await?.0), "ms");
        cluster.run(&["cancel", &id.to_string()]).await?;
    }
    cluster.run(&["cancel", "--name", "long"]).await?;
    record.note(format!(
        "first_page: 64 GPUs, {OPEN_JOBS} open jobs; the size is uncompressed, with all files"
    ));
    record.note(format!(
        "open_pages_cpu: {} pages on the leader, half of them of different jobs; part of one core beyond the \
        {without:.1} % without pages; two new jobs a second",
        args.pages
    ));
    record.note(format!("array_page, tasks_page: a running job with {} indices, or tasks", args.tasks));
    Ok(())
}
