//! `muster bench explain`: the processor time of the member for `explain` and `show` of many different tasks
//! that wait, as a group and without one.

use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median, say};
use crate::{client, procfs};
use anyhow::{Context, Result, bail};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// The member is idle if it uses less than [`IDLE_MS`] of processor time in this time.
const IDLE_FOR: Duration = Duration::from_millis(250);
const IDLE_MS: f64 = 15.0;
/// Number of such times after which the benchmark fails.
const IDLE_TRIES: usize = 480;
/// The resolution of the processor time, ms.
const TICK_MS: f64 = 10.0;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench explain --tasks 4096")]
pub struct ExplainArgs {
    /// Number of tasks, each with another memory request.
    #[arg(long, value_name = "N", default_value_t = 4_096, value_parser = clap::value_parser!(u32).range(2..=4_096))]
    tasks: u32,
    /// Repetitions; the result is the median.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
}

/// # Errors
/// A cluster does not start, or a call fails.
pub async fn run(args: ExplainArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let tasks = different_tasks(args.tasks);
    let names: Vec<&String> = tasks.keys().collect();
    // The worker has room for one task, so the group waits. The single tasks need another reason.
    let group = json!({"name": "group", "tasks": tasks, "groups": {"all": {"tasks": names}}});
    let single =
        json!({"name": "single", "tasks": tasks, "defaults": {"constraints": ["worker.name == 'none'"]}});
    let mut of_single = Vec::new();
    let mut of_group = Vec::new();
    for _ in 0..args.runs {
        let single_ms = measure(env, &single).await?;
        let group_ms = measure(env, &group).await?;
        say(&format!("{single_ms:.0} ms without a group, {group_ms:.0} ms with one"));
        of_single.push(single_ms);
        of_group.push(group_ms);
    }
    record.figure("cpu_without_group", median(&of_single), "ms");
    record.figure("cpu_with_group", median(&of_group), "ms");
    record.figure("cpu_ratio", median(&of_group) / median(&of_single).max(TICK_MS), "ratio");
    record
        .note(format!("`explain` and `show` of {} waiting tasks, median of {} runs", args.tasks, args.runs));
    Ok(())
}

fn different_tasks(count: u32) -> Map<String, Value> {
    let task =
        |number: u32| json!({"run": "true", "resources": {"cpus": 1, "memory": format!("{number}MiB")}});
    (1..=count).map(|number| (format!("t{number}"), task(number))).collect()
}

/// The processor time for both calls, ms. Each pair has its own cluster, because a member reuses its
/// forecast.
async fn measure(env: &Env<'_>, job: &Value) -> Result<f64> {
    let cluster = Cluster::with_worker(&env.dir, 1, env.options.keep, false).await?;
    let mut api = cluster.connect().await?;
    let id = client::submit(&mut api, &job.to_string(), false).await?.job.to_string();
    let before_ms = idle_cpu_ms(cluster.member_pid()).await?;
    cluster.run(&["explain", &id]).await?;
    cluster.run(&["show", &id]).await?;
    // A slow forecast continues after the answer.
    Ok(idle_cpu_ms(cluster.member_pid()).await? - before_ms)
}

/// The processor time of the member when it is idle again, ms.
async fn idle_cpu_ms(pid: u32) -> Result<f64> {
    let cpu_ms = || procfs::cpu_ms(pid)?.context("the member has exited");
    for _ in 0..IDLE_TRIES {
        let before_ms = cpu_ms()?;
        tokio::time::sleep(IDLE_FOR).await;
        let after_ms = cpu_ms()?;
        if after_ms - before_ms < IDLE_MS {
            return Ok(after_ms);
        }
    }
    bail!("the member does not become idle")
}
