//! `muster bench container`: one command in a container whose image is on the machine, with `muster run`
//! and with `podman run`. Both take turns, so that a change of the machine's load affects both.
//!
//! Out of scope: pulls, and other engines.

use crate::client;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, percentile};
use anyhow::{Context, Result, bail};
use muster_isolation::cgroup::Kind;
use muster_isolation::{IsolationConfig, Isolator, Level};
use muster_worker::container::Engine;
use muster_worker::container::detect::{self, Wish};
use muster_worker::container::engine::ANSWER_WITHIN;
use std::time::Instant;

/// Number of pairs before the measured ones.
const WARM_UP: u32 = 2;
/// The options that a worker also uses. The default limits of podman fail without `CAP_SYS_RESOURCE`.
const RUN: [&str; 7] = [
    "run",
    "--rm",
    "--pull=never",
    "--entrypoint=",
    "--network=host",
    "--ulimit=nofile=1024:1024",
    "--ulimit=nproc=1024:1024",
];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench container --image docker.io/library/busybox")]
pub struct ContainerArgs {
    /// An image that podman has, with the program `true`.
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Number of runs of each command.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    count: u32,
}

pub async fn run(args: ContainerArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let mut cluster = Cluster::start(&env.dir, 1, env.options.keep).await?;
    let worker = ["--label", "containers=podman", "--isolation", "none", "--notice-sources", ""];
    cluster.start_worker_with(4, &worker).await?;
    let cgroup = client::isolation(&mut cluster.connect().await?).await?;
    let cgroup = Kind::parse(&cgroup).unwrap_or(Kind::None);
    let wish = Wish { cgroup, label: Some("podman"), within: ANSWER_WITHIN };
    let isolator = Isolator::new(Level::None, IsolationConfig::default(), &env.dir, None, false);
    let podman = detect::find(&wish, &isolator).await.pop();
    let podman =
        podman.context("this benchmark needs root, cgroups and podman, and with cgroup v1 also runc")?;
    let (mut bare, mut own, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..args.count + WARM_UP {
        // Podman is first: it fails at once without the image, which the worker would pull.
        let podman_ms = podman_run(&podman, &args.image).await?;
        let started = Instant::now();
        cluster.run(&["run", "--container", &args.image, "--", "true"]).await?;
        let muster_ms = started.elapsed().as_secs_f64() * 1000.0;
        if round >= WARM_UP {
            bare.push(podman_ms);
            own.push(muster_ms);
            ratios.push(muster_ms / podman_ms);
        }
    }
    for (name, mut values, unit) in
        [("podman_p50", bare, "ms"), ("run_p50", own, "ms"), ("ratio_p50", ratios, "ratio")]
    {
        values.sort_by(f64::total_cmp);
        record.figure(name, percentile(&values, 50), unit);
    }
    record.note(format!(
        "run: `muster run --container {0} -- true` without isolation; podman: `podman run --rm {0} true`; both \
         from exec to exit; ratio: of each of {1} pairs",
        args.image, args.count
    ));
    Ok(())
}

/// Duration of `podman run`, ms.
async fn podman_run(podman: &Engine, image: &str) -> Result<f64> {
    let mut call = podman.command();
    call.args(RUN).args([image, "true"]);
    let started = Instant::now();
    if let Err(error) = podman.ask(call, ANSWER_WITHIN).await {
        bail!("podman cannot run `true` in image {image:?}: {}", detect::one_line(&error.to_string()));
    }
    Ok(started.elapsed().as_secs_f64() * 1000.0)
}
