//! `muster bench latency`: one command on an idle cluster, with the command line and with a client
//! that is already connected. `muster --version` shows how much of it is the start of the program.

use super::sandboxed;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, percentile};
use crate::{client, jobs};
use anyhow::{Context, Result, bail};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Number of runs before the measured ones.
const WARM_UP: u32 = 5;
const RUN: [&str; 3] = ["run", "--", "/bin/true"];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench latency -n 200")]
pub struct LatencyArgs {
    /// Number of runs of each command.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    count: u32,
    /// Use mutual TLS, with certificates from a CA that is created for this run.
    #[arg(long)]
    tls: bool,
}

pub async fn run(args: LatencyArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let own = match &env.target {
        Some(_) if args.tls => bail!("--tls is for a temporary cluster; leave --context and --address out"),
        Some(_) => None,
        None => Some(Cluster::with_worker(&env.dir, 4, env.options.keep, args.tls).await?),
    };
    let target = own.as_ref().map(Cluster::target).or(env.target.as_ref()).cloned().unwrap_or_default();
    let mut api = client::connect(&target).await?;
    // Only a temporary cluster has a context with its certificates.
    if own.is_none() && target.tls.is_some() {
        record.note("a cluster with TLS: only the connected client is measured");
    } else {
        let mut command = own.as_ref().map_or_else(|| Command::new(crate::program::path()), Cluster::command);
        if own.is_none() {
            command.env("MUSTER_ADDRESS", target.addresses.join(",")).env("MUSTER_TOKEN", &target.token);
        }
        figures(record, "run", repeated(command, &RUN, args.count).await?);
    }
    figures(
        record,
        "version",
        repeated(Command::new(crate::program::path()), &["--version"], args.count).await?,
    );
    figures(record, "connected", connected(&mut api, args.count).await?);
    if args.tls {
        record.note("mutual TLS");
    }
    record.note(format!("cgroup backend: {}", client::isolation(&mut api).await?));
    record.note(format!(
        "run: `muster run -- /bin/true` from exec to exit; {} runs each, one after the other",
        args.count
    ));
    drop(own);
    if env.target.is_none() {
        in_sandbox(&args, env, record).await?;
    }
    Ok(())
}

async fn in_sandbox(args: &LatencyArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let Some(cluster) = sandboxed::start(env, 4, args.tls, record).await? else { return Ok(()) };
    figures(record, "sandbox_run", repeated(cluster.command(), &RUN, args.count).await?);
    figures(record, "sandbox_connected", connected(&mut cluster.connect().await?, args.count).await?);
    if sandboxed::has_bubblewrap(record).await {
        let mut walls = Vec::new();
        for _ in 0..args.count {
            walls.push(sandboxed::bubblewrap(1, 1).await?.seconds * 1000.0);
        }
        figures(record, "bubblewrap", walls);
    }
    Ok(())
}

/// Times of one task from a connected client, ms.
async fn connected(api: &mut client::Api, count: u32) -> Result<Vec<f64>> {
    let job = jobs::single();
    let mut walls = Vec::new();
    for _ in 0..count + WARM_UP {
        walls.push(client::run_job(api, &job).await? * 1000.0);
    }
    Ok(walls.split_off(WARM_UP as usize))
}

/// Times of a command from exec to exit, ms.
async fn repeated(mut command: Command, args: &[&str], count: u32) -> Result<Vec<f64>> {
    command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let all = move || (0..count + WARM_UP).map(|_| timed(&mut command)).collect::<Result<Vec<_>>>();
    let mut walls = tokio::task::spawn_blocking(all).await??;
    Ok(walls.split_off(WARM_UP as usize))
}

fn timed(command: &mut Command) -> Result<f64> {
    let started = Instant::now();
    let output = command.output().context("cannot start this program")?;
    let ms = started.elapsed().as_secs_f64() * 1000.0;
    if !output.status.success() {
        let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
        bail!(
            "`muster {}` ended with {}: {}",
            args.join(" "),
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(ms)
}

pub fn figures(record: &mut Recorder, name: &str, mut ms: Vec<f64>) {
    ms.sort_by(f64::total_cmp);
    for percent in [50, 99] {
        record.figure(format!("{name}_p{percent}"), percentile(&ms, percent), "ms");
    }
}
