//! `muster bench attach`: a key from the command line to a terminal in a task and back, and the start of a command
//! in a task.

use crate::cluster::{Cluster, until};
use crate::env::Env;
use crate::report::Recorder;
use crate::speed::latency::figures;
use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Number of runs of `muster exec`.
const STARTS: u32 = 50;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench attach -n 1000")]
pub struct AttachArgs {
    /// Number of keys.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    count: u32,
    /// Use mutual TLS, with certificates from a CA that is created for this run.
    #[arg(long)]
    tls: bool,
}

pub async fn run(args: AttachArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let cluster = Cluster::with_worker(&env.dir, 4, env.options.keep, args.tls).await?;
    let job = cluster.run(&["run", "--detach", "--", "sleep", "3600"]).await?.trim().to_owned();
    let exec = ["exec", job.as_str(), "--", "/bin/true"];
    until("a task that runs", &mut [], async || cluster.run(&exec).await.ok()).await?;
    let mut starts = Vec::new();
    for _ in 0..STARTS {
        let started = Instant::now();
        cluster.run(&exec).await?;
        starts.push(started.elapsed().as_secs_f64() * 1000.0);
    }
    let mut command = cluster.command();
    // As in a shell, a program reads each key and shows it.
    command.args(["exec", "--pty", job.as_str(), "--", "sh", "-c", "stty raw -echo; printf .; exec cat"]);
    let count = args.count;
    figures(record, "key", tokio::task::spawn_blocking(move || type_keys(command, count)).await??);
    figures(record, "exec", starts);
    cluster.run(&["cancel", job.as_str()]).await?;
    if args.tls {
        record.note("mutual TLS");
    }
    record.note(format!(
        "key: from stdin of `muster exec --pty` to its stdout; {count} keys, one after the other"
    ));
    record.note(format!("exec: `muster exec ID -- /bin/true` from exec to exit; {STARTS} runs"));
    Ok(())
}

/// The round trip of each key, ms.
fn type_keys(mut command: Command, count: u32) -> Result<Vec<f64>> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut keys, mut screen) = child.stdin.take().zip(child.stdout.take()).context("no pipes")?;
    let mut shown = [0];
    screen.read_exact(&mut shown).context("the terminal did not start")?;
    let round_trip = |_| -> Result<f64> {
        let typed = Instant::now();
        keys.write_all(b"k")?;
        screen.read_exact(&mut shown)?;
        ensure!(&shown == b"k", "the terminal shows another key");
        Ok(typed.elapsed().as_secs_f64() * 1000.0)
    };
    let times = (0..count).map(round_trip).collect();
    child.kill()?;
    child.wait()?;
    times
}
