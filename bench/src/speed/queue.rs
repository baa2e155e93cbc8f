//! `muster bench queue`: submissions while no job waits, and again behind a long queue. The cost of a
//! submission must not depend on the length of the queue.
//!
//! The only worker is busy for the whole time, so the scheduler has to look at the queue after each
//! submission. The CPU time of the member is compared, because the rate also depends on the disk.

use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, say};
use crate::simulated::{Conduct, Simulated};
use crate::{client, jobs, procfs};
use anyhow::{Context, Result};
use muster_proto::api::ListJobsRequest;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Number of clients that submit at the same time.
const CLIENTS: u32 = 16;
/// Time between two looks at the first job.
const LOOK: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench queue --waiting 20000")]
pub struct QueueArgs {
    /// Number of waiting jobs before the second measurement.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    waiting: u32,
    /// Number of submissions in each measurement.
    #[arg(long, value_name = "N", default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    submissions: u32,
}

pub async fn run(args: QueueArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let cluster = Cluster::start(&env.dir, 1, env.options.keep).await?;
    let _worker =
        Simulated::start("busy", cluster.target(), &cluster.join_token_file(), 1, Conduct::Stays).await?;
    occupy(&cluster).await?;
    let empty = submit(&cluster, args.submissions).await?;
    say(&format!("no job waits: {:.0} jobs/s, {:.3} ms of CPU each", empty.per_second, empty.cpu_ms));
    submit(&cluster, args.waiting.saturating_sub(args.submissions)).await?;
    let long = submit(&cluster, args.submissions).await?;
    say(&format!(
        "{} jobs wait: {:.0} jobs/s, {:.3} ms of CPU each",
        args.waiting, long.per_second, long.cpu_ms
    ));
    record.figure("empty_rate", empty.per_second, "jobs/s");
    record.figure("long_rate", long.per_second, "jobs/s");
    record.figure("empty_cpu", empty.cpu_ms, "ms");
    record.figure("long_cpu", long.cpu_ms, "ms");
    record.figure("cpu_ratio", long.cpu_ms / empty.cpu_ms.max(f64::EPSILON), "ratio");
    record.note(format!(
        "{} jobs with one task from {CLIENTS} clients, first with an empty queue and then behind {} waiting \
         jobs; CPU time of the only member for each job",
        args.submissions, args.waiting
    ));
    Ok(())
}

/// Gives the worker a job that does not end.
async fn occupy(cluster: &Cluster) -> Result<()> {
    let mut api = cluster.connect().await?;
    client::submit(&mut api, &jobs::single(), false).await?;
    let running = ListJobsRequest { states: vec!["running".to_owned()], ..ListJobsRequest::default() };
    loop {
        let document = api.list_jobs(running.clone()).await?.into_inner().json;
        if !serde_json::from_str::<muster_documents::JobsDoc>(&document)?.jobs.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// The cost of some submissions.
struct Cost {
    per_second: f64,
    /// CPU time of the member for each job, ms.
    cpu_ms: f64,
}

/// Submits `count` jobs.
async fn submit(cluster: &Cluster, count: u32) -> Result<Cost> {
    let pid = cluster.member_pid();
    let cpu = || procfs::cpu_ms(pid)?.context("the member has ended");
    let (before, started) = (cpu()?, Instant::now());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let mut api = cluster.connect().await?;
        let own = (number..count).step_by(CLIENTS as usize).count();
        clients.spawn(async move {
            let job = jobs::single();
            for _ in 0..own {
                client::submit(&mut api, &job, false).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = clients.join_next().await {
        done??;
    }
    let per_job = 1.0 / f64::from(count.max(1));
    Ok(Cost {
        per_second: f64::from(count) / started.elapsed().as_secs_f64(),
        cpu_ms: (cpu()? - before) * per_job,
    })
}
