//! `muster bench latency`: one command on an idle cluster, with the command line and with a client
//! that is already connected. `muster --version` shows how much of it is the start of the program.

use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, percentile};
use crate::{client, jobs};
use anyhow::{Context, Result, bail};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Number of runs before the measured ones.
const WARM_UP: u32 = 5;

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
        let mut walls = Vec::new();
        for round in 0..args.count + WARM_UP {
            let mut command = match &own {
                Some(cluster) => cluster.command(),
                None => Command::new(crate::program::path()),
            };
            if own.is_none() {
                command.env("MUSTER_ADDRESS", target.addresses.join(",")).env("MUSTER_TOKEN", &target.token);
            }
            command
                .args(["run", "--", "/bin/true"])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::piped());
            let ms = tokio::task::spawn_blocking(move || timed(&mut command)).await??;
            if round >= WARM_UP {
                walls.push(ms);
            }
        }
        figures(record, "run", walls);
    }
    let count = args.count;
    let starts = tokio::task::spawn_blocking(move || starts(count)).await??;
    figures(record, "version", starts);
    let job = jobs::single();
    let mut walls = Vec::new();
    for round in 0..args.count + WARM_UP {
        let seconds = client::run_job(&mut api, &job).await?;
        if round >= WARM_UP {
            walls.push(seconds * 1000.0);
        }
    }
    figures(record, "connected", walls);
    if args.tls {
        record.note("mutual TLS");
    }
    record.note(format!("cgroup backend: {}", client::isolation(&mut api).await?));
    record.note(format!(
        "run: `muster run -- /bin/true` from exec to exit; {} runs each, one after the other",
        args.count
    ));
    Ok(())
}

/// Times of `muster --version`, ms.
fn starts(count: u32) -> Result<Vec<f64>> {
    let mut command = Command::new(crate::program::path());
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut walls = (0..count + WARM_UP).map(|_| timed(&mut command)).collect::<Result<Vec<_>>>()?;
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
